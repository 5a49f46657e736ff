//! A gateway that was there before its cluster had regions.

use crate::harness::Cluster;
use crate::single_gateway::ask;

#[test]
fn a_region_is_added_watched_by_its_name_repaired_closed_and_removed() {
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

    a_site_gives_up_its_vote_and_closes_for_a_season(&c, "asia");
    c.ok(&["cluster", "remove-region", "asia"]);
    c.until("the region is gone", || (c.json(&["regions"])["regions"].as_array()?.len() == 1).then_some(()));
}

/// Leaves the site as it was.
fn a_site_gives_up_its_vote_and_closes_for_a_season(c: &Cluster, site: &str) {
    let has = |flag: &str| {
        let all = c.json(&["regions"]);
        all["regions"].as_array().unwrap().iter().any(|region| region["id"] == site && region[flag] == true)
    };
    c.ok(&["regions", "vote", site, "off"]);
    assert!(has("non_voting"));
    assert!(c.fails(1, &["regions", "vote", "main", "off"]).contains("is the only one that votes"));

    c.ok(&["regions", "copy", site, "on"]);
    assert!(has("copy_at_hub"));
    assert!(c.fails(1, &["regions", "copy", "main", "on"]).contains("is no site"));
    c.ok(&["regions", "copy", site, "off"]);
    assert!(!has("copy_at_hub"));

    c.ok(&["regions", "close", site]);
    assert!(has("closed"));
    assert!(c.fails(1, &["regions", "vote", site, "on"]).contains("is closed"));
    c.ok(&["regions", "open", site]);
    c.ok(&["regions", "vote", site, "on"]);
    assert!(!has("closed") && !has("non_voting"));
}
