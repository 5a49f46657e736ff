//! `bench disk`: how much an idle gateway writes to its disk, since writes wear out flash cards.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::figure;
use crate::figure::Figure;
use crate::host::Host;
use crate::threshold::{self, Threshold};
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, number};

#[derive(Args)]
#[command(
    after_help = figure::help("Gateways with simulated sensors run with the defaults, and one of them has its data in DIR. The \
    result counts all writes to DIR's block device, including the file system's journal and other programs, so use an \
    otherwise idle device.", FIGURES)
)]
pub(super) struct DiskArgs {
    /// Number of gateways per region; all but the first keep their data in /dev/shm
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=5))]
    nodes: u32,
    /// Number of regions
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=5))]
    regions: u32,
    /// Seconds between two readings of a sensor
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=3600))]
    interval: u32,
    /// Number of sensors per gateway
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    sensors: u32,
    /// How long to count writes, in minutes
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1440))]
    minutes: u32,
    /// Where to create the measured gateway's data directory; must be on a disk, since writes to memory are not counted
    #[arg(long, default_value = ".", value_name = "DIR")]
    dir: PathBuf,
    /// Exit with code 5 unless this holds, for example 'mb_a_day<50'; can be repeated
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
    nodes: u32,
    interval_s: u32,
    /// False if DIR has no block device. Then `bytes` are `process_bytes`.
    at_device: bool,
    bytes: u64,
    /// The pages that the kernel has charged to the gateway.
    process_bytes: u64,
    mb_a_day: f64,
    regions: u32,
}

const FIGURES: &[Figure<Writes>] = &[figure::number("mb_a_day", "MB a day", 1, |writes| Some(writes.mb_a_day))];

const COLUMNS: &[Column<Writes>] = &[
    number("sensors", |writes| writes.sensors.to_string()),
    number("minutes", |writes| writes.minutes.to_string()),
    number("bytes", |writes| writes.bytes.to_string()),
    number("by the process", |writes| writes.process_bytes.to_string()),
    number("MB a day", |writes| figure::render(FIGURES, "mb_a_day", writes)),
];

/// Startup time that is not measured, since it creates the store.
const START: Duration = Duration::from_secs(30);

pub(super) async fn run(driver: &Driver<'_>, args: DiskArgs) -> Result<(), CliError> {
    CliError::require_linux("`bench disk`", "run it on a gateway, whose kernel counts what is written")?;
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    let writes = measure(&args).await?;

    let report = Report { schema: "sensorctl/bench-disk/v1", host: Host::here(), writes };
    driver.finish(Outcome {
        document: &report,
        rows: &[writes],
        table: &|wide| output::table(COLUMNS, [&writes], wide),
        notes: &[],
        page: None,
        verdict: Verdict::of(&args.threshold, FIGURES, [&writes], |writes| format!("{} sensors", writes.sensors)),
    })
}

/// Runs the gateways, and counts what the first one writes.
async fn measure(args: &DiskArgs) -> Result<Writes, CliError> {
    let addrs = free_addrs(args.nodes * args.regions)?;
    let mut gateways =
        (0..addrs.len()).map(|index| Gateway::start(args, &addrs, index)).collect::<Result<Vec<_>, _>>()?;
    tokio::time::sleep(START).await;
    gateways.iter_mut().try_for_each(Gateway::check_running)?;

    let device_before = device_bytes(&args.dir);
    let process_before = gateways[0].written()?;
    tokio::time::sleep(Duration::from_secs(60) * args.minutes).await;
    gateways.iter_mut().try_for_each(Gateway::check_running)?;
    let at_device = device_bytes(&args.dir).zip(device_before).map(|(after, before)| after - before);
    let process_bytes = gateways[0].written()? - process_before;
    drop(gateways);

    if at_device.is_some() && process_bytes == 0 {
        return Err(CliError::failed("the gateway wrote nothing, so the device counted only other programs")
            .hint("check that it was not suspended, and measure for several minutes"));
    }
    if at_device.is_none() {
        output::print_note("the folder has no block device of its own, so the figure excludes file system overhead");
    }

    let bytes = at_device.unwrap_or(process_bytes);
    let mb_a_day = bytes as f64 / 1e6 * 1440.0 / f64::from(args.minutes);
    Ok(Writes {
        sensors: args.sensors,
        minutes: args.minutes,
        nodes: args.nodes,
        interval_s: args.interval,
        at_device: at_device.is_some(),
        bytes,
        process_bytes,
        mb_a_day,
        regions: args.regions,
    })
}

/// Distinct loopback addresses that were free a moment ago.
fn free_addrs(count: u32) -> io::Result<Vec<String>> {
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    listeners.into_iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

/// The configuration file of the gateway with this number.
fn config_text(args: &DiskArgs, addrs: &[String], index: usize) -> String {
    let names: Vec<String> = (1..=addrs.len()).map(|number| format!("gw-{number}")).collect();
    let mut text = format!("[node]\nid = {:?}\nlisten = {:?}\napi = \"\"\n", names[index], addrs[index]);

    let others = [&addrs[..index], &addrs[index + 1..]].concat();
    text += &format!(
        "region = \"r{}\"\n[cluster]\nbootstrap = {others:?}\n[cluster.voters]\n",
        index / args.nodes as usize
    );
    for (region, voters) in names.chunks(args.nodes as usize).enumerate() {
        text += &format!("r{region} = {voters:?}\n");
    }

    for n in 1..=args.sensors {
        let seed = index as u32 * args.sensors + n;
        text += &format!("[[sources]]\nkind = \"simulated\"\nname = \"s{n}\"\nchannel = \"s{n}/temp\"\n");
        text += &format!("seed = {seed}\ninterval = \"{}s\"\n", args.interval);
    }
    text
}

/// The bytes written so far to the block device of a folder: see `Documentation/block/stat.rst` of Linux.
fn device_bytes(dir: &Path) -> Option<u64> {
    const SECTORS_WRITTEN_FIELD: usize = 6;
    const SECTOR_BYTES: u64 = 512;

    let folder = fs::File::open(dir).ok()?;
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(&folder).ok()?;
    let device = rustix::fs::fstat(&folder).ok()?.st_dev;
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    let sectors: u64 = fs::read_to_string(path).ok()?.split_whitespace().nth(SECTORS_WRITTEN_FIELD)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

/// A process and its directory, both removed at the end.
struct Gateway {
    process: Child,
    dir: PathBuf,
}

impl Gateway {
    fn start(args: &DiskArgs, addrs: &[String], index: usize) -> Result<Self, CliError> {
        let within = if index == 0 { &args.dir } else { Path::new("/dev/shm") };
        let dir = within.join(format!("sensorctl-bench-{}-{index}", std::process::id()));
        fs::create_dir(&dir)?;
        let config = dir.join("node.toml");
        fs::write(&config, config_text(args, addrs, index))?;

        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["node", "--config"])
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(Self { process: command.spawn()?, dir })
    }

    fn check_running(&mut self) -> Result<(), CliError> {
        match self.process.try_wait()? {
            Some(status) => Err(CliError::failed(format!("a gateway exited during the measurement: {status}"))),
            None => Ok(()),
        }
    }

    /// Bytes that the process has caused to be written: see proc(5) on `/proc/pid/io`.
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
