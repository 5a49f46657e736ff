//! `sensorctl cluster status`: the processes, then the status that the nodes report.

use clap::Args;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::process;
use crate::verbs::cluster::ClusterName;
use crate::verbs::status;
use sensorctl_api::kinds::GatewayState;
use sensorctl_api::model::{NodeStatus, OwnStatus};
use sensorctl_api::problem::{Code, Problem};

#[derive(Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    named: ClusterName,
}

pub(super) async fn run(cx: &Context, args: StatusArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let name = cluster.name.clone();
    let running = process::running(&cluster);
    if !cluster.nodes.iter().any(process::runs) {
        return Err(CliError::unreachable(format!("cluster {name}: none of its gateways is running"))
            .hint(format!("`sensorctl cluster start --name {name}` resumes it")));
    }

    let mut status = status::ask(&process::client(&cluster)).await?;
    for node in &cluster.nodes {
        let pid = running.iter().find(|(running, _)| running.id == node.id).map(|(_, pid)| *pid);
        let runs = process::runs(node);
        match status.nodes.iter_mut().find(|known| known.id == node.id) {
            Some(known) if pid.is_some() || !runs => known.own.pid = pid,
            // One that was started by hand has reported its pid itself.
            Some(_) => {}
            // No gateway knows this one: it died before its first message.
            None => status.nodes.push(NodeStatus {
                id: node.id.clone(),
                region: node.region.clone(),
                liveness: if runs { GatewayState::Alive } else { GatewayState::Dead },
                addr: node.listen.clone(),
                api: Some(node.api.clone()),
                own: OwnStatus { pid, ..OwnStatus::default() },
                ..NodeStatus::default()
            }),
        }
        if !runs {
            let id = &node.id;
            let text = format!("{id}: its process is not running; `sensorctl cluster restart {id}` starts it");
            let problem = Problem::of_gateway(Code::ProcessNotRunning, id, text);
            status.edit_problems(|problems| problems.push(Problem { region: Some(node.region.clone()), ..problem }));
        }
    }

    status::print(cx.format, &status)?;
    if status.healthy { Ok(()) } else { Err(CliError::silent(Kind::Unhealthy)) }
}
