//! The machine and the program of a measurement, which every result names.

use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

use sensorctl_cli::print::output::print_note;

/// Machine and build of a measurement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Host {
    pub name: String,
    /// Processor model.
    pub cpu: String,
    /// Processors that this process may use.
    pub cores: usize,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Operating system and kernel.
    pub system: String,
    /// Version of this program.
    pub version: String,
    /// `release` or `debug`. Times of a debug build are not meaningful.
    pub build: String,
    /// Commit from which this program was built, with `-dirty` if files had changed. Empty if unknown.
    pub commit: String,
    /// When the measurement began.
    pub started_at: String,
}

impl Host {
    /// This machine and this program, now.
    pub(crate) fn here() -> Self {
        use sysinfo::{CpuRefreshKind, MemoryRefreshKind, RefreshKind, System};
        let what = RefreshKind::nothing()
            .with_cpu(CpuRefreshKind::nothing())
            .with_memory(MemoryRefreshKind::nothing().with_ram());
        let system = System::new_with_specifics(what).ok();
        let kernel = System::kernel_version().unwrap_or_default();
        Self {
            name: System::host_name().unwrap_or_default(),
            cpu: system.as_ref().and_then(|s| Some(s.cpus().first()?.brand().trim().to_owned())).unwrap_or_default(),
            cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            memory_mib: system.as_ref().map_or(0, System::total_memory) / (1024 * 1024),
            system: format!("{} {kernel}", System::name().unwrap_or_default()).trim().to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            build: if IS_DEBUG { "debug" } else { "release" }.to_owned(),
            commit: commit().unwrap_or_default(),
            started_at: jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        }
    }

    /// Everything in one line.
    pub(crate) fn line(&self) -> String {
        let commit = if self.commit.is_empty() { String::new() } else { format!(", commit {}", self.commit) };
        format!(
            "{} cores of {}, {} MiB, {}; sensorctl {} ({}{commit})",
            self.cores, self.cpu, self.memory_mib, self.system, self.version, self.build
        )
    }
}

/// Whether this is the `dev` profile, which does not optimize.
const IS_DEBUG: bool = cfg!(debug_assertions);

/// Warns that measurements of an unoptimized build are not representative.
pub(crate) fn warn_if_unoptimized() {
    if IS_DEBUG {
        print_note(
            "warning: this build is not optimized and is several times slower; measure with `cargo run --release`",
        );
    }
}

/// The bytes of memory that this process may use: the least of the machine's, its container's and its own limits.
pub(crate) fn memory_limit() -> u64 {
    use rustix::process::{Resource, getrlimit};
    use sysinfo::{MemoryRefreshKind, RefreshKind, System};

    let what = RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram());
    let system = System::new_with_specifics(what).ok();
    let of_machine = system.as_ref().map(System::total_memory);
    let of_container = system.as_ref().and_then(System::cgroup_limits).map(|limits| limits.total_memory);
    let limits = [of_machine, of_container, getrlimit(Resource::Data).current, getrlimit(Resource::As).current];

    // A system that does not say reports zero.
    limits.into_iter().flatten().filter(|bytes| *bytes > 0).min().unwrap_or(u64::MAX)
}

/// Memory of this process in KiB; `None` if the system does not say.
pub(crate) fn resident_kib() -> Option<u64> {
    process_status("VmRSS:")
}

/// The maximum of [`resident_kib`] so far.
pub(crate) fn peak_resident_kib() -> Option<u64> {
    process_status("VmHWM:")
}

fn process_status(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}

/// The commit that was given at build time, or else the one of the checkout that the executable is in.
fn commit() -> Option<String> {
    if let Some(commit) = option_env!("SENSORCTL_COMMIT") {
        return Some(commit.to_owned());
    }
    let exe = std::env::current_exe().ok()?;
    let checkout = exe.ancestors().find(|dir| is_own_checkout(dir))?;
    let describe = ["describe", "--always", "--dirty", "--exclude=*"];
    let commit = Command::new("git").arg("-C").arg(checkout).args(describe).output().ok()?;
    commit.status.success().then(|| String::from_utf8_lossy(&commit.stdout).trim().to_owned())
}

fn is_own_checkout(dir: &Path) -> bool {
    let manifest = std::fs::read_to_string(dir.join("Cargo.toml"));
    manifest.is_ok_and(|text| text.lines().any(|line| line.trim() == "name = \"sensorctl\""))
}
