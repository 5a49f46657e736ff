//! `sensorctl source`: what sources deliver, before a gateway relies on them.

mod add;
mod choices;
mod readers;
mod registers;
mod remove;
mod room;
mod spelling;
mod settings;
mod trial;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, NONE, number, print_note, print_notes, text};
use crate::print::{output, skipped};
use crate::signals::{wait_for, wait_for_end};
use crate::values;
use sensorctl_api::model::SkippedInput;
use sensorctl_config::{ConfigError, load};

use registers::Register;
use trial::{Trial, WaitArgs};

#[derive(Args)]
pub struct SourceArgs {
    #[command(subcommand)]
    verb: SourceVerb,
}

#[derive(Subcommand)]
enum SourceVerb {
    /// Show what the sources of a file deliver, and what is wrong with them
    Try(TryArgs),
    /// Test a source, add it to the configuration of this machine's gateway, and start it
    Add(Box<add::AddArgs>),
    /// Remove a source from the configuration of this machine's gateway, and stop it; or give up one that a new disk lacks
    Rm(remove::RemoveArgs),
}

#[derive(Args)]
pub(crate) struct TryArgs {
    /// File with `[[sources]]`; other settings are optional
    #[arg(value_name = "FILE", value_parser = values::path())]
    file: PathBuf,
    #[command(flatten)]
    wait: WaitArgs,
}

/// The results of trying all sources.
#[derive(Serialize)]
struct TrialReport {
    schema: &'static str,
    ok: bool,
    sources: Vec<Source>,
}

#[derive(Serialize)]
struct Source {
    name: String,
    kind: &'static str,
    ok: bool,
    error: Option<String>,
    readings: Vec<Row>,
    /// What was left out of the input.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<SkippedInput>,
    /// The stated quantities by channel, also of announced sensors that have not reported.
    #[serde(skip)]
    quantities: BTreeMap<String, String>,
    /// The channels that repeat the measurement of another one.
    #[serde(skip)]
    copies: Vec<String>,
    /// Modbus registers, decoded in every data type and byte order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    registers: Vec<Register>,
}

/// The last reading of a channel.
#[derive(Clone, Serialize, JsonSchema)]
struct Row {
    source: String,
    channel: String,
    value: Option<f64>,
    unit: Option<String>,
    sigma: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quantity: Option<String>,
    quality: String,
    note: Option<String>,
}

/// The first columns of `-o csv`. Scripts rely on their order.
const FIELDS: &str = "source,channel,value,unit,sigma,quality,note";

pub(crate) fn run(cx: &Context, args: SourceArgs) -> Result<(), CliError> {
    match args.verb {
        SourceVerb::Try(args) => wait_for(try_file(cx, &args)),
        SourceVerb::Add(args) => wait_for_end(add::run(cx, &args)),
        SourceVerb::Rm(args) => wait_for(remove::run(cx, &args)),
    }
}

async fn try_file(cx: &Context, args: &TryArgs) -> Result<(), CliError> {
    let timeout = args.wait.timeout()?;
    let (configs, warnings) = load::sources(&args.file).map_err(config_error)?;
    let units = load::units(&args.file).map_err(config_error)?;
    print_notes(warnings);

    let trials = configs.iter().map(async |config| {
        let trial = Trial { config, timeout, room: None };
        match trial.gateway_on_its_port(cx, &args.file).await {
            Some(client) => trial.watch(&client, false).await,
            None => Ok(trial.run(&units).await),
        }
    });
    let tried = TrialReport::new(join_all(trials).await.into_iter().collect::<Result<_, _>>()?);

    show(cx, &tried)?;
    if tried.ok { Ok(()) } else { Err(CliError::silent(Kind::Unhealthy)) }
}

impl TrialReport {
    fn new(sources: Vec<Source>) -> Self {
        Self { schema: "sensorctl/source-try/v1", ok: sources.iter().all(|source| source.ok), sources }
    }
}

fn config_error(error: ConfigError) -> CliError {
    CliError::new(Kind::Config, error.to_string())
}

fn show(cx: &Context, tried: &TrialReport) -> Result<(), CliError> {
    let rows: Vec<Row> = tried.sources.iter().flat_map(|source| source.readings.clone()).collect();
    output::print_all_fields(cx.format, tried, (FIELDS, &rows), |wide| output::table(&columns(), &rows, wide))?;
    if !cx.format.is_for_people() {
        return Ok(());
    }

    for source in &tried.sources {
        for register in &source.registers {
            println!("\n{}", register.table(&source.name));
        }
    }
    for source in &tried.sources {
        print_notes(skipped::lines(&source.name, &source.skipped));
        if let Some(error) = &source.error {
            print_note(&format!("{} ({}): {error}", source.name, source.kind));
        }
    }
    Ok(())
}

fn columns() -> [Column<Row>; 6] {
    [
        text("source", |row| row.source.clone()),
        text("channel", |row| row.channel.clone()),
        number("value", |row| row.value.map_or_else(|| NONE.to_owned(), registers::short)),
        text("unit", |row| row.unit.clone().unwrap_or_default()),
        text("quality", |row| row.quality.clone()),
        text("note", |row| row.note.clone().unwrap_or_default()),
    ]
}
