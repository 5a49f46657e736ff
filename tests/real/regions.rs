//! Nine processes in three regions, and a flat cluster that becomes two regions.

use std::fmt::Write as _;

use crate::harness::{Cluster, free};

/// Fusing across regions needs an explicit rule.
const EVERYWHERE: &str = "[[defaults.fusion.group]]\nname = \"everywhere\"\nchannels = [\"temp\"]\n";

pub(crate) const FAST_CHECKPOINTS: &str =
    "[defaults.consensus]\ncheckpoint_interval = \"1s\"\n[defaults.hierarchy]\ncheckpoint_interval = \"1s\"\n";

/// The regions eu, us and ap, of `each` gateways with a simulated temperature. `defaults` are tables of settings.
pub(crate) fn three_regions(each: usize, defaults: &str) -> Cluster {
    let home = tempfile::tempdir().unwrap();
    let (peers, apis) = (free(3 * each), free(3 * each));

    let mut text = format!("name = \"test\"\n{defaults}{EVERYWHERE}");
    for i in 0..3 * each {
        let (id, listen, api, region) = (i + 1, &peers[i], &apis[i], ["eu", "us", "ap"][i / each]);
        write!(text, "[[nodes]]\nid = \"gw-{id}\"\nregion = \"{region}\"\nlisten = \"{listen}\"\napi = \"{api}\"\n")
            .unwrap();
        write!(text, "[[nodes.sources]]\nkind = \"simulated\"\ninterval = \"1s\"\nseed = {id}\n").unwrap();
    }

    std::fs::write(home.path().join("test.toml"), text).unwrap();
    Cluster::at(home, peers, apis)
}

/// Three regions of three that keep their readings, with fast checkpoints.
fn three_by_three() -> Cluster {
    three_regions(3, &format!("{FAST_CHECKPOINTS}[defaults.state]\nscope = \"region\"\n"))
}

/// Returns the notes of `rules apply`. It is repeated if it says so: on a busy machine, a leader can lose its majority.
fn apply_rules(c: &Cluster, args: &[&str]) -> String {
    c.until("the rules are applied", || {
        let output = c.run(&[&["rules", "apply"], args].concat());
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() || notes.contains("try again"), "{notes}");
        output.status.success().then_some(notes)
    })
}

#[test]
#[ignore = "long"]
fn another_region_leads_the_top_after_the_leading_one_is_killed_and_readings_are_forwarded() {
    let c = three_by_three();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    // On a busy machine, the first leader may soon lose its majority.
    let status = c.until("the top has a leader", || c.status_of("gw-1").filter(|status| status["leader"].is_string()));
    assert_eq!((status["mode"].as_str(), status["regions"].as_array().unwrap().len()), (Some("hierarchical"), 3));
    let leader = status["leader"].as_str().unwrap().to_owned();
    let nodes = status["nodes"].as_array().unwrap().clone();
    let region_of =
        |id: &str| nodes.iter().find(|node| node["id"] == id).unwrap()["region"].as_str().unwrap().to_owned();
    let home = region_of(&leader);

    // Readings stay in their region. A query from another region fetches them from there, and the answer names the
    // source.
    let eu = c.json(&["get", "eu/*:temp", "--node", "gw-4"]);
    assert_eq!(eu["readings"].as_array().unwrap().len(), 3, "{eu}");
    assert_eq!(eu["forwarded"][0]["region"], "eu");
    assert!(["gw-1", "gw-2", "gw-3"].contains(&eu["forwarded"][0]["node"].as_str().unwrap()), "{eu}");

    let rules = c.home.path().join("rules.toml");
    let alarm = "[[alarm]]\nname = \"hot\"\ngroup = \"everywhere\"\nquantity = \"temp\"\nabove = 90.0\n";
    std::fs::write(&rules, alarm).unwrap();
    let applied = apply_rules(&c, &[rules.to_str().unwrap()]);
    assert!(applied.contains("watches temp of everywhere in "), "{applied}");

    let top = c.json(&["checkpoint", "latest", "--group", "top", "--linearizable"]);
    let before = top["checkpoint"]["index"].as_u64().unwrap();
    // The summaries of the regions' leaders are merged in the global document.
    let estimate = c.until("a global checkpoint fuses the sensors of all regions", || {
        let index = c.json(&["checkpoint", "latest", "--group", "top"])["checkpoint"]["index"].to_string();
        let document = c.ok(&["checkpoint", "export", &index, "--group", "top"]);
        let document: serde_json::Value = serde_json::from_str(&document).ok()?;
        let estimates = document["fused"]["estimates"].as_array()?.clone();
        estimates.into_iter().find(|estimate| estimate["quantity"] == "temp" && estimate["n"] == 9)
    });
    assert_eq!(estimate["status"], "ok", "{estimate}");
    let global = c.json(&["checkpoint", "latest", "--group", "top", "--node", &leader]);
    let printed_hash = &global["checkpoint"]["hash"].as_str().unwrap()[..12];
    assert_eq!(c.json(&["fuse", "--at", printed_hash, "--node", &leader])["at"], global["checkpoint"]["index"]);
    assert!(c.fails(2, &["fuse", "--at", "abcdefabcdef", "--node", &leader]).contains("no checkpoint of region"));
    assert!(c.fails(1, &["fuse", "--at", "123456789012", "--node", &leader]).contains("there is no checkpoint"));
    let kept = c.json(&["get", "--at", printed_hash, "--node", &leader]);
    assert_eq!(kept["readings"].as_array().unwrap().len(), 9, "{kept}");
    // The estimates can be recomputed from the readings that the regions keep.
    let verified = c.json(&["checkpoint", "verify", "--group", "top"]);
    assert!(verified["ok"] == true && verified["estimates_checked"].as_u64() > Some(0), "{verified}");
    let dead: Vec<String> = (1..=9).map(|i| format!("gw-{i}")).filter(|id| region_of(id) == home).collect();
    for node in &dead {
        c.ok(&["cluster", "kill", node]);
    }
    let witness = (1..=9).map(|i| format!("gw-{i}")).find(|id| region_of(id) != home).unwrap();
    let next = c.until("another region leads the top", || {
        let status = c.status_of(&witness)?;
        let leader = status["leader"].as_str()?.to_owned();
        let index = status["checkpoint"]["index"].as_u64()?;
        (region_of(&leader) != home && index > before).then_some(leader)
    });
    assert_ne!(next, leader);
    assert_eq!(c.json(&["checkpoint", "verify", "--group", "top", "--node", &witness])["ok"], true);
    for node in &dead {
        c.ok(&["cluster", "restart", node]);
    }
    c.ok(&["wait", "healthy"]);
}

#[test]
#[ignore = "long"]
fn a_flat_cluster_grows_and_takes_a_region_in() {
    let c = Cluster::prepare().busy();
    let text = std::fs::read_to_string(c.file()).unwrap();
    std::fs::write(c.file(), text.replacen("[[nodes]]", &format!("{EVERYWHERE}[[nodes]]"), 1)).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    let before = c.ledger("gw-1");
    c.ok(&["cluster", "grow"]);
    let kept = c.ledger("gw-1");
    assert!(crate::harness::extends(&kept, &before), "the ledger goes on");
    c.ok(&["cluster", "add-region", "asia"]);
    let status = c.until("both regions commit", || {
        let status = c.status_of("gw-1")?;
        let all = status["regions"].as_array()?;
        let commit = |region: &serde_json::Value| region["checkpoint"]["index"].as_u64() > Some(0);
        (all.len() == 2 && all.iter().all(commit)).then_some(status)
    });
    assert_eq!(status["mode"], "hierarchical");
    assert!(crate::harness::extends(&c.ledger("gw-1"), &kept));
    assert_eq!(c.json(&["checkpoint", "verify", "--group", "asia"])["ok"], true);
    let global = |text: &str| {
        let document = c.ok(&["checkpoint", "export", text, "--group", "top"]);
        let document: serde_json::Value = serde_json::from_str(&document).ok()?;
        Some(document["fused"]["estimates"].as_array()?.clone())
    };
    let newest = || Some(c.json(&["checkpoint", "latest", "--group", "top"])["checkpoint"]["index"].to_string());
    let of_both = |estimates: Vec<serde_json::Value>| estimates.iter().any(|e| e["n"].as_u64() > Some(3)).then_some(());
    c.until("a global checkpoint has estimates of both regions", || of_both(global(&newest()?)?));
    c.ok(&["cluster", "remove-region", "asia"]);
    // The document that takes the region out still has estimates of its readings.
    // Those readings are gone with the region, so only other documents can be recomputed.
    c.until("global estimates are recomputed", || {
        let verified = c.json(&["checkpoint", "verify", "--group", "top"]);
        assert!(verified["ok"] == true, "{verified}");
        (verified["estimates_checked"].as_u64() > Some(0)).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_moves_readings_to_everybody_and_back_to_their_regions() {
    let c = three_by_three();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    let before = c.ledger("gw-1");
    // The entries of this region that a node of another region stores: values, and placeholders for them.
    let stored = || {
        let (_, body) =
            crate::single_gateway::ask(&c.apis[3], "GET", "/v1/readings?here=true", &[("Host", &c.apis[3])], "")?;
        let rows = serde_json::from_str::<serde_json::Value>(&body).ok()?["readings"].as_array()?.clone();
        let eu = rows.into_iter().filter(|row| row["region"] == "eu" && row["channel"] == "temp");
        Some(eu.map(|row| (row["value"].as_f64(), row["note"].as_str().map(str::to_owned))).collect::<Vec<_>>())
    };
    assert_eq!(stored().unwrap(), [], "readings stay in their region");
    c.until("a query covers all regions", || {
        (c.json(&["get", "temp", "--node", "gw-4"])["readings"].as_array()?.len() == 9).then_some(())
    });
    let roll = |scope: &str| {
        for i in 1..=9 {
            c.ok(&["cluster", "restart", &format!("gw-{i}"), "--set", &format!("state.scope={scope}")]);
        }
    };
    roll("global");
    c.until("the others hold them", || {
        (stored()?.iter().filter(|(value, _)| value.is_some()).count() == 3).then_some(())
    });
    roll("region");
    c.until("the others hold that they stay at home", || {
        let stored = stored()?;
        let stay = stored.iter().filter(|(_, note)| note.as_deref() == Some("stays in its region"));
        (stay.count() == 3 && stored.len() == 3).then_some(())
    });
    let eu = c.json(&["get", "eu/*:temp", "--node", "gw-4"]);
    assert!(eu["readings"].as_array().unwrap().iter().all(|row| row["value"].is_f64()), "asked for there: {eu}");
    c.ok(&["wait", "converged"]);
    assert!(crate::harness::extends(&c.ledger("gw-1"), &before), "the ledger goes on");
}

#[test]
#[ignore = "long"]
fn large_rules_are_applied_at_any_gateway_and_verified_from_the_ledger_and_a_backup() {
    let c = three_by_three();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    let files = tempfile::tempdir().unwrap();
    let [rules, backup] = ["rules.toml", "backup"].map(|name| files.path().join(name).display().to_string());
    let origin = "ice bath,".repeat(11);
    let record = |n| format!("[[fusion.sensor]]\nsensors = \"gw-{n}:temp\"\noffset = 100.0\norigin = \"{origin}\"\n\n");
    let group = "[[fusion.group]]\nname = \"eu\"\nregions = [\"eu\"]\nchannels = [\"temp\"]\n\n";
    std::fs::write(&rules, (1..450).map(record).fold(group.to_owned(), |text, record| text + &record)).unwrap();
    // A gateway that does not lead passes the text on in parts.
    let asked = if c.json(&["status"])["leader"] == "gw-4" { 4 } else { 3 };
    apply_rules(&c, &[&rules, "--node", &c.apis[asked]]);

    c.ok(&["backup", &backup, "--node", &c.apis[0]]);
    let text = std::fs::read_to_string(&backup).unwrap();
    let checkpoint: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    assert!(checkpoint.to_string().len() < 8000, "{checkpoint}");
    assert!(checkpoint["fused"]["estimates"][0]["value"].as_f64().unwrap() > 100.0, "{checkpoint}");
    for arguments in [&[backup.as_str()][..], &["--group", "eu"], &["--group", "top"]] {
        let verified = c.json(&[&["checkpoint", "verify"], arguments].concat());
        assert!(verified["estimates_checked"].as_u64().unwrap() > 0, "{verified}");
    }
    std::fs::write(&backup, text.replace("100.0", "101.0")).unwrap();
    assert_eq!(c.run(&["checkpoint", "verify", &backup]).status.code(), Some(1));

    c.ok(&["rules", "undo"]);
    assert_eq!(c.json(&["rules", "show"])["text"], "");
}
