//! Granting and revoking browser access to a closed cluster.

use std::process::{Command, Output};

use reqwest::header::{COOKIE, SET_COOKIE};
use reqwest::{Method, StatusCode};
use sensorctl_gateway::tls;
use serde_json::json;

use crate::harness::free;

/// A closed cluster of one gateway.
struct Closed {
    home: tempfile::TempDir,
    api: String,
}

impl Closed {
    fn start() -> Self {
        let home = tempfile::tempdir().unwrap();
        let [listen, api] = free(2).try_into().unwrap();
        let file = home.path().join("one.toml");
        std::fs::write(
            &file,
            format!("name = \"one\"\n[[nodes]]\nid = \"gw-1\"\nlisten = \"{listen}\"\napi = \"{api}\"\n"),
        )
        .unwrap();
        let closed = Self { home, api };
        closed.ok(&["cluster", "start", "--detach", "--config", file.to_str().unwrap()]);
        closed
    }

    fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sensorctl"));
        command.args(args).env("SENSORCTL_HOME", self.home.path()).output().unwrap()
    }

    fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Sends a request like a remote browser, with this cookie.
    async fn ask(&self, method: Method, path: &str, cookie: &str) -> StatusCode {
        let request = browser().request(method, format!("https://{}{path}", self.api)).header(COOKIE, cookie);
        request.header("X-Forwarded-For", "127.0.0.9").json(&json!([])).send().await.unwrap().status()
    }

    /// Opens a link, and gives the status with the cookie.
    async fn open(&self, link: &str) -> (StatusCode, Option<String>) {
        let (_, secret) = link.split_once('#').unwrap();
        let url = format!("https://{}/v1/sessions", self.api);
        let answer = browser().post(url).json(&json!({ "secret": secret })).send().await.unwrap();
        let cookie = answer.headers().get(SET_COOKIE).map(|cookie| cookie.to_str().unwrap().to_owned());
        (answer.status(), cookie)
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        self.run(&["cluster", "destroy", "--name", "one", "--yes"]);
    }
}

/// An HTTP client that accepts the gateway's self-signed certificate.
fn browser() -> reqwest::Client {
    tls::by_key::client(|_| true).build().unwrap()
}

#[tokio::test]
async fn a_link_lets_one_browser_read_until_it_is_removed() {
    let cluster = Closed::start();
    let link = cluster.ok(&["web", "--share"]);
    assert!(link.starts_with(&format!("https://{}/login#", cluster.api)), "{link}");

    assert_eq!(cluster.open(&link[..link.len() - 1]).await, (StatusCode::BAD_REQUEST, None), "a link that is cut off");
    let (status, cookie) = cluster.open(&link).await;
    assert_eq!(status, StatusCode::NO_CONTENT);
    let cookie = cookie.unwrap();
    for part in ["; HttpOnly", "; Secure", "; SameSite=Strict", "; Path=/", "; Max-Age=2592000"] {
        assert!(cookie.contains(part), "{cookie}");
    }
    let cookie = cookie.split(';').next().unwrap();
    assert_eq!(cluster.open(&link).await, (StatusCode::FORBIDDEN, None), "a second time");

    assert_eq!(cluster.ask(Method::GET, "/v1/status", "").await, StatusCode::UNAUTHORIZED);
    assert_eq!(cluster.ask(Method::GET, "/v1/status", cookie).await, StatusCode::OK);
    assert_eq!(cluster.ask(Method::POST, "/v1/readings", cookie).await, StatusCode::UNAUTHORIZED, "it only reads");
    assert_eq!(
        cluster.ask(Method::POST, "/v1/invitations", cookie).await,
        StatusCode::UNAUTHORIZED,
        "it lets in nobody"
    );

    cluster.ok(&["cluster", "restart", "gw-1"]);
    cluster.ok(&["wait"]);
    assert_eq!(cluster.ask(Method::GET, "/v1/status", cookie).await, StatusCode::OK, "after a restart");
    assert!(cluster.ok(&["token", "ls"]).contains("browser-1"));
    cluster.ok(&["token", "rm", "browser-1"]);
    assert_eq!(cluster.ask(Method::GET, "/v1/status", cookie).await, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn a_link_can_allow_acknowledging_and_nothing_more() {
    const SEEN: &str = "/v1/alarms/1/seen";
    let cluster = Closed::start();
    let rules = cluster.home.path().join("rules.toml");
    std::fs::write(&rules, "[[alarm]]\nname = 'hot'\nsensor = 'temp'\nabove = 1.0\n").unwrap();
    cluster.ok(&["rules", "apply", rules.to_str().unwrap()]);
    cluster.ok(&["put", "temp", "2", "--ack", "disk"]);
    let reader = cluster.open(&cluster.ok(&["web", "--share"])).await.1.unwrap();
    let phone = cluster.open(&cluster.ok(&["web", "--share", "--acknowledge"])).await.1.unwrap();
    cluster.ok(&["cluster", "restart", "gw-1"]);

    let acknowledged = async {
        let mut attempts = tokio::time::interval(std::time::Duration::from_millis(100));
        while cluster.ask(Method::POST, SEEN, &phone).await != StatusCode::OK {
            attempts.tick().await;
        }
    };
    tokio::time::timeout(crate::harness::TIMEOUT, acknowledged).await.expect("the alarm rings and is acknowledged");
    assert_eq!(cluster.ask(Method::POST, SEEN, &reader).await, StatusCode::UNAUTHORIZED);
    for path in ["/v1/readings", "/via/gw-1/v1/readings", "/v1/silences", "/v1/invitations"] {
        assert_eq!(cluster.ask(Method::POST, path, &phone).await, StatusCode::UNAUTHORIZED, "{path}");
    }
    cluster.ok(&["token", "rm", "browser-ack-1"]);
    assert_eq!(cluster.ask(Method::POST, SEEN, &phone).await, StatusCode::UNAUTHORIZED);
}
