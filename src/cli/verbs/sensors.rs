//! `sensorctl sensors`: the sources of one gateway, and which of them fail.

use std::time::Duration;

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use crate::client::Client;
use crate::client::gateways::{Answer, Survey};
use crate::context::Context;
use crate::error::CliError;
use crate::print::order::natural;
use crate::print::output::printable;
use crate::print::sources::{Row, columns};
use crate::print::{fields, output, skipped, time};
use crate::verbs::calibrate;
use sensorctl_api::endpoints;
use sensorctl_api::model::{SourceStatus, Sources};

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Args)]
pub struct SensorsArgs {
    /// Show the sources of all gateways
    #[arg(long)]
    all: bool,
}

/// The sources of several gateways.
#[derive(Serialize)]
struct All {
    schema: &'static str,
    gateways: Vec<Sources>,
    /// The unreachable gateways and regions.
    silent: Vec<String>,
}

/// A source as a row of machine-readable output.
#[derive(Serialize, JsonSchema)]
struct SourceOnNode<'a> {
    #[serde(flatten)]
    source: &'a SourceStatus,
    node: &'a str,
}

pub(crate) async fn run(cx: &Context, args: SensorsArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    if args.all {
        return all(cx, &client).await;
    }
    let sources = client.get(&endpoints::SENSORS, TIMEOUT).await?;
    output::print_all_fields(cx.format, &sources, (fields::SOURCE, &sources.sources), |wide| {
        table(std::slice::from_ref(&sources), wide)
    })?;
    if cx.format.is_for_people() {
        print_notes(&sources);
    }
    Ok(())
}

async fn all(cx: &Context, client: &Client) -> Result<(), CliError> {
    let Survey { answers, silent, .. } = client.ask_all(&endpoints::SENSORS, TIMEOUT).await?;
    let mut gateways: Vec<_> = answers.into_iter().map(|Answer { body, .. }| body).collect();
    gateways.sort_by(|a, b| natural(&a.node, &b.node));

    let all = All { schema: "sensorctl/sensors-all/v1", gateways, silent };
    let fields = format!("{},node", fields::SOURCE);
    let rows: Vec<SourceOnNode<'_>> = all
        .gateways
        .iter()
        .flat_map(|sources_of| sources_of.sources.iter().map(|source| SourceOnNode { source, node: &sources_of.node }))
        .collect();
    output::print_all_fields(cx.format, &all, (&fields, &rows), |wide| table(&all.gateways, wide))?;
    if cx.format.is_for_people() {
        for sources in &all.gateways {
            print_notes(sources);
        }
    }

    if all.silent.is_empty() {
        Ok(())
    } else {
        Err(CliError::unreachable(format!("no answer from {}", all.silent.join(", "))))
    }
}

fn table(gateways: &[Sources], wide: bool) -> String {
    let rows: Vec<Row<'_>> = gateways
        .iter()
        .flat_map(|sources_of| sources_of.sources.iter().map(|source| (sources_of.node.as_str(), source)))
        .collect();
    output::table(&columns(), &rows, wide)
}

/// Prints what the sources of a gateway skip, and its faulty sensors.
fn print_notes(report: &Sources) {
    for source in &report.sources {
        output::print_notes(skipped::lines(&format!("{} of {}", source.name, report.node), &source.skipped));
    }
    for fault in &report.faults {
        let since = time::date_time(&fault.since);
        let line = format!("{}:{} is faulty: {} since {since}", report.node, fault.channel, fault.fault);
        println!("{}", printable(&line));
    }
    for record in &report.calibrations {
        println!("{}", printable(&calibrate::describe(record)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_of_several_gateways_share_one_table() {
        let sources_of = |node: &str| -> Sources {
            let source = r#"{"name":"boiler","kind":"exec","ok":false,"error":"no such device","readings":3,"failures":1,
                "channels":["boiler/temp"],"last_reading_ms":1500}"#;
            serde_json::from_str(&format!(r#"{{"schema":"","node":"{node}","sources":[{source}]}}"#)).unwrap()
        };
        let expected = "NODE  SOURCE  KIND  STATE    READINGS  FAILURES   LAST  ERROR\n\
                        gw-1  boiler  exec  failing         3         1  1.5 s  no such device\n\
                        gw-2  boiler  exec  failing         3         1  1.5 s  no such device";
        assert_eq!(table(&[sources_of("gw-1"), sources_of("gw-2")], false), expected);
    }
}
