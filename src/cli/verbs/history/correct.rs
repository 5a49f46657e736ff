//! `sensorctl history strike` and `rename`, and what `import --undo` needs: corrections of the past.
//!
//! All readings are scanned before any is corrected. Rerunning an interrupted correction completes it.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, number, print_note, text};
use crate::print::{output, time};
use crate::verbs::get::pages::{Pages, PastArgs};
use crate::verbs::selection::suggestions;
use sensorctl_api::corrections::Correction;
use sensorctl_api::gap::Gap;
use sensorctl_api::kinds::GatewayState;
use sensorctl_api::model::HistoryRow;
use sensorctl_api::{Time, endpoints};
use sensorctl_formats::json::PushReading;
use sensorctl_series::Declared;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::vec_map::VecMap;

const TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum bytes per request. A request forwarded to another gateway is limited to 64 KiB.
const PART_BYTES: usize = 48 << 10;

#[derive(Args)]
pub(crate) struct StrikeArgs {
    /// Readings to strike out: [[REGION/]NODE:]CHANNEL, with * and ** for any text
    pattern: String,
    /// From this time on: 1h, yesterday, 14:30, or a date
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    since: Timestamp,
    /// End of the period, exclusive
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    until: Timestamp,
    #[command(flatten)]
    common: CorrectionArgs,
}

#[derive(Args)]
pub(crate) struct RenameArgs {
    /// The current channel: NODE:CHANNEL, or CHANNEL if only one gateway has it
    old: String,
    /// The new name: CHANNEL, or NODE:CHANNEL to move it to another gateway
    new: String,
    /// Rename only readings from this time on [default: all]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    since: Option<Timestamp>,
    #[command(flatten)]
    common: CorrectionArgs,
}

#[derive(Args, Default)]
pub(crate) struct CorrectionArgs {
    /// The reason, for the record that `history verify` lists
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only count the readings
    #[arg(long)]
    dry_run: bool,
}

/// The readings of one channel that a correction is about.
#[derive(Serialize)]
struct Affected {
    node: String,
    channel: String,
    readings: u64,
    first: Time,
    last: Time,
}

#[derive(Serialize)]
struct Report<'a> {
    schema: &'static str,
    what: &'a str,
    written: bool,
    channels: &'a [Affected],
}

const COLUMNS: &[Column<Affected>] = &[
    text("node", |row| row.node.clone()),
    text("channel", |row| row.channel.clone()),
    number("readings", |row| row.readings.to_string()),
    text("first", |row| time::date_time(&row.first)),
    text("last", |row| time::date_time(&row.last)),
];

/// Readings of the past that are to be corrected.
pub(crate) struct Selection<'a> {
    pub pattern: &'a str,
    pub since: Timestamp,
    pub until: Option<Timestamp>,
    /// Selects the rows to correct.
    pub is_selected: &'a dyn Fn(&HistoryRow) -> bool,
}

/// The readings of an import that is taken back.
pub(crate) struct Undo<'a> {
    pub selection: Selection<'a>,
    /// The reading that a selected one has replaced, if any.
    pub original: &'a dyn Fn(&HistoryRow) -> Option<HistoryRow>,
    /// Whether it is no error if a complete history has none of the readings.
    pub may_be_empty: bool,
}

impl Selection<'_> {
    /// Gives the readings to `take`, page by page. Returns the permanent gaps of the period in words, if it has any.
    async fn each(
        &self,
        client: &Client,
        mut take: impl AsyncFnMut(Vec<HistoryRow>) -> Result<(), CliError>,
    ) -> Result<Option<String>, CliError> {
        let past = PastArgs { begin: None, until: self.until, every: None };
        let mut pages = Pages::new(client, self.pattern, &past, self.since);
        while let Some(mut page) = pages.next().await? {
            if page.silent.iter().any(|name| !Gap::parse(name).is_permanent()) {
                return Err(CliError::unreachable(format!(
                    "no history replica returns the readings of {}",
                    pages.missing()
                ))
                .hint(
                    "start a gateway that stores them, or choose a period without them; if it is gone for good, \
                     run `sensorctl remove NAME`",
                ));
            }

            page.rows.retain(self.is_selected);
            if let Some(row) = page.rows.iter().rfind(|row| row.count.is_some()) {
                let message = format!(
                    "the raw readings of {} at {} are no longer stored, and their averages cannot be corrected",
                    row.channel,
                    time::date_time(&row.time)
                );
                return Err(CliError::failed(message)
                    .hint("`sensorctl status` shows the oldest reading; begin after it with --since"));
            }
            take(page.rows).await?;
        }
        Ok((!pages.silent.is_empty()).then(|| pages.missing()))
    }

    async fn count(&self, client: &Client) -> Result<Vec<Affected>, CliError> {
        let (affected, gaps) = self.count_with_gaps(client).await?;
        if affected.is_empty() { Err(self.nothing_matches(client, gaps).await) } else { Ok(affected) }
    }

    async fn count_with_gaps(&self, client: &Client) -> Result<(Vec<Affected>, Option<String>), CliError> {
        let mut all = BTreeMap::<(String, String), Affected>::new();
        let count = async |rows: Vec<HistoryRow>| {
            for HistoryRow { node, channel, time, .. } in rows {
                let key = (node.clone(), channel.clone());
                let affected = all.entry(key).or_insert_with(|| Affected {
                    node,
                    channel,
                    readings: 0,
                    first: time.clone(),
                    last: Time::default(),
                });
                affected.readings += 1;
                affected.last = time;
            }
            Ok(())
        };
        let gaps = self.each(client, count).await?;
        Ok((all.into_values().collect(), gaps))
    }

    async fn nothing_matches(&self, client: &Client, gaps: Option<String>) -> CliError {
        let message = format!("the history has no matching readings of {}; nothing was changed", self.pattern);
        match gaps {
            Some(gaps) => CliError::failed(format!("{message}; it lacks the readings of {gaps}"))
                .hint("if a gateway with a copy of them is offline, start it and run the command again"),
            None => CliError::failed(message + &suggestions(client, self.pattern).await),
        }
    }
}

/// Sends the parts of one correction to the gateways that own the channels.
struct Corrector<'a> {
    client: &'a Client,
    what: &'a str,
    /// The correction's id at each gateway.
    ids: BTreeMap<String, u64>,
}

impl Corrector<'_> {
    async fn send(&mut self, node: &str, part: Correction) -> Result<(), CliError> {
        let body = Correction { what: self.what.to_owned(), id: self.ids.get(node).copied(), ..part };
        let endpoint = if body.gone.is_some() { endpoints::CORRECT } else { endpoints::CORRECT.via(node) };
        let done = self.client.command(&endpoint.body(&body), TIMEOUT).await;
        let done = done.map_err(|error| {
            let message = format!("cannot correct the readings of gateway {node}: {}", error.message);
            CliError { message, ..error }
        })?;
        self.ids.insert(node.to_owned(), done.id);
        Ok(())
    }

    async fn strike(&mut self, mut rows: Vec<HistoryRow>) -> Result<(), CliError> {
        rows.sort_by(|a, b| (&a.node, &a.channel).cmp(&(&b.node, &b.channel)));
        let status = self.client.get(&endpoints::STATUS, TIMEOUT).await?;

        for of_node in rows.chunk_by(|a, b| a.node == b.node) {
            let HistoryRow { node, region, .. } = &of_node[0];
            let is_near = status.home() == Some(region);
            let gateway = status.nodes.iter().find(|known| known.id == *node);
            let is_offline =
                gateway.is_none_or(|gateway| matches!(gateway.liveness, GatewayState::Dead | GatewayState::Left));
            let gone = (is_near && is_offline).then(|| node.clone());

            let mut strike = Vec::<(String, Vec<u64>)>::new();
            let mut bytes = 0;
            for (left, row) in (0..of_node.len()).rev().zip(of_node) {
                if strike.last().is_none_or(|(channel, _)| *channel != row.channel) {
                    bytes += row.channel.len() + 8;
                    strike.push((row.channel.clone(), Vec::new()));
                }
                strike.last_mut().expect("the selection has a channel").1.extend(millis(row).map(i64::unsigned_abs));
                bytes += 14;

                if left == 0 || bytes >= PART_BYTES {
                    bytes = 0;
                    self.send(
                        &row.node,
                        Correction { strike: std::mem::take(&mut strike), gone: gone.clone(), ..Correction::default() },
                    )
                    .await?;
                }
            }
        }
        Ok(())
    }

    async fn write(&mut self, node: &str, channel: &str, rows: &[HistoryRow]) -> Result<(), CliError> {
        let mut part = Correction::default();
        let mut bytes = 0;
        for (left, row) in (0..rows.len()).rev().zip(rows) {
            let HistoryRow { time, value, unit, sigma, quality, note, interval_s, kind, quantity, .. } = row.clone();
            let channel = channel.to_owned();
            let value = value.map(Into::into);
            let time = Some(time.into());
            let quality = Some(quality.to_string());
            let reading =
                PushReading { channel, value, unit, sigma, quality, note, time, device: None, recorded: false };
            let declared = Declared { interval_s, kind, quantity };

            bytes += serde_json::to_vec(&(&reading, declared)).map_or(0, |json| json.len());
            part.write.push(reading);
            part.declared.push(declared);

            if left == 0 || bytes >= PART_BYTES {
                bytes = 0;
                self.send(node, std::mem::take(&mut part)).await?;
            }
        }
        Ok(())
    }
}

/// The time of a row, in milliseconds since 1970.
pub(crate) fn millis(row: &HistoryRow) -> Option<i64> {
    row.time.timestamp().map(Timestamp::as_millisecond)
}

pub(crate) async fn strike(cx: &Context, args: StrikeArgs) -> Result<(), CliError> {
    let StrikeArgs { pattern, since, until, common } = args;
    let selection = Selection { pattern: &pattern, since, until: Some(until), is_selected: &|_| true };
    strike_out(cx, &selection, &format!("struck out {pattern} from {since} until {until}"), &common).await
}

impl CorrectionArgs {
    fn description(&self, what: &str) -> String {
        self.reason.as_ref().map_or_else(|| what.to_owned(), |reason| format!("{what}: {reason}"))
    }
}

/// Strikes out the selected readings.
///
/// # Errors
/// If there are none, or a gateway does not answer.
async fn strike_out(
    cx: &Context,
    selection: &Selection<'_>,
    what: &str,
    args: &CorrectionArgs,
) -> Result<(), CliError> {
    let client = cx.client()?;
    let what = args.description(what);
    let affected = selection.count(&client).await?;
    if !args.dry_run {
        let mut corrector = Corrector { client: &client, what: &what, ids: BTreeMap::new() };
        selection.each(&client, async |rows| corrector.strike(rows).await).await.map_err(unfinished)?;
    }
    report(cx, &what, &affected, args.dry_run)
}

/// Puts back the originals of the selected readings, and strikes out those that have none.
///
/// # Errors
/// If a gateway does not answer, or there are no such readings although there must be.
pub(crate) async fn undo(cx: &Context, undo: &Undo<'_>, what: &str, is_dry: bool) -> Result<(), CliError> {
    let Undo { selection, original, may_be_empty } = undo;
    let client = cx.client()?;
    let (affected, gaps) = selection.count_with_gaps(&client).await?;
    if affected.is_empty() && (gaps.is_some() || !may_be_empty) {
        return Err(selection.nothing_matches(&client, gaps).await);
    }

    let mut corrector = Corrector { client: &client, what, ids: BTreeMap::new() };
    let mut restored = 0;
    let take_back = async |rows: Vec<HistoryRow>| {
        let mut originals = Vec::new();
        let mut added = Vec::new();
        for row in rows {
            match original(&row) {
                Some(original) => originals.push(original),
                None => added.push(row),
            }
        }
        restored += originals.len();
        if is_dry {
            return Ok(());
        }

        originals.sort_by(|a, b| a.channel.cmp(&b.channel));
        for rows in originals.chunk_by(|a, b| a.channel == b.channel) {
            corrector.write(&rows[0].node, &rows[0].channel, rows).await?;
        }
        corrector.strike(added).await
    };
    selection.each(&client, take_back).await.map_err(unfinished)?;

    if restored > 0 {
        print_note(&format!("{restored} readings get the values back that the import has replaced"));
    }
    report(cx, what, &affected, is_dry)
}

pub(crate) async fn rename(cx: &Context, args: RenameArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let since = args.since.unwrap_or_default();
    // What is measured from now on is not renamed.
    let until = Some(Timestamp::now() + Duration::from_secs(1));
    let selection = Selection { pattern: &args.old, since, until, is_selected: &|_| true };
    let affected = selection.count(&client).await?;

    let [old] = &affected[..] else {
        let names: Vec<String> = affected.iter().take(5).map(|row| format!("{}:{}", row.node, row.channel)).collect();
        return Err(CliError::usage(format!("{} names several channels; choose one: {}", args.old, names.join(", "))));
    };
    let (node, channel) = args.new.split_once(':').unwrap_or((&old.node, &args.new));
    NodeId::new(node).map_err(|error| CliError::usage(error.to_string()))?;
    let channel = Channel::new(channel).map_err(|error| CliError::usage(error.to_string()))?.to_string();
    if (node, &channel) == (&old.node, &old.channel) {
        return Err(CliError::usage("the old and the new name are the same"));
    }

    let target = format!("{node}:{channel}");
    selection.each(&client, async |rows| refuse_clashes(&client, &target, &rows).await).await?;
    let what = args.common.description(&format!("renamed {}:{} to {target}", old.node, old.channel));
    if args.common.dry_run {
        return report(cx, &what, &affected, true);
    }

    // The new name gets the readings before the old one loses them, so that an interruption loses none.
    crate::verbs::calibrate::follow_rename(&client, &format!("{}:{}", old.node, old.channel), &target).await?;
    let mut corrector = Corrector { client: &client, what: &what, ids: BTreeMap::new() };
    selection.each(&client, async |rows| corrector.write(node, &channel, &rows).await).await.map_err(unfinished)?;
    selection.each(&client, async |rows| corrector.strike(rows).await).await.map_err(|error| {
        let message = format!("{target} has the readings, and the old name still has them too: {}", error.message);
        unfinished(CliError::new(error.kind, message))
    })?;

    report(cx, &what, &affected, false)?;
    print_note(&format!(
        "change the name in the sensor's source too; `sensorctl forget {}:{}` hides its latest value",
        old.node, old.channel
    ));
    Ok(())
}

/// Fails if `target` has other readings at the timestamps of `rows`.
async fn refuse_clashes(client: &Client, target: &str, rows: &[HistoryRow]) -> Result<(), CliError> {
    let [since, last] = [rows.first(), rows.last()].map(|row| row?.time.timestamp());
    let (Some(since), Some(last)) = (since, last) else { return Ok(()) };

    let values: VecMap<&str, Option<f64>> = rows.iter().map(|row| (row.time.as_str(), row.value)).collect();
    let clashes = |row: &HistoryRow| values.get(row.time.as_str()).is_some_and(|value| *value != row.value);
    let selection =
        Selection { pattern: target, since, until: Some(last + Duration::from_millis(1)), is_selected: &clashes };

    let refuse = async |rows: Vec<HistoryRow>| {
        let Some(row) = rows.first() else { return Ok(()) };
        let message = format!("{target} has another reading at {}; nothing was changed", time::date_time(&row.time));
        Err(CliError::failed(message).hint("remove that reading first with `history strike`, or choose another name"))
    };
    selection.each(client, refuse).await.map(drop)
}

fn unfinished(error: CliError) -> CliError {
    error.hint("the correction is not finished; check the gateways with `sensorctl status`, then run the command again")
}

fn report(cx: &Context, what: &str, channels: &[Affected], is_dry: bool) -> Result<(), CliError> {
    let report = Report { schema: "sensorctl/history-correction/v1", what, written: !is_dry, channels };
    output::print(cx.format, &report, channels, COLUMNS)?;
    if cx.format.is_for_people() {
        print_note(if is_dry { "nothing was changed" } else { what });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_empty_selection_names_the_readings_that_the_history_lacks() {
        let refusal = async |silent: &[&str]| {
            let page =
                json!({"schema": "", "answered_by": "gw-1", "since": "", "until": "", "rows": [], "silent": silent});
            let client = Client::of_mock(Router::new().route("/v1/history", get(async move || Json(page)))).await;
            let selection =
                Selection { pattern: "a", since: Timestamp::UNIX_EPOCH, until: None, is_selected: &|_| true };
            selection.count(&client).await.err().unwrap().message
        };
        assert!(refusal(&["the lost disk of gw-2"]).await.ends_with("it lacks the readings of the lost disk of gw-2"));
        assert!(refusal(&[]).await.ends_with("nothing was changed"));
    }
}
