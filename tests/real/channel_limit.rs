//! The channels that clients create: their number, and their names.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::single_gateway::{Answer, ask};

fn post(c: &Cluster, gateway: usize, path: &str, body: &str) -> Answer {
    let headers = [("Host", "localhost"), ("Content-Type", "application/json")];
    ask(&c.apis[gateway], "POST", path, &headers, body).unwrap()
}

fn count(c: &Cluster, node: &str, pattern: &str) -> usize {
    c.json(&["get", pattern, "--node", node])["readings"].as_array().unwrap().len()
}

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("kessel,sent={number} temp=60.5\n")).collect()
}

fn is_healthy(c: &Cluster, node: &str) -> bool {
    c.status_of(node).is_some_and(|status| status["healthy"] == true)
}

fn with_limit(gateways: usize, limit: usize) -> Cluster {
    let c = Cluster::of(gateways);
    let text = std::fs::read_to_string(c.file()).unwrap();
    let limited = text.replacen("[defaults.", &format!("[defaults.state]\nchannels_max = {limit}\n[defaults."), 1);
    std::fs::write(c.file(), limited).unwrap();
    c.started()
}

#[test]
fn beyond_the_limit_known_channels_are_stored_and_the_status_is_unhealthy_until_there_is_room() {
    let c = with_limit(2, 1500);
    c.ok(&["put", "hall/temp", "20", "--node", "gw-1"]);

    let (status, why) = post(&c, 0, "/write?db=%C3%96l", &lines(0..1600));
    assert!(status == 400 && why.contains("partial write") && why.contains("Öl/kessel/sent/**"), "{why}");
    let created = count(&c, "gw-1", "gw-1:Öl/**");
    assert!(why.contains(&format!("dropped={}", 1600 - created)) && count(&c, "gw-1", "gw-1:**") >= 1500, "{why}");

    let batch = json!([{"channel": "new/a", "value": 1}, {"channel": "hall/temp", "value": 21}]);
    let (status, why) = post(&c, 0, "/v1/readings", &batch.to_string());
    assert!(status == 400 && why.contains("too_many_channels"), "{why}");
    assert_eq!(c.json(&["get", "hall/temp", "--node", "gw-1"])["readings"][0]["value"], 21.0);
    let (_, answer) = post(&c, 0, "/v1/readings/stream", &format!("{}\n{}\n", batch[1], batch[0]));
    assert!(answer.contains(r#""line":2"#) && answer.contains(r#""taken":1,"refused":1"#), "{answer}");
    c.ok(&["put", "hall/temp", "22", "--node", "gw-1"]);

    // The other gateway holds all those channels, and still has room for its own.
    c.until("they are replicated", || (count(&c, "gw-2", "gw-1:Öl/**") == created).then_some(()));
    c.ok(&["put", "cellar/temp", "9", "--node", "gw-2"]);
    c.until("both know", || c.status_of("gw-2")?["reasons"].to_string().contains("1500 channels").then_some(()));

    c.ok(&["forget", "Öl/**", "--node", "gw-2"]);
    c.until("there is room", || (is_healthy(&c, "gw-1") && count(&c, "gw-1", "Öl/**") == 0).then_some(()));
    c.ok(&["put", "new/a", "1", "--node", "gw-1"]);
}

#[test]
fn a_store_with_more_channels_than_the_limit_starts_and_its_sources_go_on() {
    let c = with_limit(1, 1000);
    assert_eq!(post(&c, 0, "/write?db=plant", &lines(0..50)).0, 204);
    c.ok(&["cluster", "stop"]);

    let file = c.dir("gw-1").join("node.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(text.contains("channels_max = 1000"), "{text}");
    let source =
        "\n[[sources]]\nkind = 'exec'\nname = 'new'\nchannel = 'new/temp'\ncommand = ['echo', '4']\ninterval = '1s'\n";
    std::fs::write(&file, text.replace("channels_max = 1000", "channels_max = 10") + source).unwrap();
    c.ok(&["cluster", "restart", "gw-1"]);

    c.until("the source has a new channel", || (count(&c, "gw-1", "new/temp") == 1).then_some(()));
    c.until("it is healthy", || is_healthy(&c, "gw-1").then_some(()));
    assert_eq!(count(&c, "gw-1", "plant/**"), 50);
    assert_eq!(post(&c, 0, "/write?db=plant", &lines(0..50)).0, 204);
    assert_eq!(post(&c, 0, "/write?db=plant", &lines(50..51)).0, 400);
}

#[test]
fn a_percent_sign_in_a_name_outside_ascii_ends_no_gateway_and_stored_escapes_stay() {
    let c = Cluster::of(1).started();
    assert_eq!(post(&c, 0, "/write?db=%C3%96lheizung", "°C,entity_id=kessel value=61").0, 204);
    c.ok(&["put", "a%20b", "1"]);
    let rules = c.dir("gw-1").join("rules.toml");
    std::fs::write(&rules, "[[alarm]]\nname = 'low'\ngroup = 'main'\nquantity = 'Ölstand %'\nbelow = 10\n").unwrap();

    c.ok(&["rules", "apply", rules.to_str().unwrap()]);
    c.run(&["get", "Ölstand%"]);
    c.ok(&["fuse", "--since", "3d", "--until", "2d"]);

    let status: Value = c.status_of("gw-1").unwrap();
    assert!(status["nodes"][0]["internal_error_note"].is_null(), "{status}");
    assert_eq!(c.json(&["get", "a%20b"])["readings"][0]["channel"], "a%20b");
}
