use serde_json::json;

use super::*;

/// The status of a fleet, as its first gateway answers. A region's name ends with `*` if it votes. Its gateways have a
/// letter each: `V` is a voter, `O` an observer, lower case is dead, and `S` is a suspect voter.
pub(in crate::verbs) fn fleet(regions: &[(&str, &str)]) -> Status {
    let mut nodes = Vec::new();
    let mut rows = Vec::new();
    for (name, gateways) in regions {
        let region = name.trim_end_matches('*');
        for (number, letter) in (1..).zip(gateways.chars()) {
            let liveness = match letter {
                'V' | 'O' => "alive",
                'S' => "suspect",
                _ => "dead",
            };
            nodes.push(NodeStatus {
                id: format!("{region}-{number}"),
                region: region.to_owned(),
                liveness: liveness.into(),
                voter: "VvS".contains(letter),
                ..NodeStatus::default()
            });
        }

        let count = |letters: &str| gateways.chars().filter(|letter| letters.contains(*letter)).count();
        rows.push(json!({
            "id": region, "term": 1, "alive": count("VO"), "voters": count("VvS"), "voters_alive": count("V"),
            "observers_alive": count("O"), "non_voting": !name.ends_with('*'),
        }));
    }

    let mode = if regions.len() > 1 { "hierarchical" } else { "flat" };
    let status = json!({
        "schema": "", "healthy": true, "reasons": [], "cluster": { "name": "fleet" }, "mode": mode, "term": 1,
        "answered_by": nodes[0].id, "forwards": true, "nodes": nodes, "regions": rows,
    });
    serde_json::from_value(status).unwrap()
}

/// "allowed", or the kind of the refusal with its message and hint.
fn verdict(status: &Status, silent: &[&str], change: Change<'_>) -> String {
    let silent: Vec<String> = silent.iter().map(|name| (*name).to_owned()).collect();
    match (Count { status, silent: &silent }).decide(change) {
        Ok(()) => "allowed".to_owned(),
        Err(Refusal::TakesMajority(error)) => format!("takes: {} ({})", error.message, error.hint.unwrap()),
        Err(Refusal::LacksMajority(error)) => format!("lacks: {} ({})", error.message, error.hint.unwrap()),
    }
}

fn removal(regions: &[(&str, &str)], silent: &[&str], id: &str) -> String {
    let status = fleet(regions);
    verdict(&status, silent, Change::RemoveGateway(status.nodes.iter().find(|node| node.id == id).unwrap()))
}

#[track_caller]
fn assert_refused(verdict: &str, kind: &str, parts: &[&str]) {
    assert!(verdict.starts_with(kind) && parts.iter().all(|part| verdict.contains(part)), "{verdict}");
}

#[test]
fn in_a_healthy_fleet_only_the_last_voter_of_a_voting_region_must_stay() {
    let regions = [("hub*", "VVVO"), ("east*", "VV"), ("annex*", "VO"), ("depot", "VO"), ("kiosk", "V")];
    for node in fleet(&regions).nodes.iter().filter(|node| node.id != "annex-1") {
        assert_eq!(removal(&regions, &[], &node.id), "allowed", "{}", node.id);
    }

    assert_refused(&removal(&regions, &[], "annex-1"), "takes", &["regions vote annex off", "--force"]);
    assert_refused(&removal(&[("hub*", "VO"), ("shop", "V")], &[], "hub-1"), "takes", &["only voter", "add gateways"]);
    assert_refused(&removal(&[("main*", "VO")], &[], "main-1"), "takes", &["only voter"]);
}

#[test]
fn a_voter_stays_while_its_region_needs_it() {
    for (shop, silent) in [("VVv", &[][..]), ("VVS", &[]), ("VVV", &["shop-3"]), ("VVvO", &[])] {
        let verdict = removal(&[("hub*", "V"), ("shop", shop)], silent, "shop-2");
        assert_refused(&verdict, "takes", &["voter shop-3 is off", "start shop-3", "sensorctl remove shop-3"]);
    }

    assert_eq!(removal(&[("hub*", "V"), ("shop", "VVVVv")], &[], "shop-2"), "allowed");
    assert_eq!(removal(&[("hub*", "VVv"), ("shop", "VVV")], &[], "shop-2"), "allowed");
    assert_eq!(removal(&[("main*", "VVV")], &[], "main-2"), "allowed");
}

#[test]
fn a_dead_gateway_and_an_observer_can_always_go() {
    for id in ["hub-2", "hub-4", "shop-1", "shop-2"] {
        assert_eq!(removal(&[("hub*", "VvvO"), ("shop", "vo")], &[], id), "allowed", "{id}");
    }
}

#[test]
fn a_running_voter_stays_while_nobody_can_drop_its_vote() {
    assert_refused(&removal(&[("main*", "Vv")], &[], "main-1"), "lacks", &["region main", "main-2 is off"]);

    let regions = [("hub*", "VVV"), ("annex*", "v"), ("shop", "VVV")];
    assert_refused(&removal(&regions, &[], "hub-2"), "lacks", &["top level", "annex-1 is off"]);
    assert_eq!(removal(&regions, &[], "shop-2"), "allowed");
}

#[test]
fn the_first_gateway_of_a_site_needs_a_successor_and_the_top_level() {
    assert_refused(&removal(&[("hub*", "V"), ("depot", "Vo")], &[], "depot-1"), "takes", &["depot-2 is off"]);
    assert_refused(&removal(&[("hub*", "V"), ("depot", "VO")], &["depot-2"], "depot-1"), "takes", &["depot-2 is off"]);
    assert_refused(&removal(&[("hub*", "Vv"), ("depot", "VO")], &[], "depot-1"), "lacks", &["hub-2 is off"]);
}

#[test]
fn a_region_keeps_its_vote_while_the_top_level_needs_it() {
    for (west, silent) in [("v", &[][..]), ("S", &[]), ("V", &["west-1"])] {
        let status = fleet(&[("hub*", "VVV"), ("east*", "V"), ("west*", west), ("shop", "V")]);
        let refusal = verdict(&status, silent, Change::TakeVote("east"));
        assert_refused(&refusal, "takes", &["voter west-1 is off", "regions vote west off"]);

        for region in ["west", "shop", "unknown"] {
            assert_eq!(verdict(&status, silent, Change::TakeVote(region)), "allowed", "{region}");
        }
    }
}

#[test]
fn a_vote_changes_only_with_the_majorities_that_it_needs() {
    let status = fleet(&[("hub*", "V"), ("annex*", "v"), ("shop", "V")]);
    assert_refused(&verdict(&status, &[], Change::TakeVote("annex")), "lacks", &["annex-1 is off"]);
    assert_refused(&verdict(&status, &[], Change::GiveVote("shop")), "lacks", &["top level", "annex-1 is off"]);
    assert_eq!(verdict(&status, &[], Change::GiveVote("annex")), "allowed", "it has its vote");

    let status = fleet(&[("hub*", "VVv"), ("depot", "vO"), ("shop", "VVv")]);
    assert_refused(&verdict(&status, &[], Change::GiveVote("depot")), "lacks", &["region depot", "depot-1 is off"]);
    assert_eq!(verdict(&status, &[], Change::GiveVote("shop")), "allowed");
}

#[tokio::test]
async fn a_voter_that_does_not_answer_is_off_before_the_status_says_so() {
    let status = fleet(&[("main*", "VVV")]);
    let answering = |names: &[&str]| {
        let answer = axum::routing::get(async || axum::Json(NodeStatus::default()));
        let routes = names.iter().map(|name| format!("/via/{name}/v1/node"));
        Client::of_mock(routes.fold(axum::Router::new(), |router, path| router.route(&path, answer.clone())))
    };
    let change = Change::RemoveGateway(&status.nodes[1]);

    let refusal = CliError::from(check(&answering(&["main-2"]).await, &status, change).await.unwrap_err());
    assert!(refusal.message.contains("main-3 is off; nothing was changed"), "{}", refusal.message);
    assert!(check(&answering(&["main-3"]).await, &status, change).await.is_ok());
}
