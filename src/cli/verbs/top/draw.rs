//! How `top` draws its screen.

use std::collections::VecDeque;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Block, Borders, Cell, Paragraph, Row, Sparkline, Table};

use crate::print::order::natural;
use crate::print::output::{NONE, duration_ms, or_dash, printable, value_text};
use crate::print::wrap::wrap_lines;
use crate::verbs::top::readings::Trend;
use crate::verbs::top::{Focus, Top};
use crate::verbs::{fuse, status};
use sensorctl_api::kinds::{GatewayRole, GatewayState};
use sensorctl_api::model::{EstimateRow, NodeStatus};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_values::vec_map::VecMap;

/// Maximum lines for problems.
const REASONS_MAX: usize = 6;

const GREY: Style = Style::new().fg(Color::DarkGray);
const CHOSEN: Style = Style::new().add_modifier(Modifier::REVERSED);

impl Top {
    /// Draws the whole screen.
    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        let reasons = self.reasons(frame.area().width.saturating_sub(2).into());
        let gateways = (self.status.nodes.len() as u16 + 2).min(frame.area().height / 3);
        let estimates = match self.estimates.len() {
            0 => 0,
            rows => (rows + 2).min(usize::from(frame.area().height * 3 / 10)) as u16,
        };
        let [head, wrong, table, fused, body, foot] = Layout::vertical([
            Constraint::Length(2),
            Constraint::Length(reasons.len() as u16),
            Constraint::Length(gateways),
            Constraint::Length(estimates),
            Constraint::Min(3),
            Constraint::Length(1),
        ])
        .areas(frame.area());

        self.draw_head(frame, head);
        frame.render_widget(Paragraph::new(reasons), wrong);
        self.draw_gateways(frame, table);
        self.draw_estimates(frame, fused);
        self.draw_readings(frame, body);
        frame.render_widget(self.foot(), foot);
    }

    fn foot(&self) -> Line<'static> {
        if self.typing {
            return Line::from(format!(" show only: {}▏  Enter keeps it, Esc shows all", self.readings.filter));
        }
        let other = if self.focus == Focus::Readings { "gateways" } else { "readings" };
        Line::from(format!(" q quit   ↑ ↓ scroll   Tab {other}   / filter   s sort")).style(GREY)
    }

    /// The cluster's problems, as many as fit without truncation.
    fn reasons(&self, width: usize) -> Vec<Line<'static>> {
        let urgent = self.problem.clone().into_iter().chain(status::alarms_line(&self.status));
        let others = self.status.reasons.iter().cloned().chain(status::notes(&self.status));
        let all: Vec<_> = urgent.map(|why| (why, Color::Red)).chain(others.map(|why| (why, Color::Yellow))).collect();
        let mut lines = Vec::new();
        for (i, (why, color)) in all.iter().enumerate() {
            let folded = wrap_lines(&printable(why), width);
            if lines.len() + folded.len() + usize::from(i + 1 < all.len()) > REASONS_MAX && i > 0 {
                lines.push(Line::from(format!(" {} more: `sensorctl status` shows all", all.len() - i)).fg(*color));
                break;
            }
            lines.extend(folded.into_iter().map(|line| Line::from(format!(" {line}")).fg(*color)));
        }
        lines
    }

    fn draw_head(&self, frame: &mut Frame<'_>, area: Rect) {
        let status = &self.status;
        let mut words = vec![
            Span::from(format!(" {} ", status.cluster.name)).bold(),
            match (self.problem.is_some(), status.healthy) {
                (true, _) => Span::from("unreachable").fg(Color::Red).bold(),
                (false, true) => Span::from("healthy").fg(Color::Green).bold(),
                (false, false) => Span::from("unhealthy").fg(Color::Red).bold(),
            },
        ];
        words.push(match &status.leader {
            Some(leader) => format!("   {leader} leads").into(),
            None => "   no leader".into(),
        });
        if let Some(checkpoint) = &status.checkpoint {
            words.push(format!("   checkpoint {} {} ago", checkpoint.index, duration_ms(checkpoint.age_ms)).into());
        }

        let rate = format!("   {:.1} readings/s ", self.rate());
        let width = words.iter().map(Span::width).sum::<usize>() + rate.chars().count();
        words.push(rate.bold());

        let [left, right] = Layout::horizontal([Constraint::Length(width as u16), Constraint::Min(0)])
            .areas(Rect { height: 1, ..area });
        frame.render_widget(Line::from(words), left);
        let rates: Vec<u64> = self.rates.iter().rev().take(right.width as usize).rev().copied().collect();
        frame.render_widget(Sparkline::default().data(&rates).style(Style::default().fg(Color::Cyan)), right);
    }

    fn draw_gateways(&mut self, frame: &mut Frame<'_>, area: Rect) {
        self.status.nodes.sort_by(|a, b| natural(&a.id, &b.id));
        let nodes = &self.status.nodes;
        let name = widest(nodes.iter().map(|node| &*node.id), 4, 20);
        let region = widest(nodes.iter().map(|node| &*node.region), 6, 12);
        let widths = [name, region, 9, 11, 7, 10, 7, 7].map(Constraint::Length);
        let names = ["NODE", "REGION", "ROLE", "LIVENESS", "ENTRIES", "CHECKPOINT", "AGE", "LAG"];
        let table = Table::new(nodes.iter().map(gateway), widths).header(header(names, 4..8));
        let table = if self.focus == Focus::Gateways { table.row_highlight_style(CHOSEN) } else { table };
        frame.render_stateful_widget(table, area, &mut self.gateways_at);
    }

    fn draw_estimates(&self, frame: &mut Frame<'_>, area: Rect) {
        let listed = self.estimates.iter().take(usize::from(area.height.saturating_sub(2)));
        let rows: Vec<[String; 6]> = listed.map(estimate_texts).collect();

        let width = |column: usize, least| Constraint::Length(widest(rows.iter().map(|row| &*row[column]), least, 18));
        let widths = [width(0, 5), width(1, 8), width(2, 8), width(3, 4), width(4, 4), Constraint::Fill(1)];
        let title = match self.estimates.len() {
            all if all > rows.len() => format!(" {} of {all} estimates: `sensorctl fuse` shows all ", rows.len()),
            _ => " estimates ".to_owned(),
        };

        let table = Table::new(rows.into_iter().map(estimate), widths)
            .header(header(["GROUP", "QUANTITY", "ESTIMATE", "UNIT", "USED", "NOTES"], [2]))
            .block(Block::new().title(title).borders(Borders::TOP).border_style(GREY));
        frame.render_widget(table, area);
    }

    fn draw_readings(&mut self, frame: &mut Frame<'_>, area: Rect) {
        let mut visible = self.readings.visible();
        // The selected gateway's problems come first.
        let chosen = if self.focus == Focus::Gateways { self.gateways_at.selected() } else { None };
        let chosen = chosen.and_then(|i| self.status.nodes.get(i)).map(|node| node.id.as_str());
        visible.sort_by_key(|visible| Some(visible.row.node.as_str()) != chosen);

        let liveness_by_node: VecMap<&str, &str> =
            self.status.nodes.iter().map(|node| (node.id.as_str(), node.state())).collect();
        let now_us = machine_micros();
        let rows: Vec<[String; 6]> = visible
            .iter()
            .map(|visible| {
                texts(visible, liveness_by_node.get(visible.row.node.as_str()).copied().unwrap_or("alive"), now_us)
            })
            .collect();

        let width =
            |column: usize, least, most| Constraint::Length(widest(rows.iter().map(|row| &*row[column]), least, most));
        let widths = [
            width(0, 4, 24),
            width(1, 7, 28),
            width(2, 5, 18),
            width(3, 4, 8),
            width(4, 3, 8),
            width(5, 7, 9),
            Constraint::Fill(1),
        ];
        let title = match self.readings.filter.as_str() {
            "" => format!(" {} readings by {} ", self.readings.len(), self.readings.sort.name()),
            filter => format!(
                " {} of {} readings, with {filter:?}, by {} ",
                visible.len(),
                self.readings.len(),
                self.readings.sort.name()
            ),
        };

        let names = ["NODE", "CHANNEL", "VALUE", "UNIT", "AGE", "QUALITY", "LATELY"];
        let cells = rows.into_iter().zip(&visible).map(|(texts, visible)| reading(texts, visible));
        let table = Table::new(cells, widths)
            .header(header(names, [2, 4, 6]))
            .block(Block::new().title(title).borders(Borders::TOP).border_style(GREY));
        let table = if self.focus == Focus::Readings { table.row_highlight_style(CHOSEN) } else { table };
        frame.render_stateful_widget(table, area, &mut self.readings_at);
    }
}

/// Width of a column.
fn widest<'a>(texts: impl Iterator<Item = &'a str>, least: u16, most: u16) -> u16 {
    texts.map(|text| text.chars().count() as u16).max().unwrap_or(0).clamp(least, most)
}

/// The header row. Headings of numeric columns are right-aligned.
fn header<const N: usize>(names: [&'static str; N], numbers: impl IntoIterator<Item = usize>) -> Row<'static> {
    let numbers: Vec<usize> = numbers.into_iter().collect();
    let cells = names
        .into_iter()
        .enumerate()
        .map(|(i, name)| if numbers.contains(&i) { right(name) } else { Cell::from(name) });
    Row::new(cells).style(GREY)
}

fn right(text: impl Into<Text<'static>>) -> Cell<'static> {
    Cell::from(text.into().right_aligned())
}

fn gateway(node: &NodeStatus) -> Row<'static> {
    let liveness = match node.liveness {
        GatewayState::Alive => Style::default().fg(Color::Green),
        GatewayState::Suspect => Style::default().fg(Color::Yellow),
        GatewayState::Left => GREY,
        _ => Style::default().fg(Color::Red),
    };
    let role = match &node.own.role {
        Some(GatewayRole::Leader) => Cell::from("leader").bold(),
        role => Cell::from(or_dash(role.as_ref())),
    };
    Row::new([
        Cell::from(node.id.clone()),
        Cell::from(node.region.clone()),
        role,
        Cell::from(node.state().to_owned()).style(liveness),
        right(or_dash(node.own.entries)),
        right(or_dash(node.own.checkpoint_index)),
        right(or_dash(node.own.checkpoint_age_ms.map(duration_ms))),
        right(or_dash(node.own.lag_ms.map(|lag| duration_ms(lag as u64)))),
    ])
}

fn estimate_texts(row: &EstimateRow) -> [String; 6] {
    let value = or_dash(fuse::estimate_text(row));
    let used = format!("{} of {}", row.used, row.n);
    [row.group.clone(), row.quantity.clone(), value, row.unit.clone().unwrap_or_default(), used, fuse::notes(row)]
}

fn estimate([group, quantity, value, unit, used, notes]: [String; 6]) -> Row<'static> {
    let notes = Cell::from(notes).fg(Color::Yellow);
    Row::new([group.into(), quantity.into(), right(value), unit.into(), used.into(), notes])
}

/// The cells of a reading. The last reading of an offline gateway is marked as such.
fn texts(trend: &Trend, liveness: &str, now_us: u64) -> [String; 6] {
    let row = &trend.row;
    [
        if liveness == "alive" { row.node.clone() } else { format!("{} ({liveness})", row.node) },
        row.channel.clone(),
        row.value.map_or_else(|| NONE.to_owned(), |value| value_text(value, row.sigma)),
        row.unit.clone().unwrap_or_default(),
        duration_ms(trend.age_ms(now_us)),
        row.quality.to_string(),
    ]
}

fn reading([node, channel, value, unit, age, quality]: [String; 6], trend: &Trend) -> Row<'static> {
    let gone = if node == trend.row.node { Style::default() } else { GREY };
    let warning_style = if quality == "good" { Style::default() } else { Style::default().fg(Color::Yellow) };
    Row::new([
        Cell::from(node).style(gone),
        Cell::from(channel),
        right(value).style(warning_style),
        Cell::from(unit),
        right(age),
        Cell::from(quality).style(warning_style),
        // Right-aligned, so that truncation keeps the newest values.
        right(sparkline(&trend.values)).style(Style::default().fg(Color::Cyan)),
    ])
}

/// Values as bars, scaled between their minimum and maximum.
fn sparkline(values: &VecDeque<f64>) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let low = values.iter().copied().fold(f64::INFINITY, f64::min);
    let high = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let bars = values.iter().map(|value| match high - low {
        width if width > 0.0 => BARS[(((value - low) / width) * 7.0).round().clamp(0.0, 7.0) as usize],
        _ => BARS[3],
    });
    bars.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparkline_spans_its_own_range() {
        assert_eq!(sparkline(&VecDeque::from([1.0, 2.0, 8.0])), "▁▂█");
        assert_eq!(sparkline(&VecDeque::from([5.0])), "▄");
    }
}
