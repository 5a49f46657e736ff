//! The sections that tune the protocols. `configs/node.toml` explains each setting; the core has the defaults.

use std::time::Duration;

use crate::declare::{Ranges, outside, settings};
use crate::duration::Span;
use crate::findings::Findings;
use sensorctl_core::cluster::archive::PRUNED_AFTER;
use sensorctl_core::data::state::entry::Scope;
use sensorctl_core::interface::params::{
    ConsensusParams, GossipParams, LivenessParams, Params, TOP_ELECTION_TIMEOUT_MAX, UplinkParams, election_spread,
};
use sensorctl_runtime::history;
use sensorctl_values::id::{NodeId, RegionId};

/// Declares a section whose settings are the core's parameters of the same names, and have their defaults.
macro_rules! parameters {
    (pub struct $table:ident for $params:ty = $defaults:expr; $($field:ident: $type:ty $(; within $range:expr)?,)*) => {
        settings! {
            pub struct $table {
                $(pub $field: $type = Parameter::from_core($defaults.$field) $(; within $range)?,)*
            }
        }

        impl $table {
            pub(super) fn apply(&self, params: &mut $params) {
                $(params.$field = self.$field.to_core();)*
            }
        }
    };
}

parameters! {
    pub struct RawState for Params = default_params();
    scope: Scope,
    clock_skew_max: Span; within Span::millis(100)..=HOUR,
    retain: Span; within Span::secs(10)..=Span::days(365),
    store_interval: Span; within Span::millis(10)..=HOUR,
    channels_max: u64; within 1..=100_000_000,
    frame_bytes_max: u64; within 3 << 20..=64 << 20,
}

settings! {
    pub struct RawHistory {
        pub keep: bool = true,
        #[serde(deserialize_with = "crate::size::bytes")]
        pub size_max: u64 = history::SIZE_MAX; within 16 << 20..=1 << 44,
        pub default_ack: DefaultAck = DefaultAck::History,
    }
}

/// The level of a write that names none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DefaultAck {
    History,
    Memory,
}

parameters! {
    pub struct RawGossip for GossipParams = GossipParams::default();
    overlay_degree: u64; within 2..=64,
    cross_links: u64; within 1..=32,
    push_delay: Span; within Span::secs(0)..=Span::secs(1),
    flush_bytes: u64; within 4096..=16 << 20,
    repair_interval: Span; within Span::millis(10)..=HOUR,
    settle_after: Span; within Span::secs(0)..=HOUR,
    sketch_symbols_max: u64; within 64..=1 << 20,
    redial_min: Span; within Span::millis(1)..=HOUR,
    redial_max: Span; within Span::millis(1)..=HOUR,
    swap_interval: Span; within Span::secs(1)..=Span::days(1),
}

parameters! {
    pub struct RawLiveness for LivenessParams = LivenessParams::default();
    keepalive_interval: Span; within Span::millis(10)..=HOUR,
    silence_max: Span; within Span::millis(50)..=HOUR,
    suspicion_timeout: Span; within Span::millis(50)..=HOUR,
}

parameters! {
    pub struct RawConsensus for ConsensusParams = ConsensusParams::default();
    heartbeat_interval: Span; within Span::millis(5)..=Span::secs(60),
    election_timeout: Span; within Span::millis(25)..=Span::secs(600),
    checkpoint_interval: Span; within Span::millis(50)..=Span::days(1),
    checkpoint_wait: Span; within Span::millis(50)..=Span::days(1),
    voters_max: u64; within 1..=15,
    voter_replace_after: Span; within Span::secs(1)..=Span::days(365),
    bodies_kept: u64; within 1..=100_000,
    documents_kept: Span; within Span(PRUNED_AFTER)..=Span::days(36_500),
}

settings! {
    pub struct RawHierarchy {
        pub heartbeat_interval: Span = Span(ConsensusParams::top().heartbeat_interval);
            within Span::millis(10)..=Span::secs(60),
        pub election_timeout: Span = Span(ConsensusParams::top().election_timeout);
            within Span::millis(50)..=Span::secs(600),
        pub election_timeout_max: Span = Span(TOP_ELECTION_TIMEOUT_MAX),
        #[serde(skip_serializing_if = "Option::is_none")]
        pub checkpoint_interval: Option<Span> = None,
        // The transport ends a link that is silent for 30 s.
        pub keepalive_interval: Span = Span(UplinkParams::default().keepalive_interval);
            within Span::millis(10)..=Span::secs(25),
        pub silence_max: Span = Span(UplinkParams::default().silence_max); within Span::millis(50)..=HOUR,
    }
}

const HOUR: Span = Span::secs(3600);

impl RawGossip {
    pub(crate) fn check(&self, state: &RawState, f: &mut Findings<'_>) {
        self.check_ranges("gossip", f);
        if self.redial_max < self.redial_min {
            f.add(&["gossip", "redial_max"], "is below gossip.redial_min");
        }
        if self.flush_bytes > state.frame_bytes_max / 4 {
            let why = format!("is {}; keep it below a quarter of state.frame_bytes_max", self.flush_bytes);
            f.add(&["gossip", "flush_bytes"], why);
        }
    }
}

impl RawLiveness {
    pub(crate) fn check(&self, f: &mut Findings<'_>) {
        self.check_ranges("liveness", f);
        check_silence("liveness", self.silence_max, self.keepalive_interval, f);
    }
}

impl RawConsensus {
    pub(crate) fn check(&self, f: &mut Findings<'_>) {
        self.check_ranges("consensus", f);
        check_election("consensus", self.election_timeout, self.heartbeat_interval, f);
    }
}

impl RawHierarchy {
    pub(crate) fn interval(&self) -> Span {
        self.checkpoint_interval.unwrap_or(Span(ConsensusParams::top().checkpoint_interval))
    }

    pub(crate) fn check(&self, f: &mut Findings<'_>) {
        self.check_ranges("hierarchy", f);
        let interval = self.interval();
        if let Some((key, why)) = outside("checkpoint_interval", &interval, Span::millis(50)..=Span::days(1)) {
            f.add(&["hierarchy", key], why);
        }
        check_election("hierarchy", self.election_timeout, self.heartbeat_interval, f);
        check_silence("hierarchy", self.silence_max, self.keepalive_interval, f);

        let least = self.election_timeout;
        let most = self.election_timeout_max;
        if most.0 < least.0.saturating_add(least.0 / 10) || most.0 > least.0.saturating_mul(4) {
            let why = format!("is {most}; it must be between 1.1 and 4 times hierarchy.election_timeout ({least})");
            f.add(&["hierarchy", "election_timeout_max"], why);
        }
    }

    pub(crate) fn apply(&self, params: &mut Params) {
        params.top.heartbeat_interval = self.heartbeat_interval.0;
        params.top.election_timeout = self.election_timeout.0;
        params.top.election_spread = election_spread(self.election_timeout.0, self.election_timeout_max.0);
        params.top.checkpoint_interval = self.interval().0;
        params.uplink.follows_readings = self.checkpoint_interval.is_some();
        params.uplink.keepalive_interval = self.keepalive_interval.0;
        params.uplink.silence_max = self.silence_max.0;
    }
}

fn check_silence(section: &str, silence_max: Span, keepalive: Span, f: &mut Findings<'_>) {
    if silence_max.0 < keepalive.0.saturating_mul(2) {
        let why = format!("is {silence_max}; keep it at twice {section}.keepalive_interval or more");
        f.add(&[section, "silence_max"], why);
    }
}

fn check_election(section: &str, timeout: Span, heartbeat: Span, f: &mut Findings<'_>) {
    if timeout.0 < heartbeat.0.saturating_mul(5) {
        let why = format!("is {timeout}; keep it at five times {section}.heartbeat_interval ({heartbeat}) or more");
        f.add(&[section, "election_timeout"], why);
    }
}

/// The core's defaults, for a gateway of any name.
fn default_params() -> Params {
    let node = NodeId::new("gw-1").expect("the name is valid");
    let region = RegionId::new("main").expect("the name is valid");
    Params::new("sensors", node, region, "127.0.0.1:7401".into())
}

/// The type of a setting that the core has as `T`.
trait Parameter<T> {
    fn from_core(value: T) -> Self;
    fn to_core(&self) -> T;
}

impl Parameter<Duration> for Span {
    fn from_core(value: Duration) -> Self {
        Self(value)
    }

    fn to_core(&self) -> Duration {
        self.0
    }
}

impl Parameter<usize> for u64 {
    fn from_core(value: usize) -> Self {
        value as Self
    }

    fn to_core(&self) -> usize {
        *self as usize
    }
}

impl Parameter<Self> for Scope {
    fn from_core(value: Self) -> Self {
        value
    }

    fn to_core(&self) -> Self {
        *self
    }
}
