//! The library API. `program` and `dns.rs` belong to `main.rs`.

pub(crate) mod library;
