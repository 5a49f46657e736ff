//! Cached points of the rooms' charts, which `GET /v1/overview` computes from the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tokio::sync::Mutex as AsyncMutex;

use sensorctl_core::fusion::estimate::Subject;
use sensorctl_core::fusion::groups::Groups;

/// An estimate as it is drawn: its value, and between which two the truth is.
pub type Point = [f64; 3];

/// The points that are known.
#[derive(Clone, Default)]
pub(in crate::http) struct ChartCache {
    pub lines: Arc<Mutex<BTreeMap<u64, Lines>>>,
    /// Held by whoever computes some.
    pub filling: Arc<AsyncMutex<()>>,
}

/// Those of one length.
#[derive(Default)]
pub struct Lines {
    pub slots: BTreeSet<u64>,
    pub rooms: BTreeMap<Subject, BTreeMap<u64, Point>>,
    /// Sensors as they were when this time began.
    pub front: Option<(u64, Groups)>,
}
