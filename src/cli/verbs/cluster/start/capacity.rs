//! Refuses to start more gateway processes than the memory or the process limit of this machine allows.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit, getuid};
use sysinfo::{MemoryRefreshKind, RefreshKind, System};

use crate::error::CliError;
use crate::print::output::size;

/// The memory that a gateway with a few sensors does not share with others: about 10 MB, and up to 27 MB at its peak.
const BYTES_PER_GATEWAY: u64 = 20_000_000;
/// A gateway has two to five threads, and Linux counts each as a process.
const THREADS_PER_GATEWAY: u64 = 5;

/// What further processes may use. `None` if there is no limit, or if the system does not say.
struct Capacity {
    bytes: Option<u64>,
    threads: Option<u64>,
}

/// Fails if this many further gateway processes do not fit.
pub(super) fn check(gateways: usize) -> Result<(), CliError> {
    // One process is the least that any way of starting takes.
    if gateways <= 1 {
        return Ok(());
    }

    let groups =
        control_groups(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default(), "/sys/fs/cgroup".as_ref());
    let capacity = Capacity {
        bytes: available_memory().into_iter().chain(memory_of(&groups)).min(),
        threads: threads_left_to_user().into_iter().chain(threads_left_in(&groups)).min(),
    };
    capacity.check(gateways as u64)
}

impl Capacity {
    fn check(&self, gateways: u64) -> Result<(), CliError> {
        let refusal = |why: String| {
            CliError::usage(format!("{gateways} gateway processes need about {why}"))
                .hint("add --in-process, which runs all gateways in one process; or start fewer")
        };

        let threads = gateways * THREADS_PER_GATEWAY;
        if let Some(left) = self.threads.filter(|left| *left < threads) {
            return Err(refusal(format!("{threads} threads, and the process limit allows {left} more")));
        }

        let bytes = gateways * BYTES_PER_GATEWAY;
        if let Some(left) = self.bytes.filter(|left| *left < bytes) {
            return Err(refusal(format!("{} of memory, and {} are available", size(bytes), size(left))));
        }
        Ok(())
    }
}

fn available_memory() -> Option<u64> {
    let what = RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram());
    let bytes = System::new_with_specifics(what).ok()?.available_memory();

    // A system that does not say reports zero.
    (bytes > 0).then_some(bytes)
}

/// The limit of `ulimit -u`, less the threads that this user has. It does not apply to root.
fn threads_left_to_user() -> Option<u64> {
    let limit = getrlimit(Resource::Nproc).current?;
    if getuid().is_root() {
        return None;
    }

    let user = u64::from(getuid().as_raw());
    let threads_of = |process: fs::DirEntry| {
        // `self` is a link to one of the numbered folders.
        process.file_name().to_str()?.parse::<u32>().ok()?;
        let status = fs::read_to_string(process.path().join("status")).ok()?;
        let field = |name: &str| -> Option<u64> {
            status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
        };
        if field("Uid:")? == user { field("Threads:") } else { None }
    };
    let used: u64 = fs::read_dir("/proc").ok()?.flatten().filter_map(threads_of).sum();
    Some(limit.saturating_sub(used))
}

/// The folders of the control groups in a process's `cgroup` file, and of those above them. See cgroups(7).
fn control_groups(memberships: &str, root: &Path) -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for line in memberships.lines() {
        // Version 2 has one hierarchy, and names no controller.
        let [_, controller, path] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
        let hierarchy = root.join(controller);
        folders.extend(Path::new(path.trim_start_matches('/')).ancestors().map(|group| hierarchy.join(group)));
    }
    folders
}

/// The lowest memory limit. A group's usage is not subtracted, since most of it may be cached files.
fn memory_of(groups: &[PathBuf]) -> Option<u64> {
    let limit = |group: &PathBuf| number(group, "memory.max").or_else(|| number(group, "memory.limit_in_bytes"));
    groups.iter().filter_map(limit).min()
}

fn threads_left_in(groups: &[PathBuf]) -> Option<u64> {
    let left = |group: &PathBuf| Some(number(group, "pids.max")?.saturating_sub(number(group, "pids.current")?));
    groups.iter().filter_map(left).min()
}

/// `None` if the file is missing, or says `max`.
fn number(group: &Path, file: &str) -> Option<u64> {
    fs::read_to_string(group.join(file)).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_cannot_fit_is_refused() {
        let small = Capacity { bytes: Some(700_000_000), threads: None };
        assert!(small.check(30).is_ok());
        let refusal = small.check(100).unwrap_err();
        assert!(refusal.message.contains("of memory") && refusal.hint.unwrap().contains("--in-process"));

        let limited = Capacity { bytes: None, threads: Some(15) };
        assert!(limited.check(3).is_ok());
        assert!(limited.check(4).unwrap_err().message.contains("the process limit allows 15 more"));

        assert!(Capacity { bytes: None, threads: None }.check(1000).is_ok());
    }

    #[test]
    fn the_lowest_limit_of_a_control_group_and_those_above_it_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, content) in [
            ("user/memory.max", "5000"),
            ("user/pids.max", "100"),
            ("user/pids.current", "60"),
            ("user/shell/memory.max", "max"),
            ("user/shell/pids.max", "50"),
            ("user/shell/pids.current", "2"),
            ("memory/old/memory.limit_in_bytes", "7000"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{content}\n")).unwrap();
        }
        let limits = |memberships| {
            let groups = control_groups(memberships, root.path());
            (memory_of(&groups), threads_left_in(&groups))
        };

        assert_eq!(limits("0::/user/shell\n"), (Some(5000), Some(40)));
        assert_eq!(limits("8:pids:/\n4:memory:/old\n"), (Some(7000), None));
        assert_eq!(limits("0::/other\n"), (None, None));
    }
}
