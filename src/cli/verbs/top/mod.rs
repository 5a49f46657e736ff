//! `sensorctl top`: a live view of the cluster's members, problems and reading rate.

mod draw;
mod readings;

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ratatui::crossterm::event::{self, KeyCode, KeyModifiers};
use ratatui::widgets::TableState;
use tokio::sync::mpsc;

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::values::seconds;
use crate::verbs::selection::{self, Selection};
use crate::verbs::top::readings::Readings;
use crate::verbs::watch::{Events, WatchEvent};
use crate::verbs::{fuse, status};
use sensorctl_api::endpoints;
use sensorctl_api::model::{EstimateRow, Estimates, ReadingRow, Status};

/// Length of the reading rate chart, in seconds.
const RATES_MAX: usize = 96;
/// Time between redraws.
const FRAME: Duration = Duration::from_millis(200);
/// Timeout for the estimates. After a timeout the screen shows none until the next poll.
const FUSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Seconds over which the rate of readings is averaged.
const RATE_OVER: usize = 5;

#[derive(Args)]
pub struct TopArgs {
    /// Readings to show: [[REGION/]NODE:]CHANNEL, each part a glob
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    #[arg(default_value = "**")]
    pattern: String,
    /// Poll interval for the gateways, in seconds
    #[arg(long, default_value = "1", value_parser = seconds, value_name = "SECONDS")]
    interval: f64,
}

pub(crate) async fn run(cx: &Context, args: TopArgs) -> Result<(), CliError> {
    let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    if dumb || !std::io::stdout().is_terminal() {
        return Err(CliError::usage("top needs a terminal that can move its cursor")
            .hint("`sensorctl status --watch` works without one"));
    }
    if !(0.1..=3600.0).contains(&args.interval) {
        return Err(CliError::usage(format!("--interval {} is not between 0.1 and 3600", args.interval)));
    }

    let client = cx.client()?;
    // Report request errors before taking over the screen.
    let first = status::ask_in_full(&client).await?;
    let selection = selection::resolve(&client, &args.pattern, None).await?;
    let events = Events::open(&client, &selection.pattern, true).await?;

    let mut screen = ratatui::init();
    let done = show(&mut screen, &client, &args, &selection, Top::new(first), events).await;
    ratatui::restore();
    done
}

async fn show(
    screen: &mut ratatui::DefaultTerminal,
    client: &Client,
    args: &TopArgs,
    selection: &Selection,
    mut top: Top,
    events: Events,
) -> Result<(), CliError> {
    let mut keys = keys();
    let mut events = Some(events);
    let mut frames = tokio::time::interval(FRAME);
    let mut poll_timer = tokio::time::interval(Duration::from_secs_f64(args.interval));
    let mut seconds = tokio::time::interval(Duration::from_secs(1));

    loop {
        tokio::select! {
            key = keys.recv() => match key {
                Some(key) if top.on_key(key) => {}
                _ => return Ok(()),
            },
            event = next(&mut events) => match event {
                Ok(WatchEvent::Reading(row)) if selection.includes_reading(&row) => top.on_reading(*row),
                Ok(WatchEvent::Reading(_)) => {}
                // Nothing to do: the status on the same screen already shows the unreachable region.
                Ok(WatchEvent::Unreachable(_)) => {}
                Ok(WatchEvent::Missed(missed)) => top.arrived += missed,
                Err(_) => events = None,
            },
            _ = poll_timer.tick() => {
                let fuse = endpoints::FUSE;
                let (status, estimates) = tokio::join!(status::ask_in_full(client), client.get(&fuse, FUSE_TIMEOUT));
                top.on_status(status);
                top.on_estimates(estimates.map_or_else(|_| Vec::new(), |all: Estimates| all.estimates));
                if events.is_none() {
                    events = Events::open(client, &selection.pattern, true).await.ok();
                }
            }
            _ = seconds.tick() => top.on_second(),
            _ = frames.tick() => {
                screen.draw(|frame| top.draw(frame))?;
            }
        }
    }
}

/// The next change. Stays pending while the stream is disconnected.
async fn next(events: &mut Option<Events>) -> Result<WatchEvent, CliError> {
    match events {
        Some(events) => events.next().await,
        None => std::future::pending().await,
    }
}

/// Keys as they are pressed, read by a thread of their own: reading the terminal blocks.
fn keys() -> mpsc::UnboundedReceiver<event::KeyEvent> {
    let (sender, received) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if let event::Event::Key(key) = event
                && sender.send(key).is_err()
            {
                return;
            }
        }
    });
    received
}

/// What the screen shows.
struct Top {
    status: Status,
    /// Why the last poll failed.
    problem: Option<String>,
    /// Estimates of groups with several sensors, those with a note first.
    estimates: Vec<EstimateRow>,
    readings: Readings,
    /// The table whose rows the arrow keys move.
    focus: Focus,
    gateways_at: TableState,
    readings_at: TableState,
    /// Whether key presses edit the filter.
    typing: bool,
    /// Number of readings in the current second.
    arrived: u64,
    /// Readings per second, newest last.
    rates: VecDeque<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Focus {
    Gateways,
    Readings,
}

/// Rows that Page Up and Page Down scroll.
const PAGE: u16 = 10;

impl Top {
    fn new(status: Status) -> Self {
        Self {
            status,
            problem: None,
            estimates: Vec::new(),
            readings: Readings::default(),
            focus: Focus::Readings,
            gateways_at: TableState::default().with_selected(0),
            readings_at: TableState::default().with_selected(0),
            typing: false,
            arrived: 0,
            rates: VecDeque::new(),
        }
    }

    /// Handles a key press. Returns false to quit.
    fn on_key(&mut self, key: event::KeyEvent) -> bool {
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return false;
        }
        if self.typing {
            self.type_filter(key.code);
            return true;
        }

        let at = match self.focus {
            Focus::Gateways => &mut self.gateways_at,
            Focus::Readings => &mut self.readings_at,
        };
        match key.code {
            KeyCode::Esc if !self.readings.filter.is_empty() => self.readings.filter.clear(),
            KeyCode::Char('q') | KeyCode::Esc => return false,
            KeyCode::Down | KeyCode::Char('j') => at.select_next(),
            KeyCode::Up | KeyCode::Char('k') => at.select_previous(),
            KeyCode::PageDown | KeyCode::Char(' ') => at.scroll_down_by(PAGE),
            KeyCode::PageUp => at.scroll_up_by(PAGE),
            KeyCode::Home => at.select_first(),
            KeyCode::End => at.select_last(),
            KeyCode::Tab => {
                self.focus = if self.focus == Focus::Readings { Focus::Gateways } else { Focus::Readings };
            }
            KeyCode::Char('/') => self.typing = true,
            KeyCode::Char('s') => self.readings.sort = self.readings.sort.next(),
            _ => {}
        }
        true
    }

    fn type_filter(&mut self, key: KeyCode) {
        match key {
            KeyCode::Enter => self.typing = false,
            KeyCode::Esc => {
                self.typing = false;
                self.readings.filter.clear();
            }
            KeyCode::Backspace => {
                self.readings.filter.pop();
            }
            KeyCode::Char(c) => self.readings.filter.push(c),
            _ => {}
        }
        self.readings_at.select_first();
    }

    fn on_reading(&mut self, row: ReadingRow) {
        self.arrived += 1;
        self.readings.add(row);
    }

    fn on_second(&mut self) {
        self.rates.push_back(std::mem::take(&mut self.arrived));
        if self.rates.len() > RATES_MAX {
            self.rates.pop_front();
        }
    }

    fn on_status(&mut self, status: Result<Status, CliError>) {
        match status {
            Ok(status) => {
                self.status = status;
                self.problem = None;
            }
            Err(error) => self.problem = Some(error.message),
        }
    }

    fn on_estimates(&mut self, mut estimates: Vec<EstimateRow>) {
        fuse::all_regions::drop_verdicts(&mut estimates);
        estimates.retain(|row| row.n + row.stale > 1);
        estimates.sort_by_cached_key(|row| fuse::notes(row).is_empty());
        self.estimates = estimates;
    }

    fn rate(&self) -> f64 {
        let last = self.rates.iter().rev().take(RATE_OVER);
        last.clone().sum::<u64>() as f64 / (last.count().max(1)) as f64
    }
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;
    use sensorctl_api::model::{ClusterRef, NodeStatus, OwnStatus};

    /// The screen as lines, as wide as most terminals.
    fn screen(top: &mut Top) -> String {
        let mut screen = Terminal::new(TestBackend::new(80, 24)).unwrap();
        screen.draw(|frame| top.draw(frame)).unwrap();
        let cells = screen.backend().buffer().content();
        let lines = cells.chunks(80).map(|line| line.iter().map(|cell| cell.symbol()).collect::<String>());
        lines.collect::<Vec<_>>().join("\n")
    }

    fn status() -> Status {
        let node = NodeStatus {
            id: "gw-1".into(),
            region: "main".into(),
            liveness: "alive".into(),
            own: OwnStatus { role: Some("leader".into()), ..OwnStatus::default() },
            ..NodeStatus::default()
        };
        Status {
            forwards: true,
            schema: "sensorctl/status/v1".into(),
            healthy: false,
            reasons: vec!["voter gw-3 is dead".into()],
            ringing: Default::default(),
            silenced: Default::default(),
            rejected: Vec::new(),
            heard_ms: Default::default(),
            notes: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
            cluster: ClusterRef { name: "lab".into(), id: None },
            mode: "flat".into(),
            leader: Some("gw-1".into()),
            term: 4,
            checkpoint: None,
            nodes: vec![node],
            regions: Vec::new(),
            converged: Some(1.0),
            answered_by: "gw-1".into(),
            history: None,
        }
    }

    fn reading(value: f64) -> ReadingRow {
        let text = r#"{"node":"gw-1","region":"main","channel":"temp","value":1.5,"unit":"K","sigma":null,
            "quality":"good","stamp":"0.0","time":"2026-01-01T00:00:00Z","age_ms":12}"#;
        ReadingRow { value: Some(value), ..serde_json::from_str(text).unwrap() }
    }

    #[test]
    fn the_screen_shows_gateways_readings_and_what_is_wrong() {
        let mut top = Top::new(status());
        for i in 0..40 {
            top.on_reading(reading(f64::from(i)));
        }
        top.on_second();
        let text = screen(&mut top);
        for word in
            ["lab", "unhealthy", "voter gw-3 is dead", "gw-1 leads", "40.0 readings/s", "CHECKPOINT", "temp", "39"]
        {
            assert!(text.contains(word), "{word} is not on the screen:\n{text}");
        }
    }

    #[test]
    fn a_ringing_alarm_is_shown_while_the_cluster_is_healthy() {
        let ringing = [("thawing".to_owned(), 1)].into();
        let rejected = vec!["gw-1:lamp/temp".to_owned()];
        let text = screen(&mut Top::new(Status { healthy: true, reasons: Vec::new(), ringing, rejected, ..status() }));
        assert!(text.contains("1 alarm is ringing: thawing") && text.contains("rejected: gw-1:lamp/temp"), "{text}");
    }

    #[test]
    fn estimates_of_several_sensors_are_shown() {
        let estimate = |group: &str, n: u64| {
            let row = serde_json::json!({
                "quantity": "temp", "group": group, "region": "main", "unit": "°C", "value": 21.5, "sigma": 0.1,
                "interval": [21.0, 22.0], "n": n, "used": n, "rejected": [], "stale": 0, "tolerates": 0, "status": "ok",
                "inflation": 1.0,
            });
            serde_json::from_value(row).unwrap()
        };
        let mut top = Top::new(status());
        top.on_estimates(vec![estimate("hall", 3), estimate("shed", 1)]);
        let text = screen(&mut top);
        assert!(text.contains("hall") && text.contains("21.50 ± 0.10") && text.contains("3 of 3"), "{text}");
        assert!(!text.contains("shed"), "{text}");
    }

    #[test]
    fn readings_of_a_dead_gateway_are_marked() {
        let mut top = Top::new(status());
        top.status.nodes[0].liveness = "dead".into();
        top.on_reading(reading(1.5));
        assert!(screen(&mut top).contains("gw-1 (dead)"));
    }

    #[test]
    fn problems_that_have_no_room_are_counted() {
        let mut top = Top::new(status());
        top.status.reasons = (1..=9).map(|n| format!("voter gw-{n} is dead, {}", "and far away ".repeat(6))).collect();
        let text = screen(&mut top);
        assert!(text.contains("voter gw-2") && text.contains("7 more: `sensorctl status` shows all"), "{text}");
    }

    #[test]
    fn keys_scroll_filter_sort_and_end_it() {
        let mut top = Top::new(status());
        for i in 0..100 {
            top.on_reading(ReadingRow { channel: format!("room-{i}/temp"), ..reading(f64::from(i)) });
        }
        let keys = |top: &mut Top, keys: &str| keys.chars().all(|c| top.on_key(KeyCode::Char(c).into()));
        assert!(!screen(&mut top).contains("room-99/temp"));
        assert!(top.on_key(KeyCode::End.into()));
        assert!(screen(&mut top).contains("room-99/temp"));
        assert!(keys(&mut top, "/room-42"));
        let text = screen(&mut top);
        assert!(text.contains("room-42/temp") && !text.contains("room-41/temp"), "{text}");
        assert!(top.on_key(KeyCode::Esc.into()) && keys(&mut top, "s"));
        assert!(screen(&mut top).contains("by value"));
        assert!(!keys(&mut top, "q"));
    }
}
