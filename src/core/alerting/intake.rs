//! Brings the episodes that the region's gateways list into the evaluator's table (W12).
//!
//! The evaluator still compares each sensor's newest reading with its limits. That shows pending alarms and current
//! values, and raises the alarm if the sensor's gateway fails to list its episode.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::downtime::{began_with, is_listed_as};
use crate::alerting::episode_list::EpisodeList;
use crate::alerting::finder::Finder;
use crate::alerting::other_readers::{self, ReaderOutage, UninterruptedReaders};
use crate::alerting::upload::UPLOAD_GRACE;
use crate::data::alarm::SEEN_WITHIN;
use crate::data::alarm::about::About;
use crate::data::alarm::adoption::EpisodeReport;
use crate::data::alarm::episode::{COPY_WITHIN, Episode};
use crate::data::alarm::finding::{Finding, Verdict};
use crate::data::alarm::replay::ReplayedEpisodes;
use crate::data::alarm::rule::{CheckedRule, position_of};
use crate::data::alarm::selection::Aliases;
use crate::data::alarm::state::{Alarm, Alarms};
use crate::interface::work::EvaluationOutput;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// A source does not mark the messages that have waited at its broker through an outage of up to this length.
const UNMARKED_WAIT_MAX: Duration = Duration::from_secs(15);

/// The episode lists of the region's gateways at one evaluation.
pub(super) struct Intake<'a> {
    inputs: &'a Inputs<'a>,
    /// This gateway's own finder, for what it remembers of alarms and queues.
    finder: &'a Finder,
    uninterrupted: OnceCell<UninterruptedReaders<'a>>,
    listed: Vec<(&'a NodeId, EpisodeList)>,
    aliases: Aliases,
}

impl<'a> Intake<'a> {
    /// Reads the entries, and marks the findings that a sensor's own gateway is to confirm.
    pub(super) fn new(inputs: &'a Inputs<'a>, finder: &'a Finder, evaluation: &mut EvaluationOutput) -> Self {
        let mut is_member: BTreeMap<String, bool> = BTreeMap::new();
        let mut has_finder = |about: &About| {
            let Some((node, _)) = about.sensor.as_deref().and_then(|key| key.split_once(':')) else { return false };
            *is_member
                .entry(node.to_owned())
                .or_insert_with(|| NodeId::new(node).is_ok_and(|node| inputs.info(&node).is_some()))
        };
        for ((_, about), finding) in &mut evaluation.found {
            finding.has_finder = finding.observation.is_beyond_limit() && has_finder(about);
        }

        let aliases = std::mem::take(&mut evaluation.aliases);
        let lists = inputs.replica.system_values::<EpisodeList>();
        let local = lists.filter(|(node, _)| inputs.info(node).is_some_and(|info| info.region == inputs.params.region));
        Self { inputs, finder, uninterrupted: OnceCell::new(), listed: local.collect(), aliases }
    }

    /// The sensors that several gateways read.
    pub(super) fn aliases(&self) -> &Aliases {
        &self.aliases
    }

    /// Before an evaluation is applied: corrects the start times of alarms, and the findings, by the listed episodes.
    pub(super) fn prepare(&self, alarms: &mut Alarms, evaluation: &mut EvaluationOutput) {
        self.follow_uploads(alarms, evaluation.at);
        self.await_uploads(alarms, evaluation);
        self.follow_ongoing(alarms, evaluation);
    }

    /// Corrects the start times of alarms by the gateways' reports on their uploads.
    fn follow_uploads(&self, alarms: &mut Alarms, now: Wall) {
        for (_, list) in &self.listed {
            for recovered in &list.upload.recovered {
                match alarms.alarms.iter_mut().find(|alarm| is_listed_as(alarm, recovered)) {
                    Some(alarm) if recovered.is_pending => alarm.on_start_known(recovered.until),
                    Some(alarm) => alarm.on_interrupted(recovered.until),
                    None => {}
                }
            }

            for episode in list.late.iter().filter(|episode| episode.is_of_timed_group() && episode.until <= now) {
                let Some(alarm) = alarms.alarms.iter_mut().find(|alarm| is_pending_for(alarm, episode)) else {
                    continue;
                };
                if alarm.since <= episode.until || alarm.evidence.is_some_and(|newest| newest <= episode.until) {
                    // Readings that always lag must not shorten the delay. The readings of a downtime are late only
                    // once.
                    let is_of_downtime = list.upload.checked.is_some_and(|checked| episode.since < checked);
                    let is_exact = !episode.is_pending || is_of_downtime;
                    let lag = Duration::from_millis(now.millis_after(episode.until).unsigned_abs());
                    alarm.on_earlier_violation(if is_exact { episode.since } else { episode.since + lag });
                }
            }
        }
    }

    /// Just after a start, pending alarms wait for the readings of the downtime. After this gateway's start, such an
    /// alarm fires only on a reading since that start, or on an upload. A group's alarm also waits while any gateway
    /// checks its upload.
    fn await_uploads(&self, alarms: &Alarms, evaluation: &mut EvaluationOutput) {
        let now = evaluation.at;
        let started = self.inputs.started;
        let is_starting = (started..started + UPLOAD_GRACE).contains(&now);
        // Another gateway's clock may be ahead.
        let checking = self.listed.iter().filter_map(|(_, list)| list.upload.checking_since);
        let checking_since =
            checking.filter(|since| (*since - UPLOAD_GRACE..*since + UPLOAD_GRACE).contains(&now)).max();
        if !is_starting && checking_since.is_none() {
            return;
        }

        for alarm in alarms.alarms.iter().filter(|alarm| alarm.is_pending()) {
            let Some(subject) = subject_of(alarm, evaluation) else { continue };
            let is_being_checked =
                alarm.about.group.is_some() && checking_since.is_some_and(|since| alarm.since < since);
            if !alarm.observation.is_beyond_limit() {
                // The alarm has lacked a value, and the upload may show that the value was good meanwhile.
                let finding = evaluation.found.get_mut(&subject);
                if let Some(finding) = finding.filter(|it| is_being_checked && it.observation.is_beyond_limit()) {
                    finding.delayed_until = Some(now + UPLOAD_GRACE);
                }
                continue;
            }

            let finding = evaluation.found.get(&subject);
            if finding.is_some_and(|finding| finding.verdict != Verdict::Wrong) {
                continue;
            }

            let awaits_reading =
                is_starting && !has_evidence_since(finding, started) && !self.continues_after_upload(alarm);
            if is_being_checked || awaits_reading {
                let members = finding.and_then(|finding| finding.members.clone());
                let waiting = Finding { members, ..Finding::new(Verdict::Unknown, alarm.observation.clone()) };
                evaluation.found.insert(subject, waiting);
            }
        }
    }

    /// Whether an upload that was evaluated since this gateway's start ends with a pending alarm's condition.
    fn continues_after_upload(&self, alarm: &Alarm) -> bool {
        let lists = self.listed.iter().map(|(_, list)| list);
        let checked = lists.filter(|list| list.upload.checked.is_some_and(|time| self.inputs.started <= time));
        checked.flat_map(|list| &list.late).any(|episode| {
            episode.is_of_timed_group() && began_with(alarm, episode) && !alarm.has_evidence_after(episode.until)
        })
    }

    /// Sets the start times of pending alarms from the open episodes of live gateways. A firing alarm stays unchanged
    /// until the readings of its episode have arrived.
    fn follow_ongoing(&self, alarms: &mut Alarms, evaluation: &mut EvaluationOutput) {
        let now = evaluation.at;
        let lists = self.listed.iter().filter(|(node, _)| self.inputs.is_alive(node)).map(|(_, list)| list);
        let ongoing = lists.flat_map(|list| {
            let ended = list.episodes.iter().map(|(_, episode)| episode).chain(&list.open);
            ended.filter(|episode| episode.start.is_some()).chain(&list.ongoing)
        });
        let ongoing = ongoing.filter(|episode| episode.since <= now);
        let ongoing: VecMap<_, _> = ongoing.map(|episode| ((&episode.rule, &episode.about), episode)).collect();

        for alarm in alarms.alarms.iter_mut().filter(|alarm| alarm.is_on() && alarm.observation.is_beyond_limit()) {
            if let Some(names) = self.aliases.get(&alarm.about) {
                let of_readers: Vec<&Episode> =
                    names.iter().filter_map(|name| ongoing.get(&(&alarm.rule, name)).copied()).collect();
                follow_readers(alarm, names, &of_readers, evaluation);
                continue;
            }

            let Some(episode) = ongoing.get(&(&alarm.rule, &alarm.about)) else { continue };
            if alarm.is_pending() {
                if episode.valid.is_some() {
                    alarm.on_start_known((episode.since + Duration::from_millis(episode.lag_ms)).min(now));
                }
            } else if let Some(subject) = subject_of(alarm, evaluation) {
                // The episode may have come before its readings. The value is not missing then.
                let has_expired = episode.valid.is_some_and(|valid| valid <= now);
                if !has_expired && !has_evidence_since(evaluation.found.get(&subject), episode.since) {
                    evaluation.found.insert(subject, Finding::new(Verdict::Unknown, alarm.observation.clone()));
                }
            }
        }
    }

    /// Adopts the records that the table lacks, in their order.
    fn adopt_listed(&self, alarms: &mut Alarms, rules: &[CheckedRule], now: Wall) {
        for (node, EpisodeList { episodes, starts, .. }) in &self.listed {
            let adopted = alarms.backfilled.get(*node).copied().unwrap_or_default();
            let ended: VecSet<u64> = episodes.iter().filter_map(|(_, episode)| episode.start).collect();
            let mut records: Vec<_> = episodes.iter().chain(starts).filter(|(id, _)| *id > adopted).collect();
            records.sort_by_key(|(id, _)| *id);

            for (id, episode) in records {
                alarms.backfilled.insert((*node).clone(), *id);
                let Some(report) = self.report(rules, episode, Some(episode.start.unwrap_or(*id))) else { continue };
                match episode.start {
                    // The record of its end follows, and is adopted as a whole.
                    Some(start) if start == *id && ended.contains(id) => {}
                    Some(start) if start <= adopted => alarms.adopt_end(&report, now),
                    _ if self.is_covered(node, &report, alarms) => {}
                    Some(start) if start == *id => alarms.adopt_start(&report, now),
                    _ => alarms.adopt_whole(&report, |alarm, at| self.is_silenced(alarm, at), now),
                }
            }
        }
    }

    /// Whether an episode that `node` lists says nothing new, since another reader has had the same readings (W16).
    fn is_covered(&self, node: &NodeId, report: &EpisodeReport<'_>, alarms: &Alarms) -> bool {
        let episode = &report.episode;
        let raised = &self.finder.raised;
        if episode.about.group.is_some() {
            // A gateway that has just returned does not know which alarms there were meanwhile.
            return !episode.peak.is_undated() && raised.has_covered(episode, &[&episode.about], alarms);
        }

        let others: Vec<&About> = report.aliases.iter().filter(|name| **name != episode.about).collect();
        if others.is_empty() {
            return false;
        }

        let is_start = episode.start == report.id && episode.resolved.is_none();
        if is_start && episode.about.sensor_key().is_some_and(|key| self.finder.superseded.contains(&key)) {
            return true;
        }
        if let Some(from) = episode.earliest {
            let newest = episode.about.sensor_key().and_then(|key| other_readers::newest(self.inputs.replica, &key));
            let outage =
                ReaderOutage { from, until: episode.until, last_value: newest.and_then(|reading| reading.value) };

            let uninterrupted = self.uninterrupted.get_or_init(|| UninterruptedReaders::new(self.inputs));
            let mut keys = others.iter().filter_map(|name| name.sensor_key()).filter(|key| key.origin != *node);
            let region = &self.inputs.params.region;
            if keys.any(|key| {
                report.rule.watches_sensor(region, &key, self.inputs.fusion) && uninterrupted.has_read(&key, outage)
            }) {
                return true;
            }
        }

        // The readings of an episode that began just after its gateway's start may have waited at a broker since the
        // gateway stopped.
        let mut episode = episode.clone();
        if episode.start.is_none()
            && let Some(started) = self.inputs.info(node).map(|info| info.start.wall())
            && (started - SEEN_WITHIN..started + SEEN_WITHIN).contains(&episode.since)
        {
            episode.since = started - UNMARKED_WAIT_MAX;
        }
        raised.has_covered(&episode, &others, alarms)
    }

    /// Adopts what a new evaluator has found in recent readings, and what the gateways list.
    pub(super) fn adopt(&self, alarms: &mut Alarms, rules: &[CheckedRule], replayed: ReplayedEpisodes, now: Wall) {
        for report in replayed.ended.iter().filter_map(|episode| self.report(rules, episode, None)) {
            alarms.adopt_whole(&report, |alarm, at| self.is_silenced(alarm, at), now);
        }
        for report in replayed.open.iter().filter_map(|episode| self.report(rules, episode, None)) {
            if report.episode.is_pending {
                backdate(alarms, &report.episode);
            } else {
                alarms.adopt_start(&report, now);
            }
        }

        self.adopt_listed(alarms, rules, now);
    }

    fn report<'b>(&'b self, rules: &'b [CheckedRule], episode: &Episode, id: Option<u64>) -> Option<EpisodeReport<'b>> {
        let rule = &rules[position_of(rules, &episode.rule)?];
        let aliases = self.aliases.get(&episode.about).map_or(&[][..], Vec::as_slice);
        Some(EpisodeReport { rule, episode: episode.clone(), id, aliases })
    }

    fn is_silenced(&self, alarm: &Alarm, at: Wall) -> bool {
        let region = &self.inputs.params.region;
        self.inputs.roster.is_region_closed(region)
            || self.inputs.rule_set.silences.iter().any(|silence| silence.applies(alarm, region, self.inputs, at))
    }
}

/// Corrects the alarm of a sensor by the `episodes` of its several readers. No reader is sure to have had all readings.
fn follow_readers(alarm: &mut Alarm, names: &[About], episodes: &[&Episode], evaluation: &mut EvaluationOutput) {
    let now = evaluation.at;
    let Some((index, _)) = subject_of(alarm, evaluation) else { return };
    let Some(subject) = names.iter().map(|name| (index, name.clone())).find(|key| evaluation.found.contains_key(key))
    else {
        return;
    };
    let Some(finding) = evaluation.found.get_mut(&subject) else { return };

    if alarm.is_firing() {
        // The reader that has had the value before can recognize a delayed copy of it. If the value is no copy, that
        // reader ends its episode.
        let may_be_copy = |time: Wall| {
            episodes.iter().any(|episode| episode.previous.is_some_and(|(previous, _)| time < previous + COPY_WITHIN))
        };
        if finding.verdict == Verdict::Right && finding.evidence.is_some_and(may_be_copy) {
            finding.verdict = Verdict::Unknown;
        }
        return;
    }

    let arrival = |episode: &Episode| episode.since + Duration::from_millis(episode.lag_ms);
    let open = episodes.iter().filter(|episode| episode.valid.is_some());
    for episode in open.clone() {
        if episode.previous_good().is_some_and(|(time, _)| alarm.since < time) {
            alarm.on_start_known(arrival(episode).min(now));
        }
    }
    // If the reader that had the start is dead or has restarted, no reader fires in time.
    finding.has_finder &= open.into_iter().any(|episode| arrival(episode) <= alarm.since + SEEN_WITHIN);
}

/// The key of an alarm's finding. `None` if its rule is gone.
fn subject_of(alarm: &Alarm, evaluation: &EvaluationOutput) -> Option<(usize, About)> {
    Some((position_of(&evaluation.rules, &alarm.rule)?, alarm.about.clone()))
}

/// Whether there is a finding that rests on a reading of this time or later.
fn has_evidence_since(finding: Option<&Finding>, time: Wall) -> bool {
    finding.and_then(|finding| finding.evidence).is_some_and(|evidence| time <= evidence)
}

/// Moves the start of a pending alarm back to the start of its episode.
fn backdate(alarms: &mut Alarms, episode: &Episode) {
    for alarm in alarms.alarms.iter_mut().filter(|alarm| is_pending_for(alarm, episode)) {
        alarm.on_earlier_violation(episode.since);
    }
}

/// Whether an alarm is pending with an episode's rule, subject and cause.
fn is_pending_for(alarm: &Alarm, episode: &Episode) -> bool {
    alarm.is_pending()
        && (&alarm.rule, &alarm.about, alarm.observation.cause) == (&episode.rule, &episode.about, episode.peak.cause)
}
