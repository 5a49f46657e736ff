//! Formats the status. With short names, its tables fit 80 columns without wrapping.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::Write as _;

use crate::error::CliError;
use crate::local::partition;
use crate::print::hints::in_context;
use crate::print::order::natural;
use crate::print::output::{Column, Format, duration_ms, number, or_dash, printable, size, text, until_full, wide};
use crate::print::{fields, output, time, wrap};
use crate::verbs::status::fleet;
use sensorctl_api::kinds::ClusterMode;
use sensorctl_api::model::{NodeStatus, RegionStatus, Status};
use sensorctl_api::problem::Problem;
use sensorctl_api::text::{and_more, counted};

/// Maximum names in a note about faulty sensors, rejected sensors or alarms.
const NAMES_LISTED: usize = 8;
/// Maximum gateways listed per region. Larger regions list only the leader and gateways with problems.
const GATEWAYS_LISTED: usize = 12;
/// Maximum neighbours listed; `-o json` lists all.
const NEIGHBOURS_LISTED: usize = 8;

/// A gateway, and whether it is the one that answered.
type Row<'a> = (&'a NodeStatus, bool);

fn columns<'a>() -> [Column<Row<'a>>; 17] {
    [
        text("node", |(node, _)| node.id.clone()),
        wide(text("region", |(node, _)| node.region.clone())),
        text("role", |(node, _)| or_dash(node.own.role.clone())),
        wide(number("term", |(node, _)| or_dash(node.own.term))),
        text("liveness", |(node, _)| node.state().to_owned()),
        number("entries", |(node, _)| or_dash(node.own.entries)),
        number("checkpoint", |(node, _)| or_dash(node.own.checkpoint_index)),
        number("age", |(node, _)| or_dash(node.own.checkpoint_age_ms.map(duration_ms))),
        number("lag", |(node, _)| or_dash(node.own.lag_ms.map(|lag| duration_ms(lag as u64)))),
        number(
            "heard",
            |(node, answered)| if *answered { "here".to_owned() } else { or_dash(node.last_heard_ms.map(duration_ms)) },
        ),
        number("clock", |(node, _)| or_dash(node.clock_offset_ms.map(|offset| format!("{offset:+} ms")))),
        wide(text("voter", |(node, _)| if node.voter { "yes" } else { "no" }.to_owned())),
        wide(text("peers at", |(node, _)| node.addr.clone())),
        wide(text("api at", |(node, _)| or_dash(node.api.clone()))),
        wide(number("pid", |(node, _)| or_dash(node.own.pid))),
        wide(text("version", |(node, _)| node.version.clone())),
        wide(text("neighbours", |(node, _)| or_dash(node.own.neighbours.as_deref().map(neighbours_text)))),
    ]
}

/// Prints a status.
pub fn print(format: Format, status: &Status) -> Result<(), CliError> {
    if !format.is_for_people() {
        return output::print_all_fields(format, status, (fields::GATEWAY, &status.nodes), |_| {
            unreachable!("table output is handled separately")
        });
    }

    let mut out = anstream::stdout().lock();
    // A partition explains the tables too.
    if let Some(sentence) = partition::named_in(status) {
        writeln!(out, "{}\n", wrap::for_stream(&std::io::stdout(), &printable(&in_context(sentence))))?;
    }

    let wide = format == Format::Wide;
    let gateways = if fleet::is_large(status) && !wide {
        fleet::regions(status) + "\n"
    } else if status.mode == ClusterMode::Hierarchical {
        tree(status, wide)
    } else {
        table(status, &status.nodes, wide, 0) + "\n"
    };
    writeln!(out, "{}", wrap::for_stream(&std::io::stdout(), &format!("{}\n\n{gateways}", summary(status, wide))))?;

    let width = wrap::width().unwrap_or(usize::MAX);
    for note in alarms_line(status).into_iter().chain(notes(status)) {
        writeln!(out, "{}", wrap::wrap_lines(&printable(&in_context(&note)), width).join("\n"))?;
    }
    if status.healthy {
        writeln!(out, "\x1b[32mhealthy\x1b[0m")?
    } else {
        writeln!(out, "\x1b[1;31munhealthy\x1b[0m: {}", reasons(status, wide, width))?
    }
    Ok(())
}

/// What is wrong, each reason on a line of its own below the first.
fn reasons(status: &Status, wide: bool, width: usize) -> String {
    let margin = " ".repeat("unhealthy: ".len());
    let width = width.saturating_sub(margin.len());
    let reasons = if fleet::is_large(status) && !wide { fleet::grouped(status) } else { status.reasons.clone() };
    let lines = reasons.iter().flat_map(|reason| wrap::wrap_lines(&printable(&in_context(reason)), width));
    lines.collect::<Vec<_>>().join(&format!("\n{margin}"))
}

/// Trouble other than alarms that leaves the cluster healthy.
pub(crate) fn notes(status: &Status) -> Vec<String> {
    let own_notes = status.nodes.iter().flat_map(|node| [&node.own.config_note, &node.own.internal_error_note]);
    let of_sensors = faults(status).into_iter().chain(rejected(status));
    of_sensors
        .chain(status.notes.clone())
        .chain(super::slow_disks::note(&status.nodes))
        .chain(own_notes.flatten().cloned())
        .chain(published_warnings(status))
        .collect()
}

/// The warnings of which only the code has arrived, in one note for each code.
fn published_warnings(status: &Status) -> Vec<String> {
    let detailed: Vec<Problem> = status.nodes.iter().flat_map(NodeStatus::warnings).collect();
    let mut by_code = BTreeMap::<&str, Vec<&Problem>>::new();
    for warning in status.warnings.iter().filter(|warning| warning.self_reported && !detailed.contains(warning)) {
        by_code.entry(warning.code.as_str()).or_default().push(warning);
    }

    let notes = by_code.into_values().map(|warnings| {
        let others: Vec<String> = warnings[1..].iter().map(|warning| warning.subject.clone()).collect();
        let first = &warnings[0].text;
        if others.is_empty() { first.clone() } else { format!("{first}. The same goes for {}", first_of(&others)) }
    });
    notes.collect()
}

/// Which alarms ring, and which are silenced.
pub(crate) fn alarms_line(status: &Status) -> Option<String> {
    let part = |by_rule: &BTreeMap<String, u64>, state: &str| {
        let rules: Vec<String> = by_rule.keys().cloned().collect();
        let count = match by_rule.values().sum::<u64>() {
            0 => return None,
            1 => "1 alarm is".to_owned(),
            count => format!("{count} alarms are"),
        };
        Some(format!("{count} {state}: {}; ", first_of(&rules)))
    };

    let parts: String =
        part(&status.ringing, "ringing").into_iter().chain(part(&status.silenced, "silenced")).collect();
    (!parts.is_empty()).then(|| parts + "see `sensorctl alarms`")
}

fn rejected(status: &Status) -> Option<String> {
    let count = match status.rejected.len() {
        0 => return None,
        1 => "1 sensor is".to_owned(),
        count => format!("{count} sensors are"),
    };
    Some(format!("{count} rejected: {}; see `sensorctl fuse --explain`", first_of(&status.rejected)))
}

/// The first few names, with an ellipsis if there are more.
fn first_of(names: &[String]) -> String {
    let more = if names.len() > NAMES_LISTED { ", …" } else { "" };
    format!("{}{more}", names[..names.len().min(NAMES_LISTED)].join(", "))
}

fn faults(status: &Status) -> Option<String> {
    let faults = status.nodes.iter().flat_map(|node| node.own.faults.iter().map(move |fault| (node, fault)));
    let faults: Vec<String> = faults.map(|(node, f)| format!("{}:{} ({})", node.id, f.channel, f.fault)).collect();
    (!faults.is_empty()).then(|| format!("{}: {}", counted(faults.len() as u64, "faulty sensor"), first_of(&faults)))
}

/// Regions with their leaders and newest checkpoints, and under each its gateways.
fn tree(status: &Status, wide: bool) -> String {
    let mut text = String::new();
    let home = status.home();
    let is_metered = status.regions.iter().any(|region| Some(&region.id) == home && region.uplink.is_some());
    for region in &status.regions {
        let is_asked_at_site = is_metered && Some(&region.id) != home;
        let checkpoint = newest_checkpoint(status, region);
        let _ = writeln!(text, "{}", region_heading(region, checkpoint, is_asked_at_site, wide));
        if let Some(uplink) = &region.uplink {
            let hub = uplink.hub.as_ref().map(|hub| format!(" to {hub}")).unwrap_or_default();
            let _ = writeln!(text, "  uplink{hub}: {}", fleet::traffic(uplink));
        }

        let mut listed: Vec<&NodeStatus> = status.nodes.iter().filter(|node| node.region == region.id).collect();
        let all = listed.len();
        if !wide && all > GATEWAYS_LISTED {
            listed.retain(|node| Some(&node.id) == region.leader.as_ref() || !node.is_alive());
        }
        for line in table(status, listed.iter().copied(), wide, 2).lines() {
            let _ = writeln!(text, "  {line}");
        }
        if listed.len() < all {
            let _ = writeln!(text, "  … and {} more, all alive; `-o wide` lists them", all - listed.len());
        }
        let _ = writeln!(text);
    }

    // Gateways that claim a region which the cluster does not have.
    let mut others: BTreeSet<&str> = status.nodes.iter().map(|node| node.region.as_str()).collect();
    others.retain(|region| status.regions.iter().all(|known| known.id != *region));
    for region in others {
        let nodes = status.nodes.iter().filter(|node| node.region == region);
        let _ = writeln!(text, "{region}  is not a region of the cluster\n{}\n", table(status, nodes, wide, 0));
    }
    text
}

/// The index and age in ms of a region's newest checkpoint. Its gateways may report a newer one than the global
/// checkpoint names.
fn newest_checkpoint(status: &Status, region: &RegionStatus) -> Option<(u64, u64)> {
    let gateways = status.nodes.iter().filter(|node| node.region == region.id);
    let reported = gateways.filter_map(|node| node.own.checkpoint_index.zip(node.own.checkpoint_age_ms));
    let named = region.checkpoint.as_ref().map(|checkpoint| (checkpoint.index, checkpoint.age_ms));
    reported.chain(named).max_by_key(|(index, _)| *index)
}

/// A line with a region's name, leader, newest checkpoint and voters.
fn region_heading(region: &RegionStatus, checkpoint: Option<(u64, u64)>, is_asked_at_site: bool, wide: bool) -> String {
    let leader = match &region.leader {
        _ if region.closed => "closed".to_owned(),
        Some(leader) => format!("leader \x1b[1m{leader}\x1b[0m"),
        None if region.connecting => "connecting".to_owned(),
        None if region.alive == 0 => "\x1b[31munreachable\x1b[0m".to_owned(),
        None if 2 * region.voters_alive <= region.voters => "\x1b[31mno majority\x1b[0m".to_owned(),
        None => "\x1b[31mno leader\x1b[0m".to_owned(),
    };
    let checkpoint = match checkpoint {
        Some((index, age_ms)) => format!("checkpoint {index} ({} ago)", duration_ms(age_ms)),
        None if is_asked_at_site => "checkpoints not sent here".to_owned(),
        None => "no checkpoint".to_owned(),
    };
    let observers = match region.observers_alive {
        0 => String::new(),
        count => format!(", observers {count}"),
    };
    let label = match &region.label {
        Some(label) if wide => format!(" ({})", printable(label)),
        _ => String::new(),
    };

    format!(
        "\x1b[1m{}\x1b[0m{label}  {leader}, {checkpoint}, voters {}/{}{observers}",
        region.id, region.voters_alive, region.voters
    )
}

/// The first lines: the cluster and its leader, the newest checkpoint and the versions, and the extent of the history.
fn summary(status: &Status, wide: bool) -> String {
    let id = status.cluster.id.as_ref().map_or_else(|| "not formed yet".to_owned(), |id| short(id).to_owned());
    let hierarchical = status.mode == ClusterMode::Hierarchical;
    let mut text = format!("cluster \x1b[1m{}\x1b[0m ({id}), ", printable(&status.cluster.name));
    let what = if hierarchical { "top-level leader" } else { "flat, leader" };
    let _ = match &status.leader {
        Some(leader) => write!(text, "{what} \x1b[1m{leader}\x1b[0m in term {}", status.term),
        None => write!(text, "\x1b[31mno leader\x1b[0m in term {}", status.term),
    };

    let checkpoint = status.checkpoint.as_ref().map(|checkpoint| {
        let what = if hierarchical { "global checkpoint" } else { "checkpoint" };
        format!("{what} {} ({}) {} ago", checkpoint.index, short(&checkpoint.hash), duration_ms(checkpoint.age_ms))
    });
    let converged = if wide { status.converged.map(|share| format!("{:.0}% converged", share * 100.0)) } else { None };
    let versions: BTreeSet<&str> =
        status.nodes.iter().map(|node| node.version.as_str()).filter(|version| !version.is_empty()).collect();
    let version =
        (!versions.is_empty()).then(|| format!("version {}", printable(&Vec::from_iter(versions).join(" and "))));
    let second_line: Vec<String> = checkpoint.into_iter().chain(converged).chain(version).collect();
    if !second_line.is_empty() {
        let _ = write!(text, "\n{}", second_line.join(", "));
    }

    let Some(history) = &status.history else { return text };
    if let Some(copy) = &history.copy {
        let _ = write!(text, "\nhistory {copy}, {}", size(history.bytes));
    } else if !history.incomplete.is_empty() {
        let names = history.incomplete.join(", ");
        let _ = write!(text, "\nhistory lacks blocks of {}, {}", printable(&names), size(history.bytes));
    } else if let Some(since) = &history.since {
        let full = history.full_in_days.map(|days| format!(", full {}", until_full(days))).unwrap_or_default();
        let _ = write!(text, "\nhistory complete since {}, {}{full}", time::date_time(since), size(history.bytes));
    }
    text
}

fn short(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}

/// The table of these gateways, which leaves room for this indentation.
fn table<'a>(status: &'a Status, nodes: impl IntoIterator<Item = &'a NodeStatus>, wide: bool, indent: usize) -> String {
    let mut rows: Vec<Row<'a>> = nodes.into_iter().map(|node| (node, node.id == status.answered_by)).collect();
    rows.sort_by(|(a, _), (b, _)| natural(&a.id, &b.id));
    output::table_within(&columns(), &rows, wide, wrap::width().map(|width| width.saturating_sub(indent)))
}

fn neighbours_text(neighbours: &[String]) -> String {
    let (listed, more) = neighbours.split_at(neighbours.len().min(NEIGHBOURS_LISTED));
    listed.join(" ") + &and_more(more.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::model::{CheckpointAge, ClusterRef, OwnStatus, RegionStatus};

    #[test]
    fn few_neighbours_are_named_and_the_others_counted() {
        let names = |n: usize| (1..=n).map(|n| format!("gw-{n}")).collect::<Vec<_>>();
        assert_eq!(neighbours_text(&names(0)), "");
        assert_eq!(neighbours_text(&names(2)), "gw-1 gw-2");
        assert_eq!(neighbours_text(&names(10)), "gw-1 gw-2 gw-3 gw-4 gw-5 gw-6 gw-7 gw-8 and 2 more");
    }

    /// A gateway whose every column is as wide as it usually gets.
    fn gateway(id: &str, region: &str) -> NodeStatus {
        NodeStatus {
            id: id.into(),
            region: region.into(),
            liveness: "suspect".into(),
            last_heard_ms: Some(1999),
            clock_offset_ms: Some(-120),
            own: OwnStatus {
                role: Some("candidate".into()),
                term: Some(12),
                entries: Some(123_456),
                checkpoint_index: Some(12_345_678),
                checkpoint_age_ms: Some(59_999),
                lag_ms: Some(999.0),
                ..OwnStatus::default()
            },
            ..NodeStatus::default()
        }
    }

    fn status(mode: &str) -> Status {
        let region = |id: &str| RegionStatus {
            id: id.into(),
            label: Some("Europa, \u{1b}[31mNord".into()),
            leader: Some("gw-11".into()),
            term: 12,
            checkpoint: Some(CheckpointAge { index: 12_345_678, hash: "c".repeat(64), age_ms: 4321 }),
            alive: 5,
            voters: 3,
            voters_alive: 3,
            observers_alive: 2,
            lag_ms: None,
            uplink: None,
            non_voting: false,
            closed: false,
            connecting: false,
            copy_at_hub: false,
        };
        Status {
            forwards: true,
            schema: String::new(),
            healthy: true,
            reasons: Vec::new(),
            ringing: Default::default(),
            silenced: Default::default(),
            rejected: Vec::new(),
            heard_ms: Default::default(),
            notes: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
            cluster: ClusterRef { name: "greenhouse".into(), id: Some("a".repeat(64)) },
            mode: mode.into(),
            leader: Some("gw-11".into()),
            term: 12,
            checkpoint: Some(CheckpointAge { index: 12_345_678, hash: "b".repeat(64), age_ms: 4321 }),
            nodes: vec![gateway("gw-11", "eu"), gateway("gw-12", "asia")],
            regions: vec![region("eu")],
            converged: Some(1.0),
            answered_by: "gw-12".into(),
            history: None,
        }
    }

    #[test]
    fn a_status_fits_80_columns() {
        for mode in ["flat", "hierarchical"] {
            let status = status(mode);
            let text = format!(
                "{}\n{}\n{}",
                summary(&status, false),
                tree(&status, false),
                table(&status, &status.nodes, false, 0)
            );
            for line in anstream::adapter::strip_str(&text).to_string().lines() {
                assert!(line.chars().count() <= 80, "{} columns: {line}", line.chars().count());
            }
        }
        assert!(tree(&status("hierarchical"), false).contains("asia  is not a region of the cluster\nNODE "));
    }

    #[test]
    fn a_heading_has_the_newest_checkpoint_that_is_known_of_its_region() {
        for (reported, expected) in [(12_345_679, "checkpoint 12345679 ("), (3, "checkpoint 12345678 (")] {
            let mut status = status("hierarchical");
            status.nodes[0].own.checkpoint_index = Some(reported);
            status.nodes[1].own.checkpoint_index = Some(99_999_999);

            let text = tree(&status, false);
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn reasons_are_escaped_and_printed_one_per_line() {
        let reasons_of = |width| {
            let all = ["gw-3 is dead", "gw-2: source a fails: \x1b[2J"].map(str::to_owned).to_vec();
            reasons(&Status { reasons: all, ..status("flat") }, false, width)
        };
        let margin = " ".repeat(11);
        assert_eq!(reasons_of(usize::MAX), format!("gw-3 is dead\n{margin}gw-2: source a fails: \\u{{1b}}[2J"));
        assert_eq!(reasons_of(28), format!("gw-3 is dead\n{margin}gw-2: source a\n{margin}fails: \\u{{1b}}[2J"));
    }
}
