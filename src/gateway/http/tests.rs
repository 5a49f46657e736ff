//! The API of a closed cluster, as its clients see it.

mod large_sites;

use axum::http::StatusCode;
use reqwest::Method;
use serde_json::{Value, json};

use super::*;
use crate::http::openapi::Route;
use crate::test_poll::until;
use crate::testing::{Closed, closed};
use crate::tls::by_key;
use sensorctl_api::model::{Readings, Stopped};
use sensorctl_api::overview::Overview;
use sensorctl_core::data::roster::Role;
use sensorctl_runtime::access::{Kind, Token};
use sensorctl_values::id::{Channel, Hash};
use sensorctl_values::reading::Reading;

impl Closed {
    /// A client that authenticates the gateway by key.
    fn client(&self) -> reqwest::Client {
        let key = self.keyring.key();
        by_key::client(move |shown| *shown == key).build().unwrap()
    }

    async fn call(&self, method: &Method, path: &str, token: Option<&Token>) -> (StatusCode, String) {
        let request = self.client().request(method.clone(), format!("https://{}{path}", self.addr));
        let request = token.into_iter().fold(request, |request, token| request.bearer_auth(token));
        let answer = request.send().await.unwrap();
        (answer.status(), answer.text().await.unwrap())
    }
}

#[tokio::test]
async fn every_route_requires_its_role() {
    let closed = closed("local = []").await;
    for Route { method, path, role, .. } in routes::all().into_listed() {
        let path = path.replace("{*what}", "gw-9").replace("{node}", "gw-9").replace("{region}", "nowhere");
        let path = path.replace("{store}", "0").replace("{number}", "0").replace("{index}", "0").replace("{hash}", "0");
        let (status, text) = closed.call(&method, &path, None).await;
        let Some(needs) = role else {
            assert_ne!(status, StatusCode::UNAUTHORIZED, "{method} {path}");
            continue;
        };
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{method} {path}");
        let remedy =
            format!("gw-1 wants a token. On any gateway: sensorctl token {}", format!("{needs:?}").to_lowercase());
        assert!(text.contains(&remedy), "{text}");
        for (_, token) in closed.tokens.range(..needs) {
            let (status, text) = closed.call(&method, &path, Some(token)).await;
            assert_eq!(status, StatusCode::FORBIDDEN, "{method} {path}: {text}");
            assert!(text.contains("this token may read"), "{text}");
        }
        // Skip watches, which never end, and admin commands, which could stop the gateway or take long.
        if needs < Role::Admin && !path.ends_with("/watch") {
            let (status, text) = closed.call(&method, &path, Some(&closed.tokens[&needs])).await;
            assert!(![StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status), "{method} {path}: {text}");
        }
    }
}

#[tokio::test]
async fn local_programs_need_no_token() {
    let closed = closed("").await;
    let url = |path: &str| format!("http://{}{path}", closed.addr);
    let http = closed.client();
    let status = |request: reqwest::RequestBuilder| async { request.send().await.unwrap().status() };
    assert_eq!(status(http.get(url("/v1/node"))).await, StatusCode::OK);
    assert_eq!(status(http.get(url("/v1/node")).basic_auth("ann", Some("x"))).await, StatusCode::OK, "not for us");
    assert_eq!(status(http.get(url("/v1/node")).header("X-Forwarded-For", "10.0.0.7")).await, StatusCode::UNAUTHORIZED);
    let forwarded = http.get(url("/v1/node")).header("Via", "1.1 proxy").bearer_auth(&closed.tokens[&Role::Read]);
    assert_eq!(status(forwarded).await, StatusCode::OK, "a proxy on this machine may pass on a token");
}

#[tokio::test]
async fn after_ten_wrong_tokens_a_right_one_is_still_good() {
    let closed = closed("local = []").await;
    let wrong = Token::new(Kind::Client, &Hash::of(b"another"), []);
    for _ in 0..10 {
        let (status, text) = closed.call(&Method::GET, "/v1/node", Some(&wrong)).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED);
        assert!(!text.contains("sctl_"), "{text}");
    }
    assert_eq!(closed.call(&Method::GET, "/v1/node", Some(&wrong)).await.0, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(closed.call(&Method::GET, "/v1/node", Some(&closed.tokens[&Role::Read])).await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_client_sends_nothing_to_a_server_with_another_key() {
    let closed = closed("").await;
    let http = by_key::client(|_| false).build().unwrap();
    let error = http.get(format!("https://{}/livez", closed.addr)).send().await.unwrap_err();
    assert!(by_key::UnknownKey::is_why(&error), "{error:?}");
}

#[tokio::test]
async fn the_roster_names_gateways_and_nothing_about_tokens() {
    let closed = closed("").await;
    let (status, text) = closed.call(&Method::GET, "/v1/roster", Some(closed.token(Role::Read))).await;
    assert_eq!(status, StatusCode::OK, "{text}");
    assert!(text.contains(&closed.keyring.key().to_string()) && text.contains("gw-1"), "{text}");
    for token in closed.tokens.values() {
        assert!(!text.contains(&token.id().to_string()) && !text.contains("Read"), "{text}");
    }
}

#[tokio::test]
async fn the_page_is_public_and_its_data_is_not() {
    let closed = closed("local = []").await;
    let get = |path: &str, accept: &str| {
        let url = format!("https://{}{path}", closed.addr);
        closed.client().get(url).header("Accept", accept).send()
    };
    let page = get("/", "text/html").await.unwrap();
    assert_eq!(page.status(), StatusCode::OK);
    assert!(page.headers()["content-security-policy"].to_str().unwrap().starts_with("default-src 'none'"));
    assert_eq!(get("/page/page.js", "*/*").await.unwrap().status(), StatusCode::OK);
    assert_eq!(get("/v1/status", "text/html").await.unwrap().status(), StatusCode::UNAUTHORIZED);
    let program = get("/", "*/*").await.unwrap();
    assert_eq!(program.status(), StatusCode::NOT_FOUND);
    assert!(program.text().await.unwrap().contains("no such path"));
}

#[tokio::test]
async fn a_reading_is_offline_after_its_ttl_unless_its_sensor_has_another_reader() {
    let closed = closed("local = []").await;
    let now = closed.gateway.node.clock().now().wall;
    let silent = Reading::new(-5.0, now - std::time::Duration::from_secs(7200));
    let of_probe = |reading: &Reading| Reading { device: Some("probe".into()), ..reading.clone() };
    let readings = [
        ("a/temp", silent.clone()),
        ("b/temp", Reading { interval_s: Some(7200), ..silent.clone() }),
        ("c/temp", of_probe(&silent)),
        ("d/temp", of_probe(&Reading::new(-5.0, now))),
    ];
    let readings = readings.map(|(channel, reading)| (Channel::new(channel).unwrap(), reading));
    closed.gateway.node.sense(readings.to_vec()).await.unwrap();

    let rows = crate::test_poll::until(async || {
        let (_, text) = closed.call(&Method::GET, "/v1/readings", Some(closed.token(Role::Read))).await;
        Some(serde_json::from_str::<Readings>(&text).unwrap().readings).filter(|rows| rows.len() == 4)
    });
    let stopped: Vec<_> = rows.await.iter().map(|row| row.stopped).collect();
    assert_eq!(stopped, [Some(Stopped::Offline), None, Some(Stopped::Replaced), None]);

    let (_, metrics) = closed.call(&Method::GET, "/metrics", Some(closed.token(Role::Read))).await;
    let good = metrics.lines().filter(|line| line.starts_with("sensorctl_reading_good{") && line.ends_with(" 1.0"));
    let good = Vec::from_iter(good);
    assert!(good.len() == 2 && good.iter().all(|line| line.contains("b/temp") || line.contains("d/temp")), "{good:?}");
}

#[tokio::test]
async fn the_overview_shows_a_room_now_and_as_it_was() {
    let closed = closed("local = []").await;
    let call = async |path: &str| closed.call(&Method::GET, path, Some(closed.token(Role::Read))).await;
    let now = closed.gateway.node.clock().now().wall;
    let warm = Reading { unit: Some("°C".into()), sigma: Some(0.1), ..Reading::new(21.5, now) };
    closed.gateway.node.sense(vec![(Channel::new("hall/temp").unwrap(), warm)]).await.unwrap();
    let shown = async |path: &str| loop {
        let (status, text) = call(path).await;
        assert_eq!(status, StatusCode::OK, "{text}");
        let answer: Overview = serde_json::from_str(&text).unwrap();
        if let Some(room) = answer.rooms.first() {
            assert_eq!((answer.rooms.len(), &*room.quantity, room.value), (1, "hall/temp", Some(21.5)));
            return answer;
        }
    };
    let answer = shown("/v1/overview?span=15m").await;
    let line = answer.rooms[0].past.as_ref().unwrap();
    assert_eq!((line.step_ms, line.values.len()), (10_000, 90));
    assert!(line.values.contains(&Some(21.5)), "{line:?}");
    assert_eq!((answer.gateways[0].sensors, answer.gateways[0].liveness.as_str()), (1, "alive"));
    let then = shown("/v1/overview?at=0s").await;
    assert!(then.time >= answer.time);
    for wrong in ["span=x", "span=1s", "at=2999-01-01T00:00:00Z", "at=yes", "wrong=1"] {
        assert_eq!(call(&format!("/v1/overview?{wrong}")).await.0, StatusCode::BAD_REQUEST, "{wrong}");
    }
}

#[tokio::test]
async fn finding_the_user_adds_at_most_a_tenth_to_a_request_over_a_new_connection() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let closed = closed("").await;
    let now = || closed.gateway.node.clock().now().mono;
    // The quickest of many tries does not depend on the machine's load.
    let (mut lookup, mut request) = (std::time::Duration::MAX, std::time::Duration::MAX);
    for _ in 0..100 {
        let start = now();
        let mut client = tokio::net::TcpStream::connect(&closed.addr).await.unwrap();
        let ends = (client.local_addr().unwrap(), client.peer_addr().unwrap());
        client.write_all(b"GET /v1/node HTTP/1.0\r\n\r\n").await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'H');

        let answered = now();
        std::hint::black_box(crate::machine::socket_owner::SocketOwner::of(ends.0, ends.1));
        lookup = lookup.min(now().since(answered));
        request = request.min(answered.since(start));
    }
    assert!(lookup * 11 <= request, "{lookup:?} of {request:?}");
}

/// A gateway with the default rooms `temp` and `kühl/temp` in °C and `humidity` in %, once it takes rules.
async fn with_default_rooms() -> Closed {
    let closed = closed("").await;
    let readings = [("temp", "°C"), ("kühl/temp", "°C"), ("humidity", "%")]
        .map(|(channel, unit)| json!({"channel": channel, "value": 20, "unit": unit, "sigma": 0.1}));
    until(async || {
        let body = json!(readings).to_string();
        closed.send(Method::POST, "/v1/readings?ack=checkpoint", body).await.0.is_success().then_some(())
    })
    .await;
    closed
}

impl Closed {
    async fn send(&self, method: Method, path: &str, body: String) -> (StatusCode, String) {
        let request = self.client().request(method, format!("https://{}{path}", self.addr));
        let request = request.bearer_auth(self.token(Role::Admin)).header("content-type", "application/json");
        let answer = request.body(body).send().await.unwrap();
        (answer.status(), answer.text().await.unwrap())
    }

    async fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.send(Method::GET, path, String::new()).await.1).unwrap()
    }

    async fn edit_alarm(&self, keys: Value) -> (StatusCode, String) {
        self.send(Method::PATCH, "/v1/rules", json!({"table": "alarm", "keys": keys}).to_string()).await
    }
}

#[tokio::test]
async fn a_preview_names_what_the_saved_rule_watches() {
    let closed = with_default_rooms().await;

    for (index, (quantity, count)) in [("temp", 2), ("[t]emp", 1), ("künftig", 0)].into_iter().enumerate() {
        let preview = closed.json(&format!("/v1/rules/preview?group=main&quantity={quantity}")).await;
        let names: Value = preview["first"].as_array().unwrap().iter().map(|one| one["name"].clone()).collect();
        let keys = json!({"name": format!("a{index}"), "group": "main", "quantity": quantity, "above": 30});
        assert_eq!(closed.edit_alarm(keys).await.0, StatusCode::OK);

        let saved = closed.json("/v1/rules/effective?watches=true").await;
        assert_eq!(saved["alarms"][index]["watches"], json!({"count": count, "first": names}));
    }
}

#[tokio::test]
async fn only_a_unit_that_cannot_be_compared_is_replaced_or_refused() {
    let closed = with_default_rooms().await;
    let offered = async |query: &str| closed.json(&format!("/v1/rules/preview?group=main&{query}")).await;
    assert_eq!(offered("quantity=temp&preferred_unit=K").await["unit"], "K");
    assert_eq!(offered("quantity=humidity&preferred_unit=K").await["unit"], "%");
    assert_eq!(offered("unit=").await["has_mixed_units"], true);
    assert_eq!(offered("quantity=temp&unit=").await["has_mixed_units"], Value::Null);

    let keys = json!({"name": "warm", "group": "main", "quantity": "temp", "above": 90, "unit": "°F"});
    assert_eq!(closed.edit_alarm(keys).await.0, StatusCode::OK);
    let (status, text) = closed.edit_alarm(json!({"name": "warm", "quantity": "humidity"})).await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("which is in %"), "{text}");

    // A stored rule that cannot be compared is still applied, and edited.
    let text = "[[alarm]]\nname = 'all'\ngroup = 'main'\nabove = 30\nunit = '°C'";
    assert_eq!(closed.send(Method::PUT, "/v1/rules", json!({"text": text}).to_string()).await.0, StatusCode::OK);
    assert_eq!(closed.edit_alarm(json!({"name": "all", "for": "5m"})).await.0, StatusCode::OK);
    assert_eq!(closed.edit_alarm(json!({"name": "warm", "for": "5m"})).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn an_overview_has_the_alarms_only_on_request_and_never_for_a_part_of_the_cluster() {
    let closed = with_default_rooms().await;
    closed.edit_alarm(json!({"name": "warm", "sensor": "gw-1:temp", "above": 10})).await;

    let need = until(async || closed.json("/v1/overview?alarms=cached").await["needs"][0].get("alarm").cloned()).await;
    assert_eq!([&need["name"], &need["region"]], ["warm", "main"]);

    let plain = closed.json("/v1/overview").await;
    assert!(plain["rooms"].is_array() && plain.get("alarms").or(plain.get("needs")).is_none());
    assert_eq!(closed.json("/v1/overview?alarms=cached&find=x").await["error"]["kind"], "bad_request");
}
