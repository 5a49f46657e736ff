//! Gateways on slow SD cards, which a preloaded library plays.

use std::process::Command;

use crate::harness::Cluster;

/// While the file in `SLOW_DISK` exists, each flush takes 0.6 s longer.
const SLOW_FLUSHES: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int flush(long call, int fd) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(600000);
    return syscall(call, fd);
}
int fsync(int fd) { return flush(SYS_fsync, fd); }
int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }
"#;

#[test]
#[ignore = "long"]
fn voters_on_slow_disks_elect_and_commit_and_their_disks_are_named_while_they_are_slow() {
    let c = Cluster::prepare();
    let [source, library, switch] = ["slow.c", "slow.so", "slow"].map(|name| c.home.path().join(name));
    std::fs::write(&source, SLOW_FLUSHES).unwrap();
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status().unwrap().success());
    let mut start = c.command(&["cluster", "start", "--detach", "--config", &c.file()]);
    assert!(start.env("LD_PRELOAD", &library).env("SLOW_DISK", &switch).output().unwrap().status.success());

    std::fs::write(&switch, "").unwrap();
    c.until("a healthy status names the disks", || {
        let status = c.run(&["status"]);
        let text = [status.stdout, status.stderr].concat();
        (status.status.success() && String::from_utf8_lossy(&text).contains("slow disk")).then_some(())
    });
    let warning = c.until("doctor warns", || slow_disk_warning(&c));
    assert!(warning.contains(" on gw-"), "{warning}");

    let leader = c.leader();
    let survivor = if leader == "gw-1" { "gw-2" } else { "gw-1" };
    c.ok(&["cluster", "kill", &leader]);
    let write = ["put", "door", "1", "--ack", "checkpoint", "--node", survivor];
    c.until("the others commit", || c.run(&write).status.success().then_some(()));

    std::fs::remove_file(&switch).unwrap();
    c.until("fast disks are not named", || slow_disk_warning(&c).is_none().then_some(()));
}

fn slow_disk_warning(c: &Cluster) -> Option<String> {
    let report: serde_json::Value = serde_json::from_slice(&c.run(&["doctor", "-o", "json"]).stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    let warning = findings.iter().find(|finding| finding["check"] == "disk" && finding["warning"] == true)?;
    Some(warning["what"].as_str().unwrap().to_owned())
}
