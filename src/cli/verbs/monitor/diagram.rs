//! Draws messages as a sequence diagram: a lane for each gateway, and a line for each message.
//!
//! A label is longer than the space between two lanes of a narrow terminal, so labels have a column of their own.

use crate::print::output::printable;
use crate::print::wrap::wrap_lines;
use sensorctl_api::monitor::MessageRow;

/// The head of an arrow whose message a partition holds back.
pub(super) const HELD: char = '✗';
const LANES_MAX: usize = 7;
/// The width of the time, with the space after it.
const TIME_WIDTH: usize = 14;
/// The room that most labels need, and the least that they get.
const LABEL_WIDTH: usize = 40;
const LABEL_WIDTH_MIN: usize = 28;
/// The greatest distance between two lanes, unless names need more.
const LANE_WIDTH_MAX: usize = 12;
/// The names are repeated after this many lines, so that they are on the screen.
const HEADING_EVERY: usize = 20;

pub(super) struct Diagram {
    gateways: Vec<String>,
    /// The distance between two lanes.
    lane_width: usize,
    /// The width of the terminal.
    width: usize,
    lines: usize,
}

impl Diagram {
    /// A diagram of these gateways, if there is room for one.
    pub(super) fn fitting(gateways: Vec<String>, width: usize) -> Option<Self> {
        let gaps = gateways.len().checked_sub(1).filter(|gaps| (1..LANES_MAX).contains(gaps))?;
        let narrowest = gateways.iter().map(|name| printable(name).chars().count() + 1).fold(4, usize::max);
        let room_beside = |label: usize| width.saturating_sub(TIME_WIDTH + 3 + label) / gaps;
        if room_beside(LABEL_WIDTH_MIN) < narrowest {
            return None;
        }

        let lane_width = room_beside(LABEL_WIDTH).min(LANE_WIDTH_MAX).max(narrowest);
        Some(Self { gateways, lane_width, width, lines: 0 })
    }

    /// The line of a message; `None` if one of its ends has no lane.
    pub(super) fn arrow(&mut self, clock: &str, message: &MessageRow, label: &str) -> Option<String> {
        let (start, end) = (self.column_of(&message.from)?, self.column_of(&message.to)?);
        let mut cells = self.lanes();

        let (shaft, right, left) = if message.held { ('╌', HELD, HELD) } else { ('─', '▶', '◀') };
        cells[start.min(end)..start.max(end)].fill(shaft);
        if start < end {
            cells[start] = '├';
            cells[end - 1] = right;
        } else {
            cells[start] = '┤';
            cells[end] = '│';
            cells[end + 1] = left;
        }
        Some(self.line(clock, &cells, label))
    }

    /// The line of a note; `None` if the gateway has no lane.
    pub(super) fn note(&mut self, clock: &str, gateway: &str, text: &str) -> Option<String> {
        let mut cells = self.lanes();
        cells[self.column_of(gateway)?] = '●';
        Some(self.line(clock, &cells, &format!("{gateway}: {text}")))
    }

    /// A line across all lanes, for what concerns the whole cluster.
    pub(super) fn rule(&mut self, clock: &str, text: &str) -> String {
        let mut cells: Vec<char> = self.lanes().iter().map(|cell| if *cell == '│' { '╪' } else { '═' }).collect();
        cells.pop();
        cells.push(' ');
        self.line(clock, &cells, text)
    }

    fn column_of(&self, gateway: &str) -> Option<usize> {
        Some(self.gateways.iter().position(|name| name == gateway)? * self.lane_width)
    }

    /// A line without a message, with a space after the last lane.
    fn lanes(&self) -> Vec<char> {
        let columns = 0..(self.gateways.len() - 1) * self.lane_width + 2;
        columns.map(|column| if column % self.lane_width == 0 { '│' } else { ' ' }).collect()
    }

    /// Puts a line together. A long label continues below, and some lines are preceded by the heading.
    fn line(&mut self, clock: &str, cells: &[char], label: &str) -> String {
        let drawing = |clock: &str, cells: &[char]| format!("{clock:TIME_WIDTH$}{} ", String::from_iter(cells));
        let room = self.width.saturating_sub(TIME_WIDTH + cells.len() + 1);
        let below = format!("\n{}", drawing("", &self.lanes()));
        let line = drawing(clock, cells) + &wrap_lines(&printable(label.trim_end()), room).join(&below);

        self.lines += 1;
        if self.lines % HEADING_EVERY == 1 { format!("{}\n{line}", self.heading()) } else { line }
    }

    fn heading(&self) -> String {
        let names = self.gateways.iter().map(|name| format!("{:1$}", printable(name), self.lane_width));
        let indent = TIME_WIDTH - 1;
        format!("{:indent$}{}", "", String::from_iter(names).trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(count: usize, width: usize) -> Option<Diagram> {
        Diagram::fitting((1..=count).map(|number| format!("gw-{number}")).collect(), width)
    }

    fn message(from: &str, to: &str) -> MessageRow {
        MessageRow { from: from.into(), to: to.into(), ..MessageRow::default() }
    }

    #[test]
    fn arrows_run_from_the_sender_to_the_recipient() {
        let mut diagram = of(3, 80).unwrap();

        let lines = [
            diagram.arrow("12:00:00.000", &message("gw-3", "gw-1"), "ELECTION_REQUEST term 2"),
            diagram.arrow("12:00:00.001", &message("gw-2", "gw-3"), "ELECTION_VOTE yes, term 2"),
            diagram.note("12:00:00.002", "gw-3", "leads in term 2"),
            Some(diagram.rule("12:00:00.003", "a partition")),
            diagram.arrow("12:00:00.004", &MessageRow { held: true, ..message("gw-1", "gw-2") }, "HEARTBEAT"),
        ];

        let expected = [
            "             gw-1       gw-2       gw-3",
            "12:00:00.000  │◀────────────────────┤  ELECTION_REQUEST term 2",
            "12:00:00.001  │          ├─────────▶│  ELECTION_VOTE yes, term 2",
            "12:00:00.002  │          │          ●  gw-3: leads in term 2",
            "12:00:00.003  ╪══════════╪══════════╪  a partition",
            "12:00:00.004  ├╌╌╌╌╌╌╌╌╌✗│          │  HEARTBEAT",
        ];
        assert_eq!(lines.map(Option::unwrap).join("\n"), expected.join("\n"));
        assert_eq!(diagram.arrow("", &message("gw-1", "gw-4"), ""), None);
    }

    #[test]
    fn up_to_seven_gateways_fit_eighty_columns_whatever_the_label() {
        for count in 2..=7 {
            let label = format!("SENSOR_UPDATE \u{1b}[2J {}", "123456 ".repeat(20));
            let drawn = of(count, 80).unwrap().arrow("12:00:00.000", &message("gw-1", "gw-2"), &label).unwrap();

            assert!(drawn.lines().all(|line| line.chars().count() <= 80 && !line.contains('\u{1b}')), "{drawn}");
            assert_eq!(drawn.matches("123456").count(), 20, "{drawn}");
        }
        assert!(of(1, 80).is_none() && of(8, 200).is_none() && of(3, 40).is_none());
    }
}
