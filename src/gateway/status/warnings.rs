//! The warnings that only a gateway itself can find, and the one about versions.
//!
//! A gateway publishes only their codes, so others word them without figures.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::machine::process::Program;
use crate::status::health::{internal_errors, slow_flush};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_core::data::roster::Roster;
use sensorctl_core::interface::view::{Liveness, MemberView, View};
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::task;

/// How often a gateway looks for its warnings.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// Versions that a sentence names.
const VERSIONS_LISTED: usize = 4;

/// Publishes the codes of this gateway's warnings until its node stops. `program` is that of its own process, and
/// `has_unloaded_config` may read its file.
pub(crate) async fn publish(
    node: NodeHandle,
    program: Option<Arc<Program>>,
    has_unloaded_config: impl Fn() -> bool + Clone + Send + 'static,
) {
    let mut ticks = tokio::time::interval(REPORT_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let program = program.clone();
        let has_unloaded_config = has_unloaded_config.clone();
        let of_files =
            task::spawn_blocking(move || (has_unloaded_config(), program.is_some_and(|program| program.is_replaced())));
        let Ok((is_config_unloaded, is_program_old)) = of_files.await else { return };
        let Ok((condition, now)) = node.inspect(|node, now| (node.condition(now), now)).await else { return };

        let all = [
            (Code::DiskSlow, slow_flush(&condition).is_some()),
            (Code::ConfigNotLoaded, is_config_unloaded),
            (Code::InternalError, internal_errors(&node, now.mono).is_some()),
            (Code::OldProgram, is_program_old),
        ];
        let present = all.into_iter().filter(|(_, is_present)| *is_present);
        node.report_warnings(present.map(|(code, _)| code.to_string()).collect()).await;
    }
}

/// What the other running gateways of open regions have published.
pub(crate) fn of_others(node: &Node, view: &View) -> Vec<Problem> {
    let others = view.members.iter().filter(|member| {
        let is_running = !view.presence_of(member).is_down();
        is_running && member.node != node.params().node && !node.roster().is_region_closed(&member.region)
    });
    let warnings = others.flat_map(|member| {
        node.replica().warnings_of(&member.node).into_iter().map(move |code| worded(code.as_str().into(), member))
    });
    warnings.collect()
}

fn worded(code: Code, member: &MemberView) -> Problem {
    let name = &member.node;
    let details = format!("`sensorctl status --node {name}` has the details");
    let text = match &code {
        Code::DiskSlow => format!("{name} has a slow disk; {details}"),
        Code::ConfigNotLoaded => format!("the file of {name} has changes that are not in effect; {details}"),
        Code::InternalError => format!("{name} has had an internal error; {details}"),
        Code::OldProgram => return old_program(name.as_str(), &member.version).reported_by(name, &member.region),
        other => format!("{name} warns of {other}; {details}"),
    };
    Problem::new(code, "", text).reported_by(name, &member.region)
}

/// The warning about a gateway that runs this version, although another program is installed.
pub(crate) fn old_program(gateway: &str, version: &str) -> Problem {
    let text = format!(
        "{gateway} still runs the old program (sensorctl {version}); to start the installed one: \
         `sensorctl restart --in-turn --node {gateway}`"
    );
    Problem::of_gateway(Code::OldProgram, gateway, text)
}

/// Warns if the gateways of open regions differ in their versions. An unreachable one counts with its last version, so
/// that an outage of its uplink does not end the warning.
pub(crate) fn mixed_versions(view: &View, roster: &Roster) -> Option<Problem> {
    let members = view.members.iter().filter(|member| {
        member.liveness != Liveness::Left && !member.version.is_empty() && !roster.is_region_closed(&member.region)
    });
    let versions: BTreeSet<&str> = members.map(|member| member.version.as_str()).collect();
    (versions.len() > 1).then(|| {
        let versions = first_few(versions, VERSIONS_LISTED);
        let text = format!("the gateways run different versions ({versions}); `sensorctl doctor` lists them");
        Problem::new(Code::VersionsDiffer, "", text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn versions_differ_also_while_a_gateway_is_lost_but_not_after_it_has_left() {
        let view = crate::testing::closed("").await.view_as_member().await;
        let own = view.members[0].version.clone();
        for (version, liveness, differ) in [
            ("0.3.0", Liveness::Alive, true),
            ("0.3.0", Liveness::Dead, true),
            ("0.3.0", Liveness::Left, false),
            ("", Liveness::Dead, false),
            (&own, Liveness::Alive, false),
        ] {
            let mut view = view.clone();
            let (node, version) = ("gw-2".parse().unwrap(), version.to_owned());
            view.members.push(MemberView { node, version, liveness, ..view.members[0].clone() });
            assert_eq!(mixed_versions(&view, &Roster::default()).is_some(), differ, "{:?}", view.members[1]);
        }
    }

    #[tokio::test]
    async fn a_published_code_names_its_gateway_and_region_even_if_it_is_of_a_later_version() {
        let view = crate::testing::closed("").await.view_as_member().await;
        for code in ["disk_slow", "config_not_loaded", "internal_error", "old_program", "later"] {
            let Problem { code: shown, subject, region, text, .. } = worded(code.into(), &view.members[0]);
            assert_eq!((shown.as_str(), subject.as_str(), region.as_deref()), (code, "gw-1", Some("main")));
            assert!(text.contains("--node gw-1`"), "{text}");
        }
    }
}
