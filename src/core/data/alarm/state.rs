//! The alarm state machine: pending, firing, resolved.
//!
//! The fields of an alarm have the names under which they are stored and were released:
//!
//! | here | in Prometheus and Alertmanager |
//! |---|---|
//! | `Waiting`, `Ringing`, `Over` | pending, firing, resolved |
//! | `since`, `rang`, `over` | active at, fired at, resolved at |
//! | `about`, `sight` | the labels that identify an alert; its value and annotations |
//! | `told`, `news` | the notification log by receiver; the revision of a notification |
//! | `said` | the configuration, here by gateway |
//!
//! Invariant: only evidence that is newer than an alarm resolves it. An alarm that ends for another reason has an [`Ending`],
//! and is no all-clear.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alarm::about::{About, Cause, Observation};
use crate::alarm::evaluation::{Finding, Findings, Verdict};
use crate::alarm::flapping::{Flapping, Subject};
use crate::alarm::gap;
use crate::alarm::notification::AlarmConfig;
use crate::alarm::rule::{Checked, Severity};
use crate::id::{ClusterId, NodeId};
use crate::state::entry::Value;
use crate::time::Wall;
use crate::vec_map::{VecMap, VecSet};

/// Maximum number of pending or firing alarms. Beyond it, each rule gets a few reserved alarms, and one overflow alarm
/// that counts its remaining violations.
pub const ALARMS_MAX: usize = 512;
/// Number of alarms that each rule can always have, however many the other rules have.
const RESERVED_PER_RULE: usize = 4;
/// How long a resolved alarm is kept to notify a receiver that is not configured on any gateway. For configured
/// receivers there is no limit.
pub const RESOLVED_RETENTION: Duration = Duration::from_secs(2 * 3600);

/// The evaluator waits this much longer than `for` until it fires an alarm that the sensor's gateway should have listed.
const FINDER_GRACE: Duration = Duration::from_secs(10);
/// Set in each [`Alarm::handle`], and in no number.
#[doc(hidden)]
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
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub said: BTreeMap<NodeId, AlarmConfig>,
    /// Number of further violations that did not fit.
    #[serde(skip_serializing_if = "is_zero")]
    pub omitted: u64,
    /// The cluster-wide alarm rules that apply in this region. Not serialized here, since documents store them in their
    /// rule set.
    #[serde(skip)]
    #[doc(hidden)]
    pub agreed: Arc<[Checked]>,
    /// The units of limits whose rules state none, by rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub units: BTreeMap<String, Vec<String>>,
    /// The gateways of this region, while a rule watches gateways.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[doc(hidden)]
    pub members: BTreeSet<NodeId>,
    /// The id of the last record that was adopted from each gateway's list of episodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub backfilled: BTreeMap<NodeId, u64>,
    /// The number of the last alarm that was taken over from each former cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub carried: BTreeMap<ClusterId, u64>,
    /// The id of the last incident that was merged from each gateway.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub resumed: BTreeMap<NodeId, u64>,
    /// The subjects that have recently had alarms about a limit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub flapping: Vec<(Subject, Flapping)>,
}

pub(crate) fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// Whether `a` exists and comes after `b`. Anything comes after `None`.
pub(crate) fn is_later<T: Ord>(a: Option<T>, b: Option<T>) -> bool {
    a.is_some_and(|a| b.is_none_or(|b| a > b))
}

/// One alarm.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Alarm {
    /// The name of its rule.
    pub rule: String,
    /// Its subject.
    pub about: About,
    /// Whether it is pending, firing or resolved.
    pub state: State,
    /// When the condition began.
    pub since: Wall,
    /// The latest observation.
    pub sight: Observation,
    /// Its number, assigned when it fires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// When it fired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rang: Option<Wall>,
    /// When it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over: Option<Wall>,
    /// When it was acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Wall>,
    /// Who has acknowledged it last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub seen_by: Option<String>,
    /// Revision of its latest notification. Incremented when it fires, repeats and ends.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub news: u64,
    /// When the latest notification became due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub news_at: Option<Wall>,
    /// Delivery state per receiver, by `[[send]]` name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub told: BTreeMap<String, Delivery>,
    /// The severity that its rule had when it fired. Alertmanager identifies an alert by it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// Set while an alarm has lost its value: its cause, and the time when the value was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsure: Option<(Cause, Wall)>,
    /// Whether its receivers have been notified that it lost its value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub has_reported_gap: bool,
    /// Whether its value was beyond the limit, and went missing before the alarm fired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub was_beyond_limit: bool,
    /// After it ends: the last violating observation, for receivers not yet notified of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_wrong: Option<Observation>,
    /// Why it ended, if not by a good value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Ending>,
    /// Whether a silence holds back its messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silenced: bool,
    /// The time of the newest reading that showed its condition, or of the one that has resolved it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Wall>,
    /// The time since which nothing is known about the alarm's subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Wall>,
    /// For an unhealthy gateway: hashes of the texts of the problems that it has had during this alarm.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[doc(hidden)]
    pub problems: BTreeSet<u32>,
    /// The keys of those problems, each with such a hash.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[doc(hidden)]
    pub problem_keys: BTreeSet<(u32, u32)>,
    /// When it escalates unless it is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub escalates: Option<Wall>,
    /// The id under which a gateway has listed its episode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub episode: Option<u64>,
    /// Whether another table has told its receivers something, and no evaluation has confirmed its condition since. It
    /// is sent again when one does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub is_unverified: bool,
    /// Since when its gateway has had a problem that is not in `problems` yet, or its group a failed sensor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub new_fault: Option<Wall>,
    /// Set if queued values were good, and have given no all-clear: from when on a crossed limit is a new excursion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub interrupted: Option<Wall>,
    /// Whether its end waits, since its subject is flapping.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[doc(hidden)]
    pub hovers: bool,
    /// The receivers for which its latest notification waits while its subject is flapping.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[doc(hidden)]
    pub held: BTreeSet<String>,
}

/// Why an alarm has ended without a good value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// Its rule was removed or renamed.
    RuleRemoved,
    /// Its subject was removed, or was acknowledged as missing.
    Gone,
    /// Its subject has an alarm with another cause, or under another reader's name.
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
    #[serde(skip_serializing_if = "is_zero")]
    pub news: u64,
    /// When it was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Wall>,
    /// Why it could not be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// Since when a notification waits to be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due: Option<Wall>,
}

impl Delivery {
    /// Whether the receiver knows that the alarm fires, if only by an unconfirmed message.
    pub(crate) fn is_known(&self) -> bool {
        self.news > 0 || self.at.is_some()
    }

    /// Keeps only what the receiver has got. Nothing is sent until a sender is named again.
    pub(super) fn postpone(&mut self) {
        *self = Self { news: self.news, at: self.at, ..Self::default() };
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
    fn begin(rule: &Checked, about: About, finding: &Finding, now: Wall) -> Self {
        Self {
            rule: rule.rule().name.clone(),
            about,
            state: State::Waiting,
            since: finding.since.unwrap_or(now).min(now),
            sight: finding.sight.clone(),
            severity: rule.rule().severity,
            ..Self::default()
        }
    }

    /// Whether it is pending or firing.
    pub fn is_on(&self) -> bool {
        matches!(self.state, State::Waiting | State::Ringing)
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.state == State::Waiting
    }

    pub(crate) fn is_firing(&self) -> bool {
        self.state == State::Ringing
    }

    /// Whether it has fired after the alarm with this number.
    pub(crate) fn is_numbered_above(&self, number: u64) -> bool {
        self.number.is_some_and(|own| own > number)
    }

    /// Whether it rests on a reading that is newer than this time.
    pub(crate) fn has_evidence_after(&self, time: Wall) -> bool {
        self.evidence.is_some_and(|evidence| evidence > time)
    }

    pub(crate) fn has_subject_of(&self, other: &Self) -> bool {
        self.rule == other.rule && self.about == other.about
    }

    pub(super) fn has_cause_of(&self, other: &Self) -> bool {
        self.violation().cause == other.violation().cause
    }

    /// The receivers that lack its latest notification.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = (&String, &Delivery)> {
        self.told.iter().filter(|(_, delivery)| delivery.news < self.news)
    }

    /// What stands for its number while no document has one. It is the same on all gateways.
    #[doc(hidden)]
    pub fn handle(&self) -> u64 {
        let identity = Value::of(&(&self.rule, &self.about, self.violation().cause));
        HANDLE_BIT | u64::from(xxhash_rust::xxh3::xxh3_64(identity.as_str().as_bytes()) as u32)
    }

    /// Whether it fires under this number or handle.
    pub(crate) fn fires_as(&self, number: u64) -> bool {
        self.is_firing() && (self.number == Some(number) || self.handle() == number)
    }

    /// The last observation that violated its rule.
    #[doc(hidden)]
    pub fn violation(&self) -> &Observation {
        self.last_wrong.as_ref().unwrap_or(&self.sight)
    }

    /// Whether this is an overflow alarm, which stands for the violations of its rule that did not fit into the list.
    pub(crate) fn is_overflow(&self) -> bool {
        self.is_on() && self.sight.cause == Some(Cause::Overflow)
    }

    /// Whether a finding rests on older readings than this alarm.
    fn is_newer_than(&self, finding: &Finding) -> bool {
        // Alarms from older versions have no `evidence`. For a silent sensor, `since` is the time of its last reading.
        let silent_since = (self.sight.cause == Some(Cause::Silent)).then_some(self.since);
        finding.evidence.is_some() && is_later(self.evidence.or(silent_since), finding.evidence)
    }

    /// Whether a finding shows another cause than the one for which this alarm fires. A missing value does not.
    fn is_replaced_by(&self, finding: &Finding, now: Wall) -> bool {
        self.is_firing()
            && !self.is_provisional()
            && finding.verdict == Verdict::Wrong
            && finding.sight.cause.is_some_and(|cause| cause != Cause::CannotTell && Some(cause) != self.sight.cause)
            && !finding.contradiction.as_ref().is_some_and(|contradiction| contradiction.has_suspect_at(now))
    }

    /// Whether a finding is good only because the reading that triggered this alarm has expired.
    fn lacks_sensor_in(&self, finding: &Finding) -> bool {
        self.is_firing() && finding.contradicted_until.is_some_and(|until| until > self.since)
    }

    /// Whether an alarm that is over stays in the list. `receivers` are those that some gateway has.
    fn is_retained(&self, receivers: &BTreeSet<&String>, now: Wall) -> bool {
        let Some(ended) = self.news_at.or(self.over) else { return false };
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
        self.held.contains(to) && self.told.get(to).is_some_and(|delivery| delivery.news + 1 == self.news)
    }

    /// Whether all its receivers know its condition, whether or not they have its end.
    pub(crate) fn is_delivered(&self) -> bool {
        let needed = self.news.saturating_sub(u64::from(self.last_wrong.is_some())).max(1);
        !self.told.is_empty() && self.told.values().all(|delivery| delivery.news >= needed)
    }

    pub(crate) fn notify(&mut self, now: Wall) {
        self.news += 1;
        self.news_at = Some(now);
    }
}

impl Alarms {
    /// Advances the alarms to `now`, given the rules' findings.
    pub fn advance(&mut self, rules: &[Checked], mut found: Findings, now: Wall) {
        let indices: VecMap<&str, usize> =
            rules.iter().enumerate().map(|(index, rule)| (rule.rule().name.as_str(), index)).collect();
        self.keep_subject_names(rules, &mut found, now);
        let matched: BTreeSet<usize> = found.keys().map(|(index, _)| *index).collect();

        // A rule that names a single subject gets an alarm if that does not exist.
        let active = self.alarms.iter().filter(|alarm| alarm.is_on());
        let with_alarm: VecSet<usize> = active.filter_map(|alarm| indices.get(alarm.rule.as_str()).copied()).collect();
        for (index, rule) in rules.iter().enumerate() {
            if rule.is_expected && !matched.contains(&index) && !with_alarm.contains(&index) {
                found.extend(rule.one().map(|about| ((index, about), Finding::missing(&Observation::default()))));
            }
        }

        self.advance_listed(rules, &indices, &matched, &mut found, now);

        let omitted = self.admit(rules, found, now);
        self.omitted = omitted.iter().map(|graces| graces.len() as u64).sum();
        self.count_omitted(rules, &omitted, now);
        self.merge_oldest_ends(now);

        debug_assert_eq!(
            self.active().len(),
            self.alarms.iter().filter(|alarm| alarm.is_on()).count(),
            "a rule and subject have one active alarm"
        );
    }

    /// Advances the alarms in the list, and takes their findings out of `found`. `indices` are those of the rules by
    /// name, and `matched` those of the rules that have found any subject.
    fn advance_listed(
        &mut self,
        rules: &[Checked],
        indices: &VecMap<&str, usize>,
        matched: &BTreeSet<usize>,
        found: &mut Findings,
        now: Wall,
    ) {
        let violations = found.iter().filter(|(_, finding)| finding.verdict == Verdict::Wrong);
        let violated: VecSet<usize> = violations.map(|((index, _), _)| *index).collect();
        let receivers: BTreeSet<&String> = self.said.values().flat_map(|config| &config.sends).collect();

        let last = &mut self.last;
        let mut replacements = Vec::new();
        self.alarms.retain_mut(|alarm| {
            if !alarm.is_on() {
                return alarm.is_retained(&receivers, now);
            }
            let Some(index) = indices.get(alarm.rule.as_str()).copied() else {
                return end(alarm, Some(Ending::RuleRemoved), now);
            };
            if alarm.is_overflow() {
                return true;
            }

            let rule = &rules[index];
            let own = found.remove(&(index, alarm.about.clone()));
            // The alarm is about a subject that the rule names, and that has appeared under its full name.
            let has_appeared = own.is_none() && matched.contains(&index) && rule.one().as_ref() == Some(&alarm.about);
            // Its rule would raise the alarm again at once.
            let is_required = rule.is_expected && rule.one().is_some() && !matched.contains(&index);
            // Only an acknowledgement given after the subject went missing confirms that the subject is gone.
            let is_confirmed_gone = alarm.missing.is_some() && is_later(alarm.seen, alarm.missing);

            match own.filter(|finding| !alarm.lacks_sensor_in(finding)) {
                Some(finding) if alarm.is_replaced_by(&finding, now) => {
                    replacements.push((rule, alarm.about.clone(), finding, alarm.is_unverified));
                    end(alarm, Some(Ending::Replaced), now)
                }
                Some(finding) => {
                    alarm.missing = None;
                    step(alarm, rule, finding, now, last)
                }
                // The sensor or group that was missing is back and violates the rule, so it gets its own alarm.
                None if has_appeared && violated.contains(&index) => end(alarm, Some(Ending::Replaced), now),
                None if has_appeared => {
                    let is_kept = end(alarm, None, now);
                    alarm.sight.cause = None;
                    is_kept
                }
                None if is_confirmed_gone && !is_required => end(alarm, Some(Ending::Gone), now),
                None => {
                    alarm.missing.get_or_insert(now);
                    let finding = Finding::missing(&alarm.sight);
                    step(alarm, rule, finding, now, last)
                }
            }
        });

        for (rule, about, finding, was_unverified) in replacements {
            let mut alarm = Alarm::begin(rule, about, &finding, now);
            // Something has been wrong for the rule's delay already, unless a minority has only missed the value.
            if !was_unverified {
                fire(&mut alarm, now, &mut self.last);
            }
            step(&mut alarm, rule, finding, now, &mut self.last);
            self.alarms.push(alarm);
        }
    }

    /// Gives each sensor that several gateways read the name under which it has an alarm. A sensor that got alarms under
    /// several names, while its readers were not known to share it, keeps the one that fired first.
    fn keep_subject_names(&mut self, rules: &[Checked], found: &mut Findings, now: Wall) {
        let active = self.alarms.iter().filter(|alarm| alarm.is_on());
        let ranks: VecMap<_, _> = active
            .map(|alarm| ((alarm.rule.as_str(), &alarm.about), (alarm.rang.is_none(), alarm.rang, alarm.since)))
            .collect();

        let mut duplicates = BTreeSet::new();
        let shared: Vec<_> = found.extract_if(.., |_, finding| !finding.aliases.is_empty()).collect();
        for ((index, about), finding) in shared {
            let rule = rules[index].rule().name.as_str();
            let names = finding.aliases.iter().chain([&about]);
            let mut alarmed: Vec<_> = names.filter_map(|name| Some((*ranks.get(&(rule, name))?, name))).collect();
            alarmed.sort();
            duplicates.extend(alarmed.iter().skip(1).map(|(_, name)| (rule, (*name).clone())));
            let name = alarmed.first().map_or(&about, |(_, name)| name).clone();
            found.insert((index, name), finding);
        }

        if !duplicates.is_empty() {
            self.end_where(now, |alarm| {
                duplicates.contains(&(&alarm.rule, alarm.about.clone())).then_some(Ending::Replaced)
            });
        }
    }

    /// Ends the alarms for which `ending` has a reason.
    pub(crate) fn end_where(&mut self, now: Wall, ending: impl Fn(&Alarm) -> Option<Ending>) {
        self.alarms.retain_mut(|alarm| {
            !alarm.is_on() || alarm.is_overflow() || ending(alarm).is_none_or(|why| end(alarm, Some(why), now))
        });
    }

    /// Opens an alarm for each violation that fits. Returns the graces of the omitted ones, by rule.
    fn admit(&mut self, rules: &[Checked], found: Findings, now: Wall) -> Vec<Vec<Duration>> {
        let mut of_rule: BTreeMap<String, usize> = BTreeMap::new();
        for alarm in self.alarms.iter().filter(|alarm| alarm.is_on() && !alarm.is_overflow()) {
            *of_rule.entry(alarm.rule.clone()).or_default() += 1;
        }
        let mut total: usize = of_rule.values().sum();

        let mut omitted = vec![Vec::new(); rules.len()];
        for ((index, about), finding) in found.into_iter().filter(|(_, finding)| finding.verdict == Verdict::Wrong) {
            let rule = &rules[index];
            let own = of_rule.entry(rule.rule().name.clone()).or_default();
            if total >= ALARMS_MAX && *own >= RESERVED_PER_RULE {
                omitted[index].push(finding.grace);
                continue;
            }

            total += 1;
            *own += 1;
            let mut alarm = Alarm::begin(rule, about, &finding, now);
            step(&mut alarm, rule, finding, now, &mut self.last);
            self.alarms.push(alarm);
        }
        omitted
    }

    /// Whether a rule can have no further alarm.
    pub(super) fn is_full_for(&self, rule: &str) -> bool {
        let active = self.alarms.iter().filter(|alarm| alarm.is_on() && !alarm.is_overflow());
        active.clone().count() >= ALARMS_MAX && active.filter(|alarm| alarm.rule == rule).count() >= RESERVED_PER_RULE
    }

    /// Maintains one overflow alarm for each rule with omitted violations. The overflow alarm becomes pending and fires
    /// like any other alarm of the rule.
    fn count_omitted(&mut self, rules: &[Checked], omitted: &[Vec<Duration>], now: Wall) {
        for (rule, graces) in rules.iter().zip(omitted) {
            let observation = Observation {
                value: Some(graces.len() as f64),
                cause: Some(Cause::Overflow),
                ..Observation::default()
            };
            let finding = match graces.iter().min() {
                None => Finding::new(Verdict::Right, Observation::default()),
                Some(&grace) => Finding {
                    grace,
                    awaits_retry: grace > gap::grace(None),
                    ..Finding::new(Verdict::Wrong, observation)
                },
            };

            let existing = self.alarms.iter().position(|alarm| alarm.is_overflow() && alarm.rule == rule.rule().name);
            let index = match existing {
                Some(index) => index,
                None if graces.is_empty() => continue,
                None => {
                    self.alarms.push(Alarm::begin(rule, About::default(), &finding, now));
                    self.alarms.len() - 1
                }
            };
            if !step(&mut self.alarms[index], rule, finding, now, &mut self.last) {
                self.alarms.remove(index);
            }
        }
    }

    /// Ended alarms accumulate while a receiver is offline, and document size is limited. Each rule's oldest are merged
    /// into one notification with their count, except those that are still open at a receiver.
    fn merge_oldest_ends(&mut self, now: Wall) {
        if self.alarms.iter().filter(|alarm| !alarm.is_on()).count() <= 2 * ALARMS_MAX {
            return;
        }

        let owed = self.alarms.iter().filter(|alarm| alarm.owes_end()).take(ALARMS_MAX);
        let owed: VecSet<_> = owed.map(|alarm| alarm.number).collect();
        let oldest = self.alarms.extract_if(.., |alarm| !alarm.is_on() && !owed.contains(&alarm.number));

        let mut summaries: BTreeMap<String, Alarm> = BTreeMap::new();
        for alarm in oldest.take(ALARMS_MAX) {
            let summary = summaries.entry(alarm.rule.clone()).or_insert_with(|| Alarm {
                rule: alarm.rule.clone(),
                state: State::Over,
                ended: Some(Ending::Past),
                since: alarm.since,
                rang: alarm.rang,
                severity: alarm.severity,
                sight: Observation { cause: Some(Cause::Overflow), ..Observation::default() },
                ..Alarm::default()
            });
            *summary.sight.value.get_or_insert(0.0) += alarm.sight.alarm_count();
            summary.over = summary.over.max(alarm.over);
            summary.told.extend(alarm.unsent().map(|(to, _)| (to.clone(), Delivery::default())));
        }

        for mut summary in summaries.into_values() {
            self.last += 1;
            summary.number = Some(self.last);
            summary.notify(now);
            self.alarms.insert(0, summary);
        }
    }

    /// The rule and subject of each pending or firing alarm.
    pub(crate) fn active(&self) -> BTreeSet<(&str, &About)> {
        self.alarms.iter().filter(|alarm| alarm.is_on()).map(|alarm| (alarm.rule.as_str(), &alarm.about)).collect()
    }

    /// Adds to `found` the excursions that began and ended between two evaluations. Subjects with a firing alarm keep
    /// their finding in `found`.
    #[doc(hidden)]
    pub fn add_excursions(&self, rules: &[Checked], found: &mut Findings, excursions: Findings) {
        let firing = self.alarms.iter().filter(|alarm| alarm.is_firing());
        let firing: VecSet<_> = firing.map(|alarm| (alarm.rule.as_str(), &alarm.about)).collect();
        let mut names = BTreeMap::new();
        for ((index, about), finding) in found.iter() {
            names.extend(finding.aliases.iter().map(|alias| ((*index, alias.clone()), (*index, about.clone()))));
        }

        for (key, finding) in excursions {
            let key = names.get(&key).cloned().unwrap_or(key);
            let current = found.get(&key);
            let aliases = current.map(|current| current.aliases.clone()).unwrap_or_default();

            let rule = rules[key.0].rule().name.as_str();
            let is_firing = aliases.iter().chain([&key.1]).any(|name| firing.contains(&(rule, name)));
            let fires_anyway =
                current.is_some_and(|current| current.verdict == Verdict::Wrong && current.grace.is_zero());
            if !is_firing && !fires_anyway {
                found.insert(key, Finding { aliases, ..finding });
            }
        }
    }

    /// The firing alarms by their handles, and whether each is acknowledged.
    pub(crate) fn firing_handles(&self) -> Vec<(u32, bool)> {
        let firing = self.alarms.iter().filter(|alarm| alarm.is_firing() && !alarm.told.is_empty());
        firing.map(|alarm| (alarm.handle() as u32, alarm.seen.is_some())).collect()
    }

    /// Acknowledges the alarm with this number. Returns false if no such alarm is firing.
    pub(crate) fn acknowledge(&mut self, number: u64, by: Option<String>, now: Wall) -> bool {
        let Some(alarm) = self.alarms.iter_mut().find(|alarm| alarm.fires_as(number)) else { return false };
        if alarm.seen.is_none() || alarm.missing.is_some() {
            alarm.seen = Some(now);
            alarm.seen_by = by;
        }
        true
    }
}

/// The state that follows a verdict: the only place where `for` and `until` take effect. `due` is when the condition
/// will have lasted long enough. `None` if it lapses before that.
pub(super) fn next_state(state: State, verdict: Verdict, due: Wall, now: Wall) -> Option<State> {
    match (state, verdict) {
        (State::Waiting, Verdict::Right | Verdict::Between) => None,
        (State::Waiting, Verdict::Wrong) if due <= now => Some(State::Ringing),
        (State::Ringing, Verdict::Right) => Some(State::Over),
        _ => Some(state),
    }
}

/// Advances an active alarm by one step. Returns false if it is to be dropped.
fn step(alarm: &mut Alarm, rule: &Checked, finding: Finding, now: Wall, last: &mut u64) -> bool {
    let was_firing = alarm.is_firing();
    if !was_firing {
        alarm.severity = rule.rule().severity;
        // It may have begun by a clock that was ahead.
        alarm.since = alarm.since.min(now);
    }
    // A clock that was ahead must not keep the alarm from resolving.
    alarm.evidence = alarm.evidence.min(Some(now));
    let fault_since = alarm.new_fault.take().unwrap_or(if was_firing { now } else { Wall::default() });
    alarm.new_fault = finding.failed_member.and(Some(fault_since));

    if was_firing && finding.may_be_outdated && finding.verdict == Verdict::Right && alarm.sight.value.is_some() {
        alarm.sight.mark_outdated(Some("a good value has waited at the broker, and may be too old"));
    }

    let verdict = trusted_verdict(alarm, rule, &finding, fault_since, now);
    let grace = if finding.has_finder { FINDER_GRACE } else { Duration::ZERO };
    let mut due = due(alarm.since, rule, &finding, now) + grace;
    if !was_firing && let Some(lost) = value_lost_at(alarm, &finding, now) {
        due = due.max(lost + retry_grace(rule, &finding));
    }
    let Some(next) = next_state(alarm.state, verdict, due, now) else { return false };

    match verdict {
        Verdict::Unknown => {}
        Verdict::Right => {
            debug_assert!(!alarm.is_newer_than(&finding), "only newer evidence resolves an alarm");
            resolve(alarm, finding.sight, finding.evidence, now);
            return true;
        }
        Verdict::Between => {
            // It still fires for the earlier cause.
            let Observation { cause, limit, .. } = alarm.sight;
            let detail = rule.rule().until.map(|until| format!("not yet back at {until}").into());
            alarm.sight = Observation { cause, limit, detail, ..finding.sight };
            alarm.unsure = None;
        }
        Verdict::Wrong if was_firing && !alarm.is_provisional() && finding.sight.cause != alarm.sight.cause => {
            alarm.evidence = alarm.evidence.max(finding.evidence).min(Some(now));
            if alarm.sight.cause != Some(Cause::CannotTell) {
                note_lost_value(alarm, rule, &finding, now);
            }
        }
        Verdict::Wrong => {
            notify_if_confirmed(alarm, &finding, now);

            alarm.was_beyond_limit |= alarm.sight.is_beyond_limit() && !finding.sight.is_beyond_limit();
            if was_firing || next == State::Ringing || finding.sight.is_beyond_limit() {
                alarm.unsure = None;
            }
            alarm.sight = finding.sight;
            alarm.note_problems(rule, finding.problems, fault_since, now);
            alarm.evidence = alarm.evidence.max(finding.evidence).min(Some(now));

            // The condition has recurred, so the alarm stands for an excursion from now on.
            if alarm.is_provisional() {
                alarm.since = finding.since.unwrap_or(now).min(now);
                alarm.rang = Some(now);
                alarm.notify(now);
                return true;
            }
        }
    }

    if was_firing {
        repeat(alarm, rule, now);
    } else if next == State::Ringing {
        fire(alarm, now, last);
    }
    true
}

/// A finding's verdict as far as it counts for an alarm. A sensor of its group may have failed at `fault_since`.
fn trusted_verdict(alarm: &Alarm, rule: &Checked, finding: &Finding, fault_since: Wall, now: Wall) -> Verdict {
    if finding.verdict == Verdict::Wrong {
        return Verdict::Wrong;
    }

    // The sensor that has just failed may be the one for which the alarm fires.
    let awaits_member = rule.delay().is_zero() && finding.failed_member.is_some_and(|grace| now < fault_since + grace);
    let is_too_old = alarm.is_firing() && finding.may_be_outdated;
    if awaits_member || is_too_old || alarm.is_newer_than(finding) {
        return Verdict::Unknown;
    }

    // `until` applies only after a crossed limit.
    let has_only_lacked_value = alarm.sight.cause == Some(Cause::CannotTell) && !alarm.was_beyond_limit;
    if finding.verdict == Verdict::Between && has_only_lacked_value && finding.sight.value.is_some() {
        return Verdict::Right;
    }
    finding.verdict
}

/// Sends an alarm again if a violation shows that it holds after an interruption, or after a merge.
fn notify_if_confirmed(alarm: &mut Alarm, finding: &Finding, now: Wall) {
    if let Some(since) = alarm.interrupted.take_if(|since| finding.evidence.is_some_and(|time| *since <= time)) {
        alarm.since = since.min(now);
        alarm.seen = None;
        alarm.notify(now);
    }

    if alarm.is_unverified && !alarm.is_newer_than(finding) {
        alarm.is_unverified = false;
        if alarm.seen.is_none() && alarm.told.values().any(Delivery::is_known) {
            alarm.notify(now);
        }
    }
}

/// Sends a firing alarm again when its acknowledgement expires, and at the rule's interval while it has none.
pub(crate) fn repeat(alarm: &mut Alarm, rule: &Checked, now: Wall) {
    let (since, interval_ms) = match alarm.seen {
        Some(seen) => (Some(seen), rule.rule().seen_for_ms),
        None => (alarm.news_at, rule.rule().repeat_ms),
    };

    let Some(interval) = interval_ms.map(Duration::from_millis) else { return };
    if since.is_none_or(|since| since + interval <= now) {
        alarm.seen = None;
        alarm.notify(now);
    }
}

/// Notes when a pending alarm lost the value that was beyond its limit, and returns that time while there is none.
fn value_lost_at(alarm: &mut Alarm, finding: &Finding, now: Wall) -> Option<Wall> {
    if finding.sight.cause != Some(Cause::CannotTell) || finding.verdict != Verdict::Wrong {
        return None;
    }
    if alarm.sight.is_beyond_limit() {
        alarm.unsure = alarm.sight.cause.map(|cause| (cause, now));
    }

    let (_, lost) = alarm.unsure.as_mut()?;
    // It may have been lost by a clock that was ahead.
    *lost = now.min(*lost);
    Some(*lost)
}

/// How long a rule waits for the report after a failed one. Zero if it does not, or none has failed.
fn retry_grace(rule: &Checked, finding: &Finding) -> Duration {
    if finding.awaits_retry && gap::awaits_retries(rule) { finding.grace } else { Duration::ZERO }
}

/// When a condition will have lasted for the rule's delay and its grace. Never, while it is a contradiction that one
/// reading explains.
#[doc(hidden)]
pub fn due(since: Wall, rule: &Checked, finding: &Finding, now: Wall) -> Wall {
    if finding.contradiction.as_ref().is_some_and(|contradiction| contradiction.may_be_spike(since, now)) {
        return Wall::from_millis(u64::MAX);
    }
    since + if rule.delay().is_zero() { finding.grace } else { rule.delay().max(retry_grace(rule, finding)) }
}

pub(super) fn fire(alarm: &mut Alarm, now: Wall, last: &mut u64) {
    *last += 1;
    alarm.state = State::Ringing;
    alarm.number = Some(*last);
    alarm.rang = Some(now);
    alarm.notify(now);
}

/// A firing alarm keeps its cause and its acknowledgement when it loses its value. It says so after the rule's delay,
/// and only once, so that a sensor with gaps does not page repeatedly.
fn note_lost_value(alarm: &mut Alarm, rule: &Checked, finding: &Finding, now: Wall) {
    let Some(cause) = alarm.sight.cause else { return };
    let (_, since) = *alarm.unsure.get_or_insert((cause, now));
    alarm.sight.mark_outdated(finding.sight.detail.as_deref());
    if !alarm.has_reported_gap && due(since, rule, finding, now) <= now {
        alarm.has_reported_gap = true;
        alarm.notify(now);
    }
}

/// Ends a firing alarm with an all-clear.
pub(super) fn resolve(alarm: &mut Alarm, observation: Observation, evidence: Option<Wall>, now: Wall) {
    end(alarm, None, now);
    alarm.sight = Observation { limit: alarm.sight.limit, ..observation };
    alarm.evidence = evidence.map(|time| time.min(now));
}

/// Ends an alarm. One that never fired is dropped.
pub(super) fn end(alarm: &mut Alarm, ending: Option<Ending>, now: Wall) -> bool {
    if alarm.is_pending() {
        return false;
    }

    alarm.state = State::Over;
    alarm.over = Some(now);
    alarm.ended = ending;
    alarm.unsure = None;

    if alarm.silenced {
        // Repeats that the silence held back are dropped.
        for delivery in alarm.told.values_mut().filter(|delivery| delivery.is_known()) {
            delivery.news = alarm.news;
        }
    }
    // A silenced alarm lists only receivers that were due before the silence. A delivery to them may be in flight.
    if !alarm.silenced || alarm.told.values().any(|delivery| !delivery.is_known()) {
        alarm.last_wrong = Some(alarm.sight.clone());
    }
    alarm.notify(now);
    true
}

#[cfg(test)]
mod tests;
