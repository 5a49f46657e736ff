//! What a message about an alarm says: its fields, and all of it in a sentence.

use serde::Serialize;
use serde_json::{Value, json};

use crate::alarms::Names;
use crate::api::rfc3339;
use sensorctl_core::alarm::about::{About, Cause, Sight};
use sensorctl_core::alarm::judge::{Alarm, Ending, State};
use sensorctl_core::alarm::post::Notification;
use sensorctl_core::alarm::rule::Severity;

const SCHEMA: &str = "sensorctl/alarm/v1";

/// One message, ready for any receiver.
#[derive(Clone, Debug)]
pub(super) struct Message {
    /// The sentence: one line of plain text.
    pub text: String,
    pub rule: String,
    pub severity: Severity,
    pub is_over: bool,
    /// What plain webhooks and commands get.
    pub fields: Value,
}

/// Fields are added and never taken away.
#[derive(Serialize)]
struct Fields<'a> {
    schema: &'static str,
    /// What commands call it. An alarm that no document knows has no id and no number.
    id: Option<&'a str>,
    number: Option<u64>,
    /// Whether the region has no leader, so that other gateways may see it differently.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
    /// Counts the messages of one alarm, from 1. One that comes twice has the same count.
    message: u64,
    name: &'a str,
    state: State,
    severity: Severity,
    /// Why it is over, if not because all is well.
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<Ending>,
    text: &'a str,
    region: &'a str,
    /// What people call the region, and the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    region_label: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    #[serde(flatten)]
    about: &'a About,
    cause: Option<Cause>,
    value: Option<f64>,
    sigma: Option<f64>,
    unit: Option<String>,
    limit: Option<f64>,
    since: String,
    rang: Option<String>,
    over: Option<String>,
    page: Option<&'a str>,
}

impl Message {
    pub fn of(notification: &Notification, names: &Names, page: Option<&str>) -> Self {
        let (alarm, sight) = (&notification.alarm, &notification.alarm.sight);
        let id = (!notification.id.is_empty()).then_some(notification.id.as_str());
        let region = notification.region.as_ref().map_or(names.own_region(), |region| region.as_str());
        let text = sentence(&notification.id, region, alarm, names);
        let text = if notification.unconfirmed { format!("unconfirmed: {text}") } else { text };
        let severity = alarm.severity.unwrap_or_default();
        let fields = Fields {
            schema: SCHEMA,
            id,
            number: alarm.number.filter(|_| id.is_some()),
            unconfirmed: notification.unconfirmed,
            message: alarm.news,
            name: &alarm.rule,
            state: alarm.state,
            severity,
            ended: alarm.ended,
            text: &text,
            region,
            region_label: names.region(region),
            label: names.group(region, &alarm.about),
            about: &alarm.about,
            cause: sight.cause,
            value: sight.value,
            sigma: sight.sigma,
            unit: sight.unit.as_deref().map(one_line),
            limit: sight.limit,
            since: rfc3339(alarm.since),
            rang: alarm.rang.map(rfc3339),
            over: alarm.over.map(rfc3339),
            page,
        };
        let fields = serde_json::to_value(fields).expect("a message is JSON");
        Self { text, rule: alarm.rule.clone(), severity, is_over: alarm.state == State::Over, fields }
    }

    /// A message that shows whether a receiver works. Its state is neither `ringing` nor `over`.
    pub fn test(receiver: &str, gateway: &str, region: &str, page: Option<&str>) -> Self {
        let text = one_line(&format!("test: {gateway} can send alarms to {receiver}"));
        let severity = Severity::default();
        let fields = json!({
            "schema": SCHEMA, "id": null, "number": null, "message": 1, "name": "test", "state": "test",
            "severity": severity, "text": text, "region": region, "gateway": gateway, "page": page,
        });
        Self { text, rule: "test".into(), severity, is_over: false, fields }
    }
}

/// `alarm 17 rings: cold store too warm, hamburg cold-store temp, 5.31 °C above 5`.
pub fn sentence(id: &str, region: &str, alarm: &Alarm, names: &Names) -> String {
    let id = if id.is_empty() { String::new() } else { format!(" {id}") };
    let severity = alarm.severity.map(|severity| format!(" ({})", severity.as_str())).unwrap_or_default();
    let (verb, before_value) = match (alarm.state, alarm.ended) {
        (State::Over, None) => ("is over".to_owned(), ""),
        (State::Over, Some(Ending::RuleRemoved)) => {
            ("is no longer watched, since its rule was removed".to_owned(), "last ")
        }
        (State::Over, Some(_)) => ("is no longer watched, since its subject is gone".to_owned(), "last "),
        _ => (format!("rings{severity}"), ""),
    };
    let because = because(&alarm.sight).map(|words| format!(", {before_value}{words}")).unwrap_or_default();
    one_line(&format!("alarm{id} {verb}: {}, {}{because}", alarm.rule, names.place(region, &alarm.about)))
}

/// What is known: `5.31 °C above 5`.
fn because(sight: &Sight) -> Option<String> {
    // Devices choose units, and a plain webhook may lead to a chat that reads `<…>` as a mention or a link.
    let unit =
        sight.unit.iter().map(|unit| format!(" {}", unit.replace('<', "‹").replace('>', "›"))).collect::<String>();
    let value = sight.value.map(|value| format!("{}{unit}", number(value, sight.limit)));
    let limit = sight.limit.map(|limit| format!(" {limit}")).unwrap_or_default();
    let cause = sight.cause.map(|cause| format!("{}{limit}", cause.as_str()));
    value.into_iter().chain(cause).reduce(|value, cause| format!("{value} {cause}"))
}

/// A value with three decimals or three digits, and with more if it would not stay on its side of the limit.
fn number(value: f64, limit: Option<f64>) -> String {
    let magnitude = if value == 0.0 { 0 } else { value.abs().log10().floor() as i32 };
    let rounded = ((magnitude + 3).clamp(2, 16)..=16)
        .filter_map(|decimals| format!("{value:.*e}", decimals as usize).parse::<f64>().ok());
    let mut sound =
        rounded.filter(|rounded| limit.is_none_or(|limit| rounded.total_cmp(&limit) == value.total_cmp(&limit)));
    let shown = sound.next().unwrap_or(value);
    if (-7..16).contains(&magnitude) { shown.to_string() } else { format!("{shown:e}") }
}

/// A text without line breaks, terminal codes, and marks that turn the direction of writing.
pub(super) fn one_line(text: &str) -> String {
    text.replace(|c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'), " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_never_rounded_to_nothing_or_to_its_limit() {
        let cases = [
            (5.314_159, 5.0, "5.314"),
            (0.000_421_7, 0.0001, "0.000422"),
            (5.000_04, 5.0, "5.00004"),
            (-1_234.567_89, 0.0, "-1234.568"),
            (1e300, 0.0, "1e300"),
            (0.0, 1.0, "0"),
        ];
        for (value, limit, expected) in cases {
            assert_eq!(number(value, Some(limit)), expected);
        }
    }

    #[test]
    fn a_sentence_is_one_line_and_a_removed_rule_is_no_all_clear() {
        let unit = Some("C\r\n<!channel>\u{1b}".into());
        let sight = Sight { value: Some(30.0), unit, cause: Some(Cause::Above), limit: Some(5.0), ..Sight::default() };
        let ended = Some(Ending::RuleRemoved);
        let alarm = Alarm { rule: "warm".into(), state: State::Over, sight, ended, ..Alarm::default() };
        assert_eq!(
            sentence("1", "main", &alarm, &Names::default()),
            "alarm 1 is no longer watched, since its rule was removed: warm, main, last 30 C  ‹!channel›  above 5"
        );
    }
}
