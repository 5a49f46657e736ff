//! Queries of the history, and their replay into fusion and alarms. Asking other gateways is left to `http`.

pub(crate) mod backtest;
pub mod gaps;
pub(crate) mod local;
pub(crate) mod merge;
mod rows;
mod spacing;

mod record;
pub(crate) mod replay;

pub(crate) use record::Record;
pub use record::parse_time;
