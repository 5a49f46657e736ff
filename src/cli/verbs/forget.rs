//! `sensorctl forget`: drop a departed gateway's readings everywhere, or those of some channels.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde::Serialize;

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{print_note, print_outcome};
use crate::verbs::selection::suggestions;
use crate::verbs::{calibrate, status};
use sensorctl_api::baselines::SensorList;
use sensorctl_api::endpoints;
use sensorctl_api::model::ReadingRow;

const TIMEOUT: Duration = Duration::from_secs(15);
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct ForgetArgs {
    /// The departed gateway, NODE:CHANNEL for one channel, or a pattern of channels as in `get`, such as 'old/**'
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    #[arg(value_name = "NODE|PATTERN")]
    what: String,
}

pub async fn run(cx: &Context, args: ForgetArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let what = args.what;
    if is_pattern(&what) {
        let records =
            client.get(&endpoints::CALIBRATIONS.with("pattern", &what), TIMEOUT).await.map(|found| found.calibrations);
        let count = forget_matching(&client, &what).await?;
        if count == 0 {
            return Err(CliError::failed(format!("no channel matches {what}{}", suggestions(&client, &what).await)));
        }
        print_note(&format!(
            "{count} of the channels match, and are being forgotten everywhere; a new reading brings one back"
        ));
        if records.is_ok_and(|records| !records.is_empty()) {
            print_note(
                "their calibration records still apply. For a new sensor: `sensorctl calibrate SENSOR --replaced`",
            );
        }
        return print_outcome(cx.format, &Forgotten { schema: SCHEMA, what, channels: Some(count) });
    }

    forget(&client, &what).await?;
    if what.contains(':') {
        print_note(&format!("{what} is being forgotten everywhere; it comes back if somebody writes it again"));
        calibrate::note_record(&client, &what).await;
    } else {
        print_note(&format!("{what} is being forgotten everywhere; what it wrote before now is refused from here on"));
    }
    let channels = what.contains(':').then_some(1);
    print_outcome(cx.format, &Forgotten { schema: SCHEMA, what, channels })
}

const SCHEMA: &str = "sensorctl/forget/v1";

#[derive(Serialize)]
struct Forgotten {
    schema: &'static str,
    /// The gateway, channel or pattern.
    what: String,
    /// The number of channels; null for a gateway.
    channels: Option<usize>,
}

/// Whether a text has a wildcard, or a `/` where the name of a gateway would be.
fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '[']) || text.split(':').next().is_some_and(|node| node.contains('/'))
}

/// Forgets every channel that matches `pattern`, each in its own region, and returns their number.
///
/// # Errors
/// If a gateway refuses, or a region cannot be asked. Other channels may be forgotten by then.
pub async fn forget_matching(client: &Client, pattern: &str) -> Result<usize, CliError> {
    let status = status::ask(client).await?;
    let found = client.get(&endpoints::READINGS.with("pattern", pattern), TIMEOUT).await?;

    let mut rows: Vec<&ReadingRow> = found.readings.iter().filter(|row| !row.channel.starts_with('@')).collect();
    // A channel may have a wildcard in its name.
    if let Some(matching) = rows.iter().copied().find(|row| key(row) == pattern) {
        rows = vec![matching];
    }

    rows.sort_by_key(|row| &row.region);
    for of_region in rows.chunk_by(|a, b| a.region == b.region) {
        let region = &of_region[0].region;
        let is_remote = found.forwarded.iter().any(|other| other.region == *region);
        let client = if is_remote { &client.of_region(&status, region) } else { client };
        for batch in of_region.chunks(SensorList::MAX) {
            forget_batch(client, SensorList { sensors: batch.iter().copied().map(key).collect() }).await?;
        }
    }

    let silent = found.forwarded.iter().filter(|other| other.node.is_none()).map(|other| other.region.as_str());
    match silent.collect::<Vec<_>>().join(", ") {
        regions if regions.is_empty() => Ok(rows.len()),
        regions => {
            Err(CliError::unreachable(format!("channels in {regions} are not forgotten: no gateway answers there")))
        }
    }
}

fn key(row: &ReadingRow) -> String {
    format!("{}:{}", row.node, row.channel)
}

async fn forget_batch(client: &Client, list: SensorList) -> Result<(), CliError> {
    client.command(&endpoints::FORGET_CHANNELS.body(&list), BATCH_TIMEOUT).await.map(drop)
}

async fn forget(client: &Client, what: &str) -> Result<(), CliError> {
    // A `/` in a channel name is not a path separator.
    client.command(&endpoints::FORGET.at(what), TIMEOUT).await.map(drop)
}
