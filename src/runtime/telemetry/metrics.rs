//! Counters and histograms of one node, in OpenMetrics text.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::telemetry::traffic::{Frames, Lags};
use sensorctl_core::interface::message::{GossipMessage, Message};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::{Liveness, Role, View};

type Labels = [(&'static str, &'static str); 2];
type Label = [(&'static str, &'static str); 1];

/// What one node counts.
pub struct Metrics {
    registry: Registry,
    frames: Family<Labels, Counter>,
    bytes: Family<Labels, Counter>,
    /// The counts of frames and bytes. They are copied into `frames` and `bytes` at each scrape.
    counted: Frames,
    rejected: Counter,
    refused_entries: Counter,
    elections: Counter,
    leaderships: Counter,
    commits: Counter,
    suspicions: Counter,
    deaths: Counter,
    repaired: Family<Label, Counter>,
    http: Counter,
    sent_estimates: Family<Label, Counter>,
    sent_readings: Family<Label, Counter>,
    lags: Lags,
    fsync: Histogram,
    entries: Gauge,
    readings: Gauge,
    members: Family<Label, Gauge>,
    term: Gauge,
    leader: Gauge,
    checkpoint_index: Gauge,
    converged: Gauge<f64, AtomicU64>,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("sensorctl"),
            frames: Family::default(),
            bytes: Family::default(),
            counted: Frames::default(),
            rejected: Counter::default(),
            refused_entries: Counter::default(),
            elections: Counter::default(),
            leaderships: Counter::default(),
            commits: Counter::default(),
            suspicions: Counter::default(),
            deaths: Counter::default(),
            repaired: Family::default(),
            http: Counter::default(),
            sent_estimates: Family::default(),
            sent_readings: Family::default(),
            lags: Lags::default(),
            fsync: Histogram::new(exponential_buckets(0.0001, 2.0, 16)),
            entries: Gauge::default(),
            readings: Gauge::default(),
            members: Family::default(),
            term: Gauge::default(),
            leader: Gauge::default(),
            checkpoint_index: Gauge::default(),
            converged: Gauge::default(),
        };
        for direction in ["in", "out"] {
            metrics.repaired.get_or_create(&[("direction", direction)]).inc_by(0);
        }
        metrics.register();
        metrics
    }
}

impl Metrics {
    fn register(&mut self) {
        let r = &mut self.registry;
        r.register("frames", "Frames by message type and direction", self.frames.clone());
        r.register("frame_bytes", "Bytes of frames by message type and direction", self.bytes.clone());
        r.register("rejected_frames", "Frames rejected as invalid", self.rejected.clone());
        r.register("refused_entries", "Entries refused instead of merged", self.refused_entries.clone());
        r.register("elections", "Campaigns begun", self.elections.clone());
        r.register("leaderships", "Elections won", self.leaderships.clone());
        r.register("commits", "Checkpoints committed", self.commits.clone());
        r.register("suspicions", "Neighbours doubted", self.suspicions.clone());
        r.register("deaths", "Neighbours declared dead", self.deaths.clone());
        r.register("repaired_entries", "Entries moved by anti-entropy", self.repaired.clone());
        r.register("http_requests", "Requests served", self.http.clone());
        r.register("told_estimates", "Estimates sent to databases, by outcome", self.sent_estimates.clone());
        r.register("told_readings", "Readings sent to databases, by outcome", self.sent_readings.clone());

        let lag = self.lags.histogram.clone();
        let fsync = self.fsync.clone();
        r.register_with_unit(
            "propagation_lag",
            "Time from an entry's timestamp to its arrival here",
            Unit::Seconds,
            lag,
        );
        r.register_with_unit("fsync", "Time to make a batch of writes durable", Unit::Seconds, fsync);

        r.register("entries", "Entries held", self.entries.clone());
        r.register("readings", "Readings held", self.readings.clone());
        r.register("members", "Nodes known, by liveness", self.members.clone());
        r.register("term", "Term of the region's group", self.term.clone());
        r.register("leader", "1 while this node leads its region", self.leader.clone());
        r.register("checkpoint_index", "Newest committed checkpoint known", self.checkpoint_index.clone());
        let converged = self.converged.clone();
        r.register("converged_ratio", "Share of peers with whom the last repair found no difference", converged);
    }

    /// Counts a received (`in`) or sent (`out`) frame.
    #[inline]
    pub fn count_frame(&self, direction: &'static str, kind: &'static str, bytes: usize) {
        self.counted.add(direction, kind, bytes);
    }

    /// Frames of a type so far in one direction, and their bytes.
    pub fn frames(&self, direction: &'static str, kind: &'static str) -> (u64, u64) {
        self.counted.get(direction, kind)
    }

    /// Counts the entries that a repair message received (`in`) or sent (`out`).
    pub(crate) fn count_repaired(&self, direction: &'static str, message: &Message) {
        if let Message::Gossip(GossipMessage::StateUpdate(update)) = message {
            self.repaired.get_or_create(&[("direction", direction)]).inc_by(update.entries.len() as u64);
        }
    }

    /// A batch of writes took this long.
    pub(crate) fn observe_fsync(&self, took: Duration) {
        self.fsync.observe(took.as_secs_f64());
    }

    /// Records the delay between the stamp of another node's entry and its arrival here.
    pub(crate) fn observe_lag(&self, lag_ms: u64) {
        self.lags.add(lag_ms);
    }

    /// A request was served.
    pub fn count_http(&self) {
        self.http.inc();
    }

    /// Counts estimates that a database accepted or refused.
    pub fn count_sent_estimates(&self, outcome: &'static str, count: usize) {
        self.sent_estimates.get_or_create(&[("outcome", outcome)]).inc_by(count as u64);
    }

    /// Counts readings that a database accepted or refused.
    pub fn count_sent_readings(&self, outcome: &'static str, count: usize) {
        self.sent_readings.get_or_create(&[("outcome", outcome)]).inc_by(count as u64);
    }

    /// Median lag of the last arrivals, in milliseconds.
    pub fn lag_ms(&self) -> Option<f64> {
        self.lags.median().map(f64::from)
    }

    /// Updates the metrics for a notice, if it has any.
    pub(crate) fn count_notice(&self, notice: &Notice) {
        match notice {
            Notice::Rejected { .. } => self.rejected.inc(),
            Notice::EntryRefused { .. } => self.refused_entries.inc(),
            Notice::Campaign { pre: false, .. } => self.elections.inc(),
            Notice::BecameLeader { .. } => self.leaderships.inc(),
            Notice::Committed { .. } => self.commits.inc(),
            Notice::Suspected { .. } => self.suspicions.inc(),
            Notice::Died { .. } => self.deaths.inc(),
            _ => return,
        };
    }

    /// The OpenMetrics text, with gauges as of `view`.
    pub fn text(&self, view: &View) -> String {
        for (kind, direction) in Message::TYPES.iter().flat_map(|kind| [(*kind, "in"), (*kind, "out")]) {
            let (frames, bytes) = self.frames(direction, kind);
            let labels = [("type", kind), ("direction", direction)];
            self.frames.get_or_create(&labels).inner().fetch_max(frames, Ordering::Relaxed);
            self.bytes.get_or_create(&labels).inner().fetch_max(bytes, Ordering::Relaxed);
        }
        self.lags.catch_up();

        self.entries.set(view.entries as i64);
        self.readings.set(view.readings as i64);
        for state in [Liveness::Alive, Liveness::Suspect, Liveness::Dead, Liveness::Left] {
            let count = view.members.iter().filter(|member| member.liveness == state).count();
            self.members.get_or_create(&[("liveness", state.as_str())]).set(count as i64);
        }
        self.term.set(view.group.term.get() as i64);
        self.leader.set(i64::from(view.group.role == Role::Leader));
        let index = view.group.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.position.index.get());
        self.checkpoint_index.set(index as i64);
        self.converged.set(view.converged.unwrap_or(0.0));

        let mut text = String::new();
        encode(&mut text, &self.registry).expect("writing to a string does not fail");
        text
    }
}
