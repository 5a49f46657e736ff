//! `sensorctl regions`: the regions with their leaders and newest checkpoints.

use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, duration_ms, number, or_dash, text, wide};
use crate::print::{fields, output};
use crate::verbs::status;
use sensorctl_shell::api::model::RegionStatus;

#[derive(Args)]
pub struct RegionsArgs {}

#[derive(Serialize)]
struct Regions {
    schema: &'static str,
    regions: Vec<RegionStatus>,
}

pub async fn run(cx: &Context, _: RegionsArgs) -> Result<(), CliError> {
    let status = status::ask(&cx.client()?).await?;
    let regions = Regions { schema: "sensorctl/regions/v1", regions: status.regions };
    let rows = &regions.regions;
    output::print_rows(cx.format, &regions, (fields::REGION, rows), |wide| output::table(COLUMNS, rows, wide))
}

const COLUMNS: &[Column<RegionStatus>] = &[
    text("region", |region| region.id.clone()),
    text("leader", |region| or_dash(region.leader.clone())),
    number("term", |region| region.term.to_string()),
    number("checkpoint", |region| or_dash(region.checkpoint.as_ref().map(|checkpoint| checkpoint.index))),
    number("age", |region| or_dash(region.checkpoint.as_ref().map(|checkpoint| duration_ms(checkpoint.age_ms)))),
    number("alive", |region| region.alive.to_string()),
    number("voters", |region| format!("{}/{}", region.voters_alive, region.voters)),
    number("observers", |region| region.observers_alive.to_string()),
    number("lag", |region| or_dash(region.lag_ms.map(|lag| duration_ms(lag as u64)))),
    wide(text("label", |region| region.label.clone().unwrap_or_default())),
    wide(text("hash", |region| or_dash(region.checkpoint.as_ref().map(|checkpoint| checkpoint.hash.clone())))),
];
