use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::{Client, Response};

use super::*;
use crate::testing::{Closed, closed};
use crate::tls::by_key;
use sensorctl_core::data::roster::Role;

fn client() -> Client {
    by_key::client(|_| true).build().unwrap()
}

/// The status and error message of a response.
async fn status_and_error(answer: Response, key: &str) -> (u16, String) {
    let status = answer.status().as_u16();
    let body: Value = serde_json::from_str(&answer.text().await.unwrap()).unwrap_or_default();
    (status, body[key].as_str().unwrap_or_default().to_owned())
}

/// The values that the gateway holds below `home`, by channel.
async fn stored_values(closed: &Closed) -> Vec<(String, f64)> {
    let url = format!("https://{}/v1/readings?pattern=home/**", closed.addr);
    let answer = client().get(url).bearer_auth(closed.token(Role::Read)).send().await.unwrap();
    let body: Value = answer.json().await.unwrap();
    let rows = body["readings"].as_array().unwrap().iter();
    rows.map(|row| (row["channel"].as_str().unwrap().to_owned(), row["value"].as_f64().unwrap())).collect()
}

#[tokio::test]
async fn clients_of_both_versions_write_with_a_token_where_they_have_a_password() {
    let closed = closed("local = []").await;
    let token = closed.token(Role::Write).to_string();
    let post = |path: &str, body: &'static str| client().post(format!("https://{}{path}", closed.addr)).body(body);
    let first = post("/write?db=home", "a v=1").basic_auth("telegraf", Some(&token));
    assert_eq!(status_and_error(first.send().await.unwrap(), "error").await, (204, String::new()));
    let second = post("/api/v2/write?org=o&bucket=home", "b v=2").header("Authorization", format!("Token {token}"));
    assert_eq!(status_and_error(second.send().await.unwrap(), "message").await, (204, String::new()));
    let third = post(&format!("/write?db=home&u=me&p={token}"), "c v=3");
    assert_eq!(status_and_error(third.send().await.unwrap(), "error").await, (204, String::new()));
    let expected = [("home/a/v", 1.0), ("home/b/v", 2.0), ("home/c/v", 3.0)];
    assert_eq!(stored_values(&closed).await, expected.map(|(name, value)| (name.to_owned(), value)));

    let (status, why) = status_and_error(post("/write?db=home", "d v=4").send().await.unwrap(), "error").await;
    assert!(status == 401 && why.contains("sensorctl token write"), "{status} {why}");
    let reads = post("/api/v2/write?bucket=home", "d v=4")
        .header("Authorization", format!("Token {}", closed.token(Role::Read)));
    let (status, why) = status_and_error(reads.send().await.unwrap(), "message").await;
    assert!(status == 403 && why.contains("this token may read"), "{status} {why}");
}

#[tokio::test]
async fn version_3_takes_a_bearer_token_and_reports_errors_in_its_own_form() {
    let closed = closed("local = []").await;
    let token = closed.token(Role::Write).to_string();
    let post = |query: &str, body: &'static str| {
        client().post(format!("https://{}/api/v3/write_lp?db=home{query}", closed.addr)).body(body)
    };
    for (query, body) in [("", "a v=1u 1700000000000000000"), ("&precision=second&no_sync=true", "b v=2 1700000000")] {
        let answer = post(query, body).bearer_auth(&token).send().await.unwrap();
        assert_eq!(status_and_error(answer, "error").await, (204, String::new()));
    }
    assert_eq!(stored_values(&closed).await, [("home/a/v".to_owned(), 1.0), ("home/b/v".to_owned(), 2.0)]);

    let (status, why) = status_and_error(post("", "c v=3").send().await.unwrap(), "error").await;
    assert!(status == 401 && why.contains("sensorctl token write"), "{status} {why}");
}

#[tokio::test]
async fn a_stray_byte_refuses_a_line_only_if_it_is_in_a_name_or_a_tag() {
    let closed = closed("").await;
    let request = client().post(format!("http://{}/write?db=home", closed.addr));
    let body = b"k\xC3\xBCche v=1,note=\"20\xB0\"\nk\xFCche v=2\na,unit=\xB0C v=3\na v=4,\xFC=5";
    let (status, why) = status_and_error(request.body(&body[..]).send().await.unwrap(), "error").await;
    assert!(status == 400 && why.contains("not valid UTF-8") && why.ends_with("dropped=3"), "{status} {why}");
    assert_eq!(stored_values(&closed).await, [("home/küche/v".to_owned(), 1.0)]);
}

#[tokio::test]
async fn good_lines_of_a_bad_body_are_kept_and_the_bad_ones_named() {
    let closed = closed("").await;
    let write = async |query: &str, body: Vec<u8>, packed: &str| {
        let request = client().post(format!("http://{}/write{query}", closed.addr)).body(body);
        status_and_error(request.header("Content-Encoding", packed).send().await.unwrap(), "error").await
    };
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(b"a v=1\nb v=\nc v=3i 1700000000").unwrap();
    let (status, why) = write("?db=home&precision=s", packed.finish().unwrap(), "gzip").await;
    assert_eq!((status, &*why), (400, "partial write: unable to parse 'b v=': missing field value of \"v\" dropped=1"));
    assert_eq!(stored_values(&closed).await, [("home/a/v".to_owned(), 1.0), ("home/c/v".to_owned(), 3.0)]);

    for (query, body, coding, status, expected) in [
        ("?db=home", "nonsense", "identity", 400, "unable to parse 'nonsense': missing fields"),
        ("", "a v=1", "identity", 400, "database is required"),
        ("?db=home&precision=d", "a v=1", "identity", 400, "invalid precision"),
        ("?db=home", "a v=1", "gzip", 400, "not valid gzip"),
        ("?db=home", "a v=1", "br", 415, "gzip"),
        ("?db=home", "", "identity", 204, ""),
    ] {
        let (found, why) = write(query, body.into(), coding).await;
        assert!(found == status && why.contains(expected), "{query} {body}: {found} {why}");
    }
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    (0..=UNPACKED_MAX >> 20).for_each(|_| packed.write_all(&[b' '; 1 << 20]).unwrap());
    assert_eq!(write("?db=home", packed.finish().unwrap(), "gzip").await.0, 413);
}

#[tokio::test]
async fn preflight_requests_of_influxdb_clients_succeed() {
    let closed = closed("").await;
    let url = |path: &str| format!("http://{}{path}", closed.addr);
    let ping = client().get(url("/ping")).send().await.unwrap();
    assert_eq!((ping.status().as_u16(), ping.headers()["x-influxdb-version"].to_str().unwrap()), (204, VERSION));
    assert_eq!(
        status_and_error(client().get(url("/health")).send().await.unwrap(), "status").await,
        (200, "pass".to_owned())
    );
    let post = async |body: &'static str| client().post(url("/query")).body(body).send().await.unwrap();
    let created = post("q=CREATE+DATABASE+%22telegraf%22").await.text().await.unwrap();
    assert_eq!(created, r#"{"results":[{"statement_id":0}]}"#);
    let (status, why) = status_and_error(post("q=SELECT+1").await, "error").await;
    assert!(status == 400 && why.contains("/v1/history"), "{status} {why}");
    assert_eq!(status_and_error(post("").await, "error").await.0, 400);
}
