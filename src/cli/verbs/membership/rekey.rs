//! `sensorctl rekey`: gives a gateway a new key while the cluster runs.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::Client;
use crate::client::home::LocalNode;
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::local::process;
use crate::poll::until;
use crate::print::output::print_note;
use sensorctl_api::endpoints;

const TIMEOUT: Duration = Duration::from_secs(15);
/// How long the others may take to accept the new key.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub struct RekeyArgs {
    /// Name of the gateway
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node_id: String,
}

pub(crate) async fn run(cx: &Context, args: RekeyArgs) -> Result<(), CliError> {
    let id = &args.node_id;
    let client = cx.client_for(Some(id))?;
    client.command(&endpoints::REKEY, TIMEOUT).await?;
    print_note(&format!(
        "a client on another machine that reaches only {id} needs a new token once the key has changed"
    ));

    let own = if cx.is_remote(None)? { None } else { cx.local_cluster(None).ok() };
    let own = own.filter(|cluster| !cluster.in_process);
    let Some(node) = own.and_then(|cluster| cluster.node(id).ok().cloned()).filter(|node| !process::runs_by_hand(node))
    else {
        print_note(&format!("{id} takes its new key when it starts again: restart its program, where it runs"));
        return Ok(());
    };

    process::stop(&[&node]).await;
    process::run_node(&node, &[]).await?;
    until_used(&client, &node).await?;
    print_note(&format!("{id} has a new key, and its old one is no longer valid"));
    Ok(())
}

/// Waits until the gateway has one key again.
async fn until_used(client: &Client, node: &LocalNode) -> Result<(), CliError> {
    let has_one_key = async || {
        let roster = client.get(&endpoints::ROSTER, TIMEOUT).await.ok()?;
        (roster.gateways.iter().filter(|gateway| gateway.id == node.id).count() == 1).then_some(())
    };
    until(ACCEPT_TIMEOUT, has_one_key).await.ok_or_else(|| {
        let why = format!("{} runs with its new key, but no other gateway has accepted it yet", node.id);
        CliError::unreachable(why)
            .hint("until then both keys are valid; `sensorctl status` shows which gateways are alive")
    })
}
