//! Collects the first readings of a source: by running it here, or from the gateway that runs it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::room::Room;
use super::{Row, Source, registers};
use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{print_note, print_notes};
use crate::print::skipped;
use crate::values;
use crate::verbs::gateway_file::{API_TIMEOUT, api_in};
use sensorctl_api::endpoints;
use sensorctl_api::model::{SourceStatus, Sources};
use sensorctl_config::SourceConfig;
use sensorctl_config::units::UnitRules;
use sensorctl_gateway::intake::Sensed;
use sensorctl_gateway::sensors;
use sensorctl_runtime::clock::Clock;
use sensorctl_values::id::NodeId;

const POLL: Duration = Duration::from_millis(200);
/// Capacity of the readings queue.
const INBOX: usize = 100;
/// Minimum listening time for sources whose sensors push readings.
const LISTEN_MIN: Duration = Duration::from_secs(10);
/// Timeouts for a pushing device (slightly above Tasmota's period) and for a polled one.
const REPORT_TIMEOUT: Duration = Duration::from_secs(330);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the other messages of a device may take after its first measurement.
const BURST: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(super) struct WaitArgs {
    /// Seconds to wait for readings [default: until the first ones arrive; up to 330 for MQTT and weather stations]
    #[arg(long, value_parser = values::seconds, value_name = "SECONDS")]
    timeout: Option<f64>,
}

impl WaitArgs {
    pub(super) fn timeout(&self) -> Result<Option<Duration>, CliError> {
        match self.timeout {
            Some(seconds) if !(0.0..=3600.0).contains(&seconds) => {
                Err(CliError::usage(format!("--timeout {seconds} is not between 0 and 3600")))
            }
            seconds => Ok(seconds.map(Duration::from_secs_f64)),
        }
    }
}

/// The address on which a source takes connections.
pub(super) fn port_of(config: &SourceConfig) -> Option<&str> {
    match config {
        SourceConfig::MqttListener(source) => Some(&source.listen),
        SourceConfig::Weather(source) => Some(&source.listen),
        _ => None,
    }
}

/// A source under test, and the readings to wait for.
pub(super) struct Trial<'a> {
    pub config: &'a SourceConfig,
    pub timeout: Option<Duration>,
    /// A sensor for this room must report. Without one, any channel will do.
    pub room: Option<&'a Room>,
}

impl Trial<'_> {
    /// Runs the source in this process.
    pub(super) async fn run(&self, units: &UnitRules) -> Source {
        let node = NodeId::new("try").expect("the name is valid");
        let (out, mut sensed) = mpsc::channel(INBOX);
        let running = sensors::start(std::slice::from_ref(self.config), &node, Clock::default(), &out);

        let mut last = BTreeMap::new();
        let mut wait = Wait::new(self);
        let status = loop {
            let receive = async {
                while let Some(Sensed { mut readings, question, .. }) = sensed.recv().await {
                    units.apply(&mut readings);
                    last.extend(readings);
                    // Devices get their acknowledgements only after this reply.
                    if let Some(question) = question {
                        question.answer_without_node();
                    }
                }
            };
            // Read the status first, so that the readings it counts have already arrived.
            let is_over = wait.is_over(&running.status()[0]);
            let _ = timeout(POLL / 4, receive).await;
            if is_over {
                break running.status().remove(0);
            }
        };
        drop(running);

        let rows = last.into_iter().map(|(channel, reading)| Row {
            source: status.name.clone(),
            channel: channel.to_string(),
            value: reading.value,
            unit: reading.unit,
            sigma: reading.sigma,
            quantity: reading.quantity.as_deref().map(str::to_owned),
            quality: reading.quality.as_str().to_owned(),
            note: reading.note,
        });
        let mut source = self.outcome(rows.collect(), status);
        if let SourceConfig::Modbus(config) = self.config {
            source.registers = registers::read_all(config).await;
        }
        source
    }

    /// The gateway that runs this source, if its port is in use: the file's gateway, or the selected one.
    pub(crate) async fn gateway_on_its_port(&self, cx: &Context, file: &Path) -> Option<Client> {
        let error = std::net::TcpListener::bind(port_of(self.config)?).err()?;
        if error.kind() != std::io::ErrorKind::AddrInUse {
            return None;
        }

        let default_client = cx.client().ok()?;
        for client in api_in(file).iter().chain(&default_client.target.addrs).map(|addr| default_client.at(addr)) {
            if let Ok((node, _)) = self.status_at(&client).await {
                print_note(&format!(
                    "{node} runs {}, so these are its readings, by the settings that it has loaded",
                    self.config.name()
                ));
                return Some(client);
            }
        }
        None
    }

    /// Waits for the readings of the source in a gateway. A new subscription waits longer, so that all devices can report.
    pub(super) async fn watch(&self, client: &Client, is_new_subscription: bool) -> Result<Source, CliError> {
        let mut wait = if is_new_subscription { Wait::new(self) } else { Wait { least: BURST, ..Wait::new(self) } };
        let (node, status) = loop {
            let (node, status) = self.status_at(client).await?;
            let is_over = wait.is_over(&status);
            sleep(POLL).await;
            if is_over {
                break (node, status);
            }
        };

        let all = client.get(&endpoints::READINGS.with("pattern", format!("{node}:**")), API_TIMEOUT).await?;
        let rows = all.readings.into_iter().filter(|row| status.channels.contains(&row.channel)).map(|row| Row {
            source: status.name.clone(),
            quantity: status.quantities.get(&row.channel).cloned(),
            channel: row.channel,
            value: row.value,
            unit: row.unit,
            sigma: row.sigma,
            quality: row.quality.to_string(),
            note: row.note,
        });
        Ok(self.outcome(rows.collect(), status))
    }

    /// A gateway's name, and the source's status on it.
    async fn status_at(&self, client: &Client) -> Result<(String, SourceStatus), CliError> {
        let Sources { node, sources, .. } = client.get(&endpoints::SENSORS, API_TIMEOUT).await?;
        let name = self.config.name();
        match sources.into_iter().find(|source| source.name == name && source.kind == self.config.kind().into()) {
            Some(status) => Ok((node, status)),
            None => Err(CliError::failed(format!("{node} does not run the source {name}"))),
        }
    }

    fn outcome(&self, readings: Vec<Row>, status: SourceStatus) -> Source {
        let silent = if !status.skipped.is_empty() {
            "everything received was skipped"
        } else if self.config.listens() {
            "nothing was received; wait longer with --timeout, or check whether its devices send anything"
        } else {
            "there was no answer; wait longer with --timeout"
        };
        let error = status.error.or_else(|| readings.is_empty().then(|| silent.to_owned()));
        Source {
            name: status.name,
            kind: self.config.kind(),
            ok: error.is_none(),
            error,
            readings,
            skipped: status.skipped,
            quantities: status.quantities,
            copies: status.copies,
            registers: Vec::new(),
        }
    }
}

/// Decides when to stop listening to a source.
struct Wait<'a> {
    trial: &'a Trial<'a>,
    start: Instant,
    least: Duration,
    /// When the source first had a reading or a failure.
    first_received: Option<Instant>,
    is_announced: bool,
}

impl<'a> Wait<'a> {
    fn new(trial: &'a Trial<'a>) -> Self {
        Self {
            trial,
            start: Instant::now(),
            least: trial.timeout.unwrap_or(LISTEN_MIN),
            first_received: None,
            is_announced: false,
        }
    }

    fn is_over(&mut self, status: &SourceStatus) -> bool {
        let config = self.trial.config;
        let limit = self.trial.timeout.unwrap_or(match config {
            SourceConfig::Mqtt(_) | SourceConfig::MqttListener(_) | SourceConfig::Weather(_) => REPORT_TIMEOUT,
            _ if config.listens() => LISTEN_MIN,
            _ => ANSWER_TIMEOUT,
        });

        if !status.ok || status.channels.iter().any(|channel| self.is_awaited(channel, status)) {
            self.first_received.get_or_insert_with(Instant::now);
        }

        let waited = self.start.elapsed();
        if self.first_received.is_none() && !self.is_announced && (LISTEN_MIN..limit).contains(&waited) {
            self.is_announced = true;
            print_notes(skipped::lines(&status.name, &status.skipped));
            print_note(&format!("{}: no reading yet; waiting up to {} s", status.name, limit.as_secs()));
        }

        let has_listened_enough =
            waited >= self.least && self.first_received.is_some_and(|first| first.elapsed() >= BURST);
        let is_complete = if config.listens() { has_listened_enough } else { self.first_received.is_some() };
        is_complete || waited >= limit
    }

    /// Whether a reading of this channel is what the trial waits for.
    fn is_awaited(&self, channel: &str, status: &SourceStatus) -> bool {
        if !self.trial.config.listens() {
            return true;
        }

        // Devices say that they are online long before they measure.
        let quantity = status.quantities.get(channel).map(String::as_str);
        !channel.ends_with("online") && self.trial.room.is_none_or(|room| room.awaits(channel, quantity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn tried(settings: &str, timeout: Option<Duration>) -> Source {
        let (configs, _) =
            sensorctl_config::load::parse_sources(&format!("[[sources]]\n{settings}"), Path::new("try.toml")).unwrap();
        Trial { config: &configs[0], timeout, room: None }.run(&UnitRules::default()).await
    }

    #[tokio::test]
    async fn a_source_shows_what_it_delivers_or_what_is_wrong() {
        let good = tried("kind = 'exec'\ncommand = ['echo', '21.5']\nunit = '°C'", None).await;
        assert_eq!((good.ok, good.readings[0].value, good.readings[0].unit.as_deref()), (true, Some(21.5), Some("°C")));
        let bad = tried("kind = 'exec'\ncommand = ['false']", None).await;
        assert!(!bad.ok && bad.error.as_ref().unwrap().contains("false ended with"), "{:?}", bad.error);
    }

    #[tokio::test]
    async fn a_silent_source_is_reported() {
        let silent = tried("kind = 'weather'\nlisten = '127.0.0.1:0'", Some(Duration::ZERO)).await;
        assert!(!silent.ok && silent.error.unwrap().contains("nothing was received"));
    }
}
