//! Watches one gateway, and records when it shows the readings of a run.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::load::arrivals::{ChannelKey, Channels, PREFIX, Seen, parse_stamp};
use crate::load::conn::{Conn, Login, RequestError};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::task;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A stream with gaps is opened again after this many polls without the last readings.
const POLLS_UNTIL_REOPENING: u64 = 100;

pub(super) struct Watcher {
    addr: String,
    login: Option<Login>,
    channels: Arc<Channels>,
    seen: Arc<Mutex<Seen>>,
    task: Option<JoinHandle<()>>,
}

impl Watcher {
    pub(super) fn new(addr: String, login: Option<Login>, channels: Arc<Channels>) -> Self {
        Self { addr, login, channels, seen: Arc::default(), task: None }
    }

    /// Opens the stream of changes, in place of an earlier one. With `initial` it begins with the current readings.
    pub(super) async fn open(&mut self, initial: bool) -> Result<(), RequestError> {
        let mut conn = Conn::new(self.addr.clone(), self.login.clone());
        let mut events = conn.events(&format!("/v1/watch?pattern={PREFIX}/**&initial={initial}")).await?;

        let seen = self.seen.clone();
        let channels = self.channels.clone();
        let task = task::spawn(async move {
            // Keep the connection open as long as this task runs.
            let _conn = conn;
            while events.next(|event| record_event(&mut lock(&seen), &channels, event)).await {}
        });
        if let Some(earlier) = self.task.replace(task) {
            earlier.abort();
        }
        Ok(())
    }

    /// Waits until the gateway has shown these stamps, or newer ones.
    pub(super) async fn wait_for(&mut self, newest: &HashMap<ChannelKey, u64>) {
        let mut missing = Vec::from_iter(newest);
        let mut gaps_filled = 0;
        let mut poll_timer = tokio::time::interval(POLL_INTERVAL);

        for poll in 1u64.. {
            poll_timer.tick().await;
            let gaps = {
                let seen = lock(&self.seen);
                missing.retain(|(channel, stamp)| seen.arrival(**channel, **stamp).is_none());
                seen.gaps
            };
            if missing.is_empty() {
                return;
            }

            // The gateway may hold a reading that the stream has left out.
            let is_incomplete = gaps > gaps_filled || self.task.as_ref().is_some_and(JoinHandle::is_finished);
            if is_incomplete && poll.is_multiple_of(POLLS_UNTIL_REOPENING) && self.open(true).await.is_ok() {
                gaps_filled = gaps;
            }
        }
    }

    /// Ends the watch.
    pub(super) fn finish(self) -> Seen {
        if let Some(task) = &self.task {
            task.abort();
        }
        std::mem::take(&mut lock(&self.seen))
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().expect("the lock is not poisoned")
}

/// Records an event: a reading, or a count of missed changes.
fn record_event(seen: &mut Seen, channels: &Channels, event: &str) {
    if let Some((channel, stamp)) = reading_in(event, channels) {
        seen.add(channel, stamp, machine_micros());
    } else if event.starts_with("event: missed") {
        seen.gaps += event.lines().find_map(|line| line.strip_prefix("data: ")?.parse::<u64>().ok()).unwrap_or(1);
    }
}

/// The channel and the stamp in the event of a reading. To save time, it passes over the event once, in the order in
/// which gateways write the fields, and does not parse the rest.
fn reading_in(event: &str, channels: &Channels) -> Option<(ChannelKey, u64)> {
    let (gateway, rest) = event.strip_prefix("event: reading\ndata: {\"node\":\"")?.split_once('"')?;
    let (channel, rest) = rest.split_once(r#""channel":""#)?.1.split_once('"')?;
    let (stamp, _) = rest.split_once(r#""stamp":""#)?.1.split_once('"')?;
    Some((channels.key_of(gateway, channel)?, parse_stamp(stamp)?))
}

#[cfg(test)]
mod tests {
    use axum::extract::RawQuery;
    use axum::routing::get;

    use super::*;
    use crate::load::arrivals::Target;

    const READING: &str = concat!(
        "event: reading\ndata: ",
        r#"{"node":"gw-1","region":"main","channel":"sensorctl-load/1","value":1042.0,"stamp":"7.2"}"#
    );

    fn channels() -> Arc<Channels> {
        Arc::new(Channels::new(&[Target { name: "gw-1".to_owned(), ..Target::default() }], 5, false))
    }

    #[test]
    fn a_reading_is_known_by_its_channel_and_its_stamp() {
        let mut seen = Seen::default();
        for event in [READING, "event: missed\ndata: 7", &READING.replace("gw-1", "gw-2").replace("7.2", "9.0")] {
            record_event(&mut seen, &channels(), event);
        }

        let has = |stamp| seen.arrival(1, parse_stamp(stamp).unwrap()).is_some();
        assert_eq!((["7.1", "7.2", "7.3"].map(has), seen.gaps), ([true, true, false], 7));
    }

    #[tokio::test]
    async fn a_reading_that_the_stream_has_left_out_is_found_among_the_current_ones() {
        let watch = async |RawQuery(query): RawQuery| {
            let is_initial = query.unwrap().contains("initial=true");
            format!("{}\n\n", if is_initial { READING } else { "event: missed\ndata: 1" })
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut watcher = Watcher::new(listener.local_addr().unwrap().to_string(), None, channels());
        tokio::spawn(axum::serve(listener, axum::Router::new().route("/v1/watch", get(watch))).into_future());

        watcher.open(false).await.unwrap();
        let newest = HashMap::from([(1, parse_stamp("7.2").unwrap())]);
        tokio::time::timeout(Duration::from_secs(60), watcher.wait_for(&newest)).await.unwrap();

        assert_eq!(watcher.finish().gaps, 1);
    }
}
