//! The scenario `year`: a site whose histories fill several times over, with a `keep` rule, corrections, restarts,
//! gateways that stay off, and restores.
//!
//! Time passes in rounds of six hours, as it does in shorter ones in [`week`](super::week). Sensors report at the start of
//! a round. In its middle something may happen, or a gateway is asked about the whole past.

use std::ops::Range;
use std::time::Duration;

use crate::clock::truth;
use crate::cluster::state::{Cluster, Phase};
use crate::fault::Fault;
use crate::oracles::OracleResult;
use crate::oracles::answers::check_claim;
use crate::queue::SimEvent;
use crate::scenario::YEAR_ROUND_US as ROUND;
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::keeping::Keep;
use sensorctl_core::interface::params::{HistoryParams, Params};
use sensorctl_core::services::coverage::sources;
use sensorctl_fusion::params::{FusionParams, Rules, SensorRule};
use sensorctl_runtime::history::{SummaryQuery, Unsealed};
use sensorctl_series::{Due, Kind, Sample, Series, Span, Table};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::Reading;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const SECOND: u64 = 1_000_000;
const DAY: u64 = 4 * ROUND;
/// Each gateway has this sensor. The first one also has a sensor whose readings a rule keeps.
const SENSOR: &str = "temp";
const KEPT_SENSOR: &str = "fridge";
const READING_INTERVAL: u64 = 900 * SECOND;
const KEPT_READING_INTERVAL: u64 = 7200 * SECOND;
/// How far back an answer must have all readings, those of the kept sensor, and hour summaries. Each needs at most
/// two thirds of its share of the size limit.
const READINGS_DAYS: u64 = 14;
const KEPT_DAYS: u64 = 120;
const SUMMARIES_DAYS: u64 = 60;
/// Gateways have reacted to a change after this time.
const SETTLED_AFTER: u64 = 4 * ROUND;
const QUERY_INTERVAL: u64 = 10 * DAY;

/// With half of the seeds, readings have long notes, so that their summaries outlast them. Without notes, minute rollups
/// are larger than their samples and are deleted first.
fn note_bytes(seed: u64) -> usize {
    if seed.is_multiple_of(2) { 60 } else { 0 }
}

/// The size limit of each history, which a year exceeds several times.
pub(super) fn size_max(seed: u64) -> u64 {
    if note_bytes(seed) > 0 { 1_600_000 } else { 600_000 }
}

/// Stretches the short timers to the length of a round, and sets the `keep` rule.
pub(super) fn configure(params: &mut Params) {
    let round = Duration::from_micros(ROUND);
    let margin = Duration::from_secs(10);
    params.liveness.keepalive_interval = round - margin;
    params.liveness.silence_max = 2 * round + margin;
    params.liveness.suspicion_timeout = Duration::from_secs(2);
    params.gossip.repair_interval = 4 * round;
    params.consensus.heartbeat_interval = round - margin;
    params.consensus.election_timeout = 2 * round + margin;
    params.consensus.checkpoint_interval = 4 * round - margin;
    params.consensus.checkpoint_wait = params.consensus.checkpoint_interval;
    params.consensus.voter_replace_after = 6 * round;
    params.retain = 16 * round;
    params.history = HistoryParams::default();
    let keep = Some(format!("{KEPT_DAYS}d").try_into().expect("a valid period"));
    let sensors = vec![SensorRule { sensors: KEPT_SENSOR.into(), keep, ..SensorRule::default() }];
    params.fusion = Rules::new(FusionParams { sensors, ..FusionParams::default() }).expect("valid rules");
}

impl Cluster {
    pub(super) fn start_year(&mut self) {
        self.queue.at(SETTLED_AFTER, SimEvent::Look);
    }

    pub(super) fn on_half_round(&mut self) {
        let now = self.queue.now();
        if now as f64 >= self.plan.scenario.duration_s * 1e6 {
            self.phase = Phase::Done;
            return;
        }

        self.queue.after(ROUND / 2, SimEvent::Look);
        if now.is_multiple_of(ROUND) {
            for m in 0..self.members.len() {
                self.report_round(m);
            }
        } else if now >= self.week.changed + SETTLED_AFTER {
            let mut rng = self.rng_for(0);
            if now >= self.year.queried + QUERY_INTERVAL {
                self.year.queried = now;
                self.query_past(&mut rng);
            } else {
                self.play_event(&mut rng);
            }
        }
    }

    /// A gateway's sensors report what they have measured since the last round.
    fn report_round(&mut self, m: usize) {
        if self.members[m].node.as_ref().is_none_or(|node| node.group().is_none()) {
            return;
        }

        let now = self.queue.now();
        let mut rng = self.rng_for(1 + m as u64);
        self.year.reported.insert(m, now);
        let sensors = [(SENSOR, READING_INTERVAL, note_bytes(self.plan.seed)), (KEPT_SENSOR, KEPT_READING_INTERVAL, 0)];
        for (channel, interval, note_bytes) in sensors.into_iter().take(if m == 0 { 2 } else { 1 }) {
            let mut readings = Vec::new();
            for age in (0..ROUND / interval).rev() {
                let time = truth(now - age * interval);
                let value = rng.below(400) as f64 / 8.0;
                let note = (0..note_bytes).map(|_| char::from(b'!' + rng.below(90) as u8)).collect::<String>();
                self.year.measured.measure((self.members[m].id.clone(), channel_of(channel)), time, value);
                readings.push(Reading { note: (note_bytes > 0).then_some(note), ..Reading::new(value, time) });
            }
            self.write(m, channel, readings);
        }
    }

    /// Lets something happen to a random gateway, on about every fifth day. At most one gateway is off for long.
    fn play_event(&mut self, rng: &mut Rng) {
        let m = rng.below(self.members.len());
        if self.members[m].node.is_none() {
            return;
        }
        let is_whole = self.is_connected();
        if is_whole {
            self.year.without_power = None;
        }

        let fault = match rng.below(400) {
            0..8 => return self.strike_out(m, rng),
            8..18 => Fault::Restart,
            18..22 => Fault::Crash,
            22..24 if is_whole => Fault::Leave,
            24 if is_whole => Fault::PowerLoss,
            25 if is_whole && self.may_lose(m) => Fault::Wipe,
            _ => return,
        };
        let days = 5 + rng.below(85) as u64;

        self.injected[fault] += 1;
        self.trace.remark(self.queue.now(), self.members[m].id.as_str(), format_args!("{}", fault.as_str()));
        self.note_change();
        match fault {
            Fault::Restart => self.stop_for(m, 2 * SECOND),
            Fault::Leave => self.stop_for(m, days * DAY),
            Fault::PowerLoss => {
                self.year.without_power = Some(m);
                self.kill_for(m, false, days * DAY);
            }
            _ => self.kill_for(m, true, 2 * SECOND),
        }
        if fault == Fault::Wipe {
            self.restore_disk(m);
        }
    }

    /// An operator strikes out some hours of a gateway's sensor, within the last week.
    fn strike_out(&mut self, m: usize, rng: &mut Rng) {
        let from = truth(self.queue.now()) - Duration::from_secs(rng.below(7 * 86_400) as u64);
        let source = (self.members[m].id.clone(), channel_of(SENSOR));
        let struck = self.year.measured.strike(&source, from..from + Duration::from_secs(rng.below(20_000) as u64));
        if !struck.is_empty() {
            self.trace.remark(self.queue.now(), source.0.as_str(), format_args!("strikes out from {from}"));
            self.note_change();
            let request = self.request();
            let samples = vec![(source.1, struck.into_iter().map(Sample::struck).collect())];
            self.ask(m, request, Command::Correct { samples });
        }
    }

    /// A gateway gets a new disk, with the blocks of its last backup.
    fn restore_disk(&mut self, m: usize) {
        let former = self.members[m].voter.chain();
        self.lose_disk(m);
        let store = &self.members[m].store;
        let Some((backup, _)) = self.year.backups.get(&m).map(|folder| folder.open(&former, store.size_max)) else {
            return;
        };
        let restored = backup.all_blocks().try_for_each(|block| store.history.keep(&[Keep::Block(block.into())]));
        self.check("history", restored);
    }

    /// Asks a random gateway about the past of all, and makes a backup.
    fn query_past(&mut self, rng: &mut Rng) {
        let running: Vec<usize> = (0..self.members.len()).filter(|m| self.reaches(*m, *m)).collect();
        let Some(asker) = rng.pick(&running).copied() else { return };
        let answer = (0..self.members.len()).try_for_each(|origin| self.check_past(asker, origin));
        self.check("answers", answer.map_err(|why| format!("at {}: {why}", self.members[asker].id)));
        self.year.backups.extend(running.into_iter().map(|m| (m, self.members[m].store.folder.snapshot())));
    }

    fn check_past(&self, asker: usize, origin: usize) -> OracleResult {
        let Some((node, reported)) = self.members[asker].node.as_ref().zip(self.year.reported.get(&origin)) else {
            return Ok(());
        };

        let now = truth(self.queue.now());
        let name = &self.members[origin].id;
        let pattern = Pattern::parse(&format!("{name}:**")).expect("a valid pattern");
        let source = sources(node, &pattern).pop().ok_or_else(|| format!("{name} is not known"))?;
        let (answering, missing_since) = self.inquire(asker, origin, &source, now);
        let complete_until = missing_since.map_or(now, |since| since.min(now));
        // A gateway without power may be measuring behind a broken link.
        let is_silent = self.members[origin].node.is_none() && self.year.without_power == Some(origin);
        check_claim(name, complete_until, if is_silent { truth(*reported) } else { now })?;

        let mut readings = Series::new();
        let mut hours = Table::new();
        let ago = |days: u64| Span::Hour.start(now - Duration::from_micros(days * DAY));
        for m in answering {
            let (own_readings, own_hours) = self.read_past(m, name, ago(KEPT_DAYS)..now);
            sensorctl_series::merge(&mut readings, own_readings);
            sensorctl_series::merge_chain(&mut hours, own_hours);
        }

        let measured = &self.year.measured;
        for (channel, days) in [(SENSOR, READINGS_DAYS), (KEPT_SENSOR, KEPT_DAYS - 1)] {
            let times = ago(days).min(complete_until)..complete_until;
            measured.check_readings(&(name.clone(), channel_of(channel)), times, &readings)?;
        }
        measured.check_summaries(name, ago(SUMMARIES_DAYS)..complete_until, &hours)
    }

    /// What one gateway has of the sensors of `origin`: the readings of this time, and all hour summaries.
    fn read_past(&self, m: usize, origin: &NodeId, times: Range<Wall>) -> (Series, Table) {
        let member = &self.members[m];
        let history = &member.store.history;
        let wanted = |node: &NodeId, _: &Channel| node == origin;
        let tails = member.node.as_ref().and_then(|node| Some(node.history()?.tails())).unwrap_or_default();
        let unsealed = Unsealed::new(tails, &wanted, Wall::default()..Wall::from_millis(u64::MAX));
        let (recent, _) = history.read_unsealed(times.start, times.end, &wanted, &unsealed, usize::MAX);
        let all = Due { kind: Kind::Hour, from: truth(0), to: Span::Hour.start(times.end) };
        let hours = history.rows(all, &SummaryQuery { wanted: &wanted, recent: &recent, channels: 0 });
        (history.read_some(times.start, times.end, &wanted, &unsealed, usize::MAX).0, hours)
    }
}

fn channel_of(name: &str) -> Channel {
    Channel::new(name).expect("a valid name")
}
