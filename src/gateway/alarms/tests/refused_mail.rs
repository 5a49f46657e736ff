//! What becomes of mail that a server refuses with 5xx.

use super::*;

const FIRST: &str = "first@example.org";
const SECOND: &str = "second@example.org";

/// A step of a transaction: `MAIL`, `RCPT`, or `.` for the content.
struct Step<'a> {
    name: &'a str,
    to: &'a str,
    subject: &'a str,
}

/// The reply to a step, if that is refused.
type Policy = fn(&Step<'_>) -> Option<&'static str>;

/// A mock mail server without SMTPUTF8.
struct Server {
    port: u16,
    policy: Mutex<Policy>,
    /// The recipient of each connection. It is empty if none was named.
    attempts: Mutex<Vec<String>>,
    /// The recipient and the first word of the subject of each mail that it has taken.
    taken: Mutex<Vec<String>>,
    last_content: Mutex<String>,
}

impl Server {
    async fn start(policy: Policy) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self {
            port: listener.local_addr().unwrap().port(),
            policy: Mutex::new(policy),
            attempts: Mutex::default(),
            taken: Mutex::default(),
            last_content: Mutex::default(),
        });
        let serving = server.clone();
        task::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                serving.serve(stream).await;
            }
        });
        server
    }

    async fn serve(&self, stream: tokio::net::TcpStream) {
        let (read, mut write) = stream.into_split();
        let mut lines = BufReader::new(read).lines();
        let mut to = String::new();
        let mut content = String::new();
        let mut is_in_content = false;
        self.attempts.lock().push(String::new());
        write.write_all(b"220 mock\r\n").await.unwrap();

        while let Ok(Some(line)) = lines.next_line().await {
            if is_in_content && line != "." {
                content += &format!("{line}\n");
                continue;
            }
            if let Some(address) = line.strip_prefix("RCPT TO:<") {
                to = address.split('@').next().unwrap().to_owned();
                self.attempts.lock().last_mut().unwrap().clone_from(&to);
            }

            let name = line.split(' ').next().unwrap();
            let subject =
                content.split_once("Subject: ").map_or("", |(_, rest)| rest.split([':', ' ']).next().unwrap());
            let refusal = self.policy.lock()(&Step { name, to: &to, subject });
            if name == "." && refusal.is_none() {
                self.taken.lock().push(format!("{to} {subject}"));
                self.last_content.lock().clone_from(&content);
            }
            is_in_content = name == "DATA" && refusal.is_none();
            let usual = match name {
                "EHLO" => "250-mock\r\n250 8BITMIME",
                "DATA" => "354 go on",
                _ => "250 ok",
            };
            let _ = write.write_all(format!("{}\r\n", refusal.unwrap_or(usual)).as_bytes()).await;
        }
    }

    /// The attempts since the last call.
    fn new_attempts(&self) -> Vec<String> {
        std::mem::take(&mut self.attempts.lock())
    }

    fn taken_by_first(&self) -> Vec<String> {
        self.taken.lock().iter().filter_map(|mail| mail.strip_prefix("first ")).map(str::to_owned).collect()
    }

    /// The notifier of a gateway that starts on this data directory.
    fn notifier(&self, dir: &Path, to: &[&str]) -> Notifier {
        let shared = Shared { backlog: Backlog::open(dir), ..Shared::default() };
        Notifier::from_shared(shared, vec![mail_receiver("duty", self.port, to)])
    }
}

fn accepts_all(_: &Step<'_>) -> Option<&'static str> {
    None
}

fn knows_only_second(step: &Step<'_>) -> Option<&'static str> {
    (step.name == "RCPT" && step.to != "second").then_some("550 no such user")
}

async fn send_all(notifier: &Notifier, rules: &[&str]) {
    for (number, rule) in rules.iter().enumerate() {
        notifier.send(&notification(number, rule)).await.unwrap();
    }
}

/// Retries the deferred mail as if these minutes had passed.
async fn retry_after(notifier: &Notifier, minutes: u64) {
    let receiver = notifier.receiver("duty").unwrap();
    receiver.mailer.send_deferred(&receiver.send, Instant::now() + Duration::from_mins(minutes)).await;
}

/// What `status` says about the addresses.
async fn refused(notifier: &Notifier) -> Option<String> {
    let receiver = notifier.receiver("duty").unwrap();
    receiver.mailer.check_addresses(&receiver.send).await.err().map(|refused| refused.to_string())
}

/// Makes the mails that wait for the first address older, by a number of hours for each.
fn age_backlog(dir: &Path, hours: &[u64]) {
    let file = dir.join("mail-backlog.json");
    let mut backlog: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    for (mail, hours) in backlog["receivers"]["duty"][FIRST]["mails"].as_array_mut().unwrap().iter_mut().zip(hours) {
        mail["date_s"] = json!(mail["date_s"].as_u64().unwrap() - hours * 3600);
    }
    std::fs::write(file, backlog.to_string()).unwrap();
}

#[tokio::test]
async fn a_mistyped_address_is_tried_last_and_seldom_and_is_forgotten_once_it_is_corrected() {
    let (server, dir) = (Server::start(knows_only_second).await, tempfile::tempdir().unwrap());
    let notifier = server.notifier(dir.path(), &[FIRST, SECOND]);
    send_all(&notifier, &["warm", "cold"]).await;
    assert_eq!(server.new_attempts(), ["first", "second", "second", "first"]);

    let mut tried_after = Vec::new();
    for minutes in 0..200 {
        retry_after(&notifier, minutes).await;
        tried_after.extend(server.new_attempts().iter().map(|_| minutes));
    }
    assert_eq!(tried_after, [5, 15, 35, 75, 135, 195]);
    assert!(refused(&notifier).await.unwrap().starts_with(FIRST));

    let corrected = notifier.with_receivers(&[mail_receiver("duty", server.port, &["third@example.org", SECOND])]);
    corrected.send_deferred_mail().await;
    assert!(refused(&corrected).await.is_none() && Backlog::open(dir.path()).is_empty().await);
}

#[tokio::test]
async fn a_backlog_whose_turn_is_over_lets_new_mail_pass_and_goes_on_in_order() {
    let greylists: Policy = |step| (step.name == "RCPT" && step.to == "first").then_some("450 later");
    let (server, dir) = (Server::start(greylists).await, tempfile::tempdir().unwrap());
    let notifier = server.notifier(dir.path(), &[FIRST, SECOND]);
    send_all(&notifier, &["warm", "cold", "wet"]).await;

    *server.policy.lock() = accepts_all;
    let receiver = notifier.receiver("duty").unwrap();
    receiver.mailer.send_deferred(&receiver.send, Instant::now() - Duration::from_secs(6)).await;
    assert_eq!(server.taken_by_first(), ["warm"]);

    retry_after(&notifier, 1).await;
    assert_eq!(server.taken_by_first(), ["warm", "cold", "wet"]);
    assert_eq!(refused(&notifier).await, None);
}

#[tokio::test]
async fn an_address_that_the_server_cannot_spell_holds_up_no_other() {
    let (server, dir) = (Server::start(accepts_all).await, tempfile::tempdir().unwrap());
    let notifier = server.notifier(dir.path(), &["jörg@example.org", FIRST]);
    send_all(&notifier, &["warm"]).await;
    assert_eq!(server.taken_by_first(), ["warm"]);
    assert!(refused(&notifier).await.unwrap().starts_with("jörg@example.org: the mail server lacks SMTPUTF8"));
}

#[tokio::test]
async fn after_a_limit_of_the_sender_a_test_brings_all_mails_in_their_order() {
    let limited: Policy = |step| (step.name == "." && step.to == "first").then_some("554 5.2.0 quota");
    let (server, dir) = (Server::start(limited).await, tempfile::tempdir().unwrap());
    let notifier = server.notifier(dir.path(), &[FIRST, SECOND]);
    send_all(&notifier, &["warm", "cold", "wet"]).await;
    retry_after(&notifier, 5).await;

    *server.policy.lock() = accepts_all;
    assert_eq!(notifier.test("duty", "gw-1").await, Some(Ok(())));
    let taken = server.taken_by_first();
    assert!(taken.len() == 4 && taken[..3] == ["warm", "cold", "wet"], "{taken:?}");
}

#[tokio::test]
async fn a_mail_that_a_spam_filter_refuses_holds_up_no_later_one() {
    let filter: Policy = |step| (step.to == "first" && step.subject == "spam").then_some("550 5.7.1 spam");
    for is_queued in [false, true] {
        let server = Server::start(if is_queued { knows_only_second } else { filter }).await;
        let dir = tempfile::tempdir().unwrap();
        let notifier = server.notifier(dir.path(), &[FIRST, SECOND]);
        send_all(&notifier, &["spam", "warm"]).await;
        if is_queued {
            *server.policy.lock() = filter;
            retry_after(&notifier, 5).await;
        }

        assert_eq!(server.taken_by_first(), ["warm"]);
        assert!(server.last_content.lock().contains("while it was refused: 1"));
        assert!(refused(&notifier).await.is_none() && Backlog::open(dir.path()).is_empty().await);
    }
}

#[tokio::test]
async fn no_mail_overtakes_one_that_is_only_deferred_after_its_content() {
    let greylist: Policy = |step| (step.to == "first" && step.subject == "warm").then_some("451 later");
    let (server, dir) = (Server::start(greylist).await, tempfile::tempdir().unwrap());
    let notifier = server.notifier(dir.path(), &[FIRST, SECOND]);
    send_all(&notifier, &["warm", "cold"]).await;

    *server.policy.lock() = accepts_all;
    retry_after(&notifier, 0).await;
    assert_eq!(server.taken_by_first(), ["warm", "cold"]);
}

#[tokio::test]
async fn only_a_mail_that_still_gets_5xx_after_two_days_is_dropped() {
    let full: Policy = |step| (step.name == "RCPT").then_some("452 full");
    for (hours, policy, expected) in [
        ([49, 47], knows_only_second as Policy, &["cold", "wet"][..]),
        ([50, 49], knows_only_second, &["wet"]),
        ([50, 49], full, &["warm", "cold", "wet"]),
    ] {
        let (server, dir) = (Server::start(knows_only_second).await, tempfile::tempdir().unwrap());
        let start = || server.notifier(dir.path(), &[FIRST, SECOND]);
        send_all(&start(), &["warm", "cold"]).await;
        age_backlog(dir.path(), &hours);
        *server.policy.lock() = policy;
        retry_after(&start(), 0).await;

        let restarted = start();
        assert!(refused(&restarted).await.unwrap().starts_with(FIRST));
        *server.policy.lock() = accepts_all;
        send_all(&restarted, &["wet"]).await;
        assert_eq!(server.taken_by_first(), expected);
        assert_eq!(refused(&restarted).await, None);
    }
}

#[tokio::test]
async fn a_refused_login_or_sender_is_tried_once_for_all_addresses_with_a_backlog() {
    let (server, dir) = (Server::start(knows_only_second).await, tempfile::tempdir().unwrap());
    let notifier = server.notifier(dir.path(), &[FIRST, "third@example.org", SECOND]);
    send_all(&notifier, &["warm"]).await;
    *server.policy.lock() = |step| (step.name == "MAIL").then_some("535 wrong password");
    server.new_attempts();

    assert!(notifier.send(&notification(2, "cold")).await.unwrap_err().contains("535"));
    assert_eq!(server.new_attempts().len(), 1);
    for (minutes, attempts) in [(4, 0), (5, 1), (14, 0), (15, 1)] {
        retry_after(&notifier, minutes).await;
        assert_eq!(server.new_attempts().len(), attempts, "after {minutes} minutes");
    }
}

#[tokio::test]
async fn a_message_that_no_address_has_got_stays_due_and_backs_off_after_every_5xx() {
    let policies: [(Policy, bool); 4] = [
        (|step| (step.name == "RCPT").then_some("554 5.7.1 sender refused"), true),
        (|step| (step.name == "DATA").then_some("550 5.4.5 daily limit"), true),
        (|step| (step.name == ".").then_some("554 5.2.0 quota"), true),
        (|step| (step.name == "RCPT").then_some("450 later"), false),
    ];
    for (policy, is_permanent) in policies {
        let (server, dir) = (Server::start(policy).await, tempfile::tempdir().unwrap());
        let notifier = server.notifier(dir.path(), &[FIRST, SECOND]);
        let receiver = notifier.receiver("duty").unwrap();

        let refusal = receiver.attempt(&[&notifier.message(&notification(1, "warm"), receiver)]).await.unwrap_err();

        assert_eq!(refusal.is_permanent, is_permanent, "{}", refusal.why);
        assert!(notifier.0.backlog.is_empty().await);
    }
}
