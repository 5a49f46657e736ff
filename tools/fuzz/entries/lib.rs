//! One entry function for each parser, which its fuzz target and its property test share.
//!
//! An entry function takes any bytes, panics if a property does not hold, and returns whether the parser accepted the
//! input. `src/formats/tests/parsers.rs` and `src/config/rules/property_tests.rs` include these modules with
//! `#[path]`.

pub mod formats;
#[cfg(feature = "gateway")]
pub mod rules;

// `rules` takes these from its parent module, here and within the settings' crate.
#[cfg(feature = "gateway")]
use sensorctl_config::rules::{parse, render};
