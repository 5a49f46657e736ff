//! The laboratory: commands that measure clusters, put load on them, simulate them and cause faults in them. A gateway
//! does not need it (cargo feature `lab`).

// Unlike that of `std`, this macro does not panic on a closed pipe.
#[macro_use(eprintln)]
extern crate anstream;

mod bench;
mod chaos;
mod figure;
mod host;
mod load;
mod pace;
mod report;
mod sim;
mod stats;
mod threshold;
mod verdict;

use std::time::Duration;

use clap::Subcommand;
use clap::builder::TypedValueParser;

use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;
use sensorctl_config::Span;

// A doc comment here would become the description in `--help`.
#[derive(Subcommand)]
pub enum Verb {
    /// Measure how fast gossip converges, here or in the running cluster
    #[command(visible_alias = "benchmark")]
    Bench(bench::BenchArgs),
    /// Measure latency under load through the API of a running cluster
    Load(Box<load::LoadArgs>),
    /// Simulate gateways deterministically, in virtual time and with faults
    Sim(sim::SimArgs),
    /// Inject faults into a local cluster and check what clients saw
    Chaos(chaos::ChaosArgs),
}

/// Runs a command.
pub fn run(cx: &Context, verb: Verb) -> Result<(), CliError> {
    match verb {
        Verb::Bench(args) => bench::run(cx, args),
        Verb::Load(args) => load::run(cx, *args),
        Verb::Sim(args) => sim::run(cx, args),
        Verb::Chaos(args) => chaos::run(cx, &args),
    }
}

/// Parses an argument such as `90s` or `30m`.
fn duration() -> impl TypedValueParser<Value = Duration> {
    str::parse::<Span>.map(|span| span.0)
}
