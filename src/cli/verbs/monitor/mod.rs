//! `sensorctl monitor`: the messages between gateways, as they are sent.

mod cuts;
mod diagram;
mod item;
mod sources;
mod summary;

use std::io::Write as _;
use std::time::Duration;

use clap::Args;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Format, json_line, print_note, printable};
use crate::print::{flat, time, wrap};
use sensorctl_api::monitor::MessageRow;
use sensorctl_api::text::counted;
use sensorctl_config::Span;
use sensorctl_core::interface::message::Message;
use sensorctl_values::pattern::{Pattern, PatternError};

use diagram::{Diagram, HELD};
use item::{Cut, Item};
use sources::Sources;
use summary::Summary;

/// Events of several gateways are collected for this long, and then shown in the order of their times.
const SORT_INTERVAL: Duration = Duration::from_millis(150);
/// Time between two summaries of the routine messages.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(5);
/// Events that wait to be shown. If they are more, the gateways drop further ones and say how many.
const QUEUE: usize = 8192;
const CSV_FIELDS: [&str; 8] = ["time", "from", "to", "type", "carries", "about", "routine", "held"];

#[derive(Args)]
#[command(
    after_help = "It covers all gateways of a local cluster, with its partitions, and otherwise the one that it \
    asks. On a terminal it draws a sequence diagram of up to seven gateways. It needs the admin role."
)]
pub struct MonitorArgs {
    /// Follow these sensors, such as door or 'gw-1:lobby/*': show the messages that carry them, and each new value
    #[arg(value_parser = checked_pattern)]
    pattern: Option<String>,
    /// Show all messages of these types, and no others; * stands for any text, as in 'ELECTION_*'
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', value_parser = types_matching)]
    types: Vec<Types>,
    /// Show routine messages one by one, and not as a summary
    #[arg(long)]
    all: bool,
    /// End after this time, such as 10s
    #[arg(long = "for", value_name = "DURATION")]
    duration: Option<Span>,
}

/// The message types that one value of `--type` selects.
#[derive(Clone)]
struct Types(Vec<&'static str>);

fn checked_pattern(text: &str) -> Result<String, PatternError> {
    Pattern::parse(text).map(|_| text.to_owned())
}

fn types_matching(text: &str) -> Result<Types, String> {
    let pattern = Pattern::parse(&text.to_uppercase()).map_err(|error| error.to_string())?;
    let matching: Vec<&str> =
        Message::TYPES.iter().copied().filter(|kind| pattern.matches_in_any_region("any", kind)).collect();
    if matching.is_empty() {
        return Err(format!("no message has such a type; the types are {}", Message::TYPES.join(", ")));
    }
    Ok(Types(matching))
}

pub(super) async fn run(cx: &Context, args: MonitorArgs) -> Result<(), CliError> {
    let (sender, mut items) = mpsc::channel(QUEUE);
    let sources = Sources::open(cx, args.pattern.as_deref(), sender).await?;
    let mut screen = Screen::new(cx.format, &args, sources.gateways.clone());
    screen.begin()?;

    let end = args.duration.map(|span| Instant::now() + span.0);
    let mut summary_due = Instant::now() + SUMMARY_INTERVAL;
    let mut waiting = Vec::new();
    loop {
        tokio::time::sleep(SORT_INTERVAL).await;
        let is_over = end.is_some_and(|end| end <= Instant::now());

        // What has just come waits for one more round, since an earlier event of another gateway may be on its way.
        let earlier = waiting.iter().filter_map(Item::monotonic_us).max();
        waiting.extend(std::iter::from_fn(|| items.try_recv().ok()).take(QUEUE));
        waiting.sort_by_key(Item::monotonic_us);
        let ready =
            if is_over { waiting.len() } else { waiting.partition_point(|item| item.monotonic_us() <= earlier) };
        for item in waiting.drain(..ready) {
            screen.show(item)?;
        }

        if is_over || summary_due <= Instant::now() {
            screen.sum_up()?;
            summary_due = Instant::now() + SUMMARY_INTERVAL;
        }
        std::io::stdout().flush()?;
        if is_over {
            return Ok(());
        }
    }
}

/// Prints the events in one format.
struct Screen {
    format: Format,
    /// Empty if all types are selected.
    types: Vec<&'static str>,
    /// `None` if routine messages are shown one by one.
    summary: Option<Summary>,
    /// `None` for a table.
    diagram: Option<Diagram>,
    /// The width of the columns with names in the table.
    name_width: usize,
    /// The width at which lines are wrapped; `None` if they are printed whole.
    width: Option<usize>,
}

impl Screen {
    fn new(format: Format, args: &MonitorArgs, gateways: Vec<String>) -> Self {
        let types: Vec<&str> = args.types.iter().flat_map(|types| types.0.clone()).collect();
        let is_folded = format.is_for_people() && !args.all && types.is_empty() && args.pattern.is_none();
        let width = if format == Format::Table { wrap::width() } else { None };

        let summary = is_folded.then(Summary::default);
        let mut screen = Self { format, types, summary, diagram: None, name_width: 0, width };
        screen.lay_out(gateways);
        screen
    }

    /// Makes room for these gateways.
    fn lay_out(&mut self, gateways: Vec<String>) {
        self.name_width = gateways.iter().map(|name| name.chars().count()).fold("FROM".len(), usize::max);
        self.diagram = self.width.and_then(|width| Diagram::fitting(gateways, width));
    }

    fn begin(&mut self) -> Result<(), CliError> {
        match self.format {
            Format::Json | Format::Ndjson => Ok(()),
            Format::Csv => print(&CSV_FIELDS.join(",")),
            // A diagram repeats its heading by itself.
            Format::Table | Format::Wide if self.diagram.is_some() => Ok(()),
            Format::Table | Format::Wide => print(&self.table_row("TIME", "FROM", "TO", "TYPE", "ABOUT")),
        }
    }

    fn show(&mut self, item: Item) -> Result<(), CliError> {
        match item {
            Item::Message(row) => self.show_message(&row),
            Item::Note(note) if self.format.is_for_people() && self.types.is_empty() => {
                let clock = clock(&note.time);
                let drawn = self.diagram.as_mut().and_then(|diagram| diagram.note(&clock, &note.gateway, &note.text));
                print(&drawn.unwrap_or_else(|| self.after(&clock, &format!("{}: {}", note.gateway, note.text))))
            }
            Item::Note(_) => Ok(()),
            Item::Cut(cut) => self.show_cut(&cut),
            Item::Gateways(gateways) => {
                self.lay_out(gateways);
                Ok(())
            }
            Item::Missed { gateway, count } => {
                print_note(&format!("{} of {gateway} came too fast to be shown", counted(count, "message")));
                Ok(())
            }
            Item::Remark(text) => {
                print_note(&text);
                Ok(())
            }
            Item::Failed(error) => Err(error),
        }
    }

    fn show_cut(&mut self, cut: &Cut) -> Result<(), CliError> {
        if !self.format.is_for_people() {
            print_note(&cut.text());
            return Ok(());
        }

        // No summary counts messages from both before and after the line.
        self.sum_up()?;
        let clock = clock(&cut.time);
        let Some(diagram) = &mut self.diagram else { return print(&self.after(&clock, &cut.text())) };
        let legend = if cut.cut_off.is_some() { format!("; {HELD} is held back") } else { String::new() };
        print(&diagram.rule(&clock, &(cut.text() + &legend)))
    }

    fn show_message(&mut self, row: &MessageRow) -> Result<(), CliError> {
        let is_selected = |kind: &str| self.types.contains(&kind);
        if !(self.types.is_empty() || is_selected(&row.kind) || row.carries.as_deref().is_some_and(is_selected)) {
            return Ok(());
        }
        if row.routine
            && let Some(summary) = &mut self.summary
        {
            summary.count(row);
            return Ok(());
        }

        match self.format {
            Format::Json | Format::Ndjson => print(&json_line("sensorctl/monitor/v1", row)),
            Format::Csv => print(flat::csv_row(&CSV_FIELDS, row).trim_end()),
            Format::Table | Format::Wide => {
                let clock = clock(&row.time);
                let about = format!("{} {}", row.carries.as_deref().unwrap_or_default(), row.about);
                let about = about.trim();
                let label = format!("{} {about}", row.kind);
                if let Some(drawn) = self.diagram.as_mut().and_then(|diagram| diagram.arrow(&clock, row, &label)) {
                    return print(&drawn);
                }

                let held = if row.held { " (held back)" } else { "" };
                print(&self.table_row(&clock, &row.from, &row.to, &row.kind, format!("{about}{held}").trim_start()))
            }
        }
    }

    fn sum_up(&mut self) -> Result<(), CliError> {
        let Some((time, text)) = self.summary.as_mut().and_then(Summary::take) else { return Ok(()) };
        print(&self.after(&clock(&time), &text))
    }

    fn table_row(&self, clock: &str, from: &str, to: &str, kind: &str, about: &str) -> String {
        let width = self.name_width;
        self.after(&format!("{clock:12}  {from:width$}  {to:width$}  {kind:18}"), about).trim_end().to_owned()
    }

    /// A text after the columns that begin its line. It continues below itself if it is too long.
    fn after(&self, columns: &str, text: &str) -> String {
        wrap::hanging(&printable(&format!("{columns}  ")), &printable(text), self.width.unwrap_or(usize::MAX))
    }
}

/// The time of day, without the offset of its zone.
fn clock(time: &str) -> String {
    printable(&time::clock(time).chars().take("00:00:00.000".len()).collect::<String>())
}

fn print(line: &str) -> Result<(), CliError> {
    Ok(writeln!(std::io::stdout(), "{line}")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_selected_by_name_or_pattern_and_a_typo_is_refused() {
        assert_eq!(types_matching("election_*").unwrap().0, ["ELECTION_REQUEST", "ELECTION_VOTE"]);
        assert_eq!(types_matching("HEARTBEAT").unwrap().0, ["HEARTBEAT"]);
        assert!(types_matching("HEARTBEET").err().unwrap().contains("SENSOR_UPDATE"));
    }

    #[test]
    fn a_row_of_the_table_moves_no_cursor() {
        let args = MonitorArgs { pattern: None, types: Vec::new(), all: true, duration: None };
        let screen = Screen::new(Format::Wide, &args, Vec::new());

        assert!(!screen.table_row("", "\u{1b}[2J", "\u{9b}", "\r", "\n").contains(char::is_control));
    }

    #[test]
    fn a_long_row_keeps_its_columns_and_its_words() {
        let args = MonitorArgs { pattern: None, types: Vec::new(), all: true, duration: None };
        let screen = Screen { width: Some(80), ..Screen::new(Format::Table, &args, Vec::new()) };

        let about = "ELECTION_VOTE pre-vote yes, top term 2 (3 voters)";
        let expected = [
            "12:00:00.000  gw-1  gw-4  RELAY_ANSWER        ELECTION_VOTE pre-vote yes, top",
            "                                              term 2 (3 voters)",
        ];
        assert_eq!(screen.table_row("12:00:00.000", "gw-1", "gw-4", "RELAY_ANSWER", about), expected.join("\n"));
    }
}
