//! `sensorctl::cli`: every path that a released version offered for the items of this crate. New items are not added.

pub use crate::context::Context;

pub mod error {
    pub use crate::error::{BROKEN_PIPE, CliError, Kind, chain};
}

pub mod output {
    pub use crate::print::output::{
        Column, Format, NONE, duration_ms, duration_us, json_line, number, or_dash, print, print_note as say,
        print_rows, print_with, printable, range_text, table, text, two_digits, value_text, wide,
    };
}
