//! The table of sources.

use crate::print::output::{Column, duration_ms, number, or_dash, text, wide};
use sensorctl_api::model::SourceStatus;

/// A gateway's name and one of its sources.
pub(crate) type Row<'a> = (&'a str, &'a SourceStatus);

pub(crate) fn columns<'a>() -> [Column<Row<'a>>; 9] {
    [
        text("node", |(node, _)| (*node).to_owned()),
        text("source", |(_, source)| source.name.clone()),
        text("kind", |(_, source)| source.kind.to_string()),
        text("state", |(_, source)| if source.ok { "ok" } else { "failing" }.to_owned()),
        number("readings", |(_, source)| source.readings.to_string()),
        number("failures", |(_, source)| source.failures.to_string()),
        number("last", |(_, source)| or_dash(source.last_reading_ms.map(duration_ms))),
        wide(text("channels", |(_, source)| source.channels.join(" "))),
        text("error", |(_, source)| source.error.clone().unwrap_or_default()),
    ]
}
