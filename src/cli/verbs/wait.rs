//! `sensorctl wait`: blocks a script until the cluster reaches a state.

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::poll::until;
use crate::print::output;
use crate::values::seconds;
use crate::verbs::status;
use sensorctl_shell::api::endpoints;
use sensorctl_shell::api::model::Status;

#[derive(Args)]
pub struct WaitArgs {
    /// What to wait for
    #[arg(value_enum, default_value_t)]
    what: Condition,
    /// With `checkpoint`: at least this index
    #[arg(long, default_value_t = 1)]
    index: u64,
    /// Timeout in seconds
    #[arg(long, default_value = "60", value_parser = seconds, value_name = "SECONDS")]
    timeout: f64,
}

#[derive(Clone, Copy, Debug, Default, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Condition {
    /// Nothing is wrong
    #[default]
    Healthy,
    /// A gateway leads
    Leader,
    /// A checkpoint is committed
    Checkpoint,
    /// All gateways hold the same readings
    Converged,
    /// The queried gateway accepts readings, regardless of the others
    Ready,
}

/// The machine-readable result.
#[derive(Serialize)]
struct Waited {
    schema: &'static str,
    condition: Condition,
    holds: bool,
    /// The condition that was still unmet when the wait ended.
    missing: Option<String>,
}

/// Timeout of a readiness request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn run(cx: &Context, args: WaitArgs) -> Result<(), CliError> {
    if !(0.0..=86_400.0).contains(&args.timeout) {
        return Err(CliError::usage(format!("--timeout {} is not between 0 and 86400", args.timeout)));
    }
    let client = cx.client()?;
    let limit = Duration::from_secs_f64(args.timeout);
    let missing = match args.what {
        Condition::Ready => until_ready(&client, limit).await,
        what => until_complete(limit, async || Ok(missing(what, args.index, &status::ask(&client).await?))).await,
    };
    if !cx.format.is_for_people() {
        let holds = missing.is_none();
        let waited = Waited { schema: "sensorctl/wait/v1", condition: args.what, holds, missing: missing.clone() };
        output::print(cx.format, &waited, std::slice::from_ref(&waited), &[])?;
    }
    match missing {
        None => Ok(()),
        Some(missing) => Err(CliError::unreachable(format!("after {} s: {missing}", args.timeout))),
    }
}

/// Waits up to `limit` until the queried gateway accepts readings. Returns what is still missing, if anything.
pub(crate) async fn until_ready(client: &Client, limit: Duration) -> Option<String> {
    until_complete(limit, async || client.get_bytes(&endpoints::READYZ, RESPONSE_TIMEOUT).await.map(|_| None)).await
}

/// Polls for up to `limit` until nothing is missing. Returns what is still missing, if anything.
async fn until_complete(limit: Duration, poll: impl AsyncFn() -> Result<Option<String>, CliError>) -> Option<String> {
    let mut last = "no gateway has answered".to_owned();
    let is_complete = async || {
        match poll().await {
            Ok(None) => return Some(()),
            Ok(Some(missing)) => last = missing,
            Err(error) => last = error.message,
        }
        None
    };
    until(limit, is_complete).await.is_none().then_some(last)
}

/// What the cluster lacks, if anything.
fn missing(what: Condition, index: u64, status: &Status) -> Option<String> {
    match what {
        Condition::Healthy => (!status.healthy).then(|| format!("still unhealthy: {}", status.reasons.join("; "))),
        // Checked through a separate endpoint, which needs no token.
        Condition::Ready => None,
        Condition::Leader => status.leader.is_none().then(|| "still no leader".to_owned()),
        Condition::Checkpoint => match status.checkpoint.as_ref().map(|checkpoint| checkpoint.index) {
            Some(newest) if newest >= index => None,
            Some(newest) => Some(format!("still no checkpoint {index}: the newest is {newest}")),
            None => Some("still no checkpoint at all".to_owned()),
        },
        Condition::Converged => match status.converged {
            Some(1.0) => None,
            Some(part) => Some(format!(
                "{:.0}% of the last comparisons between gateways found the same readings, not all",
                (part * 100.0).floor()
            )),
            None => Some("the gateways have not compared their readings yet".to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_shell::api::model::{CheckpointAge, ClusterRef};

    #[test]
    fn an_unmet_condition_is_explained() {
        let status = Status {
            forwards: true,
            schema: String::new(),
            healthy: false,
            reasons: vec!["gw-3 is dead".into(), "gw-4 is dead".into()],
            ringing: Default::default(),
            rejected: Vec::new(),
            notes: Vec::new(),
            cluster: ClusterRef { name: "lab".into(), id: None },
            mode: "flat".into(),
            leader: None,
            term: 4,
            checkpoint: Some(CheckpointAge { index: 61, hash: String::new(), age_ms: 1 }),
            nodes: Vec::new(),
            regions: Vec::new(),
            converged: Some(0.999),
            answered_by: "gw-1".into(),
            history: None,
        };
        let missing_for = |what, index| missing(what, index, &status);
        assert_eq!(missing_for(Condition::Healthy, 0).unwrap(), "still unhealthy: gw-3 is dead; gw-4 is dead");
        assert_eq!(missing_for(Condition::Leader, 0).unwrap(), "still no leader");
        assert_eq!(missing_for(Condition::Checkpoint, 99).unwrap(), "still no checkpoint 99: the newest is 61");
        assert_eq!(missing_for(Condition::Checkpoint, 61), None);
        assert!(missing_for(Condition::Converged, 0).unwrap().starts_with("99% "));
    }
}
