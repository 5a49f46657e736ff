//! `sensorctl wait`: blocks a script until the cluster reaches a state.

mod copy_progress;
mod coverage;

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
use copy_progress::CopyProgress;
use coverage::Coverage;
use sensorctl_api::endpoints;
use sensorctl_api::model::{NodeStatus, Status};
use sensorctl_api::text::first_few;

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
    /// The cluster reports no problems
    #[default]
    Healthy,
    /// There is a leader
    Leader,
    /// A checkpoint is committed
    Checkpoint,
    /// Every reading that was written before has reached all reachable gateways, and they include a majority of this
    /// region and a gateway of each other region. Stopped gateways, closed regions and metered sites are ignored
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
    /// With `converged`: the gateways that may be running with other readings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silent: Vec<String>,
}

/// Maximum gateways named in a message.
const LISTED_MAX: usize = 8;

const NO_ANSWER: &str = "no gateway has answered";

/// Timeout of one request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(cx: &Context, args: WaitArgs) -> Result<(), CliError> {
    if !(0.0..=86_400.0).contains(&args.timeout) {
        return Err(CliError::usage(format!("--timeout {} is not between 0 and 86400", args.timeout)));
    }
    let client = cx.client()?;
    let limit = Duration::from_secs_f64(args.timeout);

    let mut silent = Vec::new();
    let missing = match args.what {
        Condition::Ready => until_ready(&client, limit).await,
        Condition::Converged => until_converged(&client, limit, &mut silent).await,
        Condition::Healthy => until_healthy(&client, limit).await,
        what => until_complete(limit, async || Ok(missing(what, args.index, &status::ask(&client).await?))).await,
    };

    if !cx.format.is_for_people() {
        let holds = missing.is_none();
        let schema = "sensorctl/wait/v1";
        let waited = Waited { schema, condition: args.what, holds, missing: missing.clone(), silent };
        output::print(cx.format, &waited, std::slice::from_ref(&waited), &[])?;
    }
    match missing {
        None => Ok(()),
        Some(missing) => Err(CliError::unreachable(format!("after {} s: {missing}", args.timeout))),
    }
}

/// Waits up to `limit` until the queried gateway accepts readings. Returns what is still missing, if anything.
async fn until_ready(client: &Client, limit: Duration) -> Option<String> {
    until_complete(limit, async || client.get_bytes(&endpoints::READYZ, RESPONSE_TIMEOUT).await.map(|_| None)).await
}

/// Like [`until_ready`], until the cluster is healthy. Shows how far new histories are copied.
async fn until_healthy(client: &Client, limit: Duration) -> Option<String> {
    let mut progress = CopyProgress::new();
    let poll = async || {
        let status = status::ask(client).await?;
        progress.show(&status);
        Ok(missing(Condition::Healthy, 0, &status))
    };
    until_complete(limit, poll).await
}

/// Like [`until_ready`], until the readings have converged. Names the gateways that were not compared, and puts the
/// `silent` ones there.
async fn until_converged(client: &Client, limit: Duration, silent: &mut Vec<String>) -> Option<String> {
    let mut coverage = Coverage::default();
    let mut unasked = Vec::new();
    let mut has_begun = false;

    let poll = async || {
        // All requests of a round go through one gateway, so that a partition shows as its peers' silence.
        let (client, _) = client.pinned().await?;
        let status = client.get(&endpoints::STATUS, RESPONSE_TIMEOUT).await?;
        *silent = silent_gateways(&status).map(|node| node.id.clone()).collect();
        unasked = coverage::behind_metered_uplink(&status);
        has_begun = true;

        match missing(Condition::Converged, 0, &status) {
            None => Ok(coverage.compare(&client, &status).await),
            why => Ok(why),
        }
    };
    let mut missing = until_complete(limit, poll).await;
    if has_begun && missing.as_deref() == Some(NO_ANSWER) {
        missing = Some("not all gateways have said which readings they hold".to_owned());
    }

    for (why, names) in [("silent", &*silent), ("metered", &unasked)] {
        if !names.is_empty() {
            output::print_note(&format!("{why}, and not compared: {}", first_few(names, LISTED_MAX)));
        }
    }
    missing
}

/// Polls for up to `limit` until nothing is missing. Returns what is still missing, if anything.
pub(crate) async fn until_complete(
    limit: Duration,
    mut poll: impl AsyncFnMut() -> Result<Option<String>, CliError>,
) -> Option<String> {
    let mut last = NO_ANSWER.to_owned();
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
        Condition::Converged => partition(status).or_else(|| difference(status)),
    }
}

fn difference(status: &Status) -> Option<String> {
    match status.converged {
        Some(1.0) => None,
        Some(part) => Some(format!(
            "{:.0}% of the last comparisons between gateways found the same readings, not all",
            (part * 100.0).floor()
        )),
        None if !has_peers(status) => None,
        None if status.nodes.iter().filter(|node| node.is_alive()).count() == 1 => {
            Some(format!("{} reaches no other gateway to compare its readings with", status.answered_by))
        }
        None => Some("the gateways have not compared their readings yet".to_owned()),
    }
}

/// Whether the answering gateway takes part in comparisons. The only one of a hub does not, if all sites have uplinks.
fn has_peers(status: &Status) -> bool {
    // A gateway that knows no members yet, or is at a site, still waits for its first comparison.
    let own = status.nodes.iter().find(|node| node.id == status.answered_by);
    if own.is_none_or(|own| !own.voter || is_behind_uplink(status, own)) {
        return true;
    }

    status.nodes.iter().any(|node| node.id != status.answered_by && !node.has_left() && !is_behind_uplink(status, node))
}

fn is_behind_uplink(status: &Status, node: &NodeStatus) -> bool {
    status.regions.iter().any(|region| region.id == node.region && (region.uplink.is_some() || region.closed))
}

/// The gateways that may be running with other readings. Those that are stopped, or closed for a season, take none.
fn silent_gateways(status: &Status) -> impl Iterator<Item = &NodeStatus> {
    let unreachable = status.nodes.iter().filter(|node| node.unreachable);
    unreachable.filter(|node| status.regions.iter().any(|region| region.id == node.region && !region.closed))
}

/// Why equal readings among the reachable gateways say little about the cluster.
fn partition(status: &Status) -> Option<String> {
    let me = &status.answered_by;
    let home = status.home()?;
    let alive = || status.nodes.iter().filter(|node| node.is_alive());

    let is_own_voter = |node: &&NodeStatus| node.voter && node.region == *home;
    let silent_voters = silent_gateways(status).filter(is_own_voter).count();
    if silent_voters > 0 && alive().filter(is_own_voter).count() <= silent_voters {
        return Some(format!("{me} reaches no majority of region {home}"));
    }

    let mut regions: Vec<&String> = silent_gateways(status).map(|node| &node.region).collect();
    regions.sort();
    regions.dedup();
    regions.retain(|region| alive().all(|node| node.region != **region));
    (!regions.is_empty()).then(|| format!("{me} reaches no gateway of {}", first_few(regions, LISTED_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::model::{CheckpointAge, ClusterRef};

    #[test]
    fn an_unmet_condition_is_explained() {
        let status = Status {
            forwards: true,
            schema: String::new(),
            healthy: false,
            reasons: vec!["gw-3 is dead".into(), "gw-4 is dead".into()],
            ringing: Default::default(),
            silenced: Default::default(),
            rejected: Vec::new(),
            heard_ms: Default::default(),
            notes: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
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

    /// A status at gw-1 in which all comparisons are equal. Each gateway is `REGION STATE`.
    pub(super) fn converged_among(gateways: &[&str]) -> Status {
        let region = |id| serde_json::json!({"id": id, "term": 1, "alive": 1, "voters": 1, "closed": id == "winter"});
        let mut status: Status = serde_json::from_value(serde_json::json!({
            "schema": "", "healthy": false, "reasons": [], "cluster": {"name": "lab"}, "mode": "hierarchical", "term": 1,
            "regions": [region("eu"), region("us"), region("winter")], "nodes": [], "converged": 1.0, "answered_by": "gw-1",
        }))
        .unwrap();

        for (number, gateway) in (1..).zip(gateways) {
            let (region, state) = gateway.split_once(' ').unwrap();
            status.nodes.push(NodeStatus {
                id: format!("gw-{number}"),
                region: region.to_owned(),
                liveness: state.replace("silent", "dead").as_str().into(),
                unreachable: state == "silent",
                voter: true,
                ..NodeStatus::default()
            });
        }
        status
    }

    #[test]
    fn a_minority_and_a_cluster_with_a_silent_region_have_not_converged() {
        let why = |gateways| missing(Condition::Converged, 0, &converged_among(gateways));

        assert_eq!(why(&["eu alive", "eu silent", "eu silent"]).unwrap(), "gw-1 reaches no majority of region eu");
        assert_eq!(why(&["eu alive", "us silent", "us dead"]).unwrap(), "gw-1 reaches no gateway of us");
    }

    #[test]
    fn a_silent_minority_is_named_and_stopped_or_closed_gateways_are_ignored() {
        let status = converged_among(&["eu alive", "eu alive", "eu silent", "us alive", "us silent", "winter silent"]);
        assert_eq!(missing(Condition::Converged, 0, &status), None);
        assert_eq!(silent_gateways(&status).map(|node| &node.id).collect::<Vec<_>>(), ["gw-3", "gw-5"]);

        let status = converged_among(&["eu alive", "eu dead", "eu left", "us dead", "removed silent"]);
        assert_eq!(missing(Condition::Converged, 0, &status), None);
        assert_eq!(silent_gateways(&status).count(), 0);
    }

    #[test]
    fn only_a_gateway_without_peers_needs_no_comparison() {
        let mut status = Status { converged: None, ..converged_among(&["eu alive", "us alive"]) };
        assert!(missing(Condition::Converged, 0, &status).unwrap().contains("not compared"));

        status.regions[1].uplink = Some(Default::default());
        assert_eq!(missing(Condition::Converged, 0, &status), None);

        let status = Status { converged: None, ..converged_among(&["eu alive", "eu dead", "eu dead"]) };
        assert!(missing(Condition::Converged, 0, &status).unwrap().contains("reaches no other gateway"));
    }
}
