//! The formats of services that keep an incident from its trigger until it is resolved.
//!
//! Sources: PagerDuty's Events API v2, "Send an Alert Event"; Alertmanager's Alerts API, version 2.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::alarms::message::{Kind, Message};

/// PagerDuty's limit for a summary, in characters.
const SUMMARY_CHARS_MAX: usize = 1024;
/// Alertmanager resolves an alert at its `endsAt`. That must not happen because the gateways have gone silent.
const FIRING_FOR: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The lifetime of an alert that may not be followed by a resolution. Alertmanager keeps a later end that it knows.
const SINGLE_FOR: SignedDuration = SignedDuration::from_mins(15);
/// How far this clock may be ahead of Alertmanager's. An end that is in its future resolves nothing: it keeps the later
/// end that it knows.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);
/// Alarms whose labels are remembered.
const LABELLED_MAX: usize = 100_000;

/// An event for the service that has `routing_key`.
pub(super) fn pagerduty(message: &Message, routing_key: Option<&str>) -> Value {
    let mut event = json!({ "routing_key": routing_key, "dedup_key": message.key, "event_action": "resolve" });
    if message.kind == Kind::Resolved {
        return event;
    }

    let fields = &message.fields;
    let source =
        ["sensor", "gateway", "other_region", "group", "region"].into_iter().find_map(|key| fields[key].as_str());
    event["event_action"] = "trigger".into();
    event["client"] = "sensorctl".into();
    event["payload"] = json!({
        "summary": message.text.chars().take(SUMMARY_CHARS_MAX).collect::<String>(),
        "source": source,
        "severity": message.severity,
        "timestamp": fields["time"],
        "group": fields["region"],
        "class": message.rule,
        "custom_details": fields,
    });
    if let Some(link) = &message.link {
        event["links"] = json!([{ "href": link, "text": message.link_label() }]);
    }
    event
}

/// The alerts for a message. A crossed limit has the label `cause`, so that it notifies although a missing value has just
/// done so. Its end is also sent without the label, unless `alerts` rules out that such an alert fires.
pub(super) fn alertmanager(message: &Message, alerts: &LabelledAlerts) -> Vec<Value> {
    let is_only_labelled = alerts.record(message);
    let plain = alert(message);
    if message.fields["limit"].is_null() {
        return vec![plain];
    }

    let mut labelled = plain.clone();
    labelled["labels"]["cause"] = "limit".into();
    if message.kind == Kind::Resolved && !is_only_labelled { vec![labelled, plain] } else { vec![labelled] }
}

/// The keys of the alarms that this gateway has sent to a receiver from their first message on, and always with the
/// label `cause`. Any other alarm may fire without it: versions up to 0.1.1 sent none.
#[derive(Default)]
pub(super) struct LabelledAlerts(Mutex<BTreeSet<String>>);

impl LabelledAlerts {
    /// Takes note of a message, and returns whether its alarm was among these.
    fn record(&self, message: &Message) -> bool {
        let mut keys = self.0.lock();
        if message.kind == Kind::Resolved || message.fields["limit"].is_null() {
            return keys.remove(&message.key);
        }

        let is_first = message.kind == Kind::Firing && message.fields["message"].as_u64() <= Some(1);
        if is_first {
            // Keys are left over if another gateway sends the end.
            if keys.len() >= LABELLED_MAX {
                keys.clear();
            }
            keys.insert(message.key.clone());
        }
        keys.contains(&message.key)
    }
}

/// One alert. Its labels identify it, so they hold nothing that changes while it fires.
fn alert(message: &Message) -> Value {
    let fields = &message.fields;
    let mut alert = json!({
        "labels": texts(fields, &["cluster", "region", "group", "quantity", "sensor", "gateway", "other_region", "severity", "key"]),
        "annotations": texts(fields, &["id", "cause", "value", "unit", "limit", "acknowledge"]),
    });
    alert["labels"]["alertname"] = message.rule.clone().into();
    alert["annotations"]["summary"] = message.title.clone().into();
    alert["annotations"]["description"] = format!("{}, {}", message.text, message.when).into();

    let since = fields["since"].as_str().and_then(|since| since.parse().ok());
    let (starts, ends) = lifetime(message.kind, since, Timestamp::now());
    alert["startsAt"] = starts.to_string().into();
    alert["endsAt"] = ends.to_string().into();

    if let Some(link) = &message.link {
        alert["generatorURL"] = link.clone().into();
    }
    alert
}

/// The start and the end of an alert whose condition began at `since`.
fn lifetime(kind: Kind, since: Option<Timestamp>, now: Timestamp) -> (Timestamp, Timestamp) {
    let ends = match kind {
        Kind::Firing => now + FIRING_FOR,
        Kind::Single | Kind::Refresh => now + SINGLE_FOR,
        Kind::Resolved => now - CLOCK_SKEW_MAX,
    };
    // Alertmanager rejects an alert that ends before it starts, as would a short alarm, or that of a site with a fast clock.
    let starts = since.unwrap_or(now).min(now).min(ends);
    (starts, ends)
}

/// The fields with these keys that are not null, each as a string.
fn texts(fields: &Value, keys: &[&str]) -> Map<String, Value> {
    let present = keys.iter().map(|key| (*key, &fields[*key])).filter(|(_, value)| !value.is_null());
    present
        .map(|(key, value)| (key.to_owned(), value.as_str().map_or_else(|| value.to_string(), str::to_owned).into()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_any_tolerated_clock_only_a_resolved_alert_has_ended_and_none_ends_before_it_starts() {
        let now: Timestamp = "2026-12-24T12:00:00Z".parse().unwrap();
        let after = |millis| now + SignedDuration::from_millis(millis);
        for kind in [Kind::Firing, Kind::Refresh, Kind::Single, Kind::Resolved] {
            for since in [None, Some(after(-3_600_000)), Some(after(-1000)), Some(after(3_600_000))] {
                let (starts, ends) = lifetime(kind, since, now);
                assert!(starts <= ends && starts <= now, "{kind:?} {since:?}");
                for their_now in [-300_000, -10, 0, 300_000].map(after) {
                    assert_eq!(ends <= their_now, kind == Kind::Resolved, "{kind:?} at {their_now}");
                }
            }
        }
        assert_eq!(lifetime(Kind::Resolved, Some(after(-3_600_000)), now).0, after(-3_600_000));
    }
}
