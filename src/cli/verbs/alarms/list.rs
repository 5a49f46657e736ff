//! `sensorctl alarms`: lists firing alarms and who was notified. `sensorctl alarms acknowledge`: stops repeat notifications.

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, NONE, duration_ms, or_dash, print_note, text, value_text, wide};
use crate::print::{output, time};
use crate::verbs::status::refuse_lost_store;
use sensorctl_api::alarms::{AlarmRow, DeliveryRow, ReportedAlarms, may_be_elsewhere, number_of};
use sensorctl_api::rules::SilenceRow;
use sensorctl_api::{Time, endpoints};
use sensorctl_config::did_you_mean;
use sensorctl_core::data::alarm::about::Cause;
use sensorctl_core::data::alarm::state::{Ending, State};

const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub(super) struct SeenArgs {
    /// The alarm's number, as in `sensorctl alarms`, or a name for all that ring under it
    #[arg(value_name = "ALARM")]
    id: String,
}

pub(super) async fn run(cx: &Context) -> Result<(), CliError> {
    let client = cx.client()?;
    let list = client.get(&endpoints::ALARMS, TIMEOUT).await?;
    if list.rules == 0 && list.alarms.is_empty() {
        refuse_lost_store(&client).await?;
    }

    let is_for_people = cx.format.is_for_people();
    if !is_for_people || !list.alarms.is_empty() {
        output::print_list(cx.format, &list, &list.alarms, COLUMNS)?;
    }

    if is_for_people {
        if !list.last_known.is_empty() {
            output::print_list(cx.format, &list, &list.last_known, REPORTED_COLUMNS)?;
        }
        if list.rules == 0 {
            print_note(
                "there are no alarms: nobody is notified when something goes wrong. Add one on the page: `sensorctl web`",
            );
        } else if list.alarms.is_empty() && list.silent.is_empty() {
            print_note("nothing rings");
        }
        for silence in &list.silences {
            print_note(&describe_silence(silence));
        }
    }
    if list.omitted > 0 {
        print_note(&format!("{} more problems", list.omitted));
    }
    if !list.silent.is_empty() {
        print_note(&format!("missing, because no gateway answers there: alarms of {}", list.silent.join(", ")));
    }

    if list.alarms.iter().any(|alarm| alarm.state == State::Ringing && alarm.seen.is_none() && !alarm.silenced) {
        Err(CliError::silent(Kind::Unhealthy))
    } else if !list.silent.is_empty() {
        Err(CliError::silent(Kind::Unreachable))
    } else {
        Ok(())
    }
}

fn describe_silence(silence: &SilenceRow) -> String {
    let SilenceRow { id, alarm, comment, by, .. } = silence;
    let about = silence.about.iter().map(|about| format!(" about {about:?}"));
    let scope: String = about.chain(silence.region.iter().map(|region| format!(" in {region}"))).collect();
    let from = time::date_time(&silence.from);
    let until = time::date_time(&silence.until);
    let comment = if comment.is_empty() { String::new() } else { format!(": {comment}") };
    format!("silence {id}: {alarm:?}{scope} from {from} until {until}, by {by}{comment}")
}

pub(super) async fn seen(cx: &Context, args: SeenArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    if is_number(&args.id) {
        acknowledge(&client, &args.id).await?;
        return print_acknowledged(cx, vec![&args.id]);
    }

    let list = client.get(&endpoints::ALARMS, TIMEOUT).await?;
    let firing = list.alarms.iter().filter(|alarm| alarm.state == State::Ringing);
    let named: Vec<&AlarmRow> = firing.clone().filter(|alarm| alarm.name == args.id).collect();
    let ids: Vec<&str> = named.iter().filter_map(|alarm| alarm.id.as_deref()).collect();
    for id in &ids {
        acknowledge(&client, id).await?;
    }

    // The alarms of a lost region are listed by their senders.
    let mut unknown = list.silent.clone();
    unknown.retain(|region| list.omitted > 0 || !named.iter().any(|alarm| alarm.region == *region));
    if !unknown.is_empty() {
        let why = format!("no answer from {}: not all alarms there are acknowledged", unknown.join(", "));
        return Err(CliError::unreachable(why).hint("the gateway that has sent them knows all: ask it with --node"));
    }

    if ids.is_empty() && !named.is_empty() {
        let why = format!("{:?} rings in a region without a leader, and cannot be acknowledged yet", args.id);
        return Err(CliError::unreachable(why).hint("`sensorctl status` shows which gateways are missing"));
    }
    if ids.is_empty() {
        let mut names: Vec<&str> = firing.map(|alarm| alarm.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        let why = format!("no alarm called {:?} is ringing{}", args.id, did_you_mean(&args.id, &names));
        return Err(CliError::usage(why).hint("`sensorctl alarms` lists names and numbers"));
    }
    print_acknowledged(cx, ids)
}

fn print_acknowledged(cx: &Context, ids: Vec<&str>) -> Result<(), CliError> {
    #[derive(serde::Serialize)]
    struct Acknowledged<'a> {
        schema: &'static str,
        ids: Vec<&'a str>,
    }
    output::print_outcome(cx.format, &Acknowledged { schema: "sensorctl/alarms-acknowledge/v1", ids })
}

/// Whether the text has the form `17`, `hamburg:17` or `u3fa2b1c9`.
pub(super) fn is_number(text: &str) -> bool {
    text.rsplit(':').next().is_some_and(|number| number_of(number).is_some())
}

async fn acknowledge(client: &Client, id: &str) -> Result<(), CliError> {
    client.command(&endpoints::ACKNOWLEDGE.at(id), TIMEOUT).await?;
    print_note(&format!("no more notifications for alarm {id} until it resolves or its cause changes"));
    Ok(())
}

/// The time of day, to the second.
fn clock(time: &str) -> String {
    time.parse().map_or_else(|_| time.to_owned(), |time: Timestamp| time::clock_at(time.as_millisecond()))
}

/// What an alarm is about, with the region if that is known.
fn subject(row: &AlarmRow) -> String {
    if may_be_elsewhere(row.id.as_deref().unwrap_or_default(), &row.about, row.observation.cause) {
        row.about.to_string()
    } else {
        row.about.within(&row.region)
    }
}

const COLUMNS: &[Column<AlarmRow>] = &[
    text("no", |row| or_dash(row.id.clone())),
    text("state", |row| match row.state {
        State::Waiting => "waiting".to_owned(),
        State::Ringing if row.as_of.is_some() => format!("ringing (unconfirmed), {}", last_known(row.as_of.as_ref())),
        State::Ringing if row.silenced => "silenced".to_owned(),
        State::Ringing if row.unconfirmed => "ringing (unconfirmed)".to_owned(),
        State::Ringing => "ringing".to_owned(),
        State::Over if row.ended == Some(Ending::Past) => "past".to_owned(),
        State::Over if row.ended == Some(Ending::Replaced) => "replaced".to_owned(),
        State::Over if row.ended.is_some() => "unwatched".to_owned(),
        State::Over if row.unconfirmed => "over (unconfirmed)".to_owned(),
        State::Over => "over".to_owned(),
        State::Unknown => NONE.to_owned(),
    }),
    text("alarm", |row| row.name.clone()),
    text("about", subject),
    text("now", |row| {
        let unit = row.observation.unit.iter().map(|unit| format!(" {unit}")).collect::<String>();
        let value = row.observation.value.map(|value| format!("{}{unit}", value_text(value, row.observation.sigma)));
        let value = value.map(|value| match row.observation.cause {
            Some(Cause::Overflow) => format!("{value} more"),
            _ if row.observation.is_outdated() => {
                let age = row.last_known.as_ref().and_then(time_since).map(|age| format!(", {age} ago"));
                format!("no value; last {value}{}", age.unwrap_or_default())
            }
            _ => value,
        });
        or_dash(value.or_else(|| row.observation.cause.map(|cause| cause.as_str().to_owned())))
    }),
    text("since", |row| or_dash(time_since(&row.since))),
    text("sent", |row| match row.deliveries.iter().filter_map(|delivery| delivery.at.as_deref()).max() {
        _ if row.deliveries.iter().any(|delivery| delivery.failed.is_some()) => "failed".to_owned(),
        Some(at) => clock(at),
        None => NONE.to_owned(),
    }),
    text("seen", |row| or_dash(row.seen.as_deref().map(clock))),
    wide(text("severity", |row| row.severity.as_str().to_owned())),
    wide(text("because", |row| {
        let limit = row.observation.limit.map(|limit| format!(" {limit}")).unwrap_or_default();
        let detail = row.observation.detail.as_deref().map(|detail| format!(": {detail}")).unwrap_or_default();
        or_dash(row.observation.cause.map(|cause| format!("{}{limit}{detail}", cause.as_str())))
    })),
    wide(text("told", |row| {
        row.deliveries.iter().map(|delivery| describe_delivery(delivery, row.silenced)).collect::<Vec<_>>().join(", ")
    })),
];

fn time_since(time: &Time) -> Option<String> {
    let time = time.timestamp()?;
    Some(duration_ms((Timestamp::now().as_millisecond() - time.as_millisecond()).max(0) as u64))
}

const REPORTED_COLUMNS: &[Column<ReportedAlarms>] = &[
    text("region", |row| row.region.clone()),
    text("alarm", |row| row.name.clone()),
    text("ringing", |row| row.ringing.to_string()),
    text("silenced", |row| row.silenced.to_string()),
    text("state", |row| last_known(row.as_of.as_ref())),
];

/// Says how old the state of an alarm in a silent region is.
fn last_known(as_of: Option<&Time>) -> String {
    as_of.and_then(time_since).map_or_else(|| "last known".to_owned(), |age| format!("last known {age} ago"))
}

fn describe_delivery(delivery: &DeliveryRow, is_silenced: bool) -> String {
    let to = &delivery.to;
    match (&delivery.failed, &delivery.by) {
        (Some(why), _) => format!("{to}: {why}"),
        (None, Some(by)) => format!("{to} by {by}"),
        (None, None) if is_silenced => format!("{to}: silenced"),
        (None, None) => format!("{to}: waits for a running gateway, for its hours, or for the value to settle"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lost_gateway_is_not_placed_in_the_region_that_reports_it() {
        for (id, cause, expected) in
            [("hub:1", "lost", "gw-7"), ("hub:1", "unhealthy", "hub gw-7"), ("1", "lost", "hub gw-7")]
        {
            let row = json!({
                "id": id, "name": "down", "state": "ringing", "region": "hub", "gateway": "gw-7", "cause": cause,
                "since": "2027-01-02T11:00:00Z", "told": [], "silenced": false, "unconfirmed": false, "severity": "critical",
            });
            assert_eq!(subject(&serde_json::from_value(row).unwrap()), expected);
        }
    }
}
