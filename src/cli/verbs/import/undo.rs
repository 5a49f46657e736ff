//! `sensorctl import --undo`: strikes out the readings that a table has added.

use std::path::Path;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::history::correct::{self, CorrectionArgs, Selection};
use crate::verbs::import::DISK_TIMEOUT;
use crate::verbs::import::imported::{Comparison, Imported};
use crate::verbs::import::overlap::Overlap;
use crate::verbs::import::plan::Plan;
use crate::verbs::put::lines;
use sensorctl_gateway::api::model::HistoryRow;

/// Strikes the readings out on the gateway that an import would write to.
pub(super) async fn run(
    cx: &Context,
    imported: &Imported,
    plan: &Plan,
    file: &Path,
    dry_run: bool,
) -> Result<(), CliError> {
    let Some((since, until)) = imported.span() else {
        return Err(CliError::usage(format!("{}: no column has readings; nothing was changed", file.display())));
    };
    let client = cx.client()?.pinned().await?.0;
    let writer = client.command(&lines::empty_stream(), DISK_TIMEOUT).await?;
    let pattern = format!("{}:**", writer.node);

    let overlap = Overlap::load(&Overlap::path(cx, &writer.node, plan)).unwrap_or_else(|| {
        print_note(
            "this import is not on record here: all readings that match the file are affected, whoever wrote them",
        );
        Overlap::default()
    });
    if overlap.count() > 0 {
        print_note(&format!("{} readings stay, since they were stored before this file was imported", overlap.count()));
    }

    let is_added = |row: &HistoryRow| {
        let comparison = correct::millis(row).map_or(Comparison::Absent, |ms| imported.compare(ms, row.value, row));
        match comparison {
            Comparison::Same { index, .. } => !overlap.contains(&row.channel, index),
            // Selecting a rollup aborts the correction.
            Comparison::Rollup => true,
            Comparison::Different | Comparison::Absent => false,
        }
    };
    let selection = Selection { pattern: &pattern, since, until: Some(until), is_selected: &is_added };
    let what = format!("undid the import of {}", file.file_name().unwrap_or_default().display());
    correct::strike_out(cx, &selection, &what, &CorrectionArgs::new(dry_run)).await
}
