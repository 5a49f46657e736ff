//! Admin rights in a new cluster, and token revocation. `tools/check sites` does the same with other users and
//! machines.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;

use crate::harness::{Cluster, TIMEOUT};
use crate::single_gateway::ask;

fn token(c: &Cluster, args: &[&str]) -> String {
    format!("Bearer {}", c.ok(&[&["token"], args].concat()).trim())
}

/// Begins a request, and reads the head of its response.
fn open(api: &str, request: &str, headers: &str) -> (BufReader<TcpStream>, String) {
    let mut stream = TcpStream::connect(api).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n\r\n").unwrap();
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).unwrap() > 0 {}
    (stream, head)
}

fn rest(mut stream: impl std::io::Read) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn texts(list: &Value, field: &str) -> Vec<String> {
    list.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "long"]
fn a_local_program_reads_and_writes_and_only_the_owner_administers() {
    let c = Cluster::start();
    let json = [("Content-Type", "application/json")];
    let make = || ask(&c.apis[1], "POST", "/v1/tokens", &json, r#"{"may":"admin"}"#).unwrap();
    let (status, reply) = make();
    assert!(status == 401 && reply.contains("sudo"), "{status} {reply}");
    assert_eq!(ask(&c.apis[1], "POST", "/v1/readings", &[], r#"{"channel":"door","value":1}"#).unwrap().0, 200);
    assert_eq!(std::fs::metadata(c.dir("gw-2").join("data")).unwrap().permissions().mode() & 0o077, 0);
    let warnings = || {
        let findings = c.json(&["doctor"])["findings"].as_array().unwrap().clone();
        texts(&findings.into_iter().filter(|finding| finding["warning"] == true).collect(), "check")
    };
    assert_eq!(warnings(), [""; 0]);

    c.ok(&["secure", "admin", "--undo"]);
    assert_eq!((make().0, warnings()), (200, vec!["admin".to_owned()]));
    c.ok(&["secure", "admin"]);
    c.ok(&["cluster", "restart", "gw-2", "--set", "access.local=[]"]);
    assert_eq!((make().0, ask(&c.apis[1], "GET", "/v1/node", &[], "").unwrap().0), (401, 401));
    c.ok(&["token", "read", "--name", "spare", "--node", "gw-2"]);

    let made = "token spare (read) was made, by the owner on gw-2".to_owned();
    let trail = || texts(&c.json(&["events", "--node", "gw-3"])["events"], "text");
    c.until("another gateway has the trail", || trail().contains(&made).then_some(()));
    assert!(
        trail().contains(&"token admin-1 (admin) was made, by a local program on gw-2".to_owned()),
        "{:?}",
        trail()
    );
}

#[test]
#[ignore = "long"]
fn a_token_that_is_removed_or_expires_loses_its_streams_on_every_gateway() {
    let c = Cluster::start();
    let removed = token(&c, &["write", "--name", "old", "--node", "gw-1"]);
    let is_known = |token: &str| ask(&c.apis[2], "GET", "/v1/node", &[("Authorization", token)], "").unwrap().0 == 200;
    c.until("gw-3 knows the token", || is_known(&removed).then_some(()));
    let (mut watch, head) = open(&c.apis[2], "GET /v1/watch", &format!("Authorization: {removed}"));
    assert!(head.contains(" 200 ") && head.contains("x-accel-buffering: no"), "{head}");
    let (writer, _) = open(
        &c.apis[2],
        "POST /v1/readings/stream",
        &format!("Authorization: {removed}\r\nTransfer-Encoding: chunked"),
    );
    let listed = c.json(&["token", "ls", "--node", "gw-1"]);
    assert!(listed["tokens"][0]["last_used"].is_string() && listed["tokens"][0]["actor"] == "the owner", "{listed}");

    c.ok(&["token", "rm", "old", "--node", "gw-2"]);
    watch.read_to_end(&mut Vec::new()).unwrap();
    assert!(rest(writer).contains("access has ended"));

    let expiring = token(&c, &["read", "--for", "5s", "--node", "gw-3"]);
    let (watch, head) = open(&c.apis[2], "GET /v1/watch", &format!("Authorization: {expiring}"));
    assert!(head.contains(" 200 "), "{head}");
    rest(watch);
    assert!(!is_known(&expiring));
}

#[test]
#[ignore = "long"]
fn tokens_for_gateways_are_listed_and_removed_and_a_removed_gateway_has_its_tokens_named() {
    let c = Cluster::start();
    let line = c.ok(&["token", "gateway", "--uses", "20", "--for", "30d"]);
    let row = c.json(&["token", "ls"])["tokens"][0].clone();
    assert_eq!((row["may"].as_str(), row["uses_left"].as_u64()), (Some("join"), Some(20)), "{row}");
    c.ok(&["token", "rm", row["name"].as_str().unwrap()]);
    let file = c.home.path().join("token");
    std::fs::write(&file, line).unwrap();
    assert!(c.fails(1, &["join", "--token-file", file.to_str().unwrap()]).contains("not valid here"));

    token(&c, &["admin", "--name", "spare", "--node", "gw-3"]);
    let names = || texts(&c.json(&["token", "ls"])["tokens"], "name");
    c.until("the token is known", || (names() == ["spare"]).then_some(()));
    let reply = c.fails(0, &["remove", "gw-3"]);
    assert!(reply.contains("spare (admin)") && reply.contains("token rm --made-by gw-3"), "{reply}");
    c.ok(&["token", "rm", "--made-by", "gw-3"]);
    assert_eq!(names(), [""; 0]);
}

#[test]
fn uploads_beyond_the_budget_must_retry_and_a_sensor_still_writes() {
    let c = Cluster::start();
    let upload = || open(&c.apis[0], "POST /v1/readings", "Content-Length: 4194304\r\nExpect: 100-continue");
    let uploads: Vec<_> = (0..17).map(|_| upload()).collect();
    let heads: Vec<&str> = uploads.iter().map(|(_, head)| head.as_str()).collect();
    assert!(heads[..16].iter().all(|head| head.contains(" 100 ")), "{heads:?}");
    assert!(heads[16].contains(" 503 ") && heads[16].contains("retry-after: 1"), "{heads:?}");
    c.ok(&["put", "door", "1", "--node", "gw-1"]);
    drop(uploads);
    c.until("the budget is free again", || upload().1.contains(" 100 ").then_some(()));
}

#[test]
fn only_an_admin_can_monitor_messages() {
    let c = Cluster::start();
    let head_with = |role: &str| {
        let token = token(&c, &[role, "--node", "gw-1"]);
        open(&c.apis[0], "GET /v1/monitor", &format!("Authorization: {token}")).1
    };

    let [reader, writer, admin] = ["read", "write", "admin"].map(head_with);

    assert!(reader.contains(" 403 ") && writer.contains(" 403 "), "{reader}{writer}");
    assert!(admin.contains(" 200 "), "{admin}");
}
