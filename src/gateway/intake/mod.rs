//! The intake path of all readings: from sources, HTTP requests, streams and recordings.
//!
//! [`sensorctl_formats`] parses them, [`recording`] reads recorded ones, [`diagnosis`] marks those of faulty sensors, and
//! [`Intake`] gives them to the node.

pub(crate) mod channel_limit;
pub mod diagnosis;
mod intervals;
pub mod recording;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use crate::intake::channel_limit::{ChannelLimit, TooManyChannels};
use crate::intake::diagnosis::Diagnoser;
use sensorctl_core::interface::event::{Ack, Command, Reply, Unconfirmed};
use sensorctl_formats::description::Identity;
use sensorctl_formats::{Readings, arrival};
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::task;
use sensorctl_runtime::telemetry::fusion::StandingFault;
use sensorctl_values::id::Channel;
use sensorctl_values::time::{Mono, Wall};

/// How long the last intake delay is reported if no more readings arrive.
const DELAY_REPORTED_FOR: Duration = Duration::from_secs(60);

/// A request waits for its timestamps while earlier requests have reserved timestamps further ahead than this.
const RESERVED_MAX: Duration = Duration::from_secs(1);

/// Timeout for the disk write.
const DISK_TIMEOUT: Duration = Duration::from_secs(180);

/// Writes of at least this many readings wait while the history is behind, for at most `THROTTLE_PAUSES` pauses.
const BULK_READINGS: usize = 64;
const THROTTLE_PAUSES: u32 = 400;
const THROTTLE_PAUSE: Duration = Duration::from_millis(20);

/// Readings of a source on their way to the node.
pub struct Sensed {
    /// When the source produced them.
    pub at: Mono,
    /// The readings.
    pub readings: Readings,
    /// A query that is answered once the node has these readings.
    pub question: Option<SourceQuery>,
}

/// What a source may ask.
pub enum SourceQuery {
    /// The readings are of the past, and the source waits until the node has taken them.
    Past(oneshot::Sender<()>),
    /// The source is to acknowledge these of its readings to their sender, and follows their progress.
    Confirm(Unconfirmed, watch::Sender<Progress>),
    /// Whether everything that was sent before is on disk.
    Kept(oneshot::Sender<bool>),
}

impl SourceQuery {
    /// Answers in the place of a node that stores nothing.
    pub fn answer_without_node(self) {
        match self {
            Self::Past(taken) => drop(taken.send(())),
            Self::Confirm(_, progress) => drop(progress.send(Progress::Confirmed)),
            Self::Kept(_) => {}
        }
    }
}

/// How far the readings of a source have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    Sent,
    /// They are in the node's memory, and an orderly stop stores them.
    Taken,
    /// They have the default level: on disk, unless that is slow or the budget of flushes is spent.
    Confirmed,
}

/// A client's write that the node has in its queue.
pub struct Submitted {
    pub reply: oneshot::Receiver<Reply>,
    /// The readings that were left out of it.
    pub refused: Option<TooManyChannels>,
}

/// Takes readings into a node. Cheap to clone.
#[derive(Clone)]
pub struct Intake {
    node: NodeHandle,
    diagnoser: Diagnoser,
    channel_limit: Arc<ChannelLimit>,
    arrivals: Arc<Mutex<arrival::Arrivals>>,
    units: sensorctl_config::units::UnitRules,
    /// When the last readings of the sources reached the node, and how long they took.
    last_sensed: Arc<Mutex<Option<(Mono, Duration)>>>,
}

impl Intake {
    /// Takes readings into `node`, which `diagnoser` watches.
    pub fn new(node: NodeHandle, diagnoser: Diagnoser) -> Self {
        // The previous process may have stored readings until a moment ago.
        let arrivals = Arc::new(Mutex::new(arrival::Arrivals::after(node.clock().now().wall)));
        let channel_limit = Arc::new(ChannelLimit::new(node.clone()));
        Self { node, diagnoser, channel_limit, arrivals, units: Default::default(), last_sensed: Arc::default() }
    }

    /// Returns this intake with rules that assign units to readings that have none.
    pub(crate) fn with_units(self, units: sensorctl_config::units::UnitRules) -> Self {
        Self { units, ..self }
    }

    /// Whether a rule may change the unit of this channel's readings.
    pub(crate) fn has_unit_rule(&self, channel: &Channel) -> bool {
        self.units.matches(channel)
    }

    /// Submits a client's readings to the node, in order. The reply comes once they reach the `ack` level.
    ///
    /// # Errors
    /// [`AskError::Stopped`] if the node has stopped, or is about to.
    pub async fn put(&self, readings: Readings, ack: Ack) -> Result<Submitted, AskError> {
        self.write(readings, false, |readings| Command::Put { readings, ack }).await
    }

    /// Like `put`, for historical readings: see [`Command::Import`]. Those that are diagnosed get no further marks.
    pub(crate) async fn import(&self, readings: Readings, is_diagnosed: bool) -> Result<Submitted, AskError> {
        self.write(readings, is_diagnosed, |readings| Command::Import { readings }).await
    }

    async fn write(
        &self,
        mut readings: Readings,
        is_diagnosed: bool,
        command: impl FnOnce(Readings) -> Command,
    ) -> Result<Submitted, AskError> {
        if readings.len() >= BULK_READINGS {
            for _ in 0..THROTTLE_PAUSES {
                if !is_congested(&self.node).await? {
                    break;
                }
                tokio::time::sleep(THROTTLE_PAUSE).await;
            }
        }

        // Before the diagnoser, which would remember the refused channels.
        let (_permit, refused) = self.channel_limit.admit(&mut readings).await?;
        self.units.apply(&mut readings);
        if !is_diagnosed {
            self.diagnoser.mark(&mut readings);
        }
        let reply = self.node.order(command(readings)).await?;
        // Check after queueing: if the node is not leaving yet, the put precedes the leave and will be written to disk.
        if self.node.is_leaving() { Err(AskError::Stopped) } else { Ok(Submitted { reply, refused }) }
    }

    /// Assigns unused timestamps to the readings that have only the time at which they `arrived`. Waits while those are in
    /// the future, which limits a channel to 1,000 such readings a second.
    pub(crate) async fn assign_times(&self, readings: &mut Readings, arrived: Wall) {
        loop {
            let (now, until, is_assigned) = {
                let mut arrivals = self.arrivals.lock();
                let now = self.node.clock().now().wall.max(arrived);
                arrivals.advance(now);
                arrivals.note_stated(readings, arrived);
                // Requests that time out must not reserve ever later timestamps.
                match arrivals.reserved_until(arrival::untimed(readings, arrived).map(|(channel, _)| channel)) {
                    Some(until) if now + RESERVED_MAX < until => (now, until - RESERVED_MAX, false),
                    _ => (now, arrivals.assign(arrival::untimed(readings, arrived)), true),
                }
            };
            wait_until(until, now).await;
            if is_assigned {
                return;
            }
        }
    }

    /// Forwards the sources' readings until the node or the last source stops.
    pub async fn run(&self, sensed: mpsc::Receiver<Sensed>) {
        tokio::select! {
            () = self.forward(sensed) => {}
            () = intervals::follow(&self.node) => {}
        }
    }

    async fn forward(&self, mut sensed: mpsc::Receiver<Sensed>) {
        while let Some(Sensed { at, mut readings, question }) = sensed.recv().await {
            self.units.apply(&mut readings);
            self.diagnoser.mark(&mut readings);
            if matches!(question, Some(SourceQuery::Past(_))) {
                // Newest first, so that the node gossips only that one but stores them all.
                readings.reverse();
            }
            let count = readings.len();
            if self.node.sense(readings).await.is_err() {
                return;
            }
            self.channel_limit.note_sensed(count).await;
            if let Some(question) = question {
                task::spawn(reply(self.node.clone(), question));
                continue;
            }
            let now = self.node.clock().now().mono;
            *self.last_sensed.lock() = Some((now, now.since(at)));
        }
    }

    /// How long readings of the sources take to the node; zero if there are none.
    pub(crate) fn delay(&self) -> Duration {
        let now = self.node.clock().now().mono;
        let last = *self.last_sensed.lock();
        last.filter(|(at, _)| now.since(*at) < DELAY_REPORTED_FOR).map_or(Duration::ZERO, |(_, delay)| delay)
    }

    /// Drops the faults of channels that were forgotten, or that nobody has written for long.
    pub(crate) async fn drop_gone(&self) {
        self.diagnoser.drop_gone().await;
    }

    /// Persists the learned state of the local sensors.
    pub(crate) async fn save_learned(&self) {
        self.diagnoser.save().await;
    }

    pub(crate) fn channel_limit(&self) -> &ChannelLimit {
        &self.channel_limit
    }

    /// The diagnoser of the local sensors.
    pub(crate) fn diagnoser(&self) -> &Diagnoser {
        &self.diagnoser
    }

    /// The active faults of local sensors, by channel.
    pub(crate) fn standing_faults(&self) -> Vec<StandingFault> {
        self.diagnoser.standing()
    }
}

/// Appends its channel to the `device` of each reading in JSON from a client or a source. It may name a whole logger,
/// whose probes must not count as one sensor.
pub(crate) fn append_channels_to_devices(readings: &mut Readings) {
    for (channel, reading) in readings {
        if let Some(device) = &mut reading.device {
            *device = Identity::worldwide(device).item(&channel.written()).id();
        }
    }
}

/// Replies to a source once the node has handled all earlier input.
async fn reply(node: NodeHandle, question: SourceQuery) {
    // Errors only mean that the source or the node has stopped.
    match question {
        SourceQuery::Past(answer) => {
            if has_taken_all(&node).await {
                let _ = answer.send(());
            }
        }
        SourceQuery::Confirm(unconfirmed, progress) => {
            if has_taken_all(&node).await {
                progress.send_replace(Progress::Taken);
                // This begins the flush, also if the source no longer waits for it.
                if node.ask(Command::ConfirmSensed { unconfirmed }, DISK_TIMEOUT).await.is_ok() {
                    progress.send_replace(Progress::Confirmed);
                }
            }
        }
        SourceQuery::Kept(answer) => {
            let _ = answer.send(is_persisted(&node).await.unwrap_or(false));
        }
    }
}

/// Sleeps if `time` is later than `now`.
pub async fn wait_until(time: Wall, now: Wall) {
    if now < time {
        tokio::time::sleep(Duration::from_millis(time.millis_after(now).unsigned_abs())).await;
    }
}

/// Waits until the node has handled all earlier input, and has room for more. False if it stops.
async fn has_taken_all(node: &NodeHandle) -> bool {
    loop {
        let Ok(is_congested) = is_congested(node).await else { return false };
        if node.is_leaving() || !is_congested {
            return !node.is_leaving();
        }
        tokio::time::sleep(THROTTLE_PAUSE).await;
    }
}

/// Whether writers should wait for the history. With a disk that fails, waiting would only hold up live readings.
async fn is_congested(node: &NodeHandle) -> Result<bool, AskError> {
    node.inspect(|node, now| node.history().is_some_and(|it| it.is_congested() && !it.is_disk_failing(now.mono))).await
}

/// Whether everything that the node has taken is on disk.
async fn is_persisted(node: &NodeHandle) -> Result<bool, AskError> {
    // The node persists nothing before its first stamp.
    if !node.inspect(|node, _| node.start().is_some()).await? {
        return Ok(false);
    }
    let nothing = Command::Put { readings: Readings::new(), ack: Ack::Disk };
    let reply = node.ask(nothing, DISK_TIMEOUT).await?;
    Ok(matches!(reply, Reply::Put { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::reading::Reading;

    fn posted(device: Option<&str>, channel: &str) -> Option<Arc<str>> {
        let reading = Reading { device: device.map(Into::into), ..Reading::new(1.0, Wall::default()) };
        let mut readings = vec![(Channel::new(channel).unwrap(), reading)];
        append_channels_to_devices(&mut readings);

        let (_, reading) = readings.remove(0);
        assert_eq!(reading.check(), Ok(()));
        reading.device
    }

    #[test]
    fn posted_readings_are_of_one_sensor_only_if_device_and_channel_are_the_same() {
        let long = "x".repeat(64);
        let pairs = [
            ("logger", "meat/temp"),
            ("logger", "milk/temp"),
            ("logger/meat", "temp"),
            ("other", "meat/temp"),
            ("Kühlhaus", "кухня/температура/1"),
            ("Kühlhaus", "кухня/температура/2"),
            (&long, "a"),
            (&long, "b"),
        ];
        for a in pairs {
            for b in pairs {
                assert_eq!(posted(Some(a.0), a.1) == posted(Some(b.0), b.1), a == b, "{a:?} {b:?}");
            }
        }
        assert_eq!(posted(None, "meat/temp"), None);
    }
}
