//! Queries of the history, and their replay into fusion and alarms. Asking other gateways is left to `http`.

pub(crate) mod backtest;
pub(crate) mod checkpointed;
pub(crate) mod cursor;
pub(crate) mod gap_search;
pub mod gaps;
pub(crate) mod latest;
pub(crate) mod local;
pub(crate) mod members;
pub(crate) mod merge;
mod rows;
pub(crate) mod sensors;
mod spacing;

mod record;
pub(crate) mod replay;

pub(crate) use record::Record;
