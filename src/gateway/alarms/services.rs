//! The body of a request in the format of each service.
//!
//! Invariant: names and units stay plain text in every format, and never become markup, mentions or links.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::alarms::incidents::{self, LabelledAlerts};
use crate::alarms::message::{Kind, Message};
use sensorctl_config::SendConfig;
use sensorctl_config::receivers::Service;
use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_formats::body_template;

const JSON: &str = "application/json";
/// A longer sentence is cut, so that it fits each service after escaping.
const LINE_BYTES_MAX: usize = 780;
const TITLE_CHARS_MAX: usize = 200;
/// Discord's flag that shows no previews of links.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

/// What is posted.
pub(super) struct Body {
    pub text: String,
    /// The content type, and what else the service reads from headers.
    pub headers: Vec<(&'static str, String)>,
}

impl Body {
    fn json(text: String) -> Self {
        Self { text, headers: vec![("content-type", JSON.to_owned())] }
    }
}

/// The body with these messages. `token` is for a template that names it.
pub(super) fn body(send: &SendConfig, messages: &[&Message], token: Option<&str>, alerts: &LabelledAlerts) -> Body {
    let lines: Vec<String> = messages.iter().map(|message| line(send.kind, message)).collect();
    let text = lines.join("\n");

    let json = match send.kind {
        Some(Service::Ntfy) => return Body { text, headers: ntfy_headers(messages) },
        Some(Service::PagerDuty) => incidents::pagerduty(messages[0], token),
        Some(Service::Alertmanager) => {
            messages.iter().flat_map(|message| incidents::alertmanager(message, alerts)).collect()
        }
        Some(Service::Slack) => json!({ "text": text, "mrkdwn": false, "unfurl_links": false }),
        Some(Service::Discord) => {
            json!({ "content": text, "allowed_mentions": { "parse": [] }, "flags": SUPPRESS_EMBEDS })
        }
        // Without `parse_mode`, Telegram interprets no markup.
        Some(Service::Telegram) => {
            json!({ "chat_id": send.chat, "text": text, "link_preview_options": { "is_disabled": true } })
        }
        Some(Service::Teams) => card(messages),
        Some(Service::Email) | None if send.body.is_empty() => fields(send, messages),
        Some(Service::Email) | None => return Body::json(fill_template(send, messages[0], text, token)),
    };
    Body::json(json.to_string())
}

/// The receiver's own body, with the fields of the `first` message and the `text` of all.
fn fill_template(send: &SendConfig, first: &Message, text: String, token: Option<&str>) -> String {
    let mut fields = first.fields.clone();
    fields["text"] = text.into();
    fields["token"] = token.into();

    let is_resolved = first.kind == Kind::Resolved && !send.body_resolved.is_empty();
    let template = if is_resolved { &send.body_resolved } else { &send.body };
    let content_type = send.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    body_template::fill(template, &fields, content_type.map_or(JSON, |(_, value)| value))
}

/// What a plain webhook or a command gets.
pub(super) fn fields(send: &SendConfig, messages: &[&Message]) -> Value {
    if !send.bundle {
        return messages[0].fields.clone();
    }
    let (texts, alarms): (Vec<_>, Vec<_>) =
        messages.iter().map(|message| (message.text.as_str(), &message.fields)).unzip();
    json!({ "schema": "sensorctl/alarm-bundle/v1", "text": texts.join("\n"), "alarms": alarms })
}

/// The sentence of a message, escaped for a service, with its time and link. Templates have fields for those.
pub(super) fn line(service: Option<Service>, message: &Message) -> String {
    let text: String = message.text.char_indices().take_while(|(at, _)| *at < LINE_BYTES_MAX).map(|(_, c)| c).collect();
    let text = match service {
        None => return text,
        Some(Service::Slack) => text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        Some(Service::Discord) => {
            text.chars().flat_map(|c| "\\*_~`|<>[]@".contains(c).then_some('\\').into_iter().chain([c])).collect()
        }
        _ => text,
    };
    match &message.link {
        Some(link) => format!("{text}, {}\n{}: {link}", message.when, message.link_label()),
        None => format!("{text}, {}", message.when),
    }
}

/// `first`, and how many other messages come with it.
pub(super) fn and_more(first: &str, messages: &[&Message]) -> String {
    match messages.len() {
        1 => first.to_owned(),
        count => format!("{first} (and {} more)", count - 1),
    }
}

fn ntfy_headers(messages: &[&Message]) -> Vec<(&'static str, String)> {
    let mut title = and_more(&messages[0].title.chars().take(TITLE_CHARS_MAX).collect::<String>(), messages);
    if !title.is_ascii() || title.contains("=?") {
        // ntfy decodes headers by RFC 2047.
        title = format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(title));
    }
    let mut headers = vec![
        ("content-type", "text/plain; charset=utf-8".to_owned()),
        ("priority", priority(messages).to_owned()),
        ("title", title),
    ];
    if let [Message { link: Some(link), .. }] = messages {
        headers.push(("click", link.clone()));
    }
    headers
}

/// The ntfy priority, from 1 to 5, of the most urgent firing message.
fn priority(messages: &[&Message]) -> &'static str {
    match messages.iter().filter(|message| message.kind != Kind::Resolved).map(|message| message.severity).max() {
        Some(Severity::Critical) => "5",
        Some(Severity::Warning) => "4",
        Some(Severity::Info) | None => "3",
    }
}

/// An Adaptive Card for a workflow of Teams. A `TextRun` reads no Markdown, unlike a `TextBlock`.
fn card(messages: &[&Message]) -> Value {
    let blocks: Vec<_> = messages.iter().copied().map(card_block).collect();
    let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": blocks });
    json!({
        "type": "message",
        "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card }],
    })
}

fn card_block(message: &Message) -> Value {
    let mut runs = vec![json!({ "type": "TextRun", "text": format!("{}, {}", line(None, message), message.when) })];
    if let Some(link) = &message.link {
        let open = json!({ "type": "Action.OpenUrl", "url": link });
        runs.push(json!({ "type": "TextRun", "text": format!(" {}", message.link_label()), "selectAction": open }));
    }
    json!({ "type": "RichTextBlock", "inlines": runs })
}
