//! The content of an alarm message: its fields, and a one-sentence summary.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;
use serde_json::{Value, json};

use crate::alarms::Names;
use sensorctl_api::alarms::may_be_elsewhere;
use sensorctl_api::{Time, rfc3339};
use sensorctl_core::data::alarm::about::{About, Cause, Observation};
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_core::data::alarm::state::{Alarm, Ending, State};
use sensorctl_values::id::Hash;
use sensorctl_values::time::Wall;

const SCHEMA: &str = "sensorctl/alarm/v1";

/// One message, ready for any receiver.
#[derive(Clone, Debug)]
pub(super) struct Message {
    /// The sentence: one line of plain text.
    pub text: String,
    /// The beginning of the sentence: the rule, the place and the value. All of it if there is no value, or if it
    /// names a probe that is left out.
    pub title: String,
    /// When it happened, for people.
    pub when: String,
    /// The acknowledgement link, or else the web page's public address, if any.
    pub link: Option<String>,
    /// The same for all messages about one rule and subject.
    pub key: String,
    pub rule: String,
    pub severity: Severity,
    pub kind: Kind,
    /// What plain webhooks and commands get.
    pub fields: Value,
}

/// In the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Firing,
    /// A firing alarm that the receiver has got before, and may have forgotten.
    Refresh,
    /// A one-off message without a resolution: a past excursion, a stopping gateway, or a test.
    Single,
    /// The end of an alarm.
    Resolved,
}

/// What a message needs of the gateway that sends it, and of its receiver.
pub(super) struct Context<'a> {
    pub names: Names,
    pub page: Option<&'a str>,
    /// The web page's public URL, if any.
    pub public_page: Option<&'a str>,
    pub zone: TimeZone,
}

impl Context<'_> {
    fn clock(&self, time: Wall) -> String {
        let time = i64::try_from(time.as_millis()).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
        time.unwrap_or_default().to_zoned_datetime(self.zone.clone()).strftime("%Y-%m-%d %H:%M %Z").to_string()
    }
}

/// Fields are added and never taken away. The manual's reference is generated from their comments.
#[derive(Serialize)]
struct Fields<'a> {
    /// `sensorctl/alarm/v1`.
    schema: &'static str,
    /// The identifier to pass to `sensorctl alarms acknowledge`: the alarm's number, or `REGION:NUMBER` if there are
    /// several regions. Null for an alarm that is in no checkpoint.
    id: Option<&'a str>,
    /// The alarm's number in its region. Null if `id` is.
    number: Option<u64>,
    /// Present and true if the region has no leader, so that other gateways may see the alarm differently.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
    /// Sequence number within the alarm, from 1. A duplicate has the same number.
    message: u64,
    /// The name of the rule.
    name: &'a str,
    /// `ringing` or `over`; `test` for `sensorctl alarms test`.
    state: State,
    /// As in the rule.
    severity: Severity,
    /// Why the alarm ended, present only if `over` is not an all-clear: `rule-removed`, `gone` (its subject was
    /// removed, or it was acknowledged without a reliable value), `replaced` (by an alarm with another cause), or `past`
    /// (the alarm is about the past).
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<Ending>,
    /// The whole message as a sentence.
    text: &'a str,
    /// Names the rule and its subject.
    title: &'a str,
    /// The same in all messages about one rule and subject.
    key: &'a str,
    /// The name of the cluster.
    cluster: &'a str,
    /// The region that reports the alarm.
    region: &'a str,
    /// The display name of that region, if the gateway that sends has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    region_label: Option<&'a str>,
    /// The display name of the group, if the gateway that sends has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    /// The subject: `group` with `quantity`, `sensor`, `gateway`, or `other_region` for a lost region. A member of a
    /// group that has no value has `group`, `quantity` and `sensor`.
    #[serde(flatten)]
    about: &'a About,
    /// `above`, `below`, `silent`, `disagree`, `lost`, `unhealthy`, `cannot-tell` or `overflow`.
    cause: Option<Cause>,
    /// What was measured.
    value: Option<f64>,
    /// The standard uncertainty of the value.
    sigma: Option<f64>,
    /// The unit of the value.
    unit: Option<String>,
    /// The limit that was crossed.
    limit: Option<f64>,
    /// When the condition began.
    since: Time,
    /// When the alarm rang.
    rang: Option<Time>,
    /// When the alarm ended.
    over: Option<Time>,
    /// The address of the gateway's page.
    page: Option<&'a str>,
    /// When this message became due.
    time: Time,
    /// More about the cause, such as the problems of an unhealthy gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    /// The signed link that acknowledges the alarm.
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledge: Option<&'a str>,
}

/// Why a gateway cannot send alarms.
#[derive(Clone, Copy, Debug)]
pub(super) enum Failure {
    Stop,
    LostStore,
}

impl Message {
    /// `acknowledge` is the acknowledgement link.
    pub(super) fn of(notification: &Notification, context: &Context<'_>, acknowledge: Option<&str>) -> Self {
        let names = &context.names;
        let alarm = &notification.alarm;
        let observation = &notification.alarm.observation;
        let id = (!notification.id.is_empty()).then_some(notification.id.as_str());
        let region = notification.region.as_ref().map_or(names.own_region(), |region| region.as_str());

        let text = sentence(&notification.id, region, alarm, names);
        let text = if notification.unconfirmed { format!("{text}, unconfirmed") } else { text };
        let severity = alarm.severity.unwrap_or_default();
        let (kind, prefix) = kind_and_prefix(alarm);
        let place = if may_be_elsewhere(&notification.id, &alarm.about, observation.cause) {
            names.subject(region, &alarm.about)
        } else {
            names.place(region, &alarm.about)
        };
        let title = one_line(&format!("{prefix}{}, {place}", alarm.rule));

        let occasion = (kind == Kind::Single).then_some(alarm.since);
        let key = key_of(&json!([names.cluster(), region, alarm.rule, alarm.about.to_string(), occasion]));
        let time = if alarm.revision <= 1 { alarm.rang } else { alarm.revision_at };
        let fields = Fields {
            schema: SCHEMA,
            id,
            number: if id.is_some() { alarm.number } else { None },
            unconfirmed: notification.unconfirmed,
            message: alarm.revision,
            name: &alarm.rule,
            state: alarm.state,
            severity,
            ended: alarm.ended,
            text: &text,
            title: &title,
            key: &key,
            cluster: names.cluster(),
            region,
            region_label: names.region(region),
            label: names.group(region, &alarm.about),
            about: &alarm.about,
            cause: observation.cause,
            value: observation.value,
            sigma: observation.sigma,
            unit: observation.unit.as_deref().map(one_line),
            limit: observation.limit,
            since: rfc3339(alarm.since),
            rang: alarm.rang.map(rfc3339),
            over: alarm.ended_at.map(rfc3339),
            page: context.page,
            time: rfc3339(alarm.ended_at.or(time).unwrap_or(alarm.since)),
            detail: observation.detail.as_deref().map(one_line),
            acknowledge,
        };
        let fields = serde_json::to_value(fields).expect("a message is JSON");

        let when = match alarm.ended_at {
            Some(over) if observation.is_undated() => {
                format!("at some time between {} and {}", context.clock(alarm.since), context.clock(over))
            }
            Some(over) => format!("{} to {}", context.clock(alarm.since), context.clock(over)),
            None => format!("since {}", context.clock(alarm.since)),
        };
        let link = acknowledge.or(context.public_page).map(str::to_owned);
        // A good value alone would hide a probe that is left out, and its own age.
        let is_explained_by_value =
            observation.value.is_some() && observation.left_out().is_none() && age_of_old_value(alarm).is_none();
        let title = if is_explained_by_value { headline(&notification.id, region, alarm, names) } else { text.clone() };
        Self { text, title, when, link, key, rule: alarm.rule.clone(), severity, kind, fields }
    }

    /// A message that shows whether a receiver works. Its state is neither `ringing` nor `over`.
    pub(super) fn test(receiver: &str, gateway: &str, context: &Context<'_>) -> Self {
        let text = format!("test: {gateway} can send alarms to {receiver}");
        Self::of_gateway("test", "test", Severity::default(), &text, gateway, context)
    }

    /// The message of a gateway that cannot send alarms.
    pub(super) fn failure(failure: Failure, why: &str, gateway: &str, context: &Context<'_>) -> Self {
        let (name, state) = match failure {
            Failure::Stop => ("gateway stops", "has to stop, and sends no alarms until it runs again"),
            Failure::LostStore => ("gateway lost its store", "may miss alarms"),
        };
        let text = format!("gateway {gateway} {state}: {why}");
        let mut message = Self::of_gateway(name, "ringing", Severity::Critical, &text, gateway, context);
        message.fields["cause"] = json!(Cause::Unhealthy);
        message.fields["detail"] = one_line(why).into();
        message
    }

    fn of_gateway(
        name: &str,
        state: &str,
        severity: Severity,
        text: &str,
        gateway: &str,
        context: &Context<'_>,
    ) -> Self {
        let now = Wall::from_millis(Timestamp::now().as_millisecond().unsigned_abs());
        let time = rfc3339(now);
        let text = one_line(text);
        let title = format!("{name}, {gateway}");
        let key = key_of(&json!([context.names.cluster(), gateway, name]));

        let fields = json!({
            "schema": SCHEMA, "id": null, "number": null, "message": 1, "name": name, "state": state, "severity": severity,
            "text": text, "title": title, "key": key, "cluster": context.names.cluster(), "gateway": gateway,
            "region": context.names.own_region(), "cause": null, "value": null, "sigma": null, "unit": null, "limit": null,
            "since": time, "rang": time, "over": null, "time": time, "page": context.page,
        });

        let link = context.public_page.map(str::to_owned);
        Self {
            text,
            title,
            when: context.clock(now),
            link,
            key,
            rule: name.to_owned(),
            severity,
            kind: Kind::Single,
            fields,
        }
    }

    /// A key that is stable across delivery attempts, although the message's value may change.
    pub(super) fn identity(&self) -> String {
        let [rang, revision, state] = ["rang", "message", "state"].map(|name| &self.fields[name]);
        format!("{} {rang} {revision} {state}", self.key)
    }

    /// The display text of the message's link.
    pub(crate) fn link_label(&self) -> &'static str {
        if self.fields["acknowledge"].is_string() { "Acknowledge" } else { "Page" }
    }
}

fn key_of(parts: &Value) -> String {
    Hash::of(parts.to_string().as_bytes()).to_string().chars().take(32).collect()
}

fn kind_and_prefix(alarm: &Alarm) -> (Kind, &'static str) {
    match (alarm.state, alarm.ended) {
        (State::Over, None) => (Kind::Resolved, "Over: "),
        (State::Over, Some(Ending::Past)) => (Kind::Single, "In the past: "),
        (State::Over, Some(_)) => (Kind::Resolved, "Ended: "),
        _ => (Kind::Firing, ""),
    }
}

/// `cold store too warm: cold-store temp, 5.31 °C (limit 5); critical alarm 17`.
pub(crate) fn sentence(id: &str, region: &str, alarm: &Alarm, names: &Names) -> String {
    let severity = alarm.severity.map_or("", Severity::as_str);
    let why = match (alarm.state, alarm.ended) {
        (State::Over, Some(Ending::RuleRemoved)) => Some("its rule was removed"),
        (State::Over, Some(Ending::Replaced)) => Some("another alarm follows"),
        (State::Over, Some(Ending::Gone)) if alarm.missing.is_some() && alarm.seen > alarm.missing => {
            Some("it was acknowledged while it had no reliable value")
        }
        (State::Over, Some(Ending::Gone | Ending::Unknown)) => Some("its subject is gone"),
        _ => alarm.observation.detail.as_deref(),
    };

    // An all-clear that was held back until another alarm followed says what was not sent meanwhile.
    let was_held = alarm.ended == Some(Ending::Replaced) && alarm.observation.cause.is_none();
    let unsent = if was_held { alarm.observation.detail.as_deref() } else { None };
    let age = age_of_old_value(alarm).map(|age| format!("the value is {} old", sensorctl_api::text::duration(age)));
    let why: String =
        unsent.into_iter().chain(why).chain(age.as_deref()).map(|why| format!("; {}", plain(why))).collect();

    one_line(&format!("{}{why}; {}", headline(id, region, alarm, names), format!("{severity} alarm {id}").trim()))
}

/// For an all-clear that rests on a reading from before the alarm, as after a split: the age of that.
fn age_of_old_value(alarm: &Alarm) -> Option<Duration> {
    const AGE_MIN: Duration = Duration::from_secs(45);
    let read = alarm.evidence.filter(|time| *time < alarm.since && alarm.ended.is_none())?;
    let age = Duration::from_millis(alarm.ended_at?.millis_after(read).max(0).unsigned_abs());
    (age >= AGE_MIN).then_some(age)
}

/// What a locked phone shows: `cold store too warm: cold-store temp, 5.31 °C (limit 5)`.
fn headline(id: &str, region: &str, alarm: &Alarm, names: &Names) -> String {
    let Observation { value, unit, cause, limit, .. } = &alarm.observation;
    let (prefix, is_old) = match (kind_and_prefix(alarm), alarm.ended) {
        ((Kind::Resolved, _), Some(Ending::Replaced)) => ("Replaced: ", true),
        ((Kind::Resolved, _), Some(_)) => ("No longer watched: ", true),
        ((_, prefix), _) => (prefix, alarm.observation.is_outdated() || *cause == Some(Cause::Silent)),
    };

    // An id is a plain number if there is only one region.
    let omits_region = id.parse::<u64>().is_ok() || may_be_elsewhere(id, &alarm.about, *cause);
    let place = if omits_region { names.subject(region, &alarm.about) } else { names.place(region, &alarm.about) };

    let unit = unit.as_deref().map(|unit| format!(" {}", plain(unit))).unwrap_or_default();
    let value = value.map(|value| format!("{}{}{unit}", if is_old { "last " } else { "" }, number(value, *limit)));
    let cause = cause.filter(|cause| !matches!(cause, Cause::Above | Cause::Below)).map(Cause::as_str);
    let parts: Vec<&str> =
        [Some(place.as_str()), cause, value.as_deref()].into_iter().flatten().filter(|part| !part.is_empty()).collect();
    let limit = limit.map(|limit| format!(" (limit {limit})")).unwrap_or_default();
    one_line(&format!("{prefix}{}: {}{limit}", alarm.rule, parts.join(", ")))
}

/// Devices choose units and notes, and a plain webhook may lead to a chat that reads `<…>` as a mention or a link.
fn plain(text: &str) -> String {
    text.replace('<', "‹").replace('>', "›")
}

/// Formats a value with three decimals or three digits, or more if rounding would move it across the limit.
fn number(value: f64, limit: Option<f64>) -> String {
    let magnitude = if value == 0.0 { 0 } else { value.abs().log10().floor() as i32 };
    let rounded = ((magnitude + 3).clamp(2, 16)..=16)
        .filter_map(|decimals| format!("{value:.*e}", decimals as usize).parse::<f64>().ok());
    let mut faithful =
        rounded.filter(|rounded| limit.is_none_or(|limit| rounded.total_cmp(&limit) == value.total_cmp(&limit)));
    let rounded_value = faithful.next().unwrap_or(value);
    if (-7..16).contains(&magnitude) { rounded_value.to_string() } else { format!("{rounded_value:e}") }
}

/// Strips line breaks, terminal codes and bidirectional control characters.
pub(super) fn one_line(text: &str) -> String {
    text.replace(|c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'), " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_never_rounded_to_zero_or_to_its_limit() {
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
    fn the_title_of_an_all_clear_has_a_probe_that_is_left_out_and_no_other_detail() {
        let title = |detail: &str| {
            let observation =
                Observation { value: Some(4.2), detail: Some(detail.to_owned().into()), ..Default::default() };
            let alarm = Alarm { rule: "warm".into(), state: State::Over, observation, ..Alarm::default() };
            let by = sensorctl_values::id::NodeId::new("gw-1").unwrap();
            let notification =
                Notification { by, region: None, id: "1".into(), to: "duty".into(), unconfirmed: false, alarm };
            let context = Context { names: Names::default(), page: None, public_page: None, zone: TimeZone::UTC };
            Message::of(&notification, &context, None).title
        };
        assert_eq!(title("left out: gw-1:door at 11.5"), "Over: warm: 4.2; left out: gw-1:door at 11.5; alarm 1");
        assert_eq!(title("1 further alarm was held back"), "Over: warm: 4.2");
    }

    #[test]
    fn an_all_clear_tells_the_age_of_a_value_only_if_that_is_from_before_the_alarm() {
        let minute = |minutes: u64| Wall::from_millis(1_700_000_000_000 + minutes * 60_000);
        let text = |read: u64| {
            let observation = Observation { value: Some(0.0), ..Observation::default() };
            let (since, ended_at, evidence) = (minute(180), Some(minute(185)), Some(minute(read)));
            let alarm = Alarm {
                rule: "water".into(),
                state: State::Over,
                observation,
                since,
                ended_at,
                evidence,
                ..Alarm::default()
            };
            sentence("1", "main", &alarm, &Names::default())
        };
        assert_eq!(text(0), "Over: water: 0; the value is 3 h old; alarm 1");
        assert_eq!(text(184), "Over: water: 0; alarm 1");
    }

    #[test]
    fn a_lost_gateway_is_not_placed_in_the_region_that_reports_it() {
        for (state, cause, expected) in [
            (State::Ringing, Some(Cause::Lost), "down: gw-2, lost"),
            (State::Over, None, "Over: down: gw-2"),
            (State::Ringing, Some(Cause::Unhealthy), "down: hub gw-2, unhealthy"),
        ] {
            let about = About { gateway: Some("gw-2".into()), ..About::default() };
            let observation = Observation { cause, ..Observation::default() };
            let alarm = Alarm { rule: "down".into(), state, about, observation, ..Alarm::default() };
            assert_eq!(headline("hub:1", "hub", &alarm, &Names::default()), expected);
        }
    }

    #[test]
    fn a_sentence_is_one_line_and_a_removed_rule_is_no_all_clear() {
        let unit = Some("C\r\n<!channel>\u{1b}".into());
        let observation = Observation {
            value: Some(30.0),
            unit,
            cause: Some(Cause::Above),
            limit: Some(5.0),
            ..Observation::default()
        };
        let ended = Some(Ending::RuleRemoved);
        let alarm = Alarm { rule: "warm".into(), state: State::Over, observation, ended, ..Alarm::default() };
        assert_eq!(
            sentence("1", "main", &alarm, &Names::default()),
            "No longer watched: warm: last 30 C  ‹!channel›  (limit 5); its rule was removed; alarm 1"
        );
    }
}
