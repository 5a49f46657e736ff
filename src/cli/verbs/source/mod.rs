//! `sensorctl source`: what sources deliver, before a gateway relies on them.

mod registers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, timeout_at};

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, NONE, number, say, text};
use crate::print::{output, skipped};
use crate::values;
use sensorctl_core::id::{Channel, NodeId};
use sensorctl_core::reading::Reading;
use sensorctl_runtime::clock::Clock;
use sensorctl_shell::api::model::{SkippedInput, SourceStatus};
use sensorctl_shell::config::units::UnitRules;
use sensorctl_shell::config::{SourceConfig, sources};
use sensorctl_shell::intake::{Sensed, SourceQuery};
use sensorctl_shell::sensors;

use registers::Register;

/// How often it is looked whether all sources have spoken.
const LOOK: Duration = Duration::from_millis(50);
/// Readings that may wait.
const INBOX: usize = 100;

#[derive(Args)]
pub struct SourceArgs {
    #[command(subcommand)]
    verb: SourceVerb,
}

#[derive(Subcommand)]
enum SourceVerb {
    /// Show what the sources of a file deliver, and what is wrong with them
    Try(TryArgs),
}

#[derive(Args)]
pub struct TryArgs {
    /// File with [[sources]]; it need not have anything else
    #[arg(value_name = "FILE", value_parser = values::path())]
    file: PathBuf,
    /// Seconds to wait for the first readings. Devices that speak when they like are heard for all that time
    #[arg(long, default_value = "10", value_parser = values::seconds, value_name = "SECONDS")]
    timeout: f64,
}

/// What all sources have delivered.
#[derive(Serialize)]
struct Tried {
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
    /// Numbers of Modbus devices in every type and order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    registers: Vec<Register>,
}

/// The last reading of a channel.
#[derive(Clone, Serialize)]
struct Row {
    source: String,
    channel: String,
    value: Option<f64>,
    unit: Option<String>,
    sigma: Option<f64>,
    quality: &'static str,
    note: Option<String>,
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["source", "channel", "value", "unit", "sigma", "quality", "note"];

pub async fn run(cx: &Context, args: SourceArgs) -> Result<(), CliError> {
    let SourceVerb::Try(args) = args.verb;
    if !(0.0..=3600.0).contains(&args.timeout) {
        return Err(CliError::usage(format!("--timeout {} is not between 0 and 3600", args.timeout)));
    }
    let wrong = |error: sensorctl_shell::config::ConfigError| CliError::new(Kind::Config, error.to_string());
    let (configs, doubts) = sources::load(&args.file).map_err(wrong)?;
    let units = UnitRules::load(&args.file).map_err(wrong)?;
    doubts.iter().for_each(|doubt| say(doubt));
    let end = Instant::now() + Duration::from_secs_f64(args.timeout);
    let mut all = Vec::new();
    for (config, (status, readings)) in configs.iter().zip(listen(&configs, &units, end).await) {
        let registers = match config {
            SourceConfig::Modbus(config) => registers::look(config).await,
            _ => Vec::new(),
        };
        all.push(source(config, status, &readings, registers));
    }
    let tried = Tried { schema: "sensorctl/source-try/v1", ok: all.iter().all(|source| source.ok), sources: all };
    show(cx, &tried)?;
    match tried.ok {
        true => Ok(()),
        false => Err(CliError::silent(Kind::Unhealthy)),
    }
}

/// The last reading of each channel.
type Last = BTreeMap<Channel, Reading>;

/// Runs sources until each has spoken or failed, and how each one did.
async fn listen(configs: &[SourceConfig], units: &UnitRules, end: Instant) -> Vec<(SourceStatus, Last)> {
    let node = NodeId::new("try").expect("it is a name");
    // Two sources may feed the same channel: each has a way of its own.
    let mut running: Vec<(sensors::Sources, mpsc::Receiver<Sensed>, Last)> = Vec::new();
    for config in configs {
        let (out, sensed) = mpsc::channel(INBOX);
        running.push((
            sensors::start(std::slice::from_ref(config), &node, Clock::default(), &out),
            sensed,
            Last::new(),
        ));
    }
    let listens = configs.iter().any(SourceConfig::listens);
    let mut looks = interval(LOOK);
    loop {
        let is_over = timeout_at(end, looks.tick()).await.is_err();
        let mut have_all_spoken = true;
        for (sources, sensed, last) in &mut running {
            while let Ok(Sensed { mut readings, question, .. }) = sensed.try_recv() {
                units.apply(&mut readings);
                last.extend(readings);
                // Devices wait for their acknowledgements until then.
                if let Some(SourceQuery::Past(taken)) = question {
                    let _ = taken.send(());
                }
            }
            have_all_spoken &= !last.is_empty() || sources.status().iter().any(|source| source.failures > 0);
        }
        if is_over || (have_all_spoken && !listens) {
            break;
        }
    }
    running.into_iter().filter_map(|(sources, _, last)| Some((sources.status().pop()?, last))).collect()
}

fn source(config: &SourceConfig, status: SourceStatus, last: &Last, registers: Vec<Register>) -> Source {
    let row = |(channel, reading): (&Channel, &Reading)| Row {
        source: status.name.clone(),
        channel: channel.to_string(),
        value: reading.value,
        unit: reading.unit.clone(),
        sigma: reading.sigma,
        quality: reading.quality.as_str(),
        note: reading.note.clone(),
    };
    let readings: Vec<Row> = last.iter().map(row).collect();
    let silent = || match config.listens() {
        _ if !status.skipped.is_empty() => "all that was heard was skipped",
        true => "nothing was heard; wait longer with --timeout, or look whether its devices speak at all",
        false => "there was no answer; wait longer with --timeout",
    };
    let error = status.error.or_else(|| readings.is_empty().then(|| silent().to_owned()));
    Source {
        name: status.name,
        kind: config.kind(),
        ok: error.is_none(),
        error,
        readings,
        skipped: status.skipped,
        registers,
    }
}

fn show(cx: &Context, tried: &Tried) -> Result<(), CliError> {
    let rows: Vec<Row> = tried.sources.iter().flat_map(|source| source.readings.clone()).collect();
    output::print_rows(cx.format, tried, (FIELDS, &rows), |wide| output::table(&columns(), &rows, wide))?;
    if !cx.format.is_for_people() {
        return Ok(());
    }
    for source in &tried.sources {
        source.registers.iter().for_each(|register| println!("\n{}", register.table(&source.name)));
    }
    for source in &tried.sources {
        skipped::lines(&source.name, &source.skipped).iter().for_each(|line| say(line));
        if let Some(error) = &source.error {
            say(&format!("{} ({}): {error}", source.name, source.kind));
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
        text("quality", |row| row.quality.to_owned()),
        text("note", |row| row.note.clone().unwrap_or_default()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(text: &str) -> Vec<SourceConfig> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sources.toml");
        std::fs::write(&file, text).unwrap();
        sources::load(&file).unwrap().0
    }

    #[tokio::test]
    async fn each_source_shows_what_it_delivers_or_what_is_wrong() {
        let configs = configs(
            "[[sources]]\nkind = \"exec\"\nname = \"good\"\ncommand = [\"echo\", \"21.5\"]\nunit = \"°C\"\n\
             [[sources]]\nkind = \"exec\"\nname = \"bad\"\ncommand = [\"false\"]\n",
        );
        let end = Instant::now() + Duration::from_secs(30);
        let tried = listen(&configs, &UnitRules::default(), end).await;
        assert!(Instant::now() < end, "it ends when all have spoken");
        let all: Vec<Source> = configs
            .iter()
            .zip(tried)
            .map(|(config, (status, last))| source(config, status, &last, Vec::new()))
            .collect();
        assert_eq!(
            (all[0].ok, all[0].readings[0].value, all[0].readings[0].unit.as_deref()),
            (true, Some(21.5), Some("°C"))
        );
        assert!(!all[1].ok && all[1].error.as_ref().unwrap().contains("false ended with"), "{:?}", all[1].error);
    }

    #[tokio::test]
    async fn whoever_says_nothing_is_named() {
        let configs = configs("[[sources]]\nkind = \"file\"\npath = \"nowhere.ndjson\"\n");
        let silent = SourceStatus {
            name: "file".into(),
            ..listen(&configs, &UnitRules::default(), Instant::now()).await.remove(0).0
        };
        let silent = source(&configs[0], SourceStatus { error: None, ..silent }, &Last::new(), Vec::new());
        assert!(!silent.ok && silent.error.unwrap().contains("nothing was heard"));
    }
}
