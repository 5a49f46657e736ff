//! The output of `cluster start`: a greeting, then a live status line.

use std::io::{IsTerminal, Write as _};
use std::time::Duration;

use crate::client::home::LocalCluster;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{duration_ms, print_note};
use crate::print::progress::Progress;
use crate::print::wrap;
use crate::signals::terminated;
use crate::verbs::status;
use sensorctl_api::kinds::ClusterMode;
use sensorctl_api::model::Status;
use sensorctl_api::text::counted;

/// Poll interval while the cluster runs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum gateways whose addresses are listed.
const LISTED: usize = 10;

/// Prints where the gateways are, and commands to try next.
pub(super) fn welcome(cx: &Context, cluster: &LocalCluster, status: &Status, is_demo: bool) -> Result<(), CliError> {
    let mut lines = Vec::new();
    let leader = status.leader.as_deref().unwrap_or("nobody");
    let has_regions = status.mode == ClusterMode::Hierarchical && status.regions.len() > 1;
    let regions = if has_regions { format!(" in {} regions", status.regions.len()) } else { String::new() };
    let name = &cluster.name;
    let count = cluster.nodes.len();
    let gateways = counted(count.max(status.nodes.iter().filter(|node| node.is_alive()).count()) as u64, "gateway");
    lines.push(format!("cluster \x1b[1m{name}\x1b[0m is healthy: {gateways}{regions}, \x1b[1m{leader}\x1b[0m leads"));

    for node in cluster.nodes.iter().take(LISTED) {
        lines.push(format!("  {:<8} http://{}", node.id, node.api));
    }
    if count > LISTED {
        lines.push(format!("  … and {} more", count - LISTED));
    }
    if is_demo {
        lines.push(
            "all sensors are simulated: one thermometer drifts away, and the cold room's alarm rings and clears"
                .to_owned(),
        );
    }
    if let Some(first) = cluster.nodes.first() {
        lines.push(format!("the web page is at \x1b[1mhttp://{}/\x1b[0m", first.api));
        lines.push(format!("each gateway has a configuration file, such as {}", first.config_file().display()));
    }

    lines.push("try these in another terminal:".to_owned());
    // Use the name as invoked: a program started by cargo is not on the PATH.
    let mut program = std::env::args().next().unwrap_or_else(|| "sensorctl".to_owned());
    if cx.selected_name()?.as_ref() != Some(name) || cx.context_option().is_some() {
        program += &format!(" --context {name}");
    }

    let kill = format!("cluster kill {leader}");
    // Gateways of one process cannot be killed one by one, and a real one should not be.
    let last = if cluster.in_process || cluster.is_part_of_fleet() || count < 3 {
        ("leader", "which gateway leads")
    } else {
        (kill.as_str(), "kill the leader: another takes over")
    };
    let fuse = ("fuse", "an estimate for each sensor group");
    let next = if is_demo {
        vec![fuse, ("plot greenhouse --since 24h", "a day of readings"), ("alarms", "the ringing alarms"), last]
    } else {
        vec![
            ("status", "the gateways, and what is wrong"),
            ("get", "the latest readings"),
            fuse,
            ("put lobby/temp 21.5 --unit °C", "write a reading"),
            last,
        ]
    };

    lines.extend(suggestions(&program, &next, wrap::width().unwrap_or(usize::MAX)));
    Ok(writeln!(anstream::stdout(), "{}", wrap::for_stream(&std::io::stdout(), &lines.join("\n")))?)
}

/// Commands with what they do: beside them if all fit the terminal, and otherwise below them.
fn suggestions(program: &str, verbs: &[(&str, &str)], terminal_width: usize) -> Vec<String> {
    let width = verbs.iter().map(|(verb, _)| verb.chars().count()).max().unwrap_or(0);
    let beside: Vec<String> =
        verbs.iter().map(|(verb, about)| format!("  {program} {verb:<width$}  {about}")).collect();
    if beside.iter().all(|line| wrap::columns(line) <= terminal_width) {
        return beside;
    }

    let below = |about| wrap::hanging("      ", about, terminal_width);
    verbs.iter().flat_map(|(verb, about)| [format!("  {program} {verb}"), below(about)]).collect()
}

/// Shows a status line until the program is terminated.
pub(super) async fn live(cluster: &LocalCluster) {
    let client = cluster.client(&cluster.nodes);
    let progress = Progress::new();
    let terminal = std::io::stderr().is_terminal();
    let mut output = String::new();

    let show = async {
        loop {
            let began = tokio::time::Instant::now();
            let line = match status::ask(&client).await {
                Ok(status) => live_line(&status),
                Err(error) => error.message,
            };
            progress.show(&line);

            // Without a terminal, one line per checkpoint is enough.
            let stable = line.split(" (").next().unwrap_or_default().to_owned();
            if !terminal && stable != output {
                print_note(&line);
                output = stable;
            }

            // Each round asks every gateway, which must leave hundreds of them their share of the machine.
            tokio::time::sleep(POLL_INTERVAL.max(20 * began.elapsed()).min(30 * POLL_INTERVAL)).await;
        }
    };
    tokio::select! {
        () = show => {}
        () = terminated() => {}
    }
}

fn live_line(status: &Status) -> String {
    let health =
        if status.healthy { "healthy".to_owned() } else { format!("unhealthy: {}", status.reasons.join("; ")) };
    let leader = status.leader.as_ref().map_or_else(|| "no leader".to_owned(), |leader| format!("{leader} leads"));
    let checkpoint = status.checkpoint.as_ref().map_or_else(
        || "no checkpoint".to_owned(),
        |checkpoint| format!("checkpoint {} ({} ago)", checkpoint.index, duration_ms(checkpoint.age_ms)),
    );
    format!("{health} | {leader} | {checkpoint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_that_is_too_wide_has_its_explanation_below_the_command() {
        let verbs = [("status", "the gateways"), ("get", "the latest readings")];

        assert_eq!(suggestions("s", &verbs, 31), ["  s status  the gateways", "  s get     the latest readings"]);
        assert_eq!(suggestions("s", &verbs, 30)[2..], ["  s get", "      the latest readings"]);
    }
}
