//! Listens to a server.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, sleep};

use crate::connect::opcua::{DataChange, Link, MonitoredItem, PUBLISHED_EVERY};
use crate::sensors::feed::Feed;
use sensorctl_config::sources::opcua;
use sensorctl_config::sources::opcua::{OpcuaSource, Variable};
use sensorctl_formats::Readings;
use sensorctl_formats::description::{Identity, bad};
use sensorctl_runtime::backoff::Backoff;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// Initial and maximum reconnect delay.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn run(config: OpcuaSource, feed: &Feed) {
    let channel = |variable: &Variable| Channel::new(&variable.channel).ok();
    // Validation guarantees a channel for each variable.
    let channels: Vec<Channel> = config.read.iter().filter_map(channel).collect();
    let server = Identity::of_url(&config.server);
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);

    loop {
        let why = match open(&config).await {
            Ok((link, indices)) => {
                feed.find();
                backoff.reset();
                let mut watched = Watched {
                    config: &config,
                    server: &server,
                    channels: &channels,
                    items: indices,
                    last: BTreeMap::new(),
                };
                watched.follow(link, feed).await
            }
            Err(why) => why,
        };

        let why = format!("{}: {why}", config.server);
        feed.lose(&why);
        let failed: Readings = channels.iter().map(|channel| (channel.clone(), bad(&why, feed.now()))).collect();
        feed.all_offline(failed, &why).await;
        sleep(backoff.next_delay()).await;
    }
}

async fn open(config: &OpcuaSource) -> Result<(Link, Vec<MonitoredItem>), String> {
    let (url, host, port) = opcua::server(&config.server).map_err(|error| error.to_string())?;
    let login = match config.user.as_str() {
        "" => None,
        user => Some((user.to_owned(), config.credentials().password().map_err(|error| error.to_string())?)),
    };
    let link = Link::open(&url, (&host, port), login).await?;
    let nodes: Vec<String> = config.read.iter().map(|variable| variable.node.clone()).collect();
    let indices = link.watch(&nodes, config.interval.0).await?;
    Ok((link, indices))
}

/// This gateway's subscription on a server.
struct Watched<'a> {
    config: &'a OpcuaSource,
    /// The server's identity across gateways.
    server: &'a Identity,
    channels: &'a [Channel],
    items: Vec<MonitoredItem>,
    /// The last reading of each item, and when it was sent.
    last: BTreeMap<usize, (Reading, Instant)>,
}

impl Watched<'_> {
    /// Forwards the server's changes until the connection ends, and returns the reason.
    async fn follow(&mut self, mut link: Link, feed: &Feed) -> String {
        let mut failed = Readings::new();
        let mut refused = Vec::new();
        for (channel, index) in self.channels.iter().zip(&self.items) {
            if let Some(why) = &index.refused {
                failed.push((channel.clone(), bad(why, feed.now())));
                refused.push(format!("{channel}: {why}"));
            }
        }
        feed.send_partial(failed, refused).await;
        let mut ticks = tokio::time::interval(self.config.interval.0);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let readings = tokio::select! {
                heard = link.hear() => match heard {
                    Ok(heard) => heard.into_iter().map(|(index, change)| self.changed(index, change, feed.now())).collect(),
                    Err(why) => return why,
                },
                _ = ticks.tick() => self.unchanged(feed.now()),
            };
            feed.send(readings).await;
        }
    }

    /// The reading of a value that has changed, or is the first of a connection.
    fn changed(&mut self, index: usize, data_change: DataChange, now: Wall) -> (Channel, Reading) {
        let variable = &self.config.read[index];
        let unit = Some(variable.unit.clone()).filter(|unit| !unit.is_empty());
        let unit = unit.or_else(|| self.items[index].unit.clone());

        // The first value may have an old timestamp and still be current. So may one from a server with a wrong clock.
        let is_of_now = |time: &Wall| (0..=self.recent_ms()).contains(&now.millis_after(*time));
        let time = data_change.time.filter(|time| self.last.contains_key(&index) && is_of_now(time)).unwrap_or(now);

        let value = data_change.value.map(|value| value * variable.scale + variable.offset);
        let DataChange { quality, note, .. } = data_change;
        let value = value.filter(|value| value.is_finite() && quality != Quality::Bad);

        let device = Some(self.server.item(&variable.node).id());
        let reading = Reading { value, unit, quality, note, device, ..Reading::new(0.0, time) };
        self.last.insert(index, (reading.clone(), Instant::now()));
        (self.channels[index].clone(), reading)
    }

    /// Readings for unchanged values, which the server does not report. They are backdated, since a change may be in
    /// flight.
    fn unchanged(&mut self, now: Wall) -> Readings {
        let every = self.config.interval.0;
        let mut readings = Readings::new();
        for (index, (reading, sent)) in &mut self.last {
            let time = now - 2 * PUBLISHED_EVERY.min(every);
            if sent.elapsed() >= every && time > reading.time {
                reading.time = time;
                *sent = Instant::now();
                readings.push((self.channels[*index].clone(), reading.clone()));
            }
        }
        readings
    }

    /// The maximum plausible age of a freshly changed value, in milliseconds.
    fn recent_ms(&self) -> i64 {
        2 * i64::try_from(self.config.interval.0.as_millis()).unwrap_or(i64::MAX / 2) + 1000
    }
}
