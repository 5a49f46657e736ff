//! Which gateways and regions are expected, and whether each is present, lost or unhealthy (W6, W10).
//!
//! The expected set comes from documents and the roster, which do not expire. The absence of suspicions does not prove
//! a gateway alive: where that matters it is challenged, and either responds or counts as dead.
//!
//! # Rules
//!
//! - **W6** Alarms about a lost region and its voters begin in the first running hub, or else the first running region
//!   by name, and end where they began. While no hub runs, filtered and metered regions come last, since they have no
//!   other link. Unless that region is the only hub, they go only to receivers with a sender in
//!   that region, or a sender elsewhere that has been alive for 45 s. Sites have 45 s to reconnect after a restart of
//!   the hub, and metered ones two more minutes if their hub gateway fails. A disconnected site reports the hub, but no
//!   other site, to its own receivers. The survivors of a lost region leave reporting its voters to a reachable hub.
//!   Neither side begins an alarm about a gateway once the other lists it as firing. A silenced alarm that nobody has
//!   got is not listed, so it ends as `replaced` when its gateway's region has a majority again.
//! - **W10** Documents and the roster record which gateways should exist. A gateway is lost if it is dead, or has been
//!   shut down or had no `@node` for 45 s. A link or a newer entry shows that it is back; without such evidence, it is
//!   suspected (L2).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerting::other_reporters::OtherReporters;
use crate::alerting::stops::has_readings;
use crate::alerting::{Fact, Inputs, Leadership, RegionState};
use crate::data::alarm::about::{About, Cause, DETAIL_CHARS_MAX, Observation};
use crate::data::alarm::finding::{Finding, Findings, ProblemId, Verdict};
use crate::data::alarm::gap;
use crate::data::alarm::notification::ReceiverStates;
use crate::data::alarm::rule::{CheckedRule, When};
use crate::data::alarm::state::{Alarm, Alarms};
use crate::data::ledger::rules_report::RulesReport;
use crate::data::system::{Problem, UplinkReport, text_hash};
use crate::interface::view::Liveness;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecMap;

/// A gateway has this long to connect after our start, after it was admitted, or after its clean shutdown.
const CONNECT_WITHIN: Duration = Duration::from_secs(45);
/// A metered site has this long to notice that its hub gateway is silent, and to dial another.
const REDIAL_WITHIN: Duration = Duration::from_secs(120);
/// A region counts as lost once its report is this long overdue, even if its gateways respond.
const OVERDUE_MAX: Duration = Duration::from_secs(120);
/// A gateway is challenged if a required proof of liveness is missing for this long.
const CHALLENGE_AFTER: Duration = Duration::from_secs(10);
/// A stamp may be this far ahead of our clock, above all just after its gateway has started.
const STAMP_AHEAD_MAX: Duration = Duration::from_secs(10);
/// Without a report from its region, a gateway's last entry proves it alive for this long.
const LAST_ENTRY_VALID: Duration = Duration::from_secs(60);
/// A non-hub region waits this long before it reports other regions, so that a hub can claim that role.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);
/// A receiver that is away for less than this, as for a restart, makes no gateway unhealthy.
const FAILING_AFTER: Duration = Duration::from_secs(60);
/// A gateway withdraws a problem within this time after a poll has succeeded.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(15);
/// The grace of a problem that may yet be withdrawn. It is longer than the grace of any other problem.
const UNCONFIRMED_GRACE: Duration = Duration::from_secs(u32::MAX as u64);
/// A gateway counts as healthy again after this time without a problem.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);
/// Like [`HEALTHY_AFTER`], for a gateway that has restarted since its alarm began. Such a gateway reports an outage
/// again only after a request has timed out and the outage has lasted for another minute.
const HEALTHY_AFTER_RESTART: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Present,
    /// The site is closed for a season.
    Closed,
    Lost,
    Unknown,
}

/// Who reports that a subject is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reporter {
    ThisRegion,
    /// Another region, unless the rule names this one.
    Another,
    Nobody,
}

/// The result of the last survey.
#[derive(Debug, Default)]
pub(super) struct Presence {
    gateways: BTreeMap<NodeId, (Status, Reporter)>,
    regions: BTreeMap<RegionId, (Status, Reporter)>,
    /// The health of this region's gateways, as far as it is known.
    health: BTreeMap<NodeId, Finding>,
    /// The receivers whose senders are all in other regions, and whether one of those is within reach.
    delegated: BTreeMap<String, bool>,
    /// When the newest alarm about a lost subject of another region began. Senders within reach have run since.
    newest_remote_loss: Option<Wall>,
    /// The alarms that other regions fire, and that this one must not begin too.
    other_reporters: OtherReporters,
    /// Whether this region is a hub, if a rule watches gateways or regions.
    pub is_hub: bool,
    timers: BTreeMap<Timer, Mono>,
}

/// A condition that takes effect only after a delay.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// A problem that is no failed poll.
    Problem(NodeId, u32),
    /// When a gateway last had a problem.
    LastHad(NodeId, ProblemId),
    /// A gateway's problems have been watched since its start at this time.
    Watched(NodeId, Wall),
    /// A gateway has been shut down, or has no `@node`.
    Missing(NodeId),
    /// A gateway counts as alive, but has not given the required proof.
    Unheard(NodeId),
    /// A gateway that started at this time has no problem.
    Healthy(NodeId, Wall),
    /// A gateway cannot reach one of its receivers.
    Failing(NodeId),
    /// A sender in another region is alive.
    Connected(NodeId),
    /// A site has lost its hub gateway, and may be dialing another.
    Redialing(RegionId),
    /// A region's report is overdue.
    Overdue(RegionId),
    /// This region is the first that can report the others in place of a hub.
    Takeover,
}

impl Presence {
    /// Finds the status of all gateways and regions, and notes in `alarms` who should exist.
    pub(super) fn survey(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        rules: &[CheckedRule],
        alarms: &mut Alarms,
        facts: &mut Vec<Fact>,
    ) {
        let Self { timers, .. } = std::mem::take(self);
        let members = std::mem::take(&mut alarms.members);
        let watches_gateways = rules.iter().any(CheckedRule::watches_gateways);
        let needs_values = rules.iter().any(|rule| rule.watches_groups() || rule.has_limit());
        if !watches_gateways && !needs_values {
            return;
        }

        let lost = alarms.alarms.iter().filter(|alarm| alarm.is_on() && alarm.observation.cause == Some(Cause::Lost));
        let lost_since = lost.map(|alarm| (alarm.about.clone(), alarm.since)).collect();
        let peers = inputs.cluster.peers();
        let mut survey = Survey { now, inputs, peers, lost_since, timers, facts, result: self };
        if needs_values {
            survey.challenge_readers();
        }
        if !watches_gateways {
            return;
        }

        let regions = inputs.cluster.regions(now.wall);
        survey.result.is_hub = regions.get(&inputs.params.region).is_some_and(|own| own.is_hub);
        if rules.iter().any(|rule| rule.rule().gateway.is_some()) {
            alarms.members = survey.local_gateways(members, &regions);
        }
        if rules.iter().any(|rule| rule.rule().when == Some(When::Unhealthy)) {
            let active = alarms.alarms.iter().filter(|alarm| alarm.is_on());
            let unhealthy = active.filter(|alarm| alarm.observation.cause == Some(Cause::Unhealthy));
            let since: VecMap<_, _> =
                unhealthy.filter_map(|alarm| Some((alarm.about.gateway_id()?, alarm.since))).collect();
            for node in &alarms.members {
                survey.health(node, since.get(node).copied());
            }
        }
        if rules.iter().any(|rule| rule.rule().when == Some(When::Lost)) {
            survey.regions(&regions);
            survey.leave_voters_to_hub(&regions);
            survey.receivers(alarms, &regions);

            let lost = self.gateways.iter().filter(|(_, (status, _))| *status == Status::Lost);
            self.other_reporters = OtherReporters::of(inputs, &regions, lost.map(|(node, _)| node));
        }
    }

    pub(crate) fn lost_gateways(&self) -> BTreeMap<NodeId, bool> {
        self.gateways.iter().map(|(node, (status, _))| (node.clone(), *status == Status::Lost)).collect()
    }

    pub(crate) fn lost_regions(&self) -> BTreeMap<RegionId, bool> {
        self.regions.iter().map(|(region, (status, _))| (region.clone(), *status == Status::Lost)).collect()
    }

    /// Adjusts the findings about gateways and regions for subjects whose status is unknown, and for losses that
    /// another region reports.
    pub(super) fn apply(&self, rules: &[CheckedRule], found: &mut Findings) {
        let unknown = Finding::new(Verdict::Unknown, Observation::default());
        for ((index, about), finding) in found.iter_mut().filter(|((index, _), _)| rules[*index].watches_gateways()) {
            let rule = &rules[*index];
            if rule.rule().when == Some(When::Unhealthy) {
                *finding = about.gateway_id().and_then(|node| self.health.get(&node)).unwrap_or(&unknown).clone();
                continue;
            }

            finding.verdict = match self.status_of(about) {
                None => continue,
                Some((Status::Present, _)) => Verdict::Right,
                Some((Status::Lost, _)) if self.other_reporters.fire(rule, about) => Verdict::Between,
                Some((Status::Lost, Reporter::ThisRegion)) => Verdict::Wrong,
                Some((Status::Lost, Reporter::Another)) if rule.is_regional => Verdict::Wrong,
                Some((Status::Lost, _)) => Verdict::Between,
                Some((Status::Unknown | Status::Closed, _)) => Verdict::Unknown,
            };
        }
    }

    /// Whether an alarm goes to a receiver of its rule.
    pub(super) fn is_due(&self, inputs: &Inputs<'_>, alarm: &Alarm, receiver: &str) -> bool {
        let Some(is_reachable) = self.delegated.get(receiver) else { return true };
        if !is_remote(inputs, &alarm.about) {
            return true;
        }

        let is_surveyed = alarm.observation.cause != Some(Cause::Lost)
            || self.newest_remote_loss.is_some_and(|loss| alarm.since <= loss);
        // After the link is back, an alarm about the other side goes on firing until its subject has shown that it runs.
        let is_unknown = matches!(self.status_of(&alarm.about), Some((Status::Unknown, _)));
        *is_reachable && is_surveyed && !is_unknown
    }

    /// Whether a subject is a site that is closed for a season, or one of its gateways.
    pub(super) fn is_closed(&self, about: &About) -> bool {
        self.status_of(about).is_some_and(|(status, _)| status == Status::Closed)
    }

    /// Whether a subject is a gateway or region that is no longer expected.
    pub(super) fn is_removed(&self, inputs: &Inputs<'_>, about: &About) -> bool {
        (about.other_region.is_some() && self.status_of(about).is_none())
            || about.gateway_id().is_some_and(|node| inputs.is_removed(&node))
    }

    /// Whether a subject is a lost gateway of another region that has a majority, and so reports the loss itself.
    pub(super) fn is_left_to_its_region(&self, inputs: &Inputs<'_>, about: &About) -> bool {
        if self.status_of(about) != Some((Status::Lost, Reporter::Nobody)) {
            return false;
        }

        let Some(region) = about.gateway_id().and_then(|node| inputs.cluster.region_of(&node)) else { return false };
        region != inputs.params.region
            && self.regions.get(&region).is_some_and(|(status, _)| *status == Status::Present)
    }

    fn status_of(&self, about: &About) -> Option<(Status, Reporter)> {
        match &about.other_region {
            Some(region) => self.regions.get(&RegionId::new(region).ok()?).copied(),
            None => self.gateways.get(&about.gateway_id()?).copied(),
        }
    }
}

fn is_remote(inputs: &Inputs<'_>, about: &About) -> bool {
    about.other_region.is_some() || about.gateway_id().is_some_and(|node| inputs.cluster.is_remote(&node))
}

struct Survey<'a> {
    now: Now,
    inputs: &'a Inputs<'a>,
    peers: BTreeMap<NodeId, Mono>,
    /// When the alarm about each lost subject began.
    lost_since: BTreeMap<About, Wall>,
    /// The timers of the last survey. A timer that this survey does not use is reset.
    timers: BTreeMap<Timer, Mono>,
    facts: &'a mut Vec<Fact>,
    result: &'a mut Presence,
}

impl Survey<'_> {
    fn has_lasted(&mut self, timer: Timer, time: Duration) -> bool {
        let since = self.timers.get(&timer).copied().unwrap_or(self.now.mono);
        self.result.timers.insert(timer, since);
        since + time <= self.now.mono
    }

    /// Surveys the gateways of this region, and returns them. `members` are those that documents know.
    fn local_gateways(
        &mut self,
        mut members: BTreeSet<NodeId>,
        regions: &BTreeMap<RegionId, RegionState>,
    ) -> BTreeSet<NodeId> {
        let inputs = self.inputs;
        let home = &inputs.params.region;
        for node in self.lost_since.keys().filter_map(About::gateway_id) {
            // After its entry expires, the alarm tracks the gateway until its absence is acknowledged.
            if inputs.info(&node).is_some() {
                members.insert(node);
            } else {
                members.remove(&node);
            }
        }

        let roster = inputs.roster.members();
        let admitted = roster.iter().filter(|(node, region)| match region {
            Some(region) => *region == home,
            None => !inputs.has_other_regions || inputs.cluster.is_restored_here(node),
        });
        members.extend(admitted.map(|(node, _)| (*node).clone()));
        members.extend(inputs.local_members().cloned());
        members.extend(regions.get(home).into_iter().flat_map(|state| &state.voters).map(|voter| voter.node.clone()));
        members.retain(|node| !inputs.is_removed(node));

        for node in &members {
            let reporter = if inputs.cluster.is_remote(node) { Reporter::Nobody } else { Reporter::ThisRegion };
            let status = self.gateway(node, None, None);
            self.result.gateways.insert(node.clone(), (status, reporter));
        }

        members.retain(|node| !inputs.cluster.is_remote(node));
        members
    }

    /// Challenges the gateways of this region that have readings, and have not shown that they run. After a power cut,
    /// nobody may have suspected one that has stayed off.
    fn challenge_readers(&mut self) {
        let inputs = self.inputs;
        for node in
            inputs.replica.origins().filter(|node| !inputs.cluster.is_remote(node) && has_readings(inputs, node))
        {
            self.gateway(node, Some(inputs.started), None);
        }
    }

    /// Whether a gateway has shown after this time that it runs.
    fn is_seen_after(&self, node: &NodeId, time: Wall) -> bool {
        // A time in the future is from a clock that was ahead.
        let time = if time > self.now.wall { self.now.wall - CHALLENGE_AFTER } else { time };
        self.peers.contains_key(node) || self.inputs.replica.newest_of(node).is_some_and(|stamp| stamp.wall() > time)
    }

    /// Whether a gateway has certainly run after an alarm about it began. A link may outlast its peer.
    fn is_back(&self, node: &NodeId, lost_since: Wall) -> bool {
        // A time in the future is from a clock that was ahead.
        let since =
            if lost_since > self.now.wall + STAMP_AHEAD_MAX { self.now.wall - 2 * STAMP_AHEAD_MAX } else { lost_since };
        self.peers.get(node).is_some_and(|last_seen| self.now.wall - self.now.mono.since(*last_seen) > since)
            || self.inputs.replica.newest_of(node).is_some_and(|stamp| stamp.wall() > since + STAMP_AHEAD_MAX)
    }

    /// A gateway's status. It counts as present only if it was heard from after `needed`, and after the start of any
    /// alarm about it or its region.
    fn gateway(&mut self, node: &NodeId, needed: Option<Wall>, region_lost_since: Option<Wall>) -> Status {
        let inputs = self.inputs;
        let lost_since = self.lost_since.get(&About { gateway: Some(node.to_string()), ..About::default() }).copied();
        let is_heard = needed.is_none_or(|time| self.is_seen_after(node, time))
            && lost_since.max(region_lost_since).is_none_or(|since| self.is_back(node, since));
        let is_linked = is_heard && self.peers.contains_key(node) && inputs.is_alive(node);
        if is_linked || node == inputs.me() {
            return Status::Present;
        }

        // A clean shutdown may be a restart, or a UPS that has run out.
        if inputs.info(node).is_none_or(|info| info.left) {
            let is_overdue = self.has_lasted(Timer::Missing(node.clone()), CONNECT_WITHIN);
            return if is_overdue { Status::Lost } else { Status::Unknown };
        }

        match inputs.cluster.liveness(node) {
            Some(Liveness::Dead) if self.may_be_connecting(node) => Status::Unknown,
            Some(Liveness::Dead) => Status::Lost,
            Some(Liveness::Alive) if is_heard => Status::Present,
            Some(Liveness::Alive) => {
                if self.has_lasted(Timer::Unheard(node.clone()), CHALLENGE_AFTER) {
                    self.facts.push(Fact::Challenge(node.clone()));
                }
                Status::Unknown
            }
            Some(Liveness::Suspect | Liveness::Left) | None => Status::Unknown,
        }
    }

    /// Whether a remote gateway may count as dead only because we were down, and it has not dialed again yet.
    fn may_be_connecting(&self, node: &NodeId) -> bool {
        let started = self.inputs.started;
        let is_starting = (started - CONNECT_WITHIN..started + CONNECT_WITHIN).contains(&self.now.wall);
        is_starting && self.inputs.cluster.is_remote(node) && !self.is_seen_after(node, started)
    }

    /// Surveys the other regions and their gateways, since a lost region cannot report its own gateways.
    fn regions(&mut self, regions: &BTreeMap<RegionId, RegionState>) {
        let inputs = self.inputs;
        let home = &inputs.params.region;
        let mut gateways = Vec::new();
        let mut statuses = BTreeMap::from([(home, Status::Present)]);
        for (region, state) in regions.iter().filter(|(region, _)| *region != home) {
            let (status, voters) = self.region(region, state);
            statuses.insert(region, status);
            gateways.extend(voters.into_iter().map(|(node, status)| (region, node, status)));
        }

        let is_hub = |region: &RegionId| regions.get(region).is_some_and(|state| state.is_hub);
        let is_cut_off = !statuses.iter().any(|(region, status)| is_hub(region) && *status == Status::Present)
            && !self.peers.keys().any(|peer| inputs.cluster.is_remote(peer));
        let is_isolated = inputs.leadership == Leadership::None && self.peers.is_empty();
        let is_first = self.is_first_reporter(regions, &statuses);
        for (region, status) in statuses {
            // A site without its hub, or a gateway without any link, knows nothing about the sites.
            let reporter = if (is_cut_off || is_isolated) && !is_hub(region) {
                Reporter::Nobody
            } else if is_cut_off || is_first {
                Reporter::ThisRegion
            } else {
                Reporter::Another
            };
            self.result.regions.insert(region.clone(), (status, reporter));
        }

        for (region, node, status) in gateways.into_iter().filter(|(_, node, _)| !inputs.is_removed(node)) {
            let reporter = match self.result.regions[region] {
                (Status::Lost, reporter) => reporter,
                _ => Reporter::Nobody,
            };
            self.result.gateways.insert(node, (status, reporter));
        }
    }

    /// A hub reports the voters of a region that has lost half of them. While a hub is within reach, the survivors
    /// leave the report to the hub. Otherwise receivers would get each alarm twice.
    fn leave_voters_to_hub(&mut self, regions: &BTreeMap<RegionId, RegionState>) {
        let inputs = self.inputs;
        let Presence { gateways, regions: statuses, .. } = &mut *self.result;
        let Some(own) = regions.get(&inputs.params.region) else { return };

        let mut hubs = regions.iter().filter(|(region, state)| state.is_hub && **region != inputs.params.region);
        let has_reporter = hubs.any(|(region, state)| {
            statuses[region].0 == Status::Present && state.voters.iter().any(|voter| reports_lost(inputs, &voter.node))
        });

        let mut lost: Vec<&NodeId> = own.voters.iter().map(|voter| &voter.node).collect();
        lost.retain(|node| gateways.get(*node) == Some(&(Status::Lost, Reporter::ThisRegion)));
        if has_reporter && inputs.leadership == Leadership::None && 2 * lost.len() >= own.voters.len() {
            gateways.extend(lost.into_iter().map(|node| (node.clone(), (Status::Lost, Reporter::Another))));
        }
    }

    /// Finds the receivers whose senders are all in other regions, and may be out of reach. To a site that is cut off,
    /// all others seem lost, and those alarms must not be sent once the link is back. The only hub is never the side
    /// that is cut off.
    fn receivers(&mut self, alarms: &Alarms, regions: &BTreeMap<RegionId, RegionState>) {
        let inputs = self.inputs;
        if regions.iter().all(|(region, state)| state.is_hub == (*region == inputs.params.region)) {
            return;
        }

        let senders = alarms.configs.iter().filter(|(_, config)| !config.sends.is_empty());
        let (remote, local): (Vec<_>, Vec<_>) = senders.partition(|(node, _)| inputs.cluster.is_remote(node));
        let remote_losses = self.lost_since.iter().filter(|(about, _)| is_remote(inputs, about));
        let newest_loss = remote_losses.map(|(_, since)| *since).max();
        self.result.newest_remote_loss = newest_loss;

        for (node, config) in remote {
            // Alarms about the other side end within this time after the link is back.
            let is_connected = inputs.is_alive(node) && self.has_lasted(Timer::Connected(node.clone()), CONNECT_WITHIN);
            // A cut takes the gateways of the other side one by one, so the sender must have run after the loss.
            let is_reachable = is_connected && self.gateway(node, None, newest_loss) == Status::Present;
            for name in config.sends.iter().filter(|name| !local.iter().any(|(_, local)| local.sends.contains(*name))) {
                *self.result.delegated.entry(name.clone()).or_default() |= is_reachable;
            }
        }
    }

    /// Whether this region reports the others. The first running hub does. If that lacks the rule,
    /// the first running region by name does. Without a hub, a filtered or metered region reaches nobody, and comes last.
    fn is_first_reporter(
        &mut self,
        regions: &BTreeMap<RegionId, RegionState>,
        statuses: &BTreeMap<&RegionId, Status>,
    ) -> bool {
        let inputs = self.inputs;
        let home = &inputs.params.region;
        let running =
            regions.iter().filter(|(region, _)| matches!(statuses[region], Status::Present | Status::Unknown));

        let hub = running.clone().find(|(_, state)| state.is_hub);
        if let Some((hub, state)) = hub {
            if hub == home {
                return true;
            }
            if statuses[hub] == Status::Unknown || state.voters.iter().any(|voter| reports_lost(inputs, &voter.node)) {
                return false;
            }
        }

        let first = running.min_by_key(|(_, state)| hub.is_none() && state.needs_hub);
        first.is_some_and(|(first, _)| first == home) && self.has_lasted(Timer::Takeover, TAKEOVER_DELAY)
    }

    /// The status of another region, and of its voters.
    fn region(&mut self, region: &RegionId, state: &RegionState) -> (Status, Vec<(NodeId, Status)>) {
        let inputs = self.inputs;
        let nodes = state.voters.iter().map(|voter| &voter.node);
        if inputs.roster.is_region_closed(region) {
            return (Status::Closed, nodes.map(|node| (node.clone(), Status::Closed)).collect());
        }

        let needed = self.proof_needed_after(state);
        let lost_since =
            self.lost_since.get(&About { other_region: Some(region.to_string()), ..About::default() }).copied();
        let voters: Vec<(NodeId, Status)> =
            nodes.map(|node| (node.clone(), self.gateway(node, needed, lost_since))).collect();

        let lost = voters.iter().filter(|(_, status)| *status == Status::Lost).count();
        let has_moved = |node| inputs.info(node).is_some_and(|info| info.region != *region);
        let present = voters.iter().filter(|(node, status)| *status == Status::Present && !has_moved(node)).count();

        let status = if 2 * lost >= voters.len().max(1) {
            let is_redialing = voters.iter().any(|(node, _)| self.has_lost_its_hub(node))
                && !self.has_lasted(Timer::Redialing(region.clone()), REDIAL_WITHIN);
            if is_redialing { Status::Unknown } else { Status::Lost }
        } else if state.is_overdue == Some(true) {
            if self.has_lasted(Timer::Overdue(region.clone()), OVERDUE_MAX) { Status::Lost } else { Status::Unknown }
        } else if 2 * present > voters.len() {
            Status::Present
        } else {
            Status::Unknown
        };
        (status, voters)
    }

    /// The time after which the voters of another region must have shown that they run. `None` if they need not.
    fn proof_needed_after(&self, state: &RegionState) -> Option<Wall> {
        let inputs = self.inputs;
        // Sites do not challenge each other, which would have quadratic cost.
        let is_between_sites = !state.is_hub && !inputs.params.initial_voters.contains_key(&inputs.params.region);
        if is_between_sites || state.voters.iter().any(|voter| self.peers.contains_key(&voter.node)) {
            return None;
        }

        let has_recent_report = state.is_overdue == Some(false);
        let is_starting = !state.is_hub && self.now.wall < inputs.started + 2 * LAST_ENTRY_VALID;
        let for_report = (!has_recent_report).then(|| self.now.wall - LAST_ENTRY_VALID);
        for_report.max(is_starting.then_some(inputs.started))
    }

    /// Whether the hub gateway at the other end of this gateway's uplink has failed or restarted.
    fn has_lost_its_hub(&self, node: &NodeId) -> bool {
        let inputs = self.inputs;
        let hub = inputs.replica.system::<UplinkReport>(node).and_then(|report| report.hub);
        hub.is_some_and(|(hub, start)| {
            !inputs.is_alive(&hub) || inputs.info(&hub).is_none_or(|info| info.start != start)
        })
    }

    /// Notes what a present gateway reports of itself and of its receivers.
    fn health(&mut self, node: &NodeId, alarm_since: Option<Wall>) {
        let inputs = self.inputs;
        let (Some((Status::Present, _)), Some(info)) = (self.result.gateways.get(node), inputs.info(node)) else {
            return;
        };

        let mut problems = inputs.replica.health_of(node).into_problems();

        let receivers = inputs.replica.system::<ReceiverStates>(node).unwrap_or_default();
        let is_failing = receivers.unreachable().next().is_some();
        if is_failing && self.has_lasted(Timer::Failing(node.clone()), FAILING_AFTER) {
            for (name, why) in receivers.unreachable() {
                problems.push(Problem::new("receiver", name, format!("it cannot send alarms to {name:?}: {why}")));
            }
        }

        let has_restarted = alarm_since.is_some_and(|since| since < info.start.wall());
        let delay = if has_restarted { HEALTHY_AFTER_RESTART } else { HEALTHY_AFTER };
        let mut finding = if !problems.is_empty() {
            self.unhealthy(node, problems)
        } else if !is_failing && self.has_lasted(Timer::Healthy(node.clone(), info.start.wall()), delay) {
            Finding::new(Verdict::Right, Observation::default())
        } else {
            Finding::new(Verdict::Between, Observation::default())
        };

        let recent = self.recent_problems(node, finding.problems.keys().copied(), delay);
        if self.has_lasted(Timer::Watched(node.clone(), info.start.wall()), delay) {
            finding.recent_problems = Some(recent);
        }
        self.result.health.insert(node.clone(), finding);
    }

    /// The problems that a gateway has at `present`, or has had within `delay`.
    fn recent_problems(
        &mut self,
        node: &NodeId,
        present: impl Iterator<Item = ProblemId>,
        delay: Duration,
    ) -> Vec<ProblemId> {
        let now = self.now.mono;
        let first = Timer::LastHad(node.clone(), ProblemId { key: 0, text_hash: 0 });
        let earlier = self.timers.range(first..).map_while(|(timer, time)| match timer {
            Timer::LastHad(of, id) if of == node => Some((*id, *time)),
            _ => None,
        });

        let mut recent: BTreeMap<ProblemId, Mono> = earlier.filter(|(_, time)| now < *time + delay).collect();
        recent.extend(present.map(|id| (id, now)));
        self.result.timers.extend(recent.iter().map(|(id, time)| (Timer::LastHad(node.clone(), *id), *time)));
        recent.into_keys().collect()
    }

    /// The finding about a gateway with these problems.
    fn unhealthy(&mut self, node: &NodeId, problems: Vec<Problem>) -> Finding {
        let mut graces = BTreeMap::new();
        for Problem { key, text, details } in &problems {
            let id = ProblemId { key: *key, text_hash: text_hash(text) };
            let retry_s = details.retry_s;
            let timer = Timer::Problem(node.clone(), *key);
            let is_confirmed = retry_s.is_some() || self.has_lasted(timer, WITHDRAWN_WITHIN);
            graces.insert(id, if is_confirmed { gap::grace(retry_s) } else { UNCONFIRMED_GRACE });
        }

        let texts: Vec<String> = problems.into_iter().map(|problem| problem.text).collect();
        let detail = Some(join_problems(&texts).into());
        let observation = Observation { cause: Some(Cause::Unhealthy), detail, ..Observation::default() };
        let grace = graces.values().copied().min().unwrap_or_default();
        let awaits_retry = grace > gap::grace(None);
        Finding { problems: graces, grace, awaits_retry, ..Finding::new(Verdict::Wrong, observation) }
    }
}

/// Whether a gateway says that its region has a rule about lost gateways or regions.
fn reports_lost(inputs: &Inputs<'_>, node: &NodeId) -> bool {
    let report = inputs.replica.system::<RulesReport>(node);
    report.and_then(|report| report.flaws).is_some_and(|warnings| warnings.reports_lost)
}

/// Joins problems into a detail. The longest are shortened, so that a further problem is not cut off.
fn join_problems(problems: &[String]) -> String {
    const CHARS_MIN: usize = 30;
    let length = |most: usize| problems.iter().map(|text| text.chars().take(most).count() + "; ".len()).sum::<usize>();
    let most = (CHARS_MIN..DETAIL_CHARS_MAX).rfind(|most| length(*most) <= DETAIL_CHARS_MAX).unwrap_or(CHARS_MIN);

    let shortened = problems.iter().map(|problem| match problem.chars().nth(most) {
        Some(_) => problem.chars().take(most - 1).chain(['…']).collect(),
        None => problem.clone(),
    });
    shortened.collect::<Vec<String>>().join("; ").chars().take(DETAIL_CHARS_MAX).collect()
}
