//! Each kind of receiver against a local mock, which takes what the documentation of its service allows.

mod refused_mail;

use std::collections::BTreeMap;
use std::path::Path;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;
use sensorctl_core::data::alarm::about::{Cause, Observation};
use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_core::data::alarm::state::{Alarm, State};
use sensorctl_values::id::NodeId;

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

/// Starts a mock server that calls `answer` with each request and its sequence number. `answer` returns the status,
/// `Retry-After` and the body.
async fn mock(answer: fn(&Request, usize) -> Answer) -> (String, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, requests) = (format!("http://{}", listener.local_addr().unwrap()), Requests::default());
    let recorded = requests.clone();
    let handler = move |uri: Uri, headers: HeaderMap, body: String| async move {
        let mut all = recorded.lock();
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
    Notifier::new(
        vec![toml::from_str(&format!("name = 'duty'\ntime_zone = 'UTC'\n{settings}")).unwrap()],
        Names::default(),
        None,
    )
}

fn notification(number: usize, rule: &str) -> Notification {
    let observation =
        Observation { value: Some(9.0), cause: Some(Cause::Above), limit: Some(5.0), ..Observation::default() };
    let severity = (rule == NAME).then_some(Severity::Critical);
    let alarm = Alarm { rule: rule.into(), state: State::Ringing, observation, severity, ..Alarm::default() };
    let by = NodeId::new("gw-1").unwrap();
    Notification { by, region: None, id: number.to_string(), to: "duty".into(), unconfirmed: false, alarm }
}

/// The request that a receiver with these settings gets. `TOKEN` in the settings stands for the path of a token file.
async fn sent(settings: &str) -> (Request, Value) {
    let ((url, requests), dir) = (mock(ok).await, tempfile::tempdir().unwrap());
    let file = dir.path().join("token");
    std::fs::write(&file, "12:secret\n").unwrap();
    let settings = format!("webhook = '{url}/'\n{}", settings.replace("TOKEN", &format!("{file:?}")));
    notifier(&settings).send(&notification(1, NAME)).await.unwrap();
    let request = requests.lock()[0].clone();
    let json = serde_json::from_str(&request.body).unwrap_or_default();
    (request, json)
}

#[tokio::test]
async fn each_service_gets_its_format_and_names_stay_text() {
    let text = format!("{NAME}: 9 (limit 5); critical alarm 1, since 1970-01-01 00:00 UTC");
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
    let notifier = notifier(&format!("kind = 'discord'\nwebhook = '{url}/api/webhooks/1/a'"));
    let storm: Vec<_> =
        (0..100).map(|number| notification(number, if number < 99 { "shelf" } else { "boiler" })).collect();
    assert!(join_all(storm.iter().map(|one| notifier.send(one))).await.iter().all(Result::is_ok));
    let requests = requests.lock();
    assert_eq!((requests.len(), requests[0].uri.as_str()), (4, "/api/v10/webhooks/1/a?wait=true"));
    assert!(requests[1].body.contains(r#""content":"boiler"#), "the single alarm goes first");
    assert_eq!(requests[1..].iter().map(|request| request.body.matches("limit").count()).sum::<usize>(), 100);
}

#[tokio::test]
async fn no_request_is_made_before_a_long_retry_after_has_passed() {
    let (url, requests) = mock(|_, _| (429, "3000", "slow down".to_owned())).await;
    let notifier = notifier(&format!("webhook = '{url}'"));
    for number in 0..5 {
        assert!(notifier.send(&notification(number, "warm")).await.unwrap_err().ends_with("slow down"));
    }
    assert_eq!(requests.lock().len(), 1);
}

#[tokio::test]
async fn a_refusal_has_the_reason_without_secrets_and_its_message_does_not_block_others() {
    let strict = |request: &Request, number| {
        if request.body.contains("bad") {
            (400, "", format!("no such room:\n{}", request.uri))
        } else {
            ok(request, number)
        }
    };
    let (url, _) = mock(strict).await;
    let notifier = notifier(&format!("webhook = '{url}/hook/secret-part'"));
    let (bad, good) = (notification(1, "bad"), notification(2, "good"));
    let why = notifier.send(&bad).await.unwrap_err();
    assert_eq!(why, "the webhook answers 400 Bad Request: no such room: /hook/…");
    assert_eq!(notifier.send(&good).await, Ok(()));
}

#[tokio::test]
async fn a_page_or_a_stated_failure_is_no_delivery_to_a_named_service() {
    type Answering = fn(&Request, usize) -> Answer;
    let answers: [(Answering, bool); 11] = [
        (|_, _| (200, "", "\u{FEFF}<?xml version='1.0'?><html>".into()), false),
        (|_, _| (200, "", "<!-- guest network -->".into()), false),
        (|_, _| (200, "", "Webhook message delivery failed with error: HTTP error 429".into()), false),
        (|_, _| (200, "", r#"{"message":"Webhook message delivery failed < 3"}"#.into()), true),
        (|_, _| (200, "", "1".into()), true),
        (|_, _| (200, "", "\n<!DOCTYPE html><title>Sign in</title>".into()), false),
        (|_, _| (200, "", "<html lang='de'>Anmeldung für Gäste".into()), false),
        (|_, _| (200, "", r#"{"error": "no_team", "ok": false}"#.into()), false),
        (|_, _| (200, "", "ok".into()), true),
        (|_, _| (200, "", r#"{"ok":true,"result":{"text":"<html","ok":false}}"#.into()), true),
        (|_, _| (202, "", "äää".repeat(9)), true),
    ];
    for (answer, is_delivered) in answers {
        let (url, _) = mock(answer).await;
        for kind in ["ntfy", "slack", "discord", "teams", "alertmanager"] {
            let outcome =
                notifier(&format!("kind = '{kind}'\nwebhook = '{url}/a'")).send(&notification(1, "warm")).await;
            assert_eq!(outcome.is_ok(), is_delivered, "{kind}: {outcome:?}");
        }
        let plain = notifier(&format!("webhook = '{url}'")).send(&notification(1, "warm")).await;
        assert_eq!(plain, Ok(()), "a plain webhook may answer anything");
    }
}

#[tokio::test]
async fn a_command_that_fails_is_quoted() {
    let failed = notifier("command = ['sh', '-c', 'echo no modem >&2; exit 3']").send(&notification(1, "warm")).await;
    assert_eq!(failed, Err("sh ended with exit status: 3: no modem".to_owned()));
}

fn resolved(mut notification: Notification) -> Notification {
    notification.alarm.state = State::Over;
    notification
}

#[tokio::test]
async fn a_phone_gets_the_title_of_the_ringing_alarm_and_no_end_of_a_replaced_one() {
    let (url, requests) = mock(ok).await;
    let mut all = [resolved(notification(1, NAME)), resolved(notification(2, "cellar")), notification(3, "freezer")];
    all[1].alarm.ended = Some(Ending::Replaced);
    for kind in ["kind = 'ntfy'", ""] {
        let notifier = notifier(&format!("{kind}\nwebhook = '{url}'"));
        join_all(all.iter().map(|one| notifier.send(one))).await;
    }
    let requests = requests.lock();
    assert_eq!(requests[0].headers["title"], "freezer: 9 (limit 5) (and 1 more)");
    assert_eq!(requests.len(), 1 + all.len());
}

#[tokio::test]
async fn a_permanent_refusal_fails_without_requests_but_an_outage_and_a_new_alarm_are_tried() {
    let (url, requests) = mock(|request, _| (request.uri[1..].parse().unwrap(), "", String::new())).await;
    for (status, expected) in [(403, 3..20), (503, 40..41)] {
        let notifier = notifier(&format!("webhook = '{url}/{status}'"));
        for _ in 0..40 {
            assert!(notifier.send(&notification(1, "warm")).await.is_err());
        }
        assert!(expected.contains(&requests.lock().drain(..).count()));
        assert!(notifier.send(&notification(2, "cold")).await.is_err());
        assert_eq!(requests.lock().drain(..).count(), 1);
    }
}

/// The path and the bodies that a receiver gets for an alarm and its end.
async fn firing_and_resolved(settings: &str) -> (String, Vec<Value>) {
    let (url, requests) = mock(ok).await;
    let notifier = notifier(&format!("webhook = '{url}'\n{settings}"));
    notifier.send(&notification(1, "warm")).await.unwrap();
    notifier.send(&resolved(notification(1, "warm"))).await.unwrap();
    let requests = requests.lock();
    (requests[0].uri.clone(), requests.iter().map(|request| serde_json::from_str(&request.body).unwrap()).collect())
}

#[tokio::test]
async fn pagerduty_gets_a_trigger_and_a_resolve_with_one_key() {
    let (request, trigger) = sent("kind = 'pagerduty'\ntoken_file = TOKEN").await;
    assert_eq!([&trigger["routing_key"], &trigger["payload"]["severity"]], ["12:secret", "critical"]);
    assert_eq!(request.headers.get("authorization"), None);
    let (path, events) = firing_and_resolved("kind = 'pagerduty'").await;
    assert_eq!(path, "/v2/enqueue");
    assert_eq!([&events[0]["event_action"], &events[1]["event_action"]], ["trigger", "resolve"]);
    assert!(events[0]["dedup_key"] == events[1]["dedup_key"] && events[0]["dedup_key"] != trigger["dedup_key"]);
}

#[tokio::test]
async fn an_alert_for_alertmanager_ends_only_when_it_is_resolved() {
    let (path, posts) = firing_and_resolved("kind = 'alertmanager'").await;
    let ends = |post: &Value| post[0]["endsAt"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert_eq!((path.as_str(), &posts[0][0]["labels"]), ("/api/v2/alerts", &posts[1][0]["labels"]));
    assert!((ends(&posts[1])..ends(&posts[0])).contains(&jiff::Timestamp::now()));
}

#[tokio::test]
async fn an_all_clear_ends_each_alert_that_may_fire_in_alertmanager_and_no_other() {
    let mut repeated = notification(1, "warm");
    repeated.alarm.revision = 2;
    let mut without_limit = repeated.clone();
    without_limit.alarm.observation.limit = None;

    for (earlier, expected) in [
        (vec![notification(1, "warm"), repeated.clone()], json!(["limit"])),
        (vec![notification(1, "warm"), without_limit], json!(["limit", null])),
        // Another gateway has sent the start, perhaps without the label `cause`, as 0.1.1 did.
        (vec![repeated], json!(["limit", null])),
    ] {
        let (url, requests) = mock(ok).await;
        let receiver: SendConfig = toml::from_str(&format!("kind = 'alertmanager'\nwebhook = '{url}'")).unwrap();
        let client = web::WebClient::default();
        for notification in earlier.into_iter().chain([resolved(notification(1, "warm"))]) {
            let message = Message::of(&notification, &notifier("").context(&receiver), None);
            assert!(client.post(&receiver, &[&message]).await.is_ok());
        }

        let ends: Vec<Value> = serde_json::from_str(&requests.lock().last().unwrap().body).unwrap();
        assert_eq!(Value::from_iter(ends.iter().map(|alert| alert["labels"]["cause"].clone())), expected);
    }
}

#[tokio::test]
async fn the_end_of_an_alarm_has_its_own_body_or_is_left_out() {
    assert_eq!(firing_and_resolved("body = '1'\nbody_resolved = '2'").await.1, [1, 2]);
    assert_eq!(firing_and_resolved("body = '1'\nsend_resolved = false").await.1, [1]);
}

#[tokio::test]
async fn a_proxy_gets_the_requests_with_its_login_but_none_for_this_machine() {
    let (proxy, proxied) = mock(ok).await;
    let (local, direct) = mock(ok).await;
    let proxy = proxy.replace("//", "//user:password@");
    for url in ["http://chat.invalid/hook", &local] {
        notifier(&format!("webhook = '{url}'\nproxy = '{proxy}'")).send(&notification(1, "warm")).await.unwrap();
    }
    let proxied = proxied.lock();
    assert_eq!((proxied.len(), proxied[0].uri.as_str()), (1, "http://chat.invalid/hook"));
    assert!(proxied[0].headers.contains_key("proxy-authorization"));
    assert!(!direct.lock()[0].headers.contains_key("proxy-authorization"));
}

#[tokio::test]
async fn a_command_is_ended_after_its_timeout() {
    let failed = notifier("command = ['sleep', '20']\ntimeout = '1s'").send(&notification(1, "warm")).await;
    assert!(failed.unwrap_err().contains("longer than 1 s"));
}

#[tokio::test]
async fn a_gateway_that_stops_again_and_again_notifies_once() {
    let (url, requests) = mock(ok).await;
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..3 {
        notifier(&format!("webhook = '{url}'")).notify_stop("gw-1", "the disk is full", Some(dir.path())).await;
    }
    let requests = requests.lock();
    assert!(requests.len() == 1 && requests[0].body.contains("the disk is full"));
}

/// A mock mail server without TLS. It refuses `closed@`, `grey@` once and `full@` three times, and the second mail from
/// `limited@`. Returns its port, and all lines it gets.
async fn mail_server() -> (u16, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let all: Arc<Mutex<Vec<String>>> = Arc::default();
    let received = all.clone();

    task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (read, mut write) = stream.into_split();
            let (mut lines, mut in_data) = (BufReader::new(read).lines(), false);
            write.write_all(b"220 mock\r\n").await.unwrap();

            while let Ok(Some(line)) = lines.next_line().await {
                in_data = (in_data || line == "DATA") && line != ".";
                let answer = match line.as_str() {
                    "DATA" => "354 go on\r\n",
                    _ if in_data => "",
                    "MAIL FROM:<limited@example.org>"
                        if received.lock().iter().filter(|it| **it == line).count() == 1 =>
                    {
                        "550 daily limit exceeded\r\n"
                    }
                    "RCPT TO:<closed@example.org>" => "550 no such user\r\n",
                    "RCPT TO:<grey@example.org>" if !received.lock().contains(&line) => "450 later\r\n",
                    "RCPT TO:<full@example.org>" if received.lock().iter().filter(|it| **it == line).count() < 3 => {
                        "452 full\r\n"
                    }
                    _ => "250 ok\r\n",
                };
                received.lock().push(line);
                let _ = write.write_all(answer.as_bytes()).await;
            }
        }
    });
    (port, all)
}

#[tokio::test]
async fn each_address_gets_a_mail_once_whatever_happens_to_the_others() {
    let (port, received) = mail_server().await;
    let to = ["closed@example.org", "grey@example.org", "b@example.org"];
    let notifier = notifier(&format!(
        "kind = 'email'\nserver = 'smtp+plain://127.0.0.1:{port}'\nfrom = 'a@example.org'\nto = {to:?}"
    ));
    let mails = || received.lock().iter().filter(|line| *line == "DATA").count();
    assert_eq!((notifier.send(&notification(1, "warm")).await.is_ok(), mails()), (true, 1));
    notifier.send_deferred_mail().await;
    assert_eq!(mails(), 2);
    assert!(notifier.test("duty", "gw-1").await.unwrap().unwrap_err().starts_with("closed@example.org: "));
}

#[tokio::test]
async fn an_address_that_is_refused_for_long_gets_its_mails_later_and_holds_up_no_other() {
    let (port, received) = mail_server().await;
    let to = ["full@example.org", "b@example.org"];
    let notifier = notifier(&format!(
        "kind = 'email'\nserver = 'smtp+plain://127.0.0.1:{port}'\nfrom = 'a@example.org'\nto = {to:?}"
    ));
    let receiver = notifier.receiver("duty").unwrap();
    for (number, rule) in [(1, "warm"), (2, "cold")] {
        notifier.send(&notification(number, rule)).await.unwrap();
    }
    assert!(receiver.mailer.check_addresses(&receiver.send).await.is_err());

    assert!(!receiver.mailer.send_deferred(&receiver.send, Instant::now()).await);
    assert!(receiver.mailer.send_deferred(&receiver.send, Instant::now()).await);
    assert_eq!(receiver.mailer.check_addresses(&receiver.send).await, Ok(()));
    let lines = received.lock();
    let subjects = lines.iter().filter(|line| line.starts_with("Subject:"));
    assert_eq!(subjects.map(|line| line.contains("warm")).collect::<Vec<_>>(), [true, false, true, false]);
}

#[tokio::test]
async fn a_refusal_of_the_sender_drops_no_mail_and_blames_no_address() {
    let (port, received) = mail_server().await;
    let to = ["b@example.org", "c@example.org"];
    let send = SendConfig { from: "limited@example.org".into(), ..mail_receiver("duty", port, &to) };
    let notifier = Notifier::from_shared(Shared::default(), vec![send]);

    let why = notifier.send(&notification(1, "warm")).await.unwrap_err();
    assert!(why.starts_with("the mail server") && why.contains("daily limit"), "{why}");
    while notifier.send(&notification(1, "warm")).await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(recipients(&received), to);
}

/// A mock mail server that gives the first mail to `first@` this reply at one step: `RCPT`, `DATA`, or `.` for the content.
/// Returns its port, and the recipients of the mails that it has taken.
async fn mail_server_replying_once(step: &'static str, reply: &'static str) -> (u16, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let all: Arc<Mutex<Vec<String>>> = Arc::default();
    let taken = all.clone();

    task::spawn(async move {
        let mut odd_reply = Some(reply);
        while let Ok((stream, _)) = listener.accept().await {
            let (read, mut write) = stream.into_split();
            let mut lines = BufReader::new(read).lines();
            let mut to = String::new();
            let mut is_in_content = false;
            write.write_all(b"220 mock\r\n").await.unwrap();

            while let Ok(Some(line)) = lines.next_line().await {
                if is_in_content && line != "." {
                    continue;
                }
                if let Some(address) = line.strip_prefix("RCPT TO:<") {
                    to = address.split('@').next().unwrap().to_owned();
                }

                let usual = if line == "DATA" { "354 go on" } else { "250 ok" };
                let answer = odd_reply.take_if(|_| to == "first" && line.starts_with(step)).unwrap_or(usual);
                is_in_content = line == "DATA" && answer == usual;
                if line == "." && answer == usual {
                    taken.lock().push(to.clone());
                }
                let _ = write.write_all(format!("{answer}\r\n").as_bytes()).await;
            }
        }
    });
    (port, all)
}

#[tokio::test]
async fn a_refused_mail_is_kept_whatever_the_reply_and_only_5xx_makes_it_wait() {
    for (step, reply, waits) in [
        ("RCPT", "554 5.7.1 <a@example.org>: Sender address rejected", true),
        ("RCPT", "550-5.4.5 Daily limit\r\n550 5.4.5 exceeded", true),
        ("DATA", "550 5.4.5 Daily limit exceeded", true),
        ("DATA", "554 no", true),
        ("DATA", "250 ok", false),
        (".", "354 go on", false),
        ("RCPT", "550 5.1.1 no such user", true),
        ("RCPT", "550 limit", true),
        (".", "554 5.2.0 quota", true),
        ("RCPT", "450 later", false),
        (".", "451 later", false),
    ] {
        let (port, taken) = mail_server_replying_once(step, reply).await;
        let send = mail_receiver("duty", port, &["first@example.org", "second@example.org"]);
        let notifier = Notifier::from_shared(Shared::default(), vec![send]);
        let receiver = notifier.receiver("duty").unwrap();

        notifier.send(&notification(1, "warm")).await.unwrap();
        assert_eq!(*taken.lock(), ["second"], "{step}: {reply}");
        assert!(receiver.mailer.check_addresses(&receiver.send).await.is_err(), "{step}: {reply}");

        notifier.send_deferred_mail().await;
        let expected: &[&str] = if waits { &["second"] } else { &["second", "first"] };
        assert_eq!(*taken.lock(), expected, "{step}: {reply}");

        receiver.mailer.send_deferred(&receiver.send, Instant::now() + Duration::from_mins(5)).await;
        assert_eq!(*taken.lock(), ["second", "first"], "{step}: {reply}");
        assert_eq!(receiver.mailer.check_addresses(&receiver.send).await, Ok(()));
    }
}

const FULL_AND_OTHER: &[&str] = &["full@example.org", "b@example.org"];

fn mail_receiver(name: &str, port: u16, to: &[&str]) -> SendConfig {
    let server = format!("server = 'smtp+plain://127.0.0.1:{port}'");
    toml::from_str(&format!("name = '{name}'\nkind = 'email'\n{server}\nfrom = 'a@example.org'\nto = {to:?}")).unwrap()
}

/// The notifier of a gateway that starts on this data directory.
fn start_mailing(dir: &Path, port: u16) -> Notifier {
    let shared = Shared { backlog: Backlog::open(dir), ..Shared::default() };
    Notifier::from_shared(shared, vec![mail_receiver("duty", port, FULL_AND_OTHER)])
}

/// Sends an alarm, and retries it once. `full@` refuses it both times.
async fn defer_mail(notifier: &Notifier) -> Result<(), String> {
    notifier.send(&notification(1, "warm")).await?;
    notifier.send_deferred_mail().await;
    Ok(())
}

/// Collects what `status` would show, by name.
fn problems_of(notifier: &Notifier) -> Arc<Mutex<BTreeMap<String, String>>> {
    let problems = Arc::new(Mutex::new(BTreeMap::new()));
    let reported = problems.clone();
    let report = move |target: &Target, outcome: Result<(), String>| {
        let mut reported = reported.lock();
        match outcome {
            Ok(()) => reported.remove(&target.to_string()),
            Err(why) => reported.insert(target.to_string(), why),
        };
    };
    notifier.0.report.get_or_init(|| Box::new(report));
    problems
}

/// The envelope's recipient of each mail that the mock has taken.
fn recipients(lines: &Mutex<Vec<String>>) -> Vec<String> {
    let lines = lines.lock();
    let accepted = lines.windows(2).filter(|pair| pair[1] == "DATA");
    accepted.map(|pair| pair[0].trim_start_matches("RCPT TO:<").trim_end_matches('>').to_owned()).collect()
}

#[tokio::test]
async fn deferred_mail_and_its_refusal_survive_a_restart_and_it_is_sent_once() {
    let (port, lines) = mail_server().await;
    let dir = tempfile::tempdir().unwrap();
    defer_mail(&start_mailing(dir.path(), port)).await.unwrap();

    let restarted = start_mailing(dir.path(), port);
    let receiver = restarted.receiver("duty").unwrap();
    assert!(receiver.mailer.check_addresses(&receiver.send).await.is_err(), "the refusal is known before any attempt");
    let problems = problems_of(&restarted);
    restarted.send_deferred_mail().await;
    let (_, why) = problems.lock().pop_first().unwrap();
    assert!(why.starts_with("full@example.org: ") && why.contains("452"), "{why}");

    restarted.send_deferred_mail().await;
    assert!(problems.lock().is_empty());
    start_mailing(dir.path(), port).send_deferred_mail().await;
    assert_eq!(recipients(&lines), ["b@example.org", "full@example.org"]);
    assert_eq!(lines.lock().iter().filter(|line| line.starts_with("Subject: warm")).count(), 2);
}

#[tokio::test]
async fn a_permanent_refusal_lasts_until_the_address_takes_a_mail_or_is_removed() {
    let (port, _) = mail_server().await;
    let dir = tempfile::tempdir().unwrap();
    let sends = [mail_receiver("duty", port, &["closed@example.org", "b@example.org"])];
    let start = || start_mailing(dir.path(), port).with_receivers(&sends);
    let first = start();
    first.0.backlog.set_rejection("duty", "b@example.org", Some("550".into())).await;
    first.send(&notification(1, "warm")).await.unwrap();

    for notifier in [first.with_receivers(&sends), start()] {
        let problems = problems_of(&notifier);
        notifier.send_deferred_mail().await;
        let (name, why) = problems.lock().pop_first().unwrap();
        assert!(why.starts_with("closed@example.org: ") && !why.contains("b@"), "{why}");
        assert!(!notifier.stopped_targets().contains(&name));
    }
    start_mailing(dir.path(), port).send_deferred_mail().await;
    assert!(Backlog::open(dir.path()).is_empty().await);
}

#[tokio::test]
async fn a_notification_that_no_address_took_stays_due_and_leaves_no_refusal_behind() {
    let (port, _) = mail_server().await;
    let notifier = Notifier::default().with_receivers(&[mail_receiver("duty", port, &["full@example.org"])]);
    assert!(notifier.send(&notification(1, "warm")).await.unwrap_err().starts_with("full@example.org: "));
    let problems = problems_of(&notifier);
    notifier.send_deferred_mail().await;
    assert!(problems.lock().is_empty());
}

#[tokio::test]
async fn deferred_mail_follows_its_address_through_a_reload() {
    for (name, to) in [("duty", "full@example.org"), ("renamed", "Night shift <full@example.org>")] {
        let (port, lines) = mail_server().await;
        let dir = tempfile::tempdir().unwrap();
        let notifier = start_mailing(dir.path(), port);
        defer_mail(&notifier).await.unwrap();

        let reloaded = notifier.with_receivers(&[mail_receiver(name, port, &[to])]);
        let problems = problems_of(&reloaded);
        reloaded.send_deferred_mail().await;
        assert!(problems.lock().contains_key(&format!("{RECEIVER} {name:?} {ADDRESS}")));
        reloaded.send_deferred_mail().await;
        assert_eq!(recipients(&lines), ["b@example.org", "full@example.org"]);
    }
}

#[tokio::test]
async fn deferred_mail_is_dropped_with_its_address() {
    let (port, lines) = mail_server().await;
    let dir = tempfile::tempdir().unwrap();
    let notifier = start_mailing(dir.path(), port);
    defer_mail(&notifier).await.unwrap();

    let reloaded = notifier.with_receivers(&[mail_receiver("duty", port, &["b@example.org"])]);
    let problems = problems_of(&reloaded);
    reloaded.send_deferred_mail().await;
    assert!(problems.lock().is_empty());
    assert!(Backlog::open(dir.path()).is_empty().await);
    assert_eq!(recipients(&lines), ["b@example.org"]);
}

#[tokio::test]
async fn a_notification_stays_due_while_its_mail_cannot_be_written_to_the_backlog() {
    let (port, lines) = mail_server().await;
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("missing");
    let notifier = start_mailing(&dir, port);
    assert!(defer_mail(&notifier).await.unwrap_err().starts_with("deferred mail cannot be written to "));
    assert!(notifier.0.backlog.is_empty().await);

    std::fs::create_dir(&dir).unwrap();
    defer_mail(&notifier).await.unwrap();
    start_mailing(&dir, port).send_deferred_mail().await;
    assert_eq!(recipients(&lines), ["b@example.org", "full@example.org"]);
}

#[tokio::test]
async fn a_damaged_backlog_is_reported_until_its_file_is_deleted() {
    let (port, _) = mail_server().await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("mail-backlog.json"), [0; 64]).unwrap();
    let notifier = start_mailing(dir.path(), port);
    let problems = problems_of(&notifier);
    notifier.send_deferred_mail().await;
    assert!(problems.lock()[BACKLOG].contains("mail-backlog.damaged"));

    std::fs::remove_file(dir.path().join("mail-backlog.damaged")).unwrap();
    notifier.send_deferred_mail().await;
    assert!(problems.lock().is_empty());
}

#[tokio::test]
async fn mail_is_plain_text_and_never_sent_in_the_clear_unless_that_is_asked_for() {
    let mail = |scheme: &str, port: u16| {
        notifier(&format!(
            "kind = 'email'\nserver = '{scheme}://127.0.0.1:{port}'\nfrom = 'a@example.org'\nto = ['b@example.org']"
        ))
    };
    let (port, received) = mail_server().await;
    mail("smtp+plain", port).send(&notification(1, "warm\r\nBcc: c@example.org")).await.unwrap();
    let received = received.lock().clone();
    let starting = |start: &str| received.iter().filter(|line| line.starts_with(start)).count();
    let starts = [
        "RCPT TO:<b@example.org>",
        "Subject: warm",
        "Content-Type: text/plain",
        "MIME-Version: 1.0",
        "EHLO example.org",
        "Bcc",
    ];
    assert_eq!(starts.map(starting), [1, 1, 1, 1, 1, 0], "{received:?}");

    let (port, _) = mail_server().await;
    assert!(mail("smtp", port).send(&notification(1, "warm")).await.is_err(), "the mock offers no STARTTLS");
}
