//! The commands that run and query gateways.
//!
//! `tests/layers.rs` lists the order in which the modules may import each other.

// Unlike those of `std`, these macros do not panic on a closed pipe.
#[macro_use(eprint, eprintln, println)]
extern crate anstream;

pub(crate) mod backup_file;
pub mod client;
pub(crate) mod complete;
pub mod context;
pub mod error;
pub mod local;
pub mod open_files;
pub mod poll;
pub mod print;
pub mod signals;
pub mod values;
pub mod verbs;
