//! Each kind of receiver against a local mock, which takes what the documentation of its service allows.

use std::sync::Mutex;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;
use sensorctl_core::alarm::about::{Cause, Sight};
use sensorctl_core::alarm::judge::{Alarm, State};
use sensorctl_core::alarm::rule::Severity;
use sensorctl_core::id::NodeId;

/// A name with the markup and mentions of all services.
const NAME: &str = "*<!channel>* @everyone [a](b) &";

#[derive(Clone)]
struct Request {
    uri: String,
    headers: HeaderMap,
    body: String,
}

type Requests = Arc<Mutex<Vec<Request>>>;
type Answer = (u16, &'static str, String);

/// A mock that gives `answer` a request and its number. An answer is a status, `Retry-After` and a body.
async fn mock(answer: fn(&Request, usize) -> Answer) -> (String, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, requests) = (format!("http://{}", listener.local_addr().unwrap()), Requests::default());
    let kept = requests.clone();
    let handler = move |uri: Uri, headers: HeaderMap, body: String| async move {
        let mut all = kept.lock().unwrap();
        all.push(Request { uri: uri.to_string(), headers, body });
        let (status, wait, body) = answer(&all[all.len() - 1], all.len());
        (StatusCode::from_u16(status).unwrap(), [("retry-after", wait)], body)
    };
    task::spawn(async move { axum::serve(listener, Router::new().fallback(handler)).await });
    (url, requests)
}

fn ok(_: &Request, _: usize) -> Answer {
    (200, "", String::new())
}

fn notifier(settings: &str) -> Notifier {
    Notifier::new(vec![toml::from_str(&format!("name = 'duty'\n{settings}")).unwrap()], Names::default(), None)
}

fn notification(number: usize, rule: &str) -> Notification {
    let sight = Sight { value: Some(9.0), cause: Some(Cause::Above), limit: Some(5.0), ..Sight::default() };
    let severity = (rule == NAME).then_some(Severity::Critical);
    let alarm = Alarm { rule: rule.into(), state: State::Ringing, sight, severity, ..Alarm::default() };
    let by = NodeId::new("gw-1").unwrap();
    Notification { by, region: None, id: number.to_string(), to: "duty".into(), unconfirmed: false, alarm }
}

/// What a receiver with these settings is sent. `TOKEN` in them is a file with a token.
async fn sent(settings: &str) -> (Request, Value) {
    let ((url, requests), dir) = (mock(ok).await, tempfile::tempdir().unwrap());
    let file = dir.path().join("token");
    std::fs::write(&file, "12:secret\n").unwrap();
    let settings = format!("webhook = '{url}/'\n{}", settings.replace("TOKEN", &format!("{file:?}")));
    notifier(&settings).send(&notification(1, NAME)).await.unwrap();
    let request = requests.lock().unwrap()[0].clone();
    let json = serde_json::from_str(&request.body).unwrap_or_default();
    (request, json)
}

#[tokio::test]
async fn each_service_gets_its_format_and_names_stay_text() {
    let text = format!("alarm 1 rings (critical): {NAME}, , 9 above 5");
    let (ntfy, _) = sent("kind = 'ntfy'\ntoken_file = TOKEN").await;
    assert_eq!(ntfy.body, text);
    assert_eq!([&ntfy.headers["priority"], &ntfy.headers["authorization"]], ["5", "Bearer 12:secret"]);

    let (_, slack) = sent("kind = 'slack'").await;
    assert!(slack["text"].as_str().unwrap().contains("*&lt;!channel&gt;* @everyone [a](b) &amp;"));
    assert_eq!(slack["mrkdwn"], false);

    let (request, discord) = sent("kind = 'discord'").await;
    assert!(discord["content"].as_str().unwrap().contains(r"\*\<!channel\>\* \@everyone \[a\](b)"));
    assert_eq!((request.uri.as_str(), &discord["allowed_mentions"]), ("/?wait=true", &json!({ "parse": [] })));

    let (request, telegram) = sent("kind = 'telegram'\ntoken_file = TOKEN\nchat = '-7'").await;
    assert_eq!((request.uri.as_str(), request.headers.get("authorization")), ("/bot12:secret/sendMessage", None));
    assert_eq!(
        [&telegram["chat_id"], &telegram["text"], &telegram["parse_mode"]],
        [&json!("-7"), &json!(text), &Value::Null]
    );

    let (_, teams) = sent("kind = 'teams'").await;
    assert_eq!(teams["attachments"][0]["contentType"], "application/vnd.microsoft.card.adaptive");
    assert_eq!(teams["attachments"][0]["content"]["body"][0]["inlines"][0], json!({ "type": "TextRun", "text": text }));
}

#[tokio::test]
async fn a_plain_webhook_gets_the_fields_or_its_own_body_and_headers() {
    let (_, plain) = sent("").await;
    assert_eq!([&plain["schema"], &plain["name"], &plain["severity"]], ["sensorctl/alarm/v1", NAME, "critical"]);
    let (request, own) = sent("body = '{\"title\": \"{{name}}\"}'\nheader_files = { x-key = TOKEN }").await;
    assert_eq!((own, request.headers["x-key"].to_str().unwrap()), (json!({ "title": NAME }), "12:secret"));
    let form = "application/x-www-form-urlencoded";
    let (request, _) =
        sent(&format!("body = 't={{{{token}}}}'\ntoken_file = TOKEN\nheaders.content-type = '{form}'")).await;
    assert_eq!(request.body, "t=12:secret");
    assert_eq!(request.headers.get_all("content-type").iter().collect::<Vec<_>>(), [form]);
}

#[tokio::test]
async fn a_storm_is_bundled_within_the_limit_and_sent_again_after_a_rate_limit() {
    let discord =
        |request: &Request, number| match serde_json::from_str::<Value>(&request.body).unwrap()["content"].as_str() {
            _ if number == 1 => (429, "", r#"{"retry_after": 0.1}"#.to_owned()),
            Some(content) if content.chars().count() <= 2000 => ok(request, number),
            _ => (400, "", String::new()),
        };
    let (url, requests) = mock(discord).await;
    let notifier = notifier(&format!("kind = 'discord'\nwebhook = '{url}'"));
    let storm: Vec<_> =
        (0..100).map(|number| notification(number, if number < 99 { "shelf" } else { "boiler" })).collect();
    assert!(join_all(storm.iter().map(|one| notifier.send(one))).await.iter().all(Result::is_ok));
    let requests = requests.lock().unwrap();
    assert_eq!(requests.len(), 3);
    assert!(requests[1].body.contains(r#""content":"alarm 99 rings: boiler"#), "the single alarm goes first");
    assert_eq!(requests[1..].iter().map(|request| request.body.matches("rings").count()).sum::<usize>(), 100);
}

#[tokio::test]
async fn no_request_is_made_before_a_long_retry_after_has_passed() {
    let (url, requests) = mock(|_, _| (429, "3000", "slow down".to_owned())).await;
    let notifier = notifier(&format!("webhook = '{url}'"));
    for number in 0..5 {
        assert!(notifier.send(&notification(number, "warm")).await.unwrap_err().ends_with("slow down"));
    }
    assert_eq!(requests.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_refusal_has_the_reason_without_secrets_and_its_message_does_not_block_others() {
    let picky = |request: &Request, number| match request.body.contains("bad") {
        true => (400, "", format!("no such room:\n{}", request.uri)),
        false => ok(request, number),
    };
    let (url, _) = mock(picky).await;
    let notifier = notifier(&format!("webhook = '{url}/hook/secret-part'"));
    let (bad, good) = (notification(1, "bad"), notification(2, "good"));
    let why = notifier.send(&bad).await.unwrap_err();
    assert_eq!(why, "the webhook answers 400 Bad Request: no such room: /hook/…");
    assert_eq!(notifier.send(&good).await, Ok(()));
}

#[tokio::test]
async fn a_command_that_fails_is_quoted() {
    let failed = notifier("command = ['sh', '-c', 'echo no modem >&2; exit 3']").send(&notification(1, "warm")).await;
    assert_eq!(failed, Err("sh ended with exit status: 3: no modem".to_owned()));
}

/// A mock mail server without TLS. Returns its port, and all lines of one connection.
async fn mail_server() -> (u16, tokio::task::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let serve = async move {
        let (read, mut write) = listener.accept().await.unwrap().0.into_split();
        let (mut lines, mut heard, mut in_data) = (BufReader::new(read).lines(), Vec::new(), false);
        write.write_all(b"220 mock\r\n").await.unwrap();
        while let Ok(Some(line)) = lines.next_line().await {
            in_data = (in_data || line == "DATA") && line != ".";
            let answer = if line == "DATA" {
                "354 go on\r\n"
            } else if in_data {
                ""
            } else {
                "250 ok\r\n"
            };
            let _ = write.write_all(answer.as_bytes()).await;
            heard.push(line);
        }
        heard
    };
    (port, task::spawn(serve))
}

#[tokio::test]
async fn mail_is_plain_text_and_never_sent_in_the_clear_unless_that_is_asked_for() {
    let mail = |scheme: &str, port: u16| {
        notifier(&format!(
            "kind = 'email'\nserver = '{scheme}://127.0.0.1:{port}'\nfrom = 'a@example.org'\nto = ['b@example.org']"
        ))
    };
    let (port, heard) = mail_server().await;
    mail("smtp+plain", port).send(&notification(1, "warm\r\nBcc: c@example.org")).await.unwrap();
    let heard = heard.await.unwrap();
    let starting = |start: &str| heard.iter().filter(|line| line.starts_with(start)).count();
    let starts = ["RCPT TO:<b@example.org>", "Subject: alarm 1 rings: warm", "Content-Type: text/plain", "Bcc"];
    assert_eq!(starts.map(starting), [1, 1, 1, 0], "{heard:?}");

    let (port, _) = mail_server().await;
    assert!(mail("smtp", port).send(&notification(1, "warm")).await.is_err(), "the mock offers no STARTTLS");
}
