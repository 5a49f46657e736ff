//! The results of an evaluation: a finding for each rule and subject.

mod members;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::contradiction::Contradiction;
use crate::data::alarm::gap;
use crate::data::state::entry::Key;
use sensorctl_values::time::Wall;

pub(super) use members::{Combination, Member, Members};

/// Whether a subject satisfies a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The subject is fine.
    Right,
    /// No alarm begins, and a firing one continues.
    Between,
    /// The rule is violated, or a required value is missing.
    Wrong,
    /// There is no evidence either way. An alarm stays as it is.
    Unknown,
}

/// A violation's claim to a place in the table of alarms, the strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// Something is known to be wrong. It can take any place, also one that is reserved for its rule.
    Certain,
    /// There is no reliable value, but a sensor may show an excursion. It can take any place that is not reserved.
    Suspected,
    /// A value is missing. Such violations take at most half of the table.
    Missing,
    /// A value is missing, and begins no alarm yet.
    HeldBack,
}

/// The result of one rule for one subject.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// Whether the subject satisfies the rule.
    pub verdict: Verdict,
    /// The observation of the subject.
    pub observation: Observation,
    /// When the violation began, if known.
    pub since: Option<Wall>,
    /// The time of the supporting readings. Readings older than an alarm's own do not resolve it.
    pub evidence: Option<Wall>,
    /// Whether readings of some sensors of the group have expired.
    pub is_partial: bool,
    /// The expiry time of a reading that would contradict this finding. The finding does not resolve alarms that began
    /// before that time.
    pub contradicted_until: Option<Wall>,
    /// Set together with `contradicted_until` if some of the group's sensors are at lost gateways.
    pub(crate) lost_sensors: Option<Box<LostSensors>>,
    /// If a room is within its limits: the probes that are beyond them and left out, the worst first.
    pub ignored: Vec<IgnoredProbe>,
    /// Set if the finding is that the sensors of a group contradict each other.
    pub(crate) contradiction: Option<Contradiction>,
    /// The same sensor as other gateways read it.
    pub(crate) aliases: Vec<About>,
    /// The problems that an unhealthy gateway has, each with its grace.
    pub(crate) problems: BTreeMap<ProblemId, Duration>,
    /// The gateway's current and recent problems. All others have ended. `None` until the gateway has been watched for
    /// long enough.
    pub(crate) recent_problems: Option<Vec<ProblemId>>,
    /// How long the violation has to last if its rule has no `for`.
    pub(crate) grace: Duration,
    /// Set if the violation is due to stopped readings: no alarm begins for it before this time. It needs no grace then.
    pub(crate) held_until: Option<Wall>,
    /// Set while an upload may yet show that a pending alarm's value was good: it does not fire before this time.
    pub(crate) delayed_until: Option<Wall>,
    /// Whether the grace is the wait for the next report after a failed one. Such a grace also applies to a rule with
    /// `for`.
    pub(crate) awaits_retry: bool,
    /// Set if a sensor of the group has failed: how long it has to come back.
    pub(crate) failed_member: Option<Duration>,
    /// If the sensors of a group contradict each other: how far the worst of them is beyond the limit.
    pub(crate) worst_excess: Option<f64>,
    /// Whether the subject is a group whose sensors all show 0 or 1, without a unit.
    pub(crate) has_only_switches: bool,
    /// For a sum: the time of its oldest term.
    pub(crate) oldest_term: Option<Wall>,
    /// Whether the finding is based on values that were queued for longer than their `ttl`. Such a finding resolves no
    /// alarm.
    pub(crate) may_be_outdated: bool,
    /// Set if the finding is based on values from a bridge's cache.
    pub(crate) cached: Option<CachedValues>,
    /// The members of a group under a rule with a limit. For a mean, they are set only if the mean, or a probe that
    /// it leaves out or lacks, violates the rule.
    pub(crate) members: Option<Arc<Members>>,
    /// For an excursion between two evaluations: the first sensor whose own reading crossed the limit.
    pub(crate) trigger: Option<Key>,
    /// Whether the group's alarm goes on because of a member that may never be good again, so that an acknowledgement ends it.
    pub(crate) is_held: bool,
    /// Whether the sensor's own gateway decides if the excursion has lasted.
    pub(crate) has_finder: bool,
}

impl Finding {
    pub(crate) fn new(verdict: Verdict, observation: Observation) -> Self {
        Self {
            verdict,
            observation,
            since: None,
            evidence: None,
            is_partial: false,
            contradicted_until: None,
            lost_sensors: None,
            ignored: Vec::new(),
            contradiction: None,
            aliases: Vec::new(),
            problems: BTreeMap::new(),
            recent_problems: None,
            grace: Duration::ZERO,
            held_until: None,
            delayed_until: None,
            awaits_retry: false,
            failed_member: None,
            worst_excess: None,
            has_only_switches: false,
            oldest_term: None,
            may_be_outdated: false,
            cached: None,
            members: None,
            trigger: None,
            is_held: false,
            has_finder: false,
        }
    }

    /// The finding about a subject that should exist and has no reading. `last` is what was last known of it.
    pub(super) fn missing(last: &Observation) -> Self {
        let cause = last.cause.filter(|cause| matches!(cause, Cause::Silent | Cause::Lost));
        let detail = cause.is_none().then(|| "there is no reading".to_owned().into());
        violation(
            Observation { unit: last.unit.clone(), detail, ..Observation::default() },
            cause.unwrap_or(Cause::CannotTell),
            None,
        )
    }

    /// The findings about the members of a group that have no value.
    pub fn of_missing_members(&self) -> impl Iterator<Item = &Self> {
        self.members.iter().flat_map(|members| members.without_value()).map(|member| &member.own)
    }

    /// Says that the violation is due to stopped readings, and begins no alarm before this time.
    pub(super) fn hold_until(&mut self, time: Wall) {
        self.held_until = Some(time);
        self.grace = Duration::ZERO;
    }

    /// Whether the violation begins no alarm yet.
    pub(crate) fn is_held_back(&self, now: Wall) -> bool {
        self.held_until.is_some_and(|until| now < until)
    }

    pub(super) fn priority(&self, now: Wall) -> Priority {
        if self.is_held_back(now) {
            Priority::HeldBack
        } else if !self.observation.cause.is_some_and(Cause::is_missing_value) {
            Priority::Certain
        } else if self.grace.is_zero() && self.held_until.is_none() {
            Priority::Suspected
        } else {
            Priority::Missing
        }
    }

    /// Whether a group may seem better than it is, or too low, if members are missing.
    pub(super) fn may_mislead(&self, members: &Members) -> bool {
        match self.verdict {
            Verdict::Right | Verdict::Between => true,
            Verdict::Wrong => members.combination == Combination::Sum && self.observation.cause == Some(Cause::Below),
            Verdict::Unknown => false,
        }
    }

    /// Whether a group's alarm stands for all members that have no value.
    pub(super) fn reports_all_gaps(&self, members: &Members) -> bool {
        match members.combination {
            Combination::Sum => self.observation.cause != Some(Cause::Above),
            _ => members.all.iter().all(Member::lacks_value),
        }
    }

    /// The violations for which alarms begin if neither the subject nor any of its members has one.
    pub(super) fn violations(&self) -> impl Iterator<Item = &Self> {
        let members = self.members.as_deref().filter(|members| members.combination != Combination::Mean);
        let mut missing = members.into_iter().flat_map(Members::without_value).map(|member| &member.own);

        let is_short_sum = members.is_some_and(|it| it.combination == Combination::Sum && self.may_mislead(it));
        let own = if is_short_sum { missing.next() } else { None };
        let own = own.or((self.verdict == Verdict::Wrong).then_some(self));
        let has_member_alarms = members.is_some_and(|members| !self.reports_all_gaps(members));
        own.into_iter().chain(missing.filter(move |_| has_member_alarms))
    }

    /// Sets the evidence. With `must_be_new`, the reading that an alarm fired on does not resolve that alarm.
    pub(super) fn measured_at(self, time: Wall, must_be_new: bool) -> Self {
        let margin = Duration::from_millis(u64::from(must_be_new && self.verdict != Verdict::Wrong));
        Self { evidence: Some(time - margin), ..self }
    }
}

/// Findings, by rule index and subject.
pub type Findings = BTreeMap<(usize, About), Finding>;

/// Adds a finding, unless its rule and subject have one with the same or a higher verdict.
pub(super) fn add_worst(found: &mut Findings, subject: (usize, About), finding: Finding) {
    match found.entry(subject) {
        Entry::Vacant(entry) => drop(entry.insert(finding)),
        Entry::Occupied(mut entry) if finding.verdict > entry.get().verdict => drop(entry.insert(finding)),
        Entry::Occupied(_) => {}
    }
}

/// A probe that is left out of its room's value, and is beyond a rule's limit.
#[derive(Clone, Debug, PartialEq)]
pub struct IgnoredProbe {
    pub key: Key,
    /// How far the probe's value is beyond the limit.
    pub excess: f64,
    /// The probe's name, its value, and why it is left out.
    pub text: String,
}

/// The sensors of a group whose readings have stopped.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LostSensors {
    /// A description of the sensors: their names, gateways and last values.
    pub text: String,
    /// The earliest time at which an alarm begins because all these sensors are missing.
    pub held_until: Wall,
}

/// The values from a bridge's cache on which a finding rests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct CachedValues {
    /// When the values arrived.
    pub since: Wall,
}

/// The identity of a gateway's problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProblemId {
    pub key: u32,
    /// See `system::text_hash`.
    pub text_hash: u32,
}

/// The finding that a rule is violated for this cause.
pub(super) fn violation(observation: Observation, cause: Cause, since: Option<Wall>) -> Finding {
    let grace = if matches!(cause, Cause::CannotTell | Cause::Silent) { gap::grace(None) } else { Duration::ZERO };
    Finding { since, grace, ..Finding::new(Verdict::Wrong, Observation { cause: Some(cause), ..observation }) }
}
