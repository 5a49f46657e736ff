//! Gateways on slow SD cards.

use crate::faulty_disk::{Fault, FaultyDisk};
use crate::harness::Cluster;

#[test]
#[ignore = "long"]
fn voters_on_slow_disks_elect_and_commit_and_their_disks_are_named_while_they_are_slow() {
    let c = Cluster::prepare();
    let disk = FaultyDisk::start(&c);

    disk.set(Fault::SlowByMs(600));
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

    disk.set(Fault::None);
    c.until("fast disks are not named", || slow_disk_warning(&c).is_none().then_some(()));
}

fn slow_disk_warning(c: &Cluster) -> Option<String> {
    let report: serde_json::Value = serde_json::from_slice(&c.run(&["doctor", "-o", "json"]).stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    let warning = findings.iter().find(|finding| finding["check"] == "disk" && finding["warning"] == true)?;
    Some(warning["what"].as_str().unwrap().to_owned())
}
