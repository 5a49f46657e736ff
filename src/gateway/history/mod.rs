//! Queries of the history, and their replay into fusion and alarms. Asking other gateways is left to `http`.

pub(crate) mod local;
pub(crate) mod merge;
mod rows;

mod record;
pub mod replay;

pub use record::Record;
pub(crate) use record::parse_time;
