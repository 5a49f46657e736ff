//! The body of a request in the format of each service.
//!
//! Invariant: names and units are plain text in each: no markup, mention or link is made of them.

use serde_json::{Value, json};

use crate::alarms::message::Message;
use crate::config::SendConfig;
use crate::config::receivers::Service;
use crate::formats::body_template;
use sensorctl_core::alarm::rule::Severity;

const JSON: &str = "application/json";
/// A longer sentence is cut, so that it fits each service after escaping.
const LINE_BYTES_MAX: usize = 780;
/// Discord's flag that shows no previews of links.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

/// What is posted.
pub(super) struct Body {
    pub text: String,
    /// The content type, and what else the service reads from headers.
    pub headers: Vec<(&'static str, &'static str)>,
}

/// The body with these messages. `token` is for a template that names it.
pub(super) fn body(send: &SendConfig, messages: &[&Message], token: Option<&str>) -> Body {
    let lines: Vec<String> = messages.iter().map(|message| line(send.kind, message)).collect();
    let text = lines.join("\n");
    let json = match send.kind {
        Some(Service::Ntfy) => {
            return Body {
                text,
                headers: vec![("content-type", "text/plain; charset=utf-8"), ("priority", priority(messages))],
            };
        }
        Some(Service::Slack) => json!({ "text": text, "mrkdwn": false, "unfurl_links": false }),
        Some(Service::Discord) => {
            json!({ "content": text, "allowed_mentions": { "parse": [] }, "flags": SUPPRESS_EMBEDS })
        }
        // Without `parse_mode` it reads no markup.
        Some(Service::Telegram) => {
            json!({ "chat_id": send.chat, "text": text, "link_preview_options": { "is_disabled": true } })
        }
        Some(Service::Teams) => card(&lines),
        Some(Service::Email) | None if send.body.is_empty() => fields(send, messages),
        Some(Service::Email) | None => {
            let mut fields = messages[0].fields.clone();
            (fields["text"], fields["token"]) = (text.into(), token.into());
            let given = send.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
            let text = body_template::fill(&send.body, &fields, given.map_or(JSON, |(_, value)| value));
            return Body { text, headers: vec![("content-type", JSON)] };
        }
    };
    Body { text: json.to_string(), headers: vec![("content-type", JSON)] }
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

/// The sentence of a message, escaped for a service.
pub(super) fn line(service: Option<Service>, message: &Message) -> String {
    let text: String = message.text.char_indices().take_while(|(at, _)| *at < LINE_BYTES_MAX).map(|(_, c)| c).collect();
    match service {
        Some(Service::Slack) => text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        Some(Service::Discord) => {
            text.chars().flat_map(|c| "\\*_~`|<>[]@".contains(c).then_some('\\').into_iter().chain([c])).collect()
        }
        _ => text,
    }
}

/// The priority of ntfy, from 1 to 5, of the most urgent message that rings.
fn priority(messages: &[&Message]) -> &'static str {
    match messages.iter().filter(|message| !message.is_over).map(|message| message.severity).max() {
        Some(Severity::Critical) => "5",
        Some(Severity::Warning) => "4",
        Some(Severity::Info) | None => "3",
    }
}

/// An Adaptive Card for a workflow of Teams. A `TextRun` reads no Markdown, unlike a `TextBlock`.
fn card(lines: &[String]) -> Value {
    let block = |line| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line }] });
    let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": lines.iter().map(block).collect::<Vec<_>>() });
    json!({
        "type": "message",
        "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card }],
    })
}
