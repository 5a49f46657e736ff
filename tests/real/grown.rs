//! A gateway that was there before its cluster had regions.

use crate::harness::Cluster;
use crate::single_gateway::ask;

#[test]
fn readings_of_a_region_that_was_added_are_watched_by_its_name_and_counted_as_repaired() {
    let c = Cluster::start();
    c.ok(&["cluster", "grow"]);
    c.ok(&["cluster", "add-region", "asia"]);
    let rows = c.ok(&["watch", "asia/*:temp", "--count", "2", "-o", "ndjson", "--node", "gw-1"]);
    for row in rows.lines() {
        let row: serde_json::Value = serde_json::from_str(row).unwrap();
        assert_eq!(row["region"], "asia", "{row}");
    }
    // Readings written before the new gateways joined reach them by repair.
    let status = c.status_of("gw-1").unwrap();
    let nodes = status["nodes"].as_array().unwrap();
    let api = nodes.iter().find(|node| node["region"] == "asia").unwrap()["api"].as_str().unwrap();
    c.until("entries of a repair are counted", || {
        let metrics = ask(api, "GET", "/metrics", &[("Host", api)], "")?.1;
        let count =
            metrics.lines().find_map(|line| line.strip_prefix(r#"sensorctl_repaired_entries_total{direction="in"} "#));
        (count?.parse::<u64>().unwrap() > 0).then_some(())
    });
}
