//! Brings the episodes that the region's gateways list into the evaluator's table (W12).
//!
//! The evaluator still compares each sensor's newest reading with its limits. That shows pending alarms and current values,
//! and raises the alarm of a gateway that is too old to list it, or cannot.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::alarm::about::About;
use crate::alarm::adoption::Report;
use crate::alarm::episode::Episode;
use crate::alarm::evaluation::{Finding, Verdict};
use crate::alarm::rule::Checked;
use crate::alarm::state::{Alarm, Alarms, State};
use crate::alerting::Inputs;
use crate::alerting::downtime::{began_with, has_lapsed};
use crate::alerting::finder::UPLOAD_GRACE;
use crate::alerting::listing::EpisodeList;
use crate::id::NodeId;
use crate::system::Feature;
use crate::time::Wall;
use crate::vec_map::{VecMap, VecSet};
use crate::work::Looked;

/// What the gateways list at one evaluation.
pub(super) struct Intake<'a> {
    inputs: &'a Inputs<'a>,
    listed: Vec<(&'a NodeId, EpisodeList)>,
    /// All names of each device that several gateways read.
    aliases: BTreeMap<About, Vec<About>>,
}

impl<'a> Intake<'a> {
    /// Reads the entries, and marks the findings that a sensor's own gateway is to confirm.
    pub(super) fn new(inputs: &'a Inputs<'a>, evaluation: &mut Looked) -> Self {
        let mut finds: BTreeMap<String, bool> = BTreeMap::new();
        let mut has_finder = |about: &About| {
            let Some((node, _)) = about.sensor.as_deref().and_then(|it| it.split_once(':')) else { return false };
            let supports = || Some(inputs.info(&NodeId::new(node).ok()?)?.supports(Feature::Episodes));
            *finds.entry(node.to_owned()).or_insert_with(|| supports().unwrap_or_default())
        };
        evaluation.excursions.retain(|(_, about), _| !has_finder(about));
        let mut aliases = BTreeMap::new();
        for ((_, about), finding) in &mut evaluation.found {
            finding.has_finder = finding.sight.is_beyond_limit() && has_finder(about);
            if !finding.aliases.is_empty() {
                let names: Vec<About> = finding.aliases.iter().chain([about]).cloned().collect();
                aliases.extend(names.iter().map(|name| (name.clone(), names.clone())));
            }
        }
        let is_local = |node: &NodeId| inputs.info(node).is_some_and(|info| info.region == inputs.params.region);
        let listed = inputs.replica.system_values::<EpisodeList>().filter(|(node, _)| is_local(node)).collect();
        Self { inputs, listed, aliases }
    }

    /// Before an evaluation is applied: lets open episodes say since when their conditions hold.
    pub(super) fn prepare(&self, alarms: &mut Alarms, evaluation: &mut Looked) {
        self.follow_backlogs(alarms, evaluation.at);
        self.await_backlog(alarms, evaluation);
        let running = || self.listed.iter().filter(|(node, _)| self.inputs.is_alive(node)).map(|(_, missed)| missed);
        let ongoing = running().flat_map(|missed| {
            let ended = missed.episodes.iter().map(|(_, episode)| episode).chain(&missed.open);
            ended.filter(|episode| episode.start.is_some()).chain(&missed.ongoing)
        });
        let ongoing = ongoing.filter(|episode| episode.since <= evaluation.at);
        let ongoing: VecMap<_, _> = ongoing.map(|episode| ((&episode.rule, &episode.about), episode)).collect();
        for alarm in alarms.alarms.iter_mut().filter(|alarm| alarm.is_on() && alarm.sight.is_beyond_limit()) {
            let Some(episode) = ongoing.get(&(&alarm.rule, &alarm.about)) else { continue };
            let rule = evaluation.rules.iter().position(|rule| rule.rule().name == alarm.rule);
            if alarm.state == State::Waiting {
                let since = (episode.since + Duration::from_millis(episode.lag_ms)).min(evaluation.at);
                alarm.since = if episode.valid.is_some() { since } else { alarm.since };
            } else if let Some(at) = rule.filter(|_| !self.aliases.contains_key(&alarm.about)) {
                // The episode may have come before its readings. The value is not missing then.
                let subject = (at, alarm.about.clone());
                if episode.valid.is_none_or(|valid| evaluation.at < valid)
                    && evaluation.found.get(&subject).is_none_or(|it| it.evidence < Some(episode.since))
                {
                    evaluation.found.insert(subject, Finding::new(Verdict::Unknown, alarm.sight.clone()));
                }
            }
        }
    }

    /// Lets alarms begin where the backlogs of gateways say.
    fn follow_backlogs(&self, alarms: &mut Alarms, now: Wall) {
        for (_, missed) in &self.listed {
            for lapsed in &missed.backlog.lapsed {
                match alarms.alarms.iter_mut().find(|alarm| has_lapsed(alarm, lapsed)) {
                    Some(alarm) if lapsed.is_pending => alarm.since = lapsed.until,
                    Some(alarm) => alarm.interrupted = Some(lapsed.until),
                    None => {}
                }
            }
            for episode in missed.late.iter().filter(|it| it.is_of_timed_group() && it.until <= now) {
                let Some(alarm) = alarms.alarms.iter_mut().find(|it| is_pending_for(it, episode)) else { continue };
                if alarm.since <= episode.until || alarm.evidence.is_some_and(|newest| newest <= episode.until) {
                    // Readings that always lag must not shorten the delay. Those of a downtime are late only once.
                    let is_exact = !episode.is_pending || Some(episode.since) < missed.backlog.checked;
                    let lag = Duration::from_millis(now.millis_after(episode.until).unsigned_abs());
                    alarm.since = alarm.since.min(if is_exact { episode.since } else { episode.since + lag });
                }
            }
        }
    }

    /// Just after a start, pending alarms wait for the readings of the downtime. After this gateway's start, one fires
    /// only on a reading since then, or on its backlog. A group's alarm also waits while any gateway checks its backlog.
    fn await_backlog(&self, alarms: &Alarms, evaluation: &mut Looked) {
        let now = evaluation.at;
        let started = Some(self.inputs.started).filter(|start| (*start..*start + UPLOAD_GRACE).contains(&now));
        // Another gateway's clock may be ahead.
        let checking = self.listed.iter().filter_map(|(_, missed)| missed.backlog.checking_since);
        let checking_since =
            checking.filter(|since| (*since - UPLOAD_GRACE..*since + UPLOAD_GRACE).contains(&now)).max();
        if started.or(checking_since).is_none() {
            return;
        }
        for alarm in alarms.alarms.iter().filter(|it| it.state == State::Waiting && it.sight.is_beyond_limit()) {
            let Some(at) = evaluation.rules.iter().position(|rule| rule.rule().name == alarm.rule) else { continue };
            let subject = (at, alarm.about.clone());
            let finding = evaluation.found.get(&subject);
            let is_unchecked = alarm.about.group.is_some() && Some(alarm.since) < checking_since;
            let is_outdated = started.is_some() && finding.is_none_or(|it| it.evidence < started);
            if finding.is_none_or(|it| it.verdict == Verdict::Wrong)
                && (is_unchecked || (is_outdated && !self.goes_on_after_backlog(alarm)))
            {
                evaluation.found.insert(subject, Finding::new(Verdict::Unknown, alarm.sight.clone()));
            }
        }
    }

    /// Whether a backlog that was evaluated since this gateway's start ends with a pending alarm's condition.
    fn goes_on_after_backlog(&self, alarm: &Alarm) -> bool {
        let checked = self.listed.iter().filter(|(_, missed)| missed.backlog.checked >= Some(self.inputs.started));
        let mut episodes = checked.flat_map(|(_, missed)| &missed.late);
        episodes.any(|it| it.is_of_timed_group() && began_with(alarm, it) && alarm.evidence <= Some(it.until))
    }

    /// Adopts the records that the table lacks, in their order.
    fn adopt_listed(&self, alarms: &mut Alarms, rules: &[Checked], now: Wall) {
        for (node, EpisodeList { episodes, starts, .. }) in &self.listed {
            let adopted = alarms.backfilled.get(*node).copied().unwrap_or_default();
            let ended: VecSet<u64> = episodes.iter().filter_map(|(_, episode)| episode.start).collect();
            let mut records: Vec<_> = episodes.iter().chain(starts).filter(|(id, _)| *id > adopted).collect();
            records.sort_by_key(|(id, _)| *id);
            for (id, episode) in records {
                alarms.backfilled.insert((*node).clone(), *id);
                let Some(report) = self.report(rules, episode, Some(episode.start.unwrap_or(*id))) else { continue };
                match episode.start {
                    Some(start) if start == *id && ended.contains(id) => {}
                    Some(start) if start == *id => alarms.adopt_start(&report, now),
                    Some(start) if start <= adopted => alarms.adopt_end(&report, now),
                    _ => alarms.adopt_whole(&report, |alarm, at| self.is_silenced(alarm, at), now),
                }
            }
        }
    }

    /// Adopts what a new evaluator has found in recent readings, and what the gateways list.
    pub(super) fn adopt(
        &self,
        alarms: &mut Alarms,
        rules: &[Checked],
        (ended, open): (Vec<Episode>, Vec<Episode>),
        now: Wall,
    ) {
        for report in ended.iter().filter_map(|episode| self.report(rules, episode, None)) {
            alarms.adopt_whole(&report, |alarm, at| self.is_silenced(alarm, at), now);
        }
        for report in open.iter().filter_map(|episode| self.report(rules, episode, None)) {
            if report.episode.is_pending {
                backdate(alarms, &report.episode);
            } else {
                alarms.adopt_start(&report, now);
            }
        }
        self.adopt_listed(alarms, rules, now);
    }

    fn report<'b>(&'b self, rules: &'b [Checked], episode: &Episode, id: Option<u64>) -> Option<Report<'b>> {
        let rule = rules.iter().find(|rule| rule.rule().name == episode.rule)?;
        let aliases = self.aliases.get(&episode.about).map_or(&[][..], Vec::as_slice);
        Some(Report { rule, episode: episode.clone(), id, aliases })
    }

    fn is_silenced(&self, alarm: &Alarm, at: Wall) -> bool {
        let region = &self.inputs.params.region;
        self.inputs.roster.is_region_closed(region)
            || self.inputs.rule_set.silences.iter().any(|silence| silence.applies(alarm, region, at))
    }
}

/// Lets a pending alarm begin with an episode that has gone on since before it.
fn backdate(alarms: &mut Alarms, episode: &Episode) {
    for alarm in alarms.alarms.iter_mut().filter(|it| is_pending_for(it, episode)) {
        alarm.since = alarm.since.min(episode.since);
    }
}

/// Whether an alarm is pending with an episode's rule, subject and cause.
fn is_pending_for(alarm: &Alarm, episode: &Episode) -> bool {
    alarm.state == State::Waiting
        && (&alarm.rule, &alarm.about, alarm.sight.cause) == (&episode.rule, &episode.about, episode.peak.cause)
}
