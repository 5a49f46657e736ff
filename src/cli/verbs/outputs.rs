//! `sensorctl outputs`: lists the outputs of all gateways, tests one, and sends a time span again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;

use crate::client::Client;
use crate::client::gateways::Answer;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::order::natural;
use crate::print::output::{Column, duration_ms, number, or_dash, print_note, text, wide};
use crate::print::{output, time};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::TargetKind;
use sensorctl_api::outputs::{CheckpointGap, OutputList, OutputState, OutputStatus, OutputTest, Resend, ResendRequest};
use sensorctl_api::text::first_few;

const TIMEOUT: Duration = Duration::from_secs(10);
const TEST_TIMEOUT: Duration = Duration::from_secs(70);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct OutputsArgs {
    #[command(subcommand)]
    verb: Option<OutputsVerb>,
}

#[derive(Subcommand)]
enum OutputsVerb {
    /// List each output with its senders, lag, counts and last error (the default)
    #[command(visible_alias = "ls")]
    List,
    /// Test the address and credentials of an output, from each gateway that has it
    Test {
        /// The output, as `sensorctl outputs` lists it
        name: String,
    },
    /// Resend the readings and estimates of a period, and wait until they have arrived
    Resend(ResendArgs),
}

#[derive(Args)]
struct ResendArgs {
    /// The output, as `sensorctl outputs` lists it
    name: String,
    /// Start of the period: 1h, 7d, yesterday, 14:30, or a date
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    since: Timestamp,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    until: Option<Timestamp>,
}

/// The outputs of the cluster, each with a client for its gateway.
struct Outputs {
    list: Vec<(Client, OutputStatus)>,
    /// Gateways that did not answer.
    silent: Vec<String>,
}

#[derive(Serialize)]
struct ResendRow {
    gateway: String,
    #[serde(flatten)]
    resend: Resend,
}

pub(crate) async fn run(cx: &Context, args: OutputsArgs) -> Result<(), CliError> {
    let all = Outputs::of(&cx.client()?).await?;
    let result = match args.verb.unwrap_or(OutputsVerb::List) {
        OutputsVerb::List => list(cx, &all),
        OutputsVerb::Test { name } => test(cx, &all, &name).await,
        OutputsVerb::Resend(args) => resend(cx, &all, &args).await,
    };
    if all.silent.is_empty() {
        return result;
    }
    let incomplete = format!("incomplete: no answer from {}", all.silent.join(", "));
    result.inspect_err(|_| print_note(&incomplete))?;
    Err(CliError::unreachable(incomplete))
}

impl Outputs {
    async fn of(client: &Client) -> Result<Self, CliError> {
        let all = client.ask_all(&endpoints::OUTPUTS, TIMEOUT).await?;
        let mut outputs = Vec::new();
        for Answer { client, body, .. } in all.answers {
            outputs.extend(body.outputs.into_iter().map(|output| (client.clone(), output)));
        }
        outputs.sort_by(|(_, a), (_, b)| natural(&a.name, &b.name).then_with(|| natural(&a.gateway, &b.gateway)));
        Ok(Self { list: outputs, silent: all.silent })
    }

    fn named(&self, name: &str) -> Result<Vec<&(Client, OutputStatus)>, CliError> {
        let found: Vec<_> = self.list.iter().filter(|(_, output)| output.name == name).collect();
        if found.is_empty() {
            let error = CliError::failed(format!("no gateway has an output called {name:?}"));
            return Err(error.hint("`sensorctl outputs` lists their names"));
        }
        Ok(found)
    }
}

fn list(cx: &Context, all: &Outputs) -> Result<(), CliError> {
    let rows: Vec<OutputStatus> = all.list.iter().map(|(_, output)| output.clone()).collect();
    if rows.is_empty() && all.silent.is_empty() && cx.format.is_for_people() {
        print_note("no gateway has an output; add [[outputs]] or [mqtt] to their files");
        return Ok(());
    }

    let document = json!({ "schema": OutputList::SCHEMA, "outputs": rows, "silent": all.silent });
    output::print_list(cx.format, &document, &rows, COLUMNS)?;
    if cx.format.is_for_people() {
        for row in &rows {
            for problem in &row.problems {
                print_note(&format!("{}: {problem}", row.gateway));
            }
        }
        for note in missing_site_notes(&rows) {
            print_note(&note);
        }
    }

    let is_unhealthy = rows.iter().any(|row| row.state == OutputState::Failing || !row.problems.is_empty());
    if is_unhealthy { Err(CliError::silent(Kind::Unhealthy)) } else { Ok(()) }
}

/// Maximum sites named in a note. The JSON of `outputs` has all.
const SITES_LISTED_MAX: usize = 10;

/// For each output, the sites that it leaves out and what to do. Its gateways all say the same.
pub(super) fn missing_site_notes<'a>(rows: impl IntoIterator<Item = &'a OutputStatus>) -> Vec<String> {
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for row in rows.into_iter().filter(|row| !row.missing_sites.is_empty()) {
        missing.entry(&row.name).or_default().extend(row.missing_sites.iter().map(String::as_str));
    }

    let mut notes = Vec::new();
    for (output, sites) in missing {
        let sites = first_few(sites, SITES_LISTED_MAX);
        notes.push(format!("output {output} gets nothing from {sites}; configure an output on the gateways there"));
    }
    notes
}

async fn test(cx: &Context, all: &Outputs, name: &str) -> Result<(), CliError> {
    let tests = all.named(name)?.into_iter().map(async |(client, output)| {
        let answer = client.command(&endpoints::TEST_OUTPUT.at(name), TEST_TIMEOUT).await;
        answer.unwrap_or_else(|error| OutputTest { gateway: output.gateway.clone(), failed: Some(error.message) })
    });
    let tests = join_all(tests).await;

    let document = json!({ "schema": "sensorctl/output-test/v1", "tests": tests, "silent": all.silent });
    output::print(cx.format, &document, &tests, TEST_COLUMNS)?;
    if all.named(name)?.iter().any(|(_, output)| output.address.starts_with("s3://")) {
        output::print_note("writing to the bucket was not tested; `sensorctl outputs` shows if it is denied");
    }
    if tests.iter().any(|test| test.failed.is_some()) { Err(CliError::silent(Kind::Failed)) } else { Ok(()) }
}

async fn resend(cx: &Context, all: &Outputs, args: &ResendArgs) -> Result<(), CliError> {
    let [from_ms, to_ms] =
        [args.since, args.until.unwrap_or_else(Timestamp::now)].map(|end| time::wall(end).as_millis());
    if from_ms >= to_ms {
        return Err(CliError::usage("--since must be in the past, and before --until"));
    }
    let span = ResendRequest { from_ms, to_ms, estimates: true, after: None, skip_until: Some(0) };

    let outputs = all.named(&args.name)?;
    let mut regions: BTreeSet<_> =
        outputs.iter().filter(|(_, output)| output.sends_estimates).map(|(_, output)| &output.region).collect();
    let sendings = outputs.iter().map(|(client, output)| {
        // During a handover no gateway of a region is the sender.
        let request = ResendRequest { estimates: output.sends_estimates || regions.insert(&output.region), ..span };
        async move {
            let resend = resend_from(client, &output.name, &request)
                .await
                .unwrap_or_else(|error| Resend { error: Some(error.message), ..Resend::default() });
            ResendRow { gateway: output.gateway.clone(), resend }
        }
    });
    let mut rows = join_all(sendings).await;

    // Where a gateway stopped at estimates that it cannot compute, the others of its region continue.
    for first in 0..rows.len() {
        let Some(gap) = rows[first].resend.gap.take() else { continue };
        let region: Vec<usize> =
            (0..outputs.len()).filter(|at| outputs[*at].1.region == outputs[first].1.region).collect();
        let send = async |gateway: usize, after, skip_until| {
            let request = ResendRequest { after: Some(after), skip_until: Some(skip_until), ..span };
            let part = resend_from(&outputs[gateway].0, &args.name, &request).await?;
            let total = &mut rows[gateway].resend;
            total.sent += part.sent;
            total.skipped += part.skipped;
            total.error = part.error.or(total.error.take());
            Ok(part.gap)
        };
        if let Err(error) = continue_estimates(&region, gap, send).await {
            rows[first].resend.error = Some(format!("not all estimates were sent: {}", error.message));
        }
    }

    let document = json!({ "schema": "sensorctl/output-resend/v1", "gateways": rows, "silent": all.silent });
    output::print(cx.format, &document, &rows, RESEND_COLUMNS)?;
    if outputs.iter().any(|(_, output)| output.kind == TargetKind::Parquet) {
        print_note(
            "readings that arrived in the current hour are not included: their files are written when the hour is over",
        );
    }
    if rows.iter().any(|row| row.resend.error.is_some()) { Err(CliError::silent(Kind::Failed)) } else { Ok(()) }
}

/// Resends the estimates from the start of `gap` on, in order. Each range is sent by a gateway that can compute it. A
/// range is skipped only if no gateway can.
///
/// `send` takes a gateway, and `after` and `skip_until` of a [`ResendRequest`]. It returns the gap at which the resend
/// stopped.
async fn continue_estimates(
    gateways: &[usize],
    mut gap: CheckpointGap,
    mut send: impl AsyncFnMut(usize, u64, u64) -> Result<Option<CheckpointGap>, CliError>,
) -> Result<(), CliError> {
    let mut tried = 0;
    for gateway in gateways.iter().cycle() {
        let skip_until = if tried < gateways.len() { 0 } else { gap.last };
        let Some(next) = send(*gateway, gap.after, skip_until).await? else { break };
        if next.after > gap.after {
            gap = next;
            tried = 1;
        } else if skip_until > 0 {
            // This gateway's ledger is pruned, and has no checkpoint in the gap.
            gap.last = next.last;
        } else {
            gap.last = gap.last.min(next.last);
            tried += 1;
        }
    }
    Ok(())
}

/// Makes one gateway resend a time span, and waits until it finishes.
async fn resend_from(client: &Client, name: &str, request: &ResendRequest) -> Result<Resend, CliError> {
    let mut resend = client.command(&endpoints::RESEND.at(name).body(request), TIMEOUT).await?;
    while !resend.done {
        tokio::time::sleep(POLL_INTERVAL).await;
        let list = client.get(&endpoints::OUTPUTS, TIMEOUT).await?;
        let current = list.outputs.into_iter().find(|output| output.name == name).and_then(|output| output.resend);
        resend = current
            .filter(|current| current.id == resend.id)
            .ok_or_else(|| CliError::failed("the output was restarted before the end; run this command again"))?;
    }
    Ok(resend)
}

fn sends(row: &OutputStatus) -> String {
    let readings = match &row.sends_readings_of[..] {
        [] => None,
        [only] if *only == row.gateway => Some("own readings".to_owned()),
        gateways => Some(format!("readings of {}", gateways.join(" "))),
    };
    let estimates = row.sends_estimates.then(|| "estimates".to_owned());
    or_dash(estimates.into_iter().chain(readings).reduce(|first, second| format!("{first}, {second}")))
}

fn state(row: &OutputStatus) -> String {
    match row.state {
        OutputState::Starting => "starting",
        OutputState::Ok => "ok",
        OutputState::Failing => "failing",
    }
    .to_owned()
}

fn last_error(row: &OutputStatus) -> String {
    let error = row.last_error_at.as_ref().zip(row.last_error.as_ref());
    error.map(|(at, error)| format!("{}: {error}", time::date_time(at))).unwrap_or_default()
}

pub(super) const COLUMNS: &[Column<OutputStatus>] = &[
    text("output", |row| row.name.clone()),
    wide(text("kind", |row| row.kind.to_string())),
    wide(text("address", |row| row.address.clone())),
    text("gateway", |row| row.gateway.clone()),
    text("state", state),
    text("sends", sends),
    number("lag", |row| or_dash(row.lag_ms.map(duration_ms))),
    number("sent", |row| row.sent.to_string()),
    number("skipped", |row| row.skipped.to_string()),
    text("last error", last_error),
];

const TEST_COLUMNS: &[Column<OutputTest>] = &[
    text("gateway", |test| test.gateway.clone()),
    text("result", |test| test.failed.as_ref().map_or_else(|| "ok".to_owned(), |why| format!("failed: {why}"))),
];

const RESEND_COLUMNS: &[Column<ResendRow>] = &[
    text("gateway", |row| row.gateway.clone()),
    number("sent", |row| row.resend.sent.to_string()),
    number("skipped", |row| row.resend.skipped.to_string()),
    text("error", |row| row.resend.error.clone().unwrap_or_default()),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn gateways_take_turns_and_skip_only_what_all_of_them_lack() {
        let stored = ["+--+---+--", "+---++----", "++-------+"];
        let mut sent = "+".to_owned();
        let send = async |gateway: usize, after: u64, skip_until| {
            assert_eq!(after as usize + 1, sent.len());
            for index in after + 1..10 {
                let rest = &stored[gateway][index as usize..];
                let lacking = rest.find('+').unwrap_or(rest.len()) as u64;
                if lacking > 0 && index > skip_until {
                    return Ok(Some(CheckpointGap { after: index - 1, last: index + lacking - 1 }));
                }
                sent += &rest[..1];
            }
            Ok(None)
        };
        continue_estimates(&[0, 1, 2], CheckpointGap { after: 0, last: 2 }, send).await.unwrap();
        assert_eq!(sent, "++-+++-+-+");
    }
}
