//! `[[send]]`: who is notified of alarms, and how.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lettre::message::Mailbox;
use reqwest::Url;
use reqwest::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

use crate::credentials::{Credentials, SecretFormat};
use crate::duration::Span;
use crate::error::did_you_mean;
use crate::findings::Findings;
use crate::hours::{Hours, first_gap};
use crate::locator::Locator;
use crate::path_settings::{self, PathKind, PathSetting};
use crate::proxy;
use sensorctl_core::data::alarm::rule::NAME_BYTES_MAX;
use sensorctl_formats::body_template;

/// What `config show` prints in place of a secret.
const HIDDEN: &str = "(hidden)";
/// Maximum length of `node.public_url`. With a longer one, a message and its link would exceed some services' limits.
const PUBLIC_URL_BYTES_MAX: usize = 128;
const HEARTBEAT_MIN: Duration = Duration::from_secs(1);
const HEARTBEAT_MAX: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// An alarm receiver. Secrets are read from their files for each message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SendConfig {
    /// The name that `send` of an alarm uses.
    pub name: String,
    /// The service, if the receiver is not a plain webhook or a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Service>,
    /// A message is posted to this address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub webhook: String,
    /// A file that contains the webhook's address, instead of `webhook`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub webhook_file: String,
    /// A PEM file of CAs for verifying the server. Default: the system's trust store.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_file: String,
    /// The HTTP proxy through which its server is reached.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub proxy: String,
    /// How long one attempt may take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// A program that gets each message on its standard input, instead of a webhook.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// A file with a bearer token, or with the token of a Telegram bot.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_file: String,
    /// The id of a Telegram chat.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub chat: String,
    /// The body of a plain webhook, with `{{field}}` for the fields of a message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// The body for a resolved alarm, if different.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body_resolved: String,
    /// False to send no notifications for resolved alarms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub send_resolved: Option<bool>,
    /// Whether a plain webhook or a command gets messages that are due together as one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bundle: bool,
    /// The mail server: `smtps://HOST`, `smtp://HOST` for STARTTLS, or `smtp+plain://HOST` without TLS.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// The sender and the recipients of mail.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// The login at the mail server or the webhook.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password_file: String,
    /// The receiver gets new alarms only in these hours, on these days, in this time zone.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hours: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub days: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// The time of day of the test message, sent on the receiver's days.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub test_at: String,
    /// Instead of alarms, it gets a request at this interval while alarms are being evaluated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Span>,
    /// Headers of each request, and those whose values are in files.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub header_files: BTreeMap<String, String>,
}

/// A service whose format is built in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    Ntfy,
    Slack,
    Discord,
    Telegram,
    Teams,
    Email,
    PagerDuty,
    Alertmanager,
}

impl SendConfig {
    pub fn credentials(&self) -> Credentials<'_> {
        let Self { user, password_file, token_file, ca_file, .. } = self;
        Credentials { user, password_file, token_file, ca_file, format: SecretFormat::NonEmpty }
    }

    pub(crate) fn paths(&mut self) -> Vec<PathSetting<'_>> {
        let secret = |key, file| PathSetting::new(key, PathKind::ReceiverSecret, file);
        let mut settings = vec![
            PathSetting::new("ca_file", PathKind::Authorities, &mut self.ca_file),
            secret("webhook_file", &mut self.webhook_file),
            secret("token_file", &mut self.token_file),
            secret("password_file", &mut self.password_file),
        ];
        settings.extend(self.header_files.iter_mut().map(|(name, file)| secret("header_files", file).item(name)));
        let program = self.command.first_mut();
        settings.extend(program.map(|name| PathSetting::new("command", PathKind::ReceiverProgram, name).item(0)));
        settings
    }

    /// The hours in which the receiver gets new alarms; `None` if it always does.
    pub fn active_hours(&self) -> Option<Hours> {
        let is_limited = !self.hours.is_empty() || !self.days.is_empty();
        is_limited.then(|| Hours::parse(&self.hours, &self.days, &self.time_zone).ok()).flatten()
    }

    /// The minute in which the receiver gets its test message, if one is configured.
    pub fn test_minute(&self) -> Option<Hours> {
        Hours::parse("", &self.days, &self.time_zone).ok()?.minute_at(&self.test_at)
    }

    /// Whether a file with this receiver would be accepted. No file that it names is opened.
    pub fn is_valid(&self) -> bool {
        let mut findings = Findings::new(Locator::new("", ""));
        check(std::slice::from_ref(self), &mut findings);
        findings.finish().is_ok()
    }

    pub fn attempt_timeout(&self) -> Duration {
        self.timeout.map_or(TIMEOUT_DEFAULT, |timeout| timeout.0)
    }

    /// Redacts possible secrets: header values, and everything in a URL except the server.
    pub(crate) fn without_secrets(mut self) -> Self {
        if let Ok(url) = self.webhook.parse::<Url>() {
            let server = url.origin().ascii_serialization();
            if url.as_str().trim_end_matches('/') != server {
                self.webhook = format!("{server}/{HIDDEN}");
            }
        }
        self.proxy = proxy::without_login(&self.proxy);

        for (name, value) in &mut self.headers {
            if !name.eq_ignore_ascii_case("content-type") {
                HIDDEN.clone_into(value);
            }
        }
        self
    }

    /// The settings that are set, except those common to all receivers.
    fn given(&self) -> impl Iterator<Item = String> {
        let table = toml::Table::try_from(self).unwrap_or_default();
        table.into_iter().map(|(key, _)| key).filter(|key| !["name", "kind", "timeout"].contains(&key.as_str()))
    }

    /// The name of the receiver's kind, and the settings that this kind allows.
    fn allowed(&self) -> (&'static str, Vec<&'static str>) {
        const WEB: &[&str] = &[
            "webhook",
            "webhook_file",
            "ca_file",
            "token_file",
            "user",
            "password_file",
            "headers",
            "header_files",
            "proxy",
        ];
        const SCHEDULE: &[&str] = &["hours", "days", "time_zone", "test_at", "send_resolved"];

        let (what, keys): (_, &[&[&str]]) = match self.kind {
            Some(Service::Email) => {
                ("e-mail", &[SCHEDULE, &["server", "from", "to", "user", "password_file", "ca_file"]])
            }
            Some(Service::Telegram) => {
                ("Telegram", &[SCHEDULE, &["webhook", "ca_file", "token_file", "chat", "proxy"]])
            }
            Some(Service::PagerDuty) => ("PagerDuty", &[SCHEDULE, &["webhook", "ca_file", "token_file", "proxy"]]),
            Some(_) => ("this service", &[WEB, SCHEDULE]),
            None if self.heartbeat.is_some() => ("a heartbeat", &[WEB, &["heartbeat"]]),
            None if !self.command.is_empty() => ("a command", &[SCHEDULE, &["command", "bundle"]]),
            None => ("a plain webhook", &[WEB, SCHEDULE, &["body", "body_resolved", "bundle"]]),
        };
        (what, keys.concat())
    }
}

/// The names of the receivers that get alarms: all but heartbeats.
pub fn alarm_names(sends: &[SendConfig]) -> BTreeSet<String> {
    sends.iter().filter(|send| send.heartbeat.is_none()).map(|send| send.name.clone()).collect()
}

/// Whether an address is one that messages can be posted to.
pub fn is_web_address(text: &str) -> bool {
    text.parse().is_ok_and(|url: Url| matches!(url.scheme(), "http" | "https") && url.has_host())
}

#[derive(Debug, thiserror::Error)]
#[error("must be like https://sensors.example.org, without login or query, in at most {PUBLIC_URL_BYTES_MAX} bytes")]
pub(crate) struct InvalidPublicUrl;

/// Reads `node.public_url`, for the links in notifications. The result ends with a slash.
pub(crate) fn public_url(text: &str) -> Result<Option<Url>, InvalidPublicUrl> {
    if text.is_empty() {
        return Ok(None);
    }
    let is_plain = is_web_address(text) && !text.contains(['?', '#', '@', '&']);
    match format!("{}/", text.trim_end_matches('/')).parse::<Url>() {
        Ok(url) if is_plain && url.as_str().len() <= PUBLIC_URL_BYTES_MAX => Ok(Some(url)),
        _ => Err(InvalidPublicUrl),
    }
}

/// Validates all receivers.
pub(crate) fn check(sends: &[SendConfig], f: &mut Findings<'_>) {
    let mut names = BTreeSet::new();
    for (index, send) in sends.iter().enumerate() {
        let index = index.to_string();
        let mut add = |key: &str, why: &str| f.add(&["send", &index, key], why);

        match send.name.trim() {
            "" => add("name", "is missing; alarms refer to receivers by name"),
            name if name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) => {
                add("name", "is too long, or more than one line");
            }
            _ if !names.insert(send.name.clone()) => add("name", "appears twice; give each a name of its own"),
            _ => {}
        }

        let (what, allowed) = send.allowed();
        for key in send.given().filter(|key| !allowed.contains(&key.as_str())) {
            match key.as_str() {
                "webhook" if send.kind.is_none() => {
                    add("command", "conflicts with webhook; write two entries with a name each");
                }
                "ca_file" => add("ca_file", "requires a webhook that begins with https://"),
                _ => add(&key, &format!("is not for {what}; leave it out, or write another kind")),
            }
        }

        match (send.kind, send.command.first()) {
            (Some(Service::Email), _) => check_mail(send, &mut add),
            (None, Some(program)) if program.is_empty() => {
                add("command", "begins with an empty word; write the program first");
            }
            (None, Some(_)) => {}
            _ => check_web(send, &mut add),
        }
        if let Some((key, why)) = send.credentials().check_pair() {
            add(key, &why);
        }

        if let Err((key, why)) = Hours::parse(&send.hours, &send.days, &send.time_zone) {
            add(key, &why);
        } else if !send.test_at.is_empty() && send.test_minute().is_none() {
            add("test_at", "is not a time of day; write one like \"09:00\"");
        }
        if !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&send.attempt_timeout()) {
            add("timeout", &format!("must be between {} and {}", Span(TIMEOUT_MIN), Span(TIMEOUT_MAX)));
        }
    }
}

fn check_web(send: &SendConfig, add: &mut impl FnMut(&str, &str)) {
    let is_telegram = send.kind == Some(Service::Telegram);
    let is_pagerduty = send.kind == Some(Service::PagerDuty);

    match (send.webhook.as_str(), send.webhook_file.as_str()) {
        ("", "") if !is_telegram && !is_pagerduty => {
            add("webhook", "is missing; write an address, a webhook_file, or a command")
        }
        ("", _) => {}
        (url, "") if !is_web_address(url) => {
            add("webhook", "is not a valid address; write http://HOST/PATH or https://HOST/PATH")
        }
        (url, "") => {
            let has_tls = url.parse().is_ok_and(|url: Url| url.scheme() == "https");
            if let Some((key, why)) = send.credentials().check_tls(has_tls, "webhook", "https") {
                add(key, &why);
            }
        }
        _ => add("webhook_file", "conflicts with webhook; write one of them"),
    }

    for (key, setting) in [("token_file", &send.token_file), ("chat", &send.chat)] {
        if is_telegram && setting.is_empty() {
            add(key, "is missing; Telegram needs the bot's token in a token_file, and the id of a chat");
        }
    }

    for (key, headers) in [("headers", &send.headers), ("header_files", &send.header_files)] {
        for (name, value) in headers {
            // The values of `header_files` are paths.
            let has_bad_value = key == "headers" && value.parse::<HeaderValue>().is_err();
            if name.parse::<HeaderName>().is_err() || has_bad_value {
                add(key, &format!("has {name:?}, whose name or value cannot be sent as a header"));
            }
        }
    }

    for (key, body) in [("body", &send.body), ("body_resolved", &send.body_resolved)] {
        if let Err(why) = body_template::check(body) {
            add(key, &why.to_string());
        }
        if body_template::has_token(body) && send.token_file.is_empty() {
            add(key, "has {{token}}, which needs a token_file");
        }
    }
    if send.body.is_empty() && !send.body_resolved.is_empty() {
        add("body_resolved", "requires `body`, the template for active alarms");
    }

    if is_pagerduty && send.token_file.is_empty() {
        add("token_file", "is missing; PagerDuty needs the integration key of a service in a file");
    }
    if send.kind == Some(Service::Alertmanager) && send.send_resolved == Some(false) {
        add("send_resolved", "would leave alerts firing in Alertmanager; set it on the receivers there");
    }

    if let Err(why) = proxy::check(&send.proxy) {
        add("proxy", &why.to_string());
    }
    if send.heartbeat.is_some_and(|every| !(HEARTBEAT_MIN..=HEARTBEAT_MAX).contains(&every.0)) {
        add("heartbeat", &format!("must be between {} and {}", Span(HEARTBEAT_MIN), Span(HEARTBEAT_MAX)));
    }
}

fn check_mail(send: &SendConfig, add: &mut impl FnMut(&str, &str)) {
    let server = send.server.parse::<Url>().ok().filter(Url::has_host);
    match server.as_ref().map(|url| (url.scheme(), url.username().is_empty() && url.password().is_none())) {
        Some((_, false)) => add("server", "has a login in it; write user and password_file"),
        Some(("smtp+plain", _)) if !send.user.is_empty() => {
            add("server", "has no TLS, and the password would be sent in the clear; write smtp:// or smtps://");
        }
        Some(("smtp" | "smtps" | "smtp+plain", _)) => {}
        _ => add("server", "must be smtps://HOST, smtp://HOST for STARTTLS, or smtp+plain://HOST without TLS"),
    }
    if send.from.parse::<Mailbox>().is_err() {
        add("from", "must be an e-mail address, such as \"sensors@example.org\"; a domain cannot have _ or +");
    }
    if send.to.is_empty() || send.to.iter().any(|to| to.parse::<Mailbox>().is_err()) {
        add("to", "must be a list of e-mail addresses, such as [\"duty@example.org\"]; a domain cannot have _ or +");
    }
}

/// Warns of missing programs and files of validated receivers. The gateway still starts.
pub(crate) fn warn(sends: &[SendConfig], f: &mut Findings<'_>) {
    for (index, send) in sends.iter().enumerate() {
        let index = index.to_string();
        if let Some(program) = send.command.first().filter(|name| path_settings::program(name).is_none()) {
            f.warn(
                &["send", &index, "command"],
                format!("begins with {program:?}, and there is no such program, or it is not executable"),
            );
        }
        let single = [
            ("webhook_file", &send.webhook_file),
            ("token_file", &send.token_file),
            ("password_file", &send.password_file),
        ];
        let files = single.into_iter().chain(send.header_files.values().map(|file| ("header_files", file)));
        for (key, file) in files.filter(|(_, file)| !file.is_empty()) {
            match SecretFormat::NonEmpty.read(file) {
                Err(why) => f.warn(&["send", &index, key], format!("is unusable: {why}")),
                Ok(url) if key == "webhook_file" && !is_web_address(&url) => {
                    f.warn(&["send", &index, key], "holds no address; write https://HOST/PATH into it");
                }
                Ok(_) => {}
            }
        }
    }
}

/// Why an alarm that names this receiver may reach nobody.
pub(crate) fn unknown(name: &str, sends: &[SendConfig]) -> Option<String> {
    let known: Vec<&str> =
        sends.iter().filter(|send| send.heartbeat.is_none()).map(|send| send.name.as_str()).collect();
    (!known.contains(&name)).then(|| {
        let hint = did_you_mean(name, &known);
        format!(
            "names {name:?}, which is not a receiver in this file: nobody is notified unless another gateway has it{hint}"
        )
    })
}

/// A time of the week at which none of the named receivers gets alarms. An empty list means all receivers.
pub(crate) fn time_without(names: &[String], sends: &[SendConfig]) -> Option<String> {
    let receivers = sends.iter().filter(|send| send.heartbeat.is_none());
    let matching = receivers.filter(|send| names.is_empty() || names.contains(&send.name));
    let hours: Vec<Hours> = matching.map(SendConfig::active_hours).collect::<Option<_>>()?;
    first_gap(&hours, jiff::Timestamp::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(text: &str) -> SendConfig {
        toml::from_str(&format!("name = 'n'\n{text}")).unwrap()
    }

    #[test]
    fn each_kind_of_receiver_takes_its_own_settings_and_needs_them() {
        let mail = "kind = 'email'\nfrom = 'a@example.org'\nto = ['b@example.org']\n";
        let cases = [
            ("kind = 'slack'\nwebhook_file = 'slack'".to_owned(), ""),
            ("kind = 'slack'\nwebhook = 'https://h/x'\nbody = 'x'".to_owned(), "body"),
            ("kind = 'telegram'\nchat = '1'".to_owned(), "token_file"),
            ("webhook = 'http://h'\nbody = '{{txet}}'".to_owned(), "body"),
            ("webhook = 'http://h'\nheaders = { 'a b' = 'c' }".to_owned(), "headers"),
            ("webhook = 'http://h'\nheartbeat = '0s'".to_owned(), "heartbeat"),
            ("kind = 'pagerduty'".to_owned(), "token_file"),
            ("webhook = 'http://h'\nproxy = 'h:3128'".to_owned(), "proxy"),
            ("webhook = 'http://h'\nbody_resolved = 'x'".to_owned(), "body_resolved"),
            ("command = ['sh']\ntimeout = '0s'".to_owned(), "timeout"),
            ("command = ['sh']\ntimeout = '5m'\ntest_at = '9'".to_owned(), "test_at"),
            (format!("{mail}server = 'smtps://h'"), ""),
            (format!("{mail}server = 'smtps://u:p@h'"), "server"),
            (format!("{mail}server = 'smtp+plain://h'\nuser = 'u'\npassword_file = 'p'"), "server"),
        ];
        for (text, expected) in cases {
            let wrong = Findings::settings_of(|f| check(&[send(&text)], f)).concat().replace("send.", "");
            assert_eq!(wrong, expected, "{text}");
        }
    }

    #[test]
    fn missing_programs_files_and_names_cause_warnings() {
        let sends =
            [send("command = ['/no/such/ring']"), send("command = ['sh']"), send("token_file = '/no/such/token'")];
        assert_eq!(Findings::settings_of(|f| warn(&sends, f)), ["send.command", "send.token_file"]);
        assert!(unknown("m", &sends).is_some() && unknown("n", &sends).is_none());
    }

    #[test]
    fn displayed_settings_contain_no_secret() {
        let rendered =
            send("webhook = 'https://u:secret@h:8/secret?t=secret'\nheaders = { x-key = 'secret' }").without_secrets();
        assert_eq!((rendered.webhook.as_str(), rendered.headers["x-key"].as_str()), ("https://h:8/(hidden)", HIDDEN));
    }
}
