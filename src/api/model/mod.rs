//! The JSON of the HTTP API and of `-o json`. Scripts rely on these names. Times are RFC 3339 in UTC,
//! durations are numbers with the unit in the name.

mod access;
mod checkpoints;
mod error;
mod estimates;
mod history;
mod readings;
mod sources;
mod status;

pub use access::*;
pub use checkpoints::*;
pub use error::*;
pub use estimates::*;
pub use history::*;
pub use readings::*;
pub use sources::*;
pub use status::*;
