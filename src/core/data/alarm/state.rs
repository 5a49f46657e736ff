//! The alarm state machine: pending, firing, resolved.
//!
//! Some names differ from those that other systems use:
//!
//! | here | in Prometheus and Alertmanager |
//! |---|---|
//! | `Waiting`, `Ringing`, `Over` | pending, firing, resolved |
//! | `since`, `rang`, `ended_at` | active at, fired at, resolved at |
//! | `about`, `observation` | the labels that identify an alert; its value and annotations |
//! | `deliveries` | the notification log by receiver |
//!
//! Invariant: only evidence that is newer than an alarm resolves it. An alarm that ends for another reason has an [`Ending`],
//! and is no all-clear.

mod advance;
mod basis;
pub(crate) mod flapping;
mod transition;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::finding::{Finding, Verdict};
use crate::data::alarm::losses::StopRecords;
use crate::data::alarm::rule::{CheckedRule, Severity};
pub(crate) use crate::data::alarm::selection::ALARMS_MAX;
use crate::data::state::entry::Value;
use sensorctl_values::id::{ClusterId, NodeId};
use sensorctl_values::time::Wall;

pub use basis::Basis;
use flapping::{Flapping, Subject};
pub use transition::due;
pub(super) use transition::{end, fire, next_state, resolve};

/// How long a resolved alarm is kept to notify a receiver that is not configured on any gateway. For configured
/// receivers there is no limit.
pub(crate) const RESOLVED_RETENTION: Duration = Duration::from_secs(2 * 3600);

/// Set in each [`Alarm::handle`], and in no number.
pub const HANDLE_BIT: u64 = 1 << 63;
/// Minimum retention of an alarm that ended without a good value, so that every gateway's events show how it ended.
const ENDING_LISTED_FOR: Duration = Duration::from_secs(10);

/// All alarms of a region, as its gateways have agreed on them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alarms {
    /// The number of the last alarm that fired.
    pub last: u64,
    /// Pending and firing alarms, and ended ones with outstanding notifications.
    pub alarms: Vec<Alarm>,
    /// Each gateway's alarm configuration. Its rules apply until the gateway is forgotten.
    #[serde(rename = "said", skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<NodeId, AlarmConfig>,
    /// Number of further violations that did not fit.
    #[serde(skip_serializing_if = "is_zero")]
    pub omitted: u64,
    /// The cluster-wide alarm rules that apply in this region. Not serialized here, since documents store them in their
    /// rule set.
    #[serde(skip)]
    pub agreed: Arc<[CheckedRule]>,
    /// The built-in rule, where it applies. Each gateway derives it from the other rules.
    #[serde(skip)]
    pub built_in: Option<CheckedRule>,
    /// The units of limits whose rules state none, by rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub units: BTreeMap<String, Vec<String>>,
    /// The gateways of this region, while a rule watches gateways.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub members: BTreeSet<NodeId>,
    /// The dead gateways of other regions whose readings may outlast their `@node`, each with the time of its last entry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub departed: BTreeMap<NodeId, Wall>,
    /// The id of the last record that was adopted from each gateway's list of episodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub backfilled: BTreeMap<NodeId, u64>,
    /// The number of the last alarm that was taken over from each former cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub carried: BTreeMap<ClusterId, u64>,
    /// The id of the last incident that was merged from each gateway.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resumed: BTreeMap<NodeId, u64>,
    /// The subjects that have recently had alarms about a limit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub flapping: Vec<(Subject, Flapping)>,
    /// The last loss of each gateway that still has a reading from before it (W17).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: StopRecords,
}

pub(crate) fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// Whether `a` exists and comes after `b`. Anything comes after `None`.
pub(crate) fn is_later<T: Ord>(a: Option<T>, b: Option<T>) -> bool {
    a.is_some_and(|a| b.is_none_or(|b| a > b))
}

/// One alarm. Only the modules of [`alarm`](super) change it.
///
/// Documents hash the fields in their order, so the struct is flat. The fields form four groups:
///
/// | group | fields |
/// |---|---|
/// | the alarm's life | `rule`, `about`, `severity`, `state`, `number`, `since`, `rang`, `ended_at`, `ended`, `episode` |
/// | the evidence | `observation`, `last_wrong`, `evidence`, `basis`, `was_beyond_limit`, `lost_value`, `missing`, `interrupted`, `is_unverified`, `new_fault`; a gateway's `problems` and `problem_keys` |
/// | the acknowledgement | `seen`, `seen_by` |
/// | the notifications | `revision`, `revision_at`, `deliveries`, `escalates`, `silenced`, `has_reported_gap`, `is_end_held`, `held` |
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Alarm {
    /// The name of the alarm's rule.
    pub rule: String,
    /// The alarm's subject.
    pub about: About,
    /// Whether the alarm is pending, firing or resolved.
    pub state: State,
    /// When the condition began.
    pub since: Wall,
    /// The latest observation.
    #[serde(rename = "sight")]
    pub observation: Observation,
    /// The alarm's number, assigned when it fires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// When the alarm fired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rang: Option<Wall>,
    /// When the alarm ended.
    #[serde(default, rename = "over", skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Wall>,
    /// When the alarm was acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Wall>,
    /// Who has acknowledged the alarm last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen_by: Option<String>,
    /// The revision of the latest notification. Incremented when the alarm fires, repeats and ends.
    #[serde(default, rename = "news", skip_serializing_if = "is_zero")]
    pub revision: u64,
    /// When the latest notification became due.
    #[serde(default, rename = "news_at", skip_serializing_if = "Option::is_none")]
    pub revision_at: Option<Wall>,
    /// Delivery state per receiver, by `[[send]]` name.
    #[serde(default, rename = "told", skip_serializing_if = "BTreeMap::is_empty")]
    pub deliveries: BTreeMap<String, Delivery>,
    /// The severity that the rule had when the alarm fired. Alertmanager identifies an alert by its severity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// Set while an alarm has lost its value: its cause, and the time when the value was lost.
    #[serde(default, rename = "unsure", skip_serializing_if = "Option::is_none")]
    pub lost_value: Option<(Cause, Wall)>,
    /// Whether the receivers have been notified that the value is missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_reported_gap: bool,
    /// Whether the value was beyond the limit, and went missing before the alarm fired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_beyond_limit: bool,
    /// After the alarm ends: the last violating observation, for the receivers that have not been notified of it yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_wrong: Option<Observation>,
    /// Why the alarm ended, if not by a good value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Ending>,
    /// Whether a silence holds back the alarm's messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silenced: bool,
    /// The time of the newest reading that showed the condition, or of the reading that has resolved the alarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Wall>,
    /// The time since which nothing is known about the alarm's subject, or since which only an acknowledgement may end it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Wall>,
    /// For an unhealthy gateway: hashes of the texts of the problems that it has had during this alarm.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub problems: BTreeSet<u32>,
    /// The keys of the `problems`, each with the hash of its text.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub problem_keys: BTreeSet<(u32, u32)>,
    /// When the alarm escalates unless it is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalates: Option<Wall>,
    /// The id under which a gateway has listed the alarm's episode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub episode: Option<u64>,
    /// Whether the alarm was merged from another table that has notified its receivers, and no evaluation has confirmed
    /// its condition since. The alarm is sent again when an evaluation does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// Since when the gateway has had a problem that is not in `problems` yet, or the group has had a failed sensor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_fault: Option<Wall>,
    /// The time from which a crossed limit counts as a new excursion. Set if queued or cached values were good, but
    /// gave no all-clear.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interrupted: Option<Wall>,
    /// Whether the message about the alarm's end is held back, because its subject is flapping.
    #[serde(default, rename = "hovers", skip_serializing_if = "std::ops::Not::not")]
    pub is_end_held: bool,
    /// The receivers from which the latest notification is held back while the subject is flapping.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<String>,
    /// For a group with a limit: the members that have caused the alarm. `None` until an evaluation has noted them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basis: Option<Basis>,
}

/// Why an alarm has ended without a good value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// Its rule was removed or renamed.
    RuleRemoved,
    /// Its subject was removed, or it was acknowledged while it had no reliable value.
    Gone,
    /// Its subject has an alarm with another cause, under another reader's name, or in its own region.
    Replaced,
    /// The violation was found afterwards, in readings that arrived late. It says nothing about the current state.
    Past,
    /// A reason added by a newer version.
    #[serde(other)]
    Unknown,
}

/// The delivery state of an alarm for one receiver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// The gateway that sends the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<NodeId>,
    /// The revision of the last completed notification.
    #[serde(rename = "news", skip_serializing_if = "is_zero")]
    pub revision: u64,
    /// When that notification was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Wall>,
    /// Why the last attempt to send failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// Since when a notification waits to be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due: Option<Wall>,
}

impl Delivery {
    /// Whether the receiver knows that the alarm fires, if only by an unconfirmed message.
    pub(crate) fn is_known(&self) -> bool {
        self.revision > 0 || self.at.is_some()
    }

    /// Keeps only what the receiver has got. Nothing is sent until a sender is named again.
    pub(super) fn postpone(&mut self) {
        *self = Self { revision: self.revision, at: self.at, ..Self::default() };
    }
}

/// The state of an alarm. Inactive alarms are not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Pending: the condition has not lasted long enough yet.
    #[default]
    Waiting,
    /// Firing.
    Ringing,
    /// Resolved, with notifications still to send.
    Over,
    /// A state added by a newer version.
    #[serde(other)]
    Unknown,
}

impl Alarm {
    fn begin(rule: &CheckedRule, about: About, finding: &Finding, now: Wall) -> Self {
        Self {
            rule: rule.rule().name.clone(),
            about,
            state: State::Waiting,
            since: finding.since.unwrap_or(now).min(now),
            observation: finding.observation.clone(),
            severity: rule.rule().severity,
            ..Self::default()
        }
    }

    /// Whether the alarm is pending or firing.
    pub fn is_on(&self) -> bool {
        matches!(self.state, State::Waiting | State::Ringing)
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.state == State::Waiting
    }

    pub(crate) fn is_firing(&self) -> bool {
        self.state == State::Ringing
    }

    /// Whether this alarm has fired after the alarm with this number.
    pub(crate) fn is_numbered_above(&self, number: u64) -> bool {
        self.number.is_some_and(|own| own > number)
    }

    /// Whether the alarm is based on a reading that is newer than this time.
    pub(crate) fn has_evidence_after(&self, time: Wall) -> bool {
        self.evidence.is_some_and(|evidence| evidence > time)
    }

    pub(crate) fn has_subject_of(&self, other: &Self) -> bool {
        self.rule == other.rule && self.about == other.about
    }

    pub(super) fn has_cause_of(&self, other: &Self) -> bool {
        self.violation().cause == other.violation().cause
    }

    /// The receivers that lack the alarm's latest notification.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = (&String, &Delivery)> {
        self.deliveries.iter().filter(|(_, delivery)| delivery.revision < self.revision)
    }

    /// An id that replaces the alarm's number until a document records one. It is the same on all gateways.
    pub fn handle(&self) -> u64 {
        HANDLE_BIT | u64::from(Self::digest(&self.rule, &self.about, self.violation().cause))
    }

    /// The handle of any alarm with this rule, subject and cause, as reports list it.
    pub(crate) fn digest(rule: &str, about: &About, cause: Option<Cause>) -> u32 {
        xxhash_rust::xxh3::xxh3_64(Value::of(&(rule, about, cause)).as_str().as_bytes()) as u32
    }

    /// Whether the alarm fires under this number or handle.
    fn fires_as(&self, number: u64) -> bool {
        self.is_firing() && (self.number == Some(number) || self.handle() == number)
    }

    /// Whether the alarm has ended, and its all-clear waits because its subject is flapping.
    fn has_held_all_clear(&self) -> bool {
        self.is_end_held && self.state == State::Over && self.ended.is_none()
    }

    /// The last observation that violated the alarm's rule.
    pub fn violation(&self) -> &Observation {
        self.last_wrong.as_ref().unwrap_or(&self.observation)
    }

    /// Whether this is an overflow alarm, which stands for the violations of its rule that did not fit into the list.
    pub(crate) fn is_overflow(&self) -> bool {
        self.is_on() && self.observation.cause == Some(Cause::Overflow)
    }

    /// Whether the alarm is about nothing but a missing value.
    fn is_about_missing_value(&self) -> bool {
        self.observation.cause.is_some_and(Cause::is_missing_value) && !self.was_beyond_limit
    }

    /// Whether a finding rests on older readings than this alarm.
    fn is_newer_than(&self, finding: &Finding) -> bool {
        // An alarm that 0.1.0 has stored has no `evidence`. For a silent sensor, `since` is the time of its last
        // reading.
        let silent_since = (self.observation.cause == Some(Cause::Silent)).then_some(self.since);
        finding.evidence.is_some() && is_later(self.evidence.or(silent_since), finding.evidence)
    }

    /// Whether a finding would end the alarm, provided that the finding can be trusted. `until` applies only after a
    /// crossed limit.
    fn is_good(&self, finding: &Finding) -> bool {
        let has_only_lacked_value = self.observation.cause == Some(Cause::CannotTell) && !self.was_beyond_limit;
        finding.verdict == Verdict::Right
            || (finding.verdict == Verdict::Between && has_only_lacked_value && finding.observation.value.is_some())
    }

    /// Whether the alarm fires, and a finding is based on values that have come from a bridge's cache since the alarm
    /// began.
    fn is_older_than_cache(&self, finding: &Finding) -> bool {
        // A sensor's own gateway ignores the cache, and may fire an alarm that was pending when the cached values came.
        let began = if self.about.sensor.is_some() { self.since } else { self.rang.unwrap_or(self.since) };
        self.is_firing() && finding.cached.is_some_and(|cached| began < cached.since)
    }

    /// Whether only an acknowledgement can end the alarm with this finding, since better evidence may never come.
    fn awaits_acknowledgement(&self, finding: &Finding) -> bool {
        finding.is_held || (self.is_good(finding) && self.is_older_than_cache(finding))
    }

    /// Whether a finding shows another cause than the one for which this alarm fires. A missing value does not.
    fn is_replaced_by(&self, finding: &Finding, now: Wall) -> bool {
        self.is_firing()
            && !self.is_provisional()
            && finding.verdict == Verdict::Wrong
            && !finding.is_held_back(now)
            && finding
                .observation
                .cause
                .is_some_and(|cause| cause != Cause::CannotTell && Some(cause) != self.observation.cause)
            && !finding.contradiction.as_ref().is_some_and(|contradiction| contradiction.has_suspect_at(now))
    }

    /// Whether a finding is good only because the reading that triggered this alarm has expired.
    fn lacks_sensor_in(&self, finding: &Finding) -> bool {
        self.is_firing() && finding.contradicted_until.is_some_and(|until| until > self.since)
    }

    /// Whether an alarm that is over stays in the list. `receivers` are those that some gateway has.
    fn is_retained(&self, receivers: &BTreeSet<&String>, now: Wall) -> bool {
        let Some(ended) = self.revision_at.or(self.ended_at) else { return false };
        let owes_notification = self.unsent().any(|(to, _)| receivers.contains(to) || now < ended + RESOLVED_RETENTION);
        let shows_ending = self.ended.is_some() && now < ended + ENDING_LISTED_FOR;
        owes_notification || shows_ending
    }

    /// Whether the alarm has ended, and a receiver knows only that it fired.
    pub(super) fn owes_end(&self) -> bool {
        !self.is_on() && self.unsent().any(|(_, delivery)| delivery.is_known())
    }

    /// Whether the notification that a receiver would get next is held back.
    pub(super) fn is_held_from(&self, to: &str) -> bool {
        self.held.contains(to) && self.deliveries.get(to).is_some_and(|delivery| delivery.revision + 1 == self.revision)
    }

    /// Whether all receivers have been notified of the alarm's condition, whether or not they have its end.
    pub(crate) fn is_delivered(&self) -> bool {
        let needed = self.revision.saturating_sub(u64::from(self.last_wrong.is_some())).max(1);
        !self.deliveries.is_empty() && self.deliveries.values().all(|delivery| delivery.revision >= needed)
    }

    /// After an acknowledgement: drops the repetitions that are due to receivers which already have the alarm.
    pub(super) fn drop_repetitions(&mut self) {
        let is_on = self.is_on();
        let last_firing = self.revision.saturating_sub(u64::from(!is_on));

        // The message about a further excursion, or about the loss of the value, is no repetition.
        let resumed = is_later(Some(self.since), self.rang).then_some(self.since);
        let lost = if self.has_reported_gap { self.lost_value.map(|(_, since)| since) } else { None };
        let changed = resumed.max(lost);

        for delivery in self.deliveries.values_mut().filter(|delivery| delivery.revision < last_firing) {
            // A receiver that another table has notified may have got the end of an earlier alarm since.
            let has_alarm = if is_on { delivery.revision > 0 } else { delivery.is_known() };
            if has_alarm && !is_later(changed, delivery.at) {
                *delivery =
                    Delivery { by: delivery.by.take(), revision: last_firing, at: delivery.at, ..Delivery::default() };
            }
        }
    }

    pub(super) fn notify(&mut self, now: Wall) {
        self.revision += 1;
        self.revision_at = Some(now);
    }

    /// Withdraws the acknowledgement, and notifies the receivers again.
    pub(super) fn notify_unacknowledged(&mut self, now: Wall) {
        self.seen = None;
        self.notify(now);
    }
}

impl Alarms {
    /// The rule and subject of each pending or firing alarm.
    pub(crate) fn active(&self) -> BTreeSet<(&str, &About)> {
        self.alarms.iter().filter(|alarm| alarm.is_on()).map(|alarm| (alarm.rule.as_str(), &alarm.about)).collect()
    }

    /// The firing alarms by their handles, and whether each is acknowledged.
    pub(crate) fn firing_handles(&self) -> Vec<(u32, bool)> {
        let firing = self.alarms.iter().filter(|alarm| alarm.is_firing() && !alarm.deliveries.is_empty());
        firing.map(|alarm| (alarm.handle() as u32, alarm.seen.is_some())).collect()
    }

    /// The index of the firing alarm that a receiver means by this number or handle.
    pub(crate) fn position_of_firing(&self, number: u64) -> Option<usize> {
        // While an all-clear is held back, its receivers know the next alarm about the subject by the old number.
        let held = self.alarms.iter().find(|alarm| alarm.number == Some(number) && alarm.has_held_all_clear());
        let continues_held = |alarm: &Alarm| alarm.is_firing() && held.is_some_and(|held| held.has_subject_of(alarm));
        self.alarms.iter().position(|alarm| alarm.fires_as(number) || continues_held(alarm))
    }

    /// Acknowledges the alarm with this number. Returns false if no such alarm is firing.
    pub(crate) fn acknowledge(&mut self, number: u64, by: Option<String>, now: Wall) -> bool {
        let Some(index) = self.position_of_firing(number) else { return false };
        let alarm = &mut self.alarms[index];
        if alarm.seen.is_none() || alarm.missing.is_some() {
            alarm.on_acknowledged(by, now);
            // What is due about an unhealthy gateway may be a further problem.
            if alarm.observation.cause != Some(Cause::Unhealthy) {
                alarm.drop_repetitions();
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
