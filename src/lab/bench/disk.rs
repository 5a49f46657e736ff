//! `bench disk`: how much an idle gateway writes to its disk, since that is what flash cards die of.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::bench::host::Host;
use crate::figure;
use crate::figure::{Figure, Measured};
use crate::threshold::Threshold;
use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, number};

#[derive(Args)]
#[command(
    after_help = "One gateway with simulated sensors runs alone, with the defaults. What it writes is counted by \
    the kernel, in pages. Threshold: mb_a_day."
)]
pub struct DiskArgs {
    /// Number of sensors, each with a reading a second
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    sensors: u32,
    /// For how long its writes are counted, in minutes
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1440))]
    minutes: u32,
    /// Where its data directory is made: a folder on a disk, since writes to memory are not counted
    #[arg(long, default_value = ".", value_name = "DIR")]
    dir: PathBuf,
    /// End with exit code 5 unless this is kept, for example 'mb_a_day<50'; may be said again
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    host: Host,
    writes: Writes,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Writes {
    sensors: u32,
    minutes: u32,
    bytes: u64,
    mb_a_day: f64,
}

const FIGURES: &[Figure<Writes>] = &[figure::number("mb_a_day", 1, |writes| Some(writes.mb_a_day))];

const COLUMNS: &[Column<Writes>] = &[
    number("sensors", |writes| writes.sensors.to_string()),
    number("minutes", |writes| writes.minutes.to_string()),
    number("bytes", |writes| writes.bytes.to_string()),
    number("MB a day", |writes| figure::shown(FIGURES, "mb_a_day", writes)),
];

/// The start is not counted: it makes the store.
const START: Duration = Duration::from_secs(30);

pub async fn run(cx: &Context, args: DiskArgs) -> Result<(), CliError> {
    figure::check(&args.threshold, FIGURES)?;
    let gateway = Gateway::start(&args.dir, args.sensors)?;
    tokio::time::sleep(START).await;
    let before = gateway.written()?;
    tokio::time::sleep(Duration::from_secs(60) * args.minutes).await;
    let bytes = gateway.written()? - before;
    drop(gateway);
    let mb_a_day = bytes as f64 / 1e6 * 1440.0 / f64::from(args.minutes);
    let writes = Writes { sensors: args.sensors, minutes: args.minutes, bytes, mb_a_day };
    let report = Report { schema: "sensorctl/bench-disk/v1", host: Host::here(), writes };
    output::print(cx.format, &report, &[writes], COLUMNS)?;
    let setting = format!("{} sensors", writes.sensors);
    figure::judge(&args.threshold, FIGURES, &[Measured { setting, of: &writes, complaint: None }])
}

/// A process with a directory of its own, which both go in the end.
struct Gateway {
    process: Child,
    dir: PathBuf,
}

impl Gateway {
    fn start(within: &Path, sensors: u32) -> Result<Self, CliError> {
        let dir = within.join(format!("sensorctl-bench-{}", std::process::id()));
        fs::create_dir(&dir)?;
        let mut text = "[node]\nlisten = \"127.0.0.1:0\"\napi = \"\"\n[cluster]\nbootstrap = []\n\
                        [cluster.voters]\nmain = [\"gw-1\"]\n"
            .to_owned();
        for n in 1..=sensors {
            text +=
                &format!("[[sources]]\nkind = \"simulated\"\nname = \"s{n}\"\nchannel = \"s{n}/temp\"\nseed = {n}\n");
        }
        let config = dir.join("node.toml");
        fs::write(&config, text)?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["node", "--config"])
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(Self { process: command.spawn()?, dir })
    }

    /// Bytes that it has had written: see proc(5) on `/proc/pid/io`.
    fn written(&self) -> Result<u64, CliError> {
        let io = fs::read_to_string(format!("/proc/{}/io", self.process.id()))?;
        let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
        bytes.ok_or_else(|| CliError::failed("this kernel does not count what a process writes"))
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
