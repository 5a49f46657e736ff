//! The status of a cluster with many regions: a line for each region, and each cause once.

use crate::print::order::natural;
use crate::print::output::{self, Column, duration_ms, number, or_dash, text};
use sensorctl_api::model::{NodeStatus, RegionStatus, Status};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_api::uplink::UplinkStatus;

/// Maximum number of regions for which all gateways are shown.
const REGIONS_IN_FULL: usize = 8;
/// Maximum further names listed for one cause.
const LISTED_MAX: usize = 8;

/// A region with its state and the number of its gateways.
type Row<'a> = (&'a RegionStatus, String, usize);

pub(super) fn is_large(status: &Status) -> bool {
    status.regions.len() > REGIONS_IN_FULL
}

/// A table of the regions, those with problems first.
pub(super) fn regions(status: &Status) -> String {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for region in &status.regions {
        let nodes: Vec<&NodeStatus> = nodes_of(status, region).collect();
        rows.push((region, state(status, region, &nodes), nodes.len().max(region.alive as usize)));
    }
    rows.sort_by(|(a, a_state, _), (b, b_state, _)| {
        (a.closed, a_state == OK).cmp(&(b.closed, b_state == OK)).then_with(|| natural(&a.id, &b.id))
    });

    let columns: [Column<Row<'_>>; 7] = [
        text("region", |(region, ..)| region.id.clone()),
        text("state", |(_, state, _)| state.clone()),
        text("leader", |(region, ..)| or_dash(region.leader.clone())),
        number("online", |(region, _, all)| format!("{}/{all}", region.alive)),
        number("checkpoint", |(region, ..)| or_dash(region.checkpoint.as_ref().map(|at| at.index))),
        number("age", |(region, ..)| or_dash(region.checkpoint.as_ref().map(|at| duration_ms(at.age_ms)))),
        number("uplink", |(region, ..)| or_dash(region.uplink.as_ref().map(traffic))),
    ];
    let column_count = columns.len() - usize::from(status.regions.iter().all(|region| region.uplink.is_none()));
    format!("{}\n`-o wide` lists all gateways and all causes", output::table(&columns[..column_count], &rows, false))
}

/// The daily traffic of a metered uplink, if known.
pub(super) fn traffic(uplink: &UplinkStatus) -> String {
    let kind = if uplink.filtered { "filtered" } else { "metered" };
    uplink.bytes_per_day.map_or_else(|| kind.to_owned(), |bytes| format!("{:.1} MB a day", bytes as f64 / 1e6))
}

const OK: &str = "ok";

fn nodes_of<'a>(status: &'a Status, region: &'a RegionStatus) -> impl Iterator<Item = &'a NodeStatus> {
    status.nodes.iter().filter(|node| node.region == region.id && !node.has_left())
}

fn state(status: &Status, region: &RegionStatus, nodes: &[&NodeStatus]) -> String {
    let offline = nodes.iter().filter(|node| !node.is_alive()).count();
    let is_about_region = |problem: &Problem| {
        problem.region.as_ref() == Some(&region.id) || nodes.iter().any(|node| problem.gateways.contains(&node.id))
    };
    match () {
        () if region.closed => "closed".to_owned(),
        () if region.connecting => "connecting".to_owned(),
        () if region.alive == 0 => "unreachable".to_owned(),
        () if 2 * region.voters_alive <= region.voters => "no majority".to_owned(),
        () if region.leader.is_none() => "no leader".to_owned(),
        () if offline > 0 => format!("{offline} offline"),
        () if status.problems.iter().any(is_about_region) => "see below".to_owned(),
        () => OK.to_owned(),
    }
}

/// The reasons, merging those that have one cause in different places.
pub(super) fn grouped(status: &Status) -> Vec<String> {
    group(&status.problems, &status.nodes)
}

fn group(problems: &[Problem], nodes: &[NodeStatus]) -> Vec<String> {
    // For each cause: its first problem, and the places of the others.
    let mut causes: Vec<(Option<Cause<'_>>, &Problem, Vec<&String>)> = Vec::new();
    for problem in problems {
        let cause = Cause::of(problem, nodes);
        match causes.iter_mut().find(|(known, ..)| known.is_some() && *known == cause) {
            Some((.., others)) => others.extend(place(problem)),
            None => causes.push((cause, problem, Vec::new())),
        }
    }

    let lines = causes.into_iter().map(|(_, first, mut others)| {
        others.sort_by(|a, b| natural(a, b));
        others.dedup();
        if others.is_empty() {
            first.text.clone()
        } else {
            format!("{}; the same for {}", first.text, first_few(others, LISTED_MAX))
        }
    });
    lines.collect()
}

/// What the problems of one line have in common.
#[derive(PartialEq)]
struct Cause<'a> {
    code: &'a Code,
    /// The subject, unless that is the place.
    subject: Option<&'a String>,
    /// Tells dead gateways from unreachable ones.
    state: Option<&'a str>,
}

impl<'a> Cause<'a> {
    /// `None` if the problem needs a line of its own.
    fn of(problem: &'a Problem, nodes: &'a [NodeStatus]) -> Option<Self> {
        let place = place(problem)?;
        if problem.code == Code::Unknown {
            return None;
        }

        Some(Self {
            code: &problem.code,
            subject: (problem.subject != *place).then_some(&problem.subject),
            state: nodes.iter().find(|node| problem.gateway() == Some(&node.id)).map(NodeStatus::state),
        })
    }
}

/// The gateway of a problem, or else its region.
fn place(problem: &Problem) -> Option<&String> {
    problem.gateway().or(problem.region.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_of_one_code_become_one_whatever_their_words() {
        let dead =
            |n| Problem::of_gateway(Code::VoterLost, format!("gw-{n}"), format!("voter gw-{n} is dead for {n} s"));
        let mut problems: Vec<Problem> = (1..=12).map(dead).collect();
        problems.push(Problem::of_gateway(Code::DiskFull, "gw-3", "gw-3: the disk is full"));
        assert_eq!(
            group(&problems, &[]),
            [
                "voter gw-1 is dead for 1 s; the same for gw-2, gw-3, gw-4, gw-5, gw-6, gw-7, gw-8, gw-9 and 3 more",
                "gw-3: the disk is full"
            ]
        );
    }

    #[test]
    fn other_subjects_and_unknown_codes_keep_their_lines() {
        let own = |code, subject, node| Problem::new(code, subject, "fails").reported_by(node, "eu");
        let problems = [
            own(Code::SourceFailing, "kühl", "gw-1"),
            own(Code::SourceFailing, "door", "gw-2"),
            own(Code::SourceFailing, "kühl", "gw-3"),
            own(Code::Unknown, "", "gw-4"),
            own(Code::Unknown, "", "gw-5"),
        ];
        assert_eq!(group(&problems, &[]), ["fails; the same for gw-3", "fails", "fails", "fails"]);
    }
}
