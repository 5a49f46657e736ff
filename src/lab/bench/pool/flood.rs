//! Writes as fast as a gateway accepts: many keys once each (a flood), or one key again and again (the hot key).

use std::sync::Arc;
use std::time::Duration;

use crate::bench::pool::nodes;
use crate::bench::pool::nodes::{Flooded, HOT, Nodes, flooded, stopped, write_paced};
use crate::bench::pool::orders::{
    AwaitHotKey, AwaitKeys, FLOOD_TIMEOUT, Flood, FloodShare, HotKeyState, HotKeyWrites, Kept, Stream, Streamed,
    WriteHotKey,
};
use crate::bench::pool::plan::node_id;
use crate::host::resident_kib;
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::id::Channel;

/// Time between two checks whether everything has arrived. No result depends on it.
const ARRIVAL_POLL: Duration = Duration::from_millis(2);

/// Time between two batches of a stream.
const STREAM_INTERVAL_US: u64 = 10_000;
/// Number of batches between memory samples.
const STREAM_POLLS: u64 = 50;

impl Nodes {
    /// Writes the updates of a stream, at its fixed rate.
    pub(crate) async fn stream(&self, stream: Stream) -> Result<Streamed, CliError> {
        let (_, node) = self.first()?;
        let streamed = write_paced(move |tasks| {
            let turns = (stream.rate * stream.seconds).div_ceil(stream.keys).max(1);
            let written = turns * stream.keys;
            let begun = machine_micros();
            let mut next = 0;
            let mut rss_max_kib = None;

            for tick in 1.. {
                let until = (stream.rate * tick * STREAM_INTERVAL_US).div_ceil(1_000_000).min(written);
                let now = node.clock().now().wall;
                let updates = (next..until)
                    .map(|i| (flooded(i % stream.keys), nodes::update_of(stream.value + i / stream.keys, 0, now)));
                tasks.block_on(node.sense(updates.collect()))?;
                next = until;

                if tick % STREAM_POLLS == 0 {
                    rss_max_kib = rss_max_kib.max(resident_kib());
                }
                if next == written {
                    break;
                }
                pace::wait_until(begun + tick * STREAM_INTERVAL_US);
            }

            let took_us = machine_micros() - begun;
            Ok(Streamed { written, newest: stream.value + turns - 1, took_us, rss_max_kib })
        });
        streamed.await
    }

    /// Waits until this worker's gateway has this value or a newer one for `keys` keys of the first gateway. Returns
    /// what it has received.
    pub(crate) async fn await_keys(&self, AwaitKeys { keys, value }: AwaitKeys) -> Result<Kept, CliError> {
        let (_, node) = self.first()?;
        let wanted: Arc<Vec<Key>> = Arc::new((0..keys).map(|key| Key::new(node_id(0), flooded(key))).collect());
        let all = async {
            loop {
                let wanted = wanted.clone();
                let holds = node.inspect(move |node, _| {
                    wanted.iter().all(|key| node.replica().get(key).is_some_and(|entry| is_at_least(entry, value)))
                });
                if holds.await? {
                    return Ok::<_, AskError>(machine_micros());
                }
                tokio::time::sleep(ARRIVAL_POLL).await;
            }
        };
        let at_us = tokio::time::timeout(FLOOD_TIMEOUT, all).await;
        let at_us = at_us.map_err(|_| CliError::unreachable("a node did not receive the written updates"))?;

        let arrivals = self.received[0].lock().expect("the lock is not poisoned");
        Ok(Kept {
            at_us: at_us.map_err(stopped)?,
            changes: arrivals.flooded.keys,
            members_before_keys: arrivals.flooded.members.len() as u64,
            received: self.traffic(),
            rss_kib: resident_kib(),
        })
    }

    /// Writes a flood if gateway 0 belongs to this worker. Waits until all gateways of this worker hold the flood.
    pub(crate) async fn flood(&mut self, flood: Flood) -> Result<FloodShare, CliError> {
        let (index, node) = self.first()?;
        let begun_us = if index == 0 { Some(write(node, flood).await?) } else { None };
        let until = flood.keys * (flood.before + 1);
        let held_us = self.all_arrived(|arrivals| (arrivals.keys >= until).then_some(arrivals.keys_us)).await?;

        // Count from the end of the previous flood, since this one may arrive before its command does.
        let traffic = self.traffic();
        let cpu_us = nodes::cpu_us();
        let share = FloodShare {
            begun_us,
            held_us,
            received: traffic.since(&self.traffic_after_flood),
            cpu_us: cpu_us - self.cpu_us_after_flood,
            rss_kib: resident_kib(),
        };
        self.traffic_after_flood = traffic;
        self.cpu_us_after_flood = cpu_us;
        Ok(share)
    }

    /// Writes one key as fast as possible.
    pub(crate) async fn write_hot_key(
        &self,
        WriteHotKey { millis, first }: WriteHotKey,
    ) -> Result<HotKeyWrites, CliError> {
        let (_, node) = self.first()?;
        let hot_written = write_paced(move |tasks| {
            let channel = Channel::new(HOT).expect("a good name");
            let begun = machine_micros();
            let mut written = 0;
            while machine_micros() < begun + millis * 1000 {
                let reading = nodes::update_of(first + written, 0, node.clock().now().wall);
                tasks.block_on(node.sense(vec![(channel.clone(), reading)]))?;
                written += 1;
            }
            let stopped_us = machine_micros();
            Ok(HotKeyWrites { written, took_us: stopped_us - begun, stopped_us })
        });
        hot_written.await
    }

    /// Waits until all gateways of this worker hold this value of the hot key, or a newer one.
    pub(crate) async fn await_hot_key(&self, wanted: AwaitHotKey) -> Result<Vec<(usize, HotKeyState)>, CliError> {
        self.all_arrived(|arrivals| (arrivals.hot.newest >= wanted.value).then_some(arrivals.hot)).await
    }

    async fn all_arrived<T>(&self, done: impl Fn(&Flooded) -> Option<T>) -> Result<Vec<(usize, T)>, CliError> {
        let mut poll_timer = tokio::time::interval(ARRIVAL_POLL);
        let all = async {
            loop {
                let indices = self.nodes.iter().map(|(index, _)| *index);
                let arrivals = indices.zip(&self.received).map(|(index, arrivals)| {
                    let arrivals = arrivals.lock().expect("the lock is not poisoned");
                    Some((index, done(&arrivals.flooded)?))
                });
                if let Some(all) = arrivals.collect() {
                    return all;
                }
                poll_timer.tick().await;
            }
        };
        let arrivals = tokio::time::timeout(FLOOD_TIMEOUT, all).await;
        arrivals.map_err(|_| CliError::unreachable("a node did not receive the written updates"))
    }
}

/// Whether the entry is a reading with this value or a greater one.
fn is_at_least(entry: &Entry, value: u64) -> bool {
    entry.value.reading().and_then(|reading| reading.value).is_some_and(|held| held >= value as f64)
}

/// Submits all readings as fast as the gateway accepts them. Returns when that began.
async fn write(node: NodeHandle, flood: Flood) -> Result<u64, CliError> {
    let written = write_paced(move |tasks| {
        let now = node.clock().now().wall;
        let value = flood.before + 1;
        let keys: Vec<u64> = (0..flood.keys).collect();
        let batches: Vec<Vec<_>> = keys
            .chunks(flood.batch)
            .map(|batch| batch.iter().map(|key| (flooded(*key), nodes::update_of(value, flood.payload, now))).collect())
            .collect();

        let begun = machine_micros();
        for batch in batches {
            tasks.block_on(node.sense(batch))?;
        }
        Ok(begun)
    });
    written.await
}
