//! Cached points of the rooms' charts, which `GET /v1/overview` computes from the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Mutex as AsyncMutex;

use crate::history::replay::Replay;
use sensorctl_fusion::estimate::Subject;
use sensorctl_fusion::params::Rules;
use sensorctl_runtime::guard::ResetOnPanic;
use sensorctl_values::time::Mono;

/// A chart point: an estimate's value, its lower and upper bounds, and the lowest and highest reading behind it.
pub(super) type Point = [f64; 5];

/// The points that are known.
#[derive(Clone, Default)]
pub(in crate::http) struct ChartCache {
    lines: Arc<Mutex<BTreeMap<u64, Lines>>>,
    /// Locked while points are being computed.
    pub filling: Arc<AsyncMutex<()>>,
}

impl ChartCache {
    /// The lines of each step length.
    pub(super) fn lines(&self) -> ResetOnPanic<MutexGuard<'_, BTreeMap<u64, Lines>>> {
        ResetOnPanic(self.lines.lock())
    }
}

/// The points of one step length.
#[derive(Default)]
pub(in crate::http) struct Lines {
    pub slots: BTreeSet<u64>,
    pub rooms: BTreeMap<Subject, BTreeMap<u64, Point>>,
    /// The replay state at the start of this interval.
    pub front: Option<(u64, Replay)>,
    /// What the points were computed from: the rules, and a digest of the stamps of all `@history` entries.
    pub basis: Option<(Arc<Rules>, u64)>,
    /// When they are computed again in any case, since late readings may have come.
    pub expires: Option<Mono>,
    /// The gateways and regions whose readings may be missing in them.
    pub missing: BTreeSet<String>,
}
