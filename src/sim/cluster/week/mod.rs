//! The scenario `week`: a fleet that runs for days, and is checked against the page "Guarantees".
//!
//! Time passes in rounds. Timers fire together at the start of a round, which makes a quiet day cheap, and on time only just
//! after a fault. Messages and disks always take their usual time.
//!
//! [`faults`] has the outages, [`load`] the sensors, [`rules`] the alarm rules, [`receivers`] who gets the alarms, and
//! [`operator`] what people do. The checks are in [`notifications`] for each notification, and in [`alarms`] and [`data`]
//! for times without a change.

mod alarms;
mod data;
mod faults;
mod load;
mod notifications;
mod operator;
mod receivers;
mod rules;

use std::time::Duration;

use crate::clock::truth;
use crate::cluster::layout;
use crate::cluster::records::Week;
use crate::cluster::state::{Cluster, Phase};
use crate::oracles::inbox::Inbox;
use crate::queue::SimEvent;
use crate::scenario::WEEK_ROUND_US;
use sensorctl_core::data::roster::{Line, Setting};
use sensorctl_core::interface::params::{HistoryParams, Params, UplinkKind};
use sensorctl_fusion::params::{FusionParams, Rules};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

use receivers::RECEIVERS;

/// Virtual time is in microseconds.
const SECOND: u64 = 1_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const ROUND: u64 = WEEK_ROUND_US;
/// Timers are on time for this long in each round, and for this long after a fault.
const ROUND_AWAKE: u64 = 800_000;
const FAULT_AWAKE: u64 = 5 * SECOND;
/// Time within which gateways must have reacted to a change, allowing for this scenario's lengthened timers.
const SETTLED_AFTER: u64 = 80 * MINUTE;
const CHECK_INTERVAL: u64 = 20 * MINUTE;
/// Length of the fault-free periods at the start and at the end of a run.
const CALM_MARGIN: u64 = 3 * HOUR;

/// A wrong clock is off by up to three hours, and a second fault can double that.
const CLOCK_ERROR_MAX: u64 = 6 * HOUR;

const HUB: &str = "r1";

impl Week {
    /// Records that a gateway has lost its disk, including data that was stored nowhere else.
    fn on_disk_lost(&mut self, member: usize) {
        self.measured.excuse(member);
        self.probes.remove(&member);
    }
}

/// Stretches the short timers, and makes the first region the hub.
pub(super) fn configure(params: &mut Params, member: usize, hub_size: usize) {
    let seconds = Duration::from_secs;

    params.initial_voters.retain(|region, _| region.as_str() == HUB);

    params.liveness.keepalive_interval = seconds(190);
    params.liveness.silence_max = seconds(410);
    // Longer than `silence_max`, as by default: a leader notices that it is cut off before it declares anybody dead.
    params.liveness.suspicion_timeout = seconds(610);
    params.uplink.keepalive_interval = seconds(190);
    params.uplink.silence_max = seconds(410);
    params.gossip.repair_interval = seconds(1200);
    params.gossip.redial_max = seconds(10);
    params.consensus.checkpoint_wait = params.consensus.checkpoint_interval;

    params.history = HistoryParams::default();
    params.fusion = Rules::new(FusionParams { ttl_ms: 3_000_000, ..FusionParams::default() }).expect("valid rules");
    let own = RECEIVERS
        .into_iter()
        .filter(|(_, senders)| if hub_size == 1 { member == 0 } else { senders.contains(&member) });
    params.alarms.sends = own.map(|(name, _)| name.to_owned()).collect();
}

impl Cluster {
    pub(super) fn start_week(&mut self) {
        self.oracles.alarms.escalation_receivers.insert(rules::MANAGER.to_owned());
        self.set_everywhere(Setting::SitesVote, false);
        for region in self.layout.clone() {
            if region.uplink == UplinkKind::Filtered {
                self.set_everywhere(Setting::CopyAtHub(&region.id), true);
            }
            if layout::is_drawn(&self.plan) {
                let members: Vec<&str> = region.members().map(NodeId::as_str).collect();
                self.trace.remark(
                    0,
                    region.id.as_str(),
                    format_args!("is {}, with {members:?}", region.uplink.as_str()),
                );
            }
        }

        if let Some(site) = self.layout[1..].iter().find(|site| site.gateways.len() > 1) {
            self.week.readers = site.gateways[..2].iter().map(|name| self.by_name[name]).collect();
        }

        self.week.inboxes = RECEIVERS.map(|(name, _)| (name, Inbox::default())).into();
        self.queue.at(ROUND, SimEvent::Look);
    }

    /// Writes a setting of the fleet into all rosters.
    pub(super) fn set_everywhere(&mut self, setting: Setting<'_>, is_on: bool) {
        let first = &self.members[0];
        let (token, grant) = first.disk.store().roster.setting_note(setting, is_on);
        let line = Line::new(grant, &first.id, Wall::default());
        for member in &mut self.members {
            member.disk.enroll(vec![(token, line.clone())]);
        }
    }

    /// The time at which a timer that is due at `due` actually fires.
    pub(super) fn coalesced(&self, due: u64) -> u64 {
        let Some(round) = self.plan.scenario.round_us() else { return due };
        if due < self.week.changed + FAULT_AWAKE || due % round < ROUND_AWAKE {
            return due;
        }
        due.checked_next_multiple_of(round).unwrap_or(due)
    }

    /// The time at which an output that is due at `due` actually looks for work.
    pub(super) fn next_plan(&self, due: u64) -> u64 {
        if self.plan.scenario.week && due > self.week.changed + FAULT_AWAKE {
            due.next_multiple_of(3 * ROUND)
        } else {
            due
        }
    }

    /// Whether this is the fault-free period at the end of a week.
    pub(super) fn is_after_week_faults(&self) -> bool {
        self.plan.scenario.week && self.queue.now() + CALM_MARGIN >= self.week_end()
    }

    /// A fault begins or ends.
    pub(super) fn note_change(&mut self) {
        if self.plan.scenario.round_us().is_some() {
            self.week.changed = self.queue.now();
            self.note_absences();
            // Copies of readings wait for the next round.
            self.oracles.history.disturbed(self.queue.now());
            for m in 0..self.members.len() {
                self.schedule_wake(m);
            }
        }
    }

    pub(super) fn on_round(&mut self) {
        let now = self.queue.now();
        if now >= self.week_end() {
            self.check_end();
            self.phase = Phase::Done;
            return;
        }
        self.queue.after(ROUND, SimEvent::Look);

        self.note_absences();
        if self.is_settled() {
            let still_away = self.week.announced.iter().copied().filter(|m| !self.reaches_own_region(*m));
            self.week.announced = still_away.collect();
        }
        if !self.is_connected() {
            self.week.disturbed = now;
        }
        for m in 0..self.members.len() {
            self.report_hours(m);
        }

        if now.is_multiple_of(CHECK_INTERVAL) {
            if now >= CALM_MARGIN && self.is_settled() {
                self.check_alarms();
                self.check_answers();
                self.check("sites delivered", self.check_hub_output());
                self.query_another_region();
            }
            self.operate();
        }
        self.measure();
    }

    /// Tells the oracle which gateways cannot reach each other.
    fn note_absences(&mut self) {
        let count = if self.plan.scenario.week { self.members.len() } else { 0 };
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            // Gateways refuse each other's entries if their clocks differ.
            if !self.reaches(from, to) || self.week.wrong_clocks.contains(&from) {
                self.oracles.alarms.truth.on_apart(from, to, truth(self.queue.now()));
            }
        }
    }

    fn week_end(&self) -> u64 {
        (self.plan.scenario.duration_s * 1e6) as u64
    }

    fn is_settled(&self) -> bool {
        self.week.changed + SETTLED_AFTER <= self.queue.now()
    }

    /// Whether all gateways run and reach each other.
    pub(super) fn is_connected(&self) -> bool {
        (0..self.members.len()).all(|m| self.reaches(m, 0))
    }

    /// Whether two gateways run as members, and the network joins them.
    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        let runs = |m: usize| self.members[m].node.is_some() && !self.expelled.contains(&m);
        runs(from) && runs(to) && !self.net.is_blocked(from, to)
    }

    /// Whether a gateway reaches all gateways of its region.
    fn reaches_own_region(&self, m: usize) -> bool {
        self.region_of(m).into_iter().all(|other| self.reaches(m, other))
    }

    /// The gateways of a gateway's region, itself included.
    fn region_of(&self, m: usize) -> Vec<usize> {
        let region = &self.members[m].params.region;
        (0..self.members.len()).filter(|other| self.members[*other].params.region == *region).collect()
    }

    /// The gateways of a gateway's region that may vote: all but its outpost.
    fn voters_near(&self, m: usize) -> Vec<usize> {
        self.region_of(m).into_iter().filter(|other| !self.is_outpost(*other)).collect()
    }

    fn has_had_wrong_clock(&self, m: usize) -> bool {
        self.region_of(m).iter().any(|other| self.week.wrong_clocks.contains(other))
    }

    fn has_majority(&self, m: usize) -> bool {
        let region = self.voters_near(m);
        let group = self.group_of(m);
        let voters = self.current_documents(&group).next().and_then(|document| document.voters_in(&group));

        // A gateway with a replaced disk has no vote until a majority grants it one, unless it is alone in its site.
        let votes = |other: usize| {
            region.len() == 1 || voters.as_ref().is_none_or(|all| all.contains(&self.members[other].voter))
        };
        2 * region.iter().filter(|other| self.reaches(m, **other) && votes(**other)).count() > region.len()
    }
}
