//! A fleet of the shape that `init` and `join` make: one region founds the cluster, and the others join it.

use super::{Places, Plan, ScaleSim};
use sensorctl_core::event::{Command, Reply};
use sensorctl_core::id::RequestId;

/// The number of the hub's region, of its place, and of its first gateway.
pub(super) const HUB: usize = 0;
/// Time between two attempts at a command, in µs.
const RETRY_US: u64 = 250_000;
/// A command is given up after this many attempts.
const ATTEMPTS_MAX: u64 = 1200;

impl ScaleSim {
    /// Like [`ScaleSim::at_places`], but the first region founds the cluster alone. Runs until it has added all others.
    /// `None` if that takes longer than five minutes for one of them. All gateways have `direct_links` as their setting.
    pub fn around_hub(plan: Plan, apart_us: u64, places: Places, direct_links: Option<bool>) -> Option<Self> {
        let Plan { nodes, regions, .. } = plan;
        let mut sim = Self { first_regions: 1, direct_links, ..Self::unstarted(plan, places) };

        sim.start_in_turn((HUB..nodes).step_by(regions), apart_us);
        sim.insist_at_hub(&Command::Grow)?;

        // These regions get a vote, unlike the sites of a closed cluster. For that, the top-level leader needs a link to
        // one of their first voters, and those may have dialed other gateways of the hub.
        sim.places.is_open_to_hub = true;
        for region in HUB + 1..regions {
            sim.start_in_turn((region..nodes).step_by(regions), apart_us);
            let add = Command::AddRegion { region: sim.plan.region(region), voters: sim.plan.voters_of(region) };
            sim.insist_at_hub(&add)?;
        }
        sim.places.is_open_to_hub = false;
        Some(sim)
    }

    /// Hands a command to the hub's leader until it is done. It is refused while a leader or a gateway is not known yet.
    fn insist_at_hub(&mut self, command: &Command) -> Option<()> {
        // Requests are numbered by their time. An earlier command was sent several times too, and may still be answered.
        let first_request = RequestId(self.now());

        for _ in 0..ATTEMPTS_MAX {
            let mut hub = (HUB..self.plan.nodes).step_by(self.plan.regions);
            if let Some(leader) = hub.find(|node| self.node(*node).is_some_and(|running| running.is_leader())) {
                self.ask(leader, RequestId(self.now()), command.clone());
            }

            self.run_until(self.now() + RETRY_US);
            let replies = self.take_replies();
            if replies.iter().any(|(request, reply)| request.0 >= first_request.0 && matches!(reply, Reply::Done)) {
                return Some(());
            }
        }
        None
    }
}
