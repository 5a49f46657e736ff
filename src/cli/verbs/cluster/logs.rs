//! `sensorctl cluster logs`.

use std::io::Write as _;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use crate::client::home::LocalNode;
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::local::process;
use crate::print::output::{Format, json_line, printable};
use crate::print::{flat, output};
use crate::verbs::cluster::ClusterName;

/// Poll interval while following.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(super) struct LogsArgs {
    /// Gateway whose log to show [default: all]
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node_id: Option<String>,
    /// Number of lines to show from the end of each gateway's log
    #[arg(short = 'n', long, default_value_t = 20)]
    lines: usize,
    /// Keep printing new lines
    #[arg(short = 'w', long = "watch", short_alias = 'f', visible_alias = "follow")]
    follow: bool,
    #[command(flatten)]
    named: ClusterName,
}

/// A line of a log.
#[derive(Serialize)]
struct Line<'a> {
    node: &'a str,
    line: String,
}

#[derive(Serialize)]
struct Logs<'a> {
    schema: &'static str,
    lines: Vec<Line<'a>>,
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["node", "line"];

pub(super) async fn run(cx: &Context, args: LogsArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let nodes: Vec<&LocalNode> = match &args.node_id {
        Some(id) => vec![cluster.node(id)?],
        None => cluster.nodes.iter().collect(),
    };

    let mut positions = Vec::new();
    let mut lines = Vec::new();
    for node in &nodes {
        positions.push(std::fs::metadata(node.log_file()).map_or(0, |file| file.len()));
        let text = process::tail(&node.log_file(), args.lines);
        lines.extend(text.lines().map(|line| Line { node: &node.id, line: line.to_owned() }));
    }

    let logs = Logs { schema: "sensorctl/cluster-logs/v1", lines: by_time(lines) };
    // With --watch the lines are streamed, so they cannot be collected first.
    if args.follow || cx.format.is_for_people() {
        print_lines(cx.format, &logs.lines, nodes.len())?;
    } else {
        output::print_rows(cx.format, &logs, (FIELDS, &logs.lines), |_| {
            unreachable!("table output is handled separately")
        })?;
    }

    if args.follow { follow(cx.format, &nodes, positions).await } else { Ok(()) }
}

/// Prints the lines that are appended to each log after its byte offset in `positions`.
async fn follow(format: Format, nodes: &[&LocalNode], mut positions: Vec<u64>) -> Result<(), CliError> {
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;

        let mut fresh = Vec::new();
        for (node, position) in nodes.iter().zip(&mut positions) {
            let Ok(mut file) = tokio::fs::File::open(node.log_file()).await else { continue };
            let mut text = String::new();
            file.seek(std::io::SeekFrom::Start(*position)).await?;
            file.read_to_string(&mut text).await?;

            // An incomplete line waits for the next poll.
            let complete_len = text.rfind('\n').map_or(0, |end| end + 1);
            *position += complete_len as u64;
            fresh.extend(text[..complete_len].lines().map(|line| Line { node: &node.id, line: line.to_owned() }));
        }

        print_lines(format, &by_time(fresh), nodes.len())?;
        std::io::stdout().flush()?;
    }
}

fn print_lines(format: Format, lines: &[Line<'_>], nodes: usize) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    for line in lines {
        writeln!(out, "{}", format_line(format, line, nodes))?;
    }
    Ok(())
}

/// Formats one line of streamed output.
fn format_line(format: Format, line: &Line<'_>, nodes: usize) -> String {
    match format {
        Format::Json | Format::Ndjson => json_line("sensorctl/cluster-logs/v1", line),
        Format::Csv => flat::csv_row(FIELDS, line).trim_end().to_owned(),
        Format::Table | Format::Wide if nodes > 1 => format!("{:<8} {}", line.node, printable(&line.line)),
        Format::Table | Format::Wide => printable(&line.line),
    }
}

/// Sorts the lines of several gateways by time. A line without a timestamp belongs to the line before it.
fn by_time(lines: Vec<Line<'_>>) -> Vec<Line<'_>> {
    let mut last = (String::new(), "");
    let mut timed = Vec::new();
    for line in lines {
        match time(&line.line) {
            Some(time) => last = (time.to_owned(), line.node),
            None if last.1 != line.node => last = (String::new(), line.node),
            None => {}
        }
        timed.push((last.0.clone(), line));
    }

    timed.sort_by(|(a, _), (b, _)| a.cmp(b));
    timed.into_iter().map(|(_, line)| line).collect()
}

/// The time with which a line begins, as text or within JSON.
fn time(line: &str) -> Option<&str> {
    let text = line.trim_prefix("{\"timestamp\":\"");
    let time = &text[..text.find(['Z', ' '])?];
    (time.starts_with(|c: char| c.is_ascii_digit()) && time.contains('T')).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_of_several_gateways_are_merged_by_time() {
        let line = |(node, line): &(&'static str, &str)| Line { node, line: (*line).to_owned() };
        let lines = [
            ("gw-1", "2026-01-09T06:00:01.000001Z  INFO a"),
            ("gw-1", "2026-01-09T06:00:03.000000Z  WARN c"),
            ("gw-1", "  because of c"),
            ("gw-2", "{\"timestamp\":\"2026-01-09T06:00:02.000000Z\",\"level\":\"INFO\"}"),
        ];
        let sorted: Vec<String> = by_time(lines.iter().map(line).collect()).into_iter().map(|line| line.line).collect();
        assert_eq!(sorted, [lines[0].1, lines[3].1, lines[1].1, lines[2].1]);
    }
}
