//! The delay that other tests cause a lone gateway, which does not count against its promises.

#![allow(clippy::disallowed_methods, reason = "the promises are in real time")]

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::Cluster;
use crate::single_gateway::ask;

/// How long the gateway's main thread has waited for a processor, as far as Linux tells.
pub(crate) struct ProcessorWait {
    file: String,
    last: Option<Duration>,
}

impl ProcessorWait {
    pub(crate) fn of(c: &Cluster) -> Self {
        let answer = || ask(&c.apis[0], "GET", "/v1/node", &[("Host", "localhost")], "");
        let node: Value = serde_json::from_str(&c.until("the gateway answers", answer).1).unwrap();
        Self { file: format!("/proc/{}/schedstat", node["pid"].as_u64().unwrap()), last: None }
    }

    pub(crate) fn since_last_call(&mut self) -> Duration {
        let fields = std::fs::read_to_string(&self.file).unwrap_or_default();
        let total = fields.split(' ').nth(1).and_then(|nanos| nanos.parse().ok()).map(Duration::from_nanos);
        let last = std::mem::replace(&mut self.last, total);
        total.zip(last).map_or(Duration::ZERO, |(total, last)| total - last)
    }

    /// The time that `work` takes, without the gateway's wait for a processor meanwhile.
    pub(crate) fn time_without(c: &Cluster, work: impl FnOnce()) -> Duration {
        let mut wait = Self::of(c);
        wait.since_last_call();
        let began = Instant::now();
        work();
        began.elapsed().saturating_sub(wait.since_last_call())
    }
}
