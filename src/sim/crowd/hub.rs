//! A fleet as `init` and `join` make it: one region founds a closed cluster, and the others join it without a vote at
//! the top level.

use std::collections::BTreeMap;

use super::{HUB, Places, Plan, ScaleSim, name};
use sensorctl_core::data::roster::{Assignment, Grant, Line, Roster, Setting};
use sensorctl_core::interface::event::{Command, Reply};
use sensorctl_values::id::{Hash, RequestId};

/// Time between two attempts at a command, in µs.
const RETRY_US: u64 = 250_000;
/// A command is given up after this many attempts.
const ATTEMPTS_MAX: u64 = 1200;

/// The settings of the regions that join a hub.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sites {
    /// `node.direct_links`.
    pub direct_links: Option<bool>,
    /// True for `node.uplink = "filtered"`.
    pub are_filtered: bool,
}

impl ScaleSim {
    /// Like [`ScaleSim::at_places`], but the first region founds the cluster alone. Runs until it has added all others.
    /// `None` if that takes longer than five minutes.
    pub fn around_hub(plan: Plan, apart_us: u64, places: Places, sites: Sites) -> Option<Self> {
        let Plan { nodes, regions, .. } = plan;
        let mut sim = Self { first_regions: 1, sites, roster: roster_of(&plan), ..Self::unstarted(plan, places) };

        sim.start_in_turn((HUB..nodes).step_by(regions), apart_us);
        sim.insist_at_hub(vec![Command::Grow])?;

        // All are added at once, since each document of the top goes to every site.
        sim.start_in_turn((0..nodes).filter(|node| node % regions != HUB), apart_us);
        let timeout = sim.now() + ATTEMPTS_MAX * RETRY_US;
        while sim.node(HUB)?.replica().members().count() < nodes && sim.now() < timeout {
            sim.run_until(sim.now() + RETRY_US);
        }

        // A site is added with its first gateway, and then gives votes to its others.
        let add = |first| Command::AddRegion { region: sim.plan.region(first), voters: vec![name(first)] };
        let additions = (HUB + 1..regions).map(add).collect();
        sim.insist_at_hub(additions)?;
        Some(sim)
    }

    /// The key that a gateway proves on its links, if the cluster is closed.
    pub(super) fn key_of(&self, node: usize) -> Option<Hash> {
        self.roster.is_closed().then(|| key(node))
    }

    /// Hands commands to the hub's leader until all are done. They are refused while a leader or a gateway is not known
    /// yet.
    fn insist_at_hub(&mut self, mut unsent: Vec<Command>) -> Option<()> {
        let mut unanswered = BTreeMap::new();
        let mut requests = (self.now()..).map(RequestId);

        for _ in 0..ATTEMPTS_MAX {
            let mut hub = (HUB..self.plan.nodes).step_by(self.plan.regions);
            if let Some(leader) = hub.find(|node| self.node(*node).is_some_and(|running| running.is_leader())) {
                for (command, request) in std::mem::take(&mut unsent).into_iter().zip(&mut requests) {
                    self.ask(leader, request, command.clone());
                    unanswered.insert(request, command);
                }
            }

            self.run_until(self.now() + RETRY_US);
            for (request, reply) in self.take_replies() {
                unsent.extend(unanswered.remove(&request).filter(|_| reply != Reply::Done));
            }
            if unsent.is_empty() && unanswered.is_empty() {
                return Some(());
            }
        }
        None
    }
}

fn key(node: usize) -> Hash {
    Hash::of(&(node as u64).to_le_bytes())
}

/// The roster once all gateways have been admitted.
fn roster_of(plan: &Plan) -> Roster {
    let grants = (0..plan.nodes)
        .map(|node| (key(node), Grant::Gateway(Assignment { node: name(node), region: Some(plan.region(node)) })));
    let grants = grants.chain([Roster::default().setting_note(Setting::SitesVote, false)]);
    grants.map(|(about, grant)| (about, Line::new(grant, &name(HUB), ScaleSim::wall_at(0)))).collect()
}
