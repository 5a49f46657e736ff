//! A hub with sites that are built alike: their links, and their rooms.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::alarms::webhook;
use crate::closed::{Machine, port};
use crate::poll::until;

const RULES: &str = r#"
[[fusion.group]]
name = "{room}"
channels = ["{room}/*/temp"]

[[alarm]]
name = "thawing"
group = "freezer"
quantity = "temp"
above = -12
"#;

/// A machine with one running gateway.
struct Site {
    machine: Machine,
    api: String,
}

impl Site {
    fn hub() -> Self {
        Self::start("hub-1", &["init", "greenhouse", "--region", "hub"])
    }

    fn start(name: &str, args: &[&str]) -> Self {
        let machine = Machine::new();
        machine.ok(&[args, &["--name", name, "--address", "127.0.0.1", "--port", &port()]].concat());

        let status = machine.json(&["status"]);
        let own = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == name).unwrap();
        Self { api: own["api"].as_str().unwrap().to_owned(), machine }
    }

    /// Joins a gateway with a token that has these flags.
    fn admit(&self, name: &str, region: &str, flags: &[&str]) -> Self {
        let printed = self.machine.ok(&[&["token", "gateway", "--region", region], flags].concat());
        Self::start(name, &["join", printed.trim().rsplit(' ').next().unwrap()])
    }

    fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.text(path)).unwrap()
    }

    fn text(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(&self.api).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    }

    fn put_freezer(&self, value: &str) {
        self.machine.ok(&["put", "freezer/probe/temp", "--unit", "°C", "--", value]);
    }

    /// The temperature of a region's freezer on the page's first screen.
    fn shown_freezer(&self, region: &str) -> Option<f64> {
        let overview = self.get("/v1/overview");
        let mut rooms = overview["rooms"].as_array()?.iter();
        rooms.find(|room| room["region"] == region && room["group"] == "freezer")?["value"].as_f64()
    }

    fn settings(&self) -> String {
        std::fs::read_dir(self.machine.0.path().join("clusters/greenhouse/nodes"))
            .unwrap()
            .filter_map(|entry| std::fs::read_to_string(entry.unwrap().path().join("node.toml")).ok())
            .collect()
    }
}

#[test]
#[ignore = "long"]
fn a_token_sets_the_direct_links_of_a_site_and_later_tokens_follow_it() {
    let hub = Site::hub();
    let slow = hub.admit("slow-1", "slow", &["--direct-links", "no"]);
    let east = hub.admit("east-1", "east", &["--direct-links", "yes"]);
    let west = hub.admit("west-1", "west", &[]);

    until("east is linked to west", || east.get("/v1/node")["border_links"].as_array().is_some_and(|it| it.len() == 2));
    until("slow is linked to the hub alone", || slow.get("/v1/node")["border_links"] == json!(["hub-1"]));
    assert!(east.get("/v1/node")["border_links"].as_array().unwrap().contains(&json!("west-1")));

    assert!(hub.admit("slow-2", "slow", &[]).settings().contains("direct_links = false"));
    assert!(!west.settings().contains("\ndirect_links"));

    let refused = |flags: &[&str]| hub.machine.fails(&[&["token", "gateway", "--direct-links", "no"], flags].concat());
    assert!(refused(&[]).contains("--region"));
    assert!(refused(&["--region", "north", "--filtered"]).contains("--filtered"));
    assert!(refused(&["--region", "hub"]).contains("hub is a first region"));
}

#[test]
#[ignore = "long"]
fn each_shop_has_its_own_freezer_and_the_page_of_a_filtered_one_reuses_those_of_the_others() {
    let hub = Site::hub();
    let shops = ["a", "b", "c"].map(|shop| hub.admit(&format!("{shop}-1"), shop, &["--filtered"]));
    let rules = hub.machine.0.path().join("rules.toml");
    std::fs::write(&rules, RULES).unwrap();
    hub.machine.ok(&["rules", "apply", rules.to_str().unwrap()]);

    for (shop, value) in shops.iter().zip(["-18.25", "-18.5", "-2"]) {
        shop.put_freezer(value);
    }
    let expected = [Some(-18.25), Some(-18.5), Some(-2.0)];
    until("the hub shows three freezers", || ["a", "b", "c"].map(|shop| hub.shown_freezer(shop)) == expected);

    // Only `fuse` compares the shops.
    let fused = hub.machine.json(&["fuse", "--room", "freezer"]);
    let of_all = fused["estimates"].as_array().unwrap().iter().find(|row| row["region"].is_null()).unwrap();
    assert_eq!((&of_all["n"], &of_all["rejected"][0]["node"]), (&json!(3), &json!("c-1")));
    assert!(hub.machine.json(&["status"])["rejected"].as_array().is_none_or(Vec::is_empty));
    assert!(!hub.machine.json(&["doctor"]).to_string().contains("outlier"));

    // Any change of an alarm or a leader ends the reuse, so the attempt is repeated.
    let mut value = -19.0;
    until("shop a shows its own new value, and the former one of b", || {
        let former = shops[0].shown_freezer("b");
        value -= 0.25;
        for shop in &shops[..2] {
            shop.put_freezer(&value.to_string());
        }
        until("the hub has the new value", || hub.shown_freezer("b") == Some(value));
        until("shop a has its own", || shops[0].shown_freezer("a") == Some(value));
        former.is_some() && shops[0].shown_freezer("b") == former
    });

    shops[1].put_freezer("-3");
    until("an alarm shows its room at shop a", || shops[0].shown_freezer("b") == Some(-3.0));
}

#[test]
fn the_second_sender_that_is_named_is_no_outpost() {
    let (url, _) = webhook();
    let hub = Site::hub();
    let add = || String::from_utf8(hub.machine.run(&["alarms", "add-receiver", "webhook", &url]).stderr).unwrap();

    let _outpost = hub.admit("a-pole", "hub", &["--outpost"]);
    let advice = add();
    assert!(advice.contains("outposts") && !advice.contains("a-pole"), "{advice}");

    let second = hub.admit("hub-2", "hub", &[]);
    assert!(add().contains("run the same command on hub-2"));
    assert!(!second.settings().contains("\n[[send]]"), "no secret travels");
}

#[test]
#[ignore = "long"]
fn an_operator_restarts_gateways_by_name_also_at_a_site_whose_api_is_out_of_reach() {
    let hub = Site::hub();
    let second = hub.admit("hub-2", "hub", &[]);
    let shop = hub.admit("shop-1", "shop", &[]);
    // The site advertises an API address that leads nowhere, as one behind NAT does.
    let file = shop.machine.0.path().join("clusters/greenhouse/nodes/shop-1/node.toml");
    let settings = shop.settings().replace("[node]\n", "[node]\nadvertise = '[::1]:1'\n");
    std::fs::write(&file, settings.replace("\napi = \"127.0.0.1:", "\napi = \"0.0.0.0:")).unwrap();
    shop.machine.ok(&["restart"]);

    let desk = Machine::new();
    desk.ok(&["context", "add", "fleet", hub.machine.ok(&["token", "admin"]).trim()]);
    let starts = |path: &str| hub.get(path)["events"].to_string().matches("gateway_started").count();
    until("the site is back", || starts("/via/shop-1/v1/events?part=gateway") == 1);

    assert!(desk.fails(&["restart"]).contains("which gateway"));
    desk.ok(&["restart", "--in-turn", "shop-1"]);
    assert_eq!(starts("/via/shop-1/v1/events?part=gateway"), 2);
    desk.ok(&["restart", "hub-2"]);
    assert_eq!(second.get("/v1/events?part=gateway")["events"][0]["kind"], "gateway_started");
    assert_eq!(starts("/v1/events?part=gateway"), 0);
}

#[test]
fn the_alarm_for_lost_sites_is_built_in_from_the_first_site_on_unless_another_rule_watches_them() {
    let alarms = |hub: &Site| {
        let rules = hub.get("/v1/rules/effective");
        Vec::from_iter(rules["alarms"].as_array().unwrap().iter().map(|rule| rule["keys"]["name"].clone()))
    };

    let hub = Site::hub();
    assert!(alarms(&hub).is_empty());
    let _shop = hub.admit("shop-1", "shop", &["--filtered"]);
    assert_eq!(alarms(&hub), ["site lost"]);
    assert_eq!(hub.get("/v1/rules")["number"], 0, "nothing is saved");

    let shown = hub.machine.ok(&["rules", "show"]);
    assert!(shown.contains("# name = \"site lost\"") && shown.lines().all(|line| line.starts_with('#')), "{shown}");

    let rules = hub.machine.0.path().join("rules.toml");
    std::fs::write(&rules, "[[alarm]]\nname = \"Filiale fällt aus\"\nregion = \"*\"\nwhen = \"lost\"\n").unwrap();
    hub.machine.ok(&["rules", "apply", rules.to_str().unwrap()]);
    assert_eq!(alarms(&hub), ["Filiale fällt aus"]);
    assert!(!hub.machine.ok(&["rules", "show"]).contains("site lost"));
}

#[test]
#[ignore = "long"]
fn after_a_restart_of_the_hub_events_miss_a_filtered_site_that_is_off_and_no_metered_one() {
    let hub = Site::hub();
    let sites = [hub.admit("shop-1", "shop", &["--filtered"]), hub.admit("barn-1", "barn", &["--metered"])];
    until("the fleet is healthy", || hub.machine.run(&["status"]).status.success());
    // The sites have only the built-in rule, and report nothing.
    until("the alarms are known", || hub.text("/metrics").contains("\nsensorctl_cluster_alarms 0"));
    for site in &sites {
        site.machine.ok(&["cluster", "stop"]);
    }

    hub.machine.ok(&["cluster", "stop"]);
    hub.machine.run(&["cluster", "start", "--detach"]);
    until("only the shop is silent", || hub.get("/v1/events?cluster=true")["silent_regions"] == json!(["shop"]));
}
