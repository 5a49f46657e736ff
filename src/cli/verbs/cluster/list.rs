//! `sensorctl cluster list`.

use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::error::CliError;
use crate::local::process;
use crate::print::output;
use crate::print::output::{Column, number, text, wide};

#[derive(Args)]
pub(super) struct ListArgs {}

#[derive(Serialize)]
struct Listed {
    schema: &'static str,
    clusters: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    current: bool,
    nodes: usize,
    running: usize,
    api: String,
    data: String,
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["name", "current", "nodes", "running", "api", "data"];

const COLUMNS: &[Column<Row>] = &[
    text("current", |row| if row.current { "*" } else { "" }.to_owned()),
    text("name", |row| row.name.clone()),
    number("nodes", |row| row.nodes.to_string()),
    number("running", |row| row.running.to_string()),
    text("api", |row| row.api.clone()),
    wide(text("data", |row| row.data.clone())),
];

pub(super) fn run(cx: &Context, _: ListArgs) -> Result<(), CliError> {
    let current = cx.home.contexts()?.current;
    let mut clusters = Vec::new();
    for name in cx.home.clusters() {
        let cluster = cx.home.cluster(&name)?;
        let first = cluster.nodes.first();
        clusters.push(Row {
            current: current.as_deref() == Some(&name),
            nodes: cluster.nodes.len(),
            running: cluster.nodes.iter().filter(|node| process::runs(node)).count(),
            api: first.map(|node| node.api.clone()).unwrap_or_default(),
            data: first.and_then(|node| node.dir.parent()).map(|dir| dir.display().to_string()).unwrap_or_default(),
            name,
        });
    }

    let listed = Listed { schema: "sensorctl/cluster-list/v1", clusters };
    let rows = &listed.clusters;
    output::print_rows(cx.format, &listed, (FIELDS, rows), |wide| output::table(COLUMNS, rows, wide))?;
    if listed.clusters.is_empty() && cx.format.is_for_people() {
        eprintln!("there is no cluster on this machine; `sensorctl cluster start` starts one");
    }
    Ok(())
}
