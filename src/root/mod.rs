//! The code of the top-level crate: the supported library API, and the program that joins the commands of all crates.
//!
//! `dns.rs` belongs to `main.rs`.

pub(crate) mod library;
#[cfg(feature = "gateway")]
pub(crate) mod program;
