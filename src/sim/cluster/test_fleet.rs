//! A hub with sites, as `init` and `join` make it, for tests that script their own faults.

use std::collections::BTreeSet;

use super::*;
use crate::cluster::layout::{OUTPOST_SUFFIX, node_id};
use crate::cluster::test_site::{CHECKPOINT_MS, SECOND, Site};
use crate::oracles::traffic::Traffic;
use crate::scenario::{Expect, Scenario, TopTiming};
use sensorctl_core::data::alarm::rule::Rule;
use sensorctl_core::data::roster::Setting;
use sensorctl_core::interface::event::Ack;
use sensorctl_core::interface::params::{AlarmParams, GossipParams, UplinkKind};
use sensorctl_core::interface::view::{Liveness, View};
use sensorctl_values::id::{Channel, LinkId};
use sensorctl_values::reading::Reading;

/// The interval at which conditions are checked.
const STEP: u64 = SECOND / 50;
const FREEZER: &str = "freezer/temp";

/// The size and the uplink of each region, the hub first. Gateways are numbered in this order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape<'a> {
    pub regions: &'a [(usize, UplinkKind)],
    /// The first voters of each region.
    pub voters: usize,
    /// Whether the last region has an outpost too, which is the last gateway.
    pub has_outpost: bool,
    pub has_history: bool,
    /// The gateway that keeps no history nevertheless.
    pub without_history: Option<usize>,
    pub seed: u64,
}

/// Each gateway of the hub has a receiver for the alarm of a freezer.
pub(super) struct Fleet {
    pub site: Site,
    hub_size: usize,
    /// The sender of each notification.
    pub notified_by: Vec<usize>,
    /// The gateways that any other has suspected, and those that any has taken for dead.
    pub suspected: BTreeSet<usize>,
    pub taken_for_dead: BTreeSet<usize>,
    pub failed_dials: usize,
    written: usize,
}

impl Fleet {
    pub(super) fn new(shape: Shape<'_>) -> Self {
        let mut cluster = Site::cluster(&scenario(shape), shape.seed);
        for (region, (size, uplink)) in cluster.layout.iter_mut().zip(shape.regions) {
            region.gateways = (1..=*size).map(|n| node_id(&format!("{}-gw-{n}", region.id))).collect();
            region.uplink = *uplink;
        }
        let last = cluster.layout.last_mut().unwrap();
        last.outpost = shape.has_outpost.then(|| node_id(&format!("{}-barn{OUTPOST_SUFFIX}", last.id)));

        cluster.populate();
        cluster.computes_at_once = true;
        if let Some(member) = shape.without_history {
            cluster.members[member].keeps_history = false;
        }
        configure(&mut cluster);

        let mut fleet = Self {
            site: Site(cluster),
            hub_size: shape.regions[0].0,
            notified_by: Vec::new(),
            suspected: BTreeSet::new(),
            taken_for_dead: BTreeSet::new(),
            failed_dials: 0,
            written: 0,
        };
        fleet.site.pass(70 * SECOND);
        fleet
    }

    /// Runs until `done`, for at most `limit`. Returns the time that it took.
    pub(super) fn until(&mut self, limit: u64, done: impl Fn(&Self) -> bool) -> Option<u64> {
        let began = self.now();
        let mut checked = began;
        while !done(self) {
            if self.now() >= began + limit {
                return None;
            }
            while self.now() < checked + STEP {
                self.handle_next_event();
            }
            checked = self.now();
            self.note_liveness();
        }
        Some(self.now() - began)
    }

    pub(super) fn pass(&mut self, time: u64) {
        self.until(time, |_| false);
    }

    fn now(&self) -> u64 {
        self.site.0.queue.now()
    }

    fn is_awake(&self, member: usize) -> bool {
        let member = &self.site.0.members[member];
        member.node.is_some() && member.paused_until <= self.now()
    }

    fn handle_next_event(&mut self) {
        match self.site.0.queue.pop().unwrap() {
            SimEvent::Notify { member, notification, .. } if self.is_awake(member) => {
                self.notified_by.push(member);
                self.site.0.step(member, Event::Notified { notification, outcome: Ok(()) });
            }
            // With Linux's defaults, a connection outlasts a stall of minutes.
            SimEvent::TcpTimeout { .. } => {}
            event => {
                self.failed_dials += usize::from(matches!(event, SimEvent::DialFailed { .. }));
                self.site.0.handle_event(event);
            }
        }
        assert_eq!(self.site.0.violation, None);
    }

    fn note_liveness(&mut self) {
        let members = &self.site.0.members;
        for witness in members.iter().filter_map(|member| member.node.as_ref()) {
            for (number, member) in members.iter().enumerate() {
                match witness.liveness_of(&member.id) {
                    Some(Liveness::Suspect) => self.suspected.extend([number]),
                    Some(Liveness::Dead) => self.taken_for_dead.extend([number]),
                    Some(Liveness::Alive | Liveness::Left) | None => {}
                }
            }
        }
    }

    /// Stops a process for this long. Its machine still accepts connections.
    pub(super) fn pause(&mut self, member: usize, time: u64) {
        self.site.0.members[member].paused_until = self.now() + time;
    }

    pub(super) fn hang(&mut self, member: usize) {
        self.pause(member, 3600 * SECOND);
    }

    /// Lets nothing pass between a gateway and these others for this long, from now on.
    pub(super) fn stall(&mut self, member: usize, others: impl IntoIterator<Item = usize>, time: u64) {
        let paths = others.into_iter().flat_map(|other| [(member, other), (other, member)]);
        self.site.0.block(paths.collect(), time);
    }

    /// The gateway of the hub to which a site's gateway has its only link there, and that link.
    pub(super) fn uplink(&self, member: usize) -> Option<(usize, LinkId)> {
        if let [only] = self.links_to_hub(member)[..] { Some(only) } else { None }
    }

    /// The connections of a site's gateway to the hub, each with the hub's gateway.
    pub(super) fn links_to_hub(&self, member: usize) -> Vec<(usize, LinkId)> {
        let net = &self.site.0.net;
        let links = net.links_of(member).into_iter().filter_map(|link| Some((net.peer(member, link)?, link)));
        links.filter(|(peer, _)| *peer < self.hub_size).collect()
    }

    pub(super) fn view(&self, member: usize) -> View {
        self.site.node(member).view(self.site.0.members[member].clock.now(self.now()))
    }

    /// Writes a reading on a channel of its own.
    pub(super) fn write(&mut self, member: usize) -> Key {
        self.written += 1;
        let channel = format!("door/n{}", self.written);
        self.site.0.put_values(member, [channel.clone()], Ack::Memory);
        Key::new(self.site.0.members[member].id.clone(), Channel::new(&channel).unwrap())
    }

    /// Writes a reading, and returns the time until all these gateways hold it.
    pub(super) fn time_to(&mut self, writer: usize, readers: &[usize], limit: u64) -> Option<u64> {
        let key = self.write(writer);
        self.until(limit, |fleet| readers.iter().all(|reader| fleet.site.node(*reader).replica().get(&key).is_some()))
    }

    /// Writes a reading that raises the alarm.
    pub(super) fn thaw(&mut self, member: usize) {
        let channel = Channel::new(FREEZER).unwrap();
        let reading = Reading::new(5.0, self.site.0.members[member].clock.now(self.now()).wall);
        self.site.0.put(member, vec![channel.clone()], vec![(channel, reading)], Ack::Memory);
    }

    /// Megabytes a day on the uplink of the only metered site, or else of the only site, while `life` runs.
    pub(super) fn mb_per_day(&mut self, life: impl FnOnce(&mut Self)) -> f64 {
        let began = self.now();
        self.site.0.oracles.spread.traffic = Traffic::default();
        life(self);

        let counted = std::time::Duration::from_micros(self.now() - began);
        self.site.0.oracles.spread.traffic.uplink_mb_per_day(counted).unwrap()
    }
}

fn scenario(shape: Shape<'_>) -> Scenario {
    Scenario {
        regions: shape.regions.len(),
        voters: shape.voters,
        founded: true,
        closed: true,
        history: shape.has_history,
        wan_ms: (40, 80),
        top: TopTiming { checkpoint_ms: CHECKPOINT_MS / 6, idle_factor: 6, ..TopTiming::default() },
        // With this limit, traffic is counted, and blocks are sealed every hour.
        expect: Expect { uplink_mb_per_day_max: Some(f64::MAX), ..Expect::default() },
        ..Site::scenario(CHECKPOINT_MS)
    }
}

fn configure(cluster: &mut Cluster) {
    let hub = cluster.layout[0].id.clone();
    cluster.set_everywhere(Setting::SitesVote, false);
    for region in cluster.layout.clone().iter().filter(|region| region.uplink == UplinkKind::Filtered) {
        cluster.set_everywhere(Setting::CopyAtHub(&region.id), true);
    }

    let first = cluster.members[0].addr.clone();
    for params in cluster.members.iter_mut().map(|member| &mut member.params) {
        params.initial_voters.retain(|region, _| *region == hub);
        params.gossip.redial_max = GossipParams::default().redial_max;
        if params.region == hub {
            let rule = Rule { name: "thaw".into(), sensor: Some(FREEZER.into()), above: Some(0.0), ..Rule::default() };
            params.alarms = AlarmParams { rules: vec![rule], sends: ["duty".to_owned()].into() };
        } else {
            params.bootstrap = vec![first.clone()];
        }
    }
}
