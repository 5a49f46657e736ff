//! The interface through which a source sends readings, reports failures and exposes its status.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::intake::{Progress, Sensed, SourceQuery, append_channels_to_devices};
use crate::sensors::timestamps::AHEAD_MAX_MS;
use crate::sensors::tracker::{CHANNELS_MAX, Health, TimesOf, TrackedSensor, Tracker};
use sensorctl_api::model::{SkippedInput, SourceStatus};
use sensorctl_config::sources::{ReadingDefaults, TimeSource};
use sensorctl_core::interface::event::Unconfirmed;
use sensorctl_formats::Readings;
use sensorctl_formats::announced::Announced;
use sensorctl_formats::arrival::Arrivals;
use sensorctl_formats::description::{bad, clip, stated_interval};
use sensorctl_formats::json::read_line;
use sensorctl_formats::lines::Line;
use sensorctl_formats::payload::{Decoded, Known};
use sensorctl_formats::text::{Encoding, Text};
use sensorctl_fusion::params::Rules;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::guard::{Guard, Panic};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::Channel;
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecSet;

/// Maximum skipped inputs listed in status. Further ones are counted together, under [`OTHERS`].
const SKIPPED_MAX: usize = 100;
const OTHERS: &str = "(others)";

/// One source's connection to the node.
pub struct Feed {
    name: String,
    kind: &'static str,
    clock: Clock,
    out: mpsc::Sender<Sensed>,
    defaults: ReadingDefaults,
    /// Absent for a kind of source that takes all times as they come, such as a file.
    timestamps: Option<TimeSource>,
    encoding: Encoding,
    /// The time between two readings, if the settings say it.
    interval: Option<Duration>,
    /// The time until a failed poll is repeated, in seconds.
    retry_s: Option<u32>,
    state: Mutex<State>,
    tracker: Mutex<Tracker>,
    announced: Mutex<Announced>,
    /// Notified when the tracked channels or the announcements may need to be persisted.
    pub(super) state_changed: Notify,
    /// Asks a source that holds messages back to send them, and to end.
    pub(super) stopping: CancellationToken,
    /// Locked by such a source until it has done so.
    pub(super) undrained: tokio::sync::Mutex<()>,
    /// Absent while a source is tried without a gateway.
    pub(super) node: OnceLock<NodeHandle>,
    guard: Guard,
}

/// Decoding has panicked.
#[derive(Debug, thiserror::Error)]
#[error("an internal error has dropped a message: {0}")]
pub(super) struct InternalError(Panic);

#[derive(Default)]
struct State {
    /// Why the source fails.
    error: Option<String>,
    /// What was last wrong with an item of its input.
    refused: Option<String>,
    /// How many items were refused.
    refusals: u64,
    /// Whether no valid input has arrived since the last refusal.
    is_refusing: bool,
    readings: u64,
    failures: u64,
    /// A fault that blocks part of the input while the rest arrives.
    fault: Option<String>,
    /// What was left out of the input: why, and how often.
    skipped: BTreeMap<String, (String, u64)>,
    last: Option<Mono>,
    /// The channels whose last reading has failed, and has named the time of the next. True after the first such reading.
    failed: BTreeMap<Channel, bool>,
}

impl Feed {
    pub fn new(name: &str, kind: &'static str, clock: Clock, out: mpsc::Sender<Sensed>) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            clock,
            out,
            defaults: ReadingDefaults::default(),
            timestamps: None,
            encoding: Encoding::default(),
            interval: None,
            retry_s: None,
            state: Mutex::default(),
            tracker: Mutex::default(),
            announced: Mutex::default(),
            state_changed: Notify::new(),
            stopping: CancellationToken::new(),
            undrained: tokio::sync::Mutex::default(),
            node: OnceLock::new(),
            guard: Guard::default(),
        }
    }

    /// The same feed, which completes each reading with `defaults`.
    pub(crate) fn with_defaults(self, defaults: ReadingDefaults) -> Self {
        Self { defaults, ..self }
    }

    /// The same feed, with its source's setting `timestamps`.
    pub(super) fn with_timestamps(self, timestamps: Option<TimeSource>) -> Self {
        Self { timestamps, ..self }
    }

    /// The same feed, with its source's setting `encoding`.
    pub(super) fn with_encoding(self, encoding: Encoding) -> Self {
        Self { encoding, ..self }
    }

    /// The same feed, whose readings state this interval.
    pub(super) fn with_interval(self, interval: Option<Duration>, is_polled: bool) -> Self {
        let retry_s = if is_polled { interval.and_then(|it| it.as_secs().try_into().ok()) } else { None };
        Self { interval, retry_s, ..self }
    }

    /// The same feed, whose panics this guard counts.
    pub(super) fn with_guard(self, guard: Guard) -> Self {
        Self { guard, ..self }
    }

    /// The text of a message.
    pub(super) fn text<'a>(&self, message: &'a [u8]) -> Text<'a> {
        self.encoding.decode(message)
    }

    /// Decodes one message, so that a panic fails only that message.
    pub(super) fn decode<T>(&self, decode: impl FnOnce() -> T) -> Result<T, InternalError> {
        self.guard.run(decode).map_err(InternalError)
    }

    /// Like [`Feed::decode`], for decoding that waits in between.
    pub(super) async fn decode_async<T>(&self, decode: impl Future<Output = T>) -> Result<T, InternalError> {
        self.guard.run_async(std::pin::pin!(decode)).await.map_err(InternalError)
    }

    /// Like [`Feed::decode`], for a line whose errors are texts.
    pub(super) fn decode_line<T>(&self, decode: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        self.decode(decode).unwrap_or_else(|error| Err(error.to_string()))
    }

    pub(super) fn tracker(&self) -> MutexGuard<'_, Tracker> {
        self.tracker.lock()
    }

    pub(super) fn announced(&self) -> MutexGuard<'_, Announced> {
        self.announced.lock()
    }

    /// The wall clock, for readings that bring no time of their own.
    pub fn now(&self) -> Wall {
        self.clock.now().wall
    }

    pub(super) fn clocks(&self) -> Now {
        self.clock.now()
    }

    /// Sends readings, and takes note that the source works. Waits while the node is behind.
    pub async fn send(&self, readings: Readings) {
        self.send_partial(readings, Vec::new()).await;
    }

    /// Sends the readings of lines. Invalid lines are rejected individually.
    pub(crate) async fn send_lines(&self, lines: impl IntoIterator<Item = Line>) {
        let (readings, refused) = self.read_lines(lines);
        self.send_partial(readings, refused).await;
    }

    /// Sends readings, and records the errors from the same input. The source is healthy if there are none.
    pub(crate) async fn send_partial(&self, mut readings: Readings, refused: Vec<String>) {
        let now = self.now();
        if self.timestamps == Some(TimeSource::Arrival) {
            for (_, reading) in &mut readings {
                reading.time = now;
            }
            Arrivals::default().assign(readings.iter_mut().map(|(channel, reading)| (&*channel, &mut reading.time)));
        }

        let stated = self.timestamps.is_some().then_some((TimesOf::EachChannel, now));
        if stated.is_some() {
            let channels = readings.iter().map(|(channel, _)| channel);
            let new = channels.filter(|channel| self.tracker().get(channel).is_none()).cloned().collect();
            self.restore_values(new).await;
        }
        self.send_with_query(readings, refused, stated, None).await;
    }

    /// Gives sensors the last readings that the gateway has of them. These can then be suspended and repeated, and show
    /// that a clock has stepped back.
    pub(super) async fn restore_values(&self, channels: Vec<Channel>) {
        let Some(node) = self.node.get().filter(|_| !channels.is_empty()) else { return };
        let latest = node.inspect(|node, _| {
            let readings =
                channels.into_iter().filter_map(|channel| Some((channel.clone(), node.own_reading(&channel)?)));
            readings.collect::<Readings>()
        });

        for (channel, reading) in latest.await.unwrap_or_default() {
            self.tracker().restore_value(channel, &reading);
        }
    }

    /// Like `send_partial`, for historical readings. Waits until the node has accepted them.
    pub(crate) async fn send_past(&self, readings: Readings, refused: Vec<String>) {
        let (answer, taken) = oneshot::channel();
        self.send_with_query(readings, refused, None, Some(SourceQuery::Past(answer))).await;
        // No query is sent if there are no readings.
        let _ = taken.await;
    }

    /// Asks whether all that was sent before is on disk.
    pub(crate) async fn request_sync(&self) -> oneshot::Receiver<bool> {
        let (answer, stored) = oneshot::channel();
        let question = Some(SourceQuery::Kept(answer));
        let _ = self.out.send(Sensed { at: self.clock.now().mono, readings: Readings::new(), question }).await;
        stored
    }

    /// Waits until the node has accepted all earlier readings. False if the node stops first.
    pub(super) async fn confirm(&self) -> bool {
        let (answer, taken) = oneshot::channel();
        let question = Some(SourceQuery::Past(answer));
        let _ = self.out.send(Sensed { at: self.clock.now().mono, readings: Readings::new(), question }).await;
        taken.await.is_ok()
    }

    /// Asks the node to confirm these of the earlier readings. Their progress ends early if it stops.
    pub(super) async fn request_confirmation(&self, unconfirmed: Unconfirmed) -> watch::Receiver<Progress> {
        let (sender, progress) = watch::channel(Progress::Sent);
        let question = Some(SourceQuery::Confirm(unconfirmed, sender));
        let _ = self.out.send(Sensed { at: self.clock.now().mono, readings: Readings::new(), question }).await;
        progress
    }

    /// With `stated`, the readings' times are checked against the time at which they have arrived.
    async fn send_with_query(
        &self,
        mut readings: Readings,
        refused: Vec<String>,
        stated: Option<(TimesOf, Wall)>,
        question: Option<SourceQuery>,
    ) {
        let is_complete = refused.is_empty();
        for why in refused {
            self.complain(why);
        }
        if readings.is_empty() {
            return;
        }

        self.complete(&mut readings);
        let behind = self.record(&readings, stated);
        let at = self.clock.now().mono;
        {
            let mut state = self.state.lock();
            state.is_refusing &= !is_complete;
            if state.error.take().is_some() {
                info!("works again");
            }
            state.readings += readings.len() as u64;
            state.last = Some(at);
        }

        // A node that has stopped stops its sources too.
        let _ = self.out.send(Sensed { at, readings, question }).await;
        self.send_inferred(behind).await;
    }

    /// Applies the source-wide settings to the readings. Of several failed ones in a row, only the first says when the
    /// next is due, since alarms wait for one retry.
    fn complete(&self, readings: &mut Readings) {
        let failed = &mut self.state.lock().failed;
        for (channel, reading) in readings {
            self.defaults.apply(reading);
            reading.interval_s = self.interval.map_or(reading.interval_s, stated_interval);
            if reading.usable_value().is_some() && !reading.may_be_error_code() {
                failed.remove(channel);
                continue;
            }

            reading.retry_s = self.retry_s.or(reading.retry_s);
            if reading.retry_s.is_some() {
                let is_first = failed.entry(channel.clone()).and_modify(|is_first| *is_first = false).or_insert(true);
                if !*is_first {
                    reading.retry_s = None;
                }
            }
        }
    }

    /// Takes note of readings, and returns the bad ones for the sensors whose clock is behind.
    fn record(&self, readings: &Readings, stated: Option<(TimesOf, Wall)>) -> Readings {
        let mut tracker = self.tracker();
        let mut behind = Readings::new();
        if let Some((times_of, now)) = stated {
            behind = tracker.record_stated(readings, times_of, &|channel, interval| self.ttl(channel, interval), now);
        } else {
            for (channel, reading) in readings {
                tracker.record(channel, reading);
            }
        }

        if tracker.is_changed() {
            self.state_changed.notify_one();
        }
        behind
    }

    /// How long a channel's readings are valid. Without a gateway, that is the default.
    fn ttl(&self, channel: &Channel, interval_s: Option<u32>) -> Duration {
        Duration::from_millis(match self.node.get() {
            Some(node) => node.rules().get().ttl_of(&node.params().region, &node.params().node, channel, interval_s),
            None => Rules::default().general_ttl_ms(interval_s),
        })
    }

    /// Drops the times that a message states, if the source is set to date readings by their arrival.
    pub(super) fn apply_timestamps(&self, message: &mut Decoded) {
        if self.timestamps == Some(TimeSource::Arrival) {
            message.drop_times();
        }
    }

    /// Sends a device message's readings, and records its skipped and refused fields. `now` is the arrival time.
    pub(super) async fn send_message(&self, message: Decoded, now: Wall) {
        self.send_message_with(message, TimesOf::Device, now).await;
    }

    /// The same for a message whose times need not be those of its device's clock. Describes what it has sent.
    pub(super) async fn send_message_with(&self, mut message: Decoded, times_of: TimesOf, now: Wall) -> Unconfirmed {
        self.apply_timestamps(&mut message);
        let readings = self.tracker().take(&mut message, self.interval, now);
        for (what, why) in &message.skipped {
            self.skip(what, why);
        }

        let ahead = readings.iter().map(|(_, reading)| reading.time.millis_after(now)).max().unwrap_or(0);
        if ahead >= AHEAD_MAX_MS {
            tokio::time::sleep(Duration::from_millis(ahead.unsigned_abs())).await;
        }

        let sent = Unconfirmed::of(&readings);
        self.send_with_query(readings, message.refused, Some((times_of, now)), None).await;
        sent
    }

    /// Sends the readings of a source that reports all its channels on every poll. Channels that are missing since the
    /// last poll get a bad reading, whose reason is the first of `refused`, or else that the sensor has gone.
    pub(crate) async fn send_all(&self, mut readings: Readings, refused: Vec<String>) {
        let given: VecSet<Channel> = readings.iter().map(|(channel, _)| channel.clone()).collect();
        let why = refused.first().map_or("its sensor has gone", String::as_str);
        readings.extend(self.tracker().fail(
            |channel, known| known.activity.health == Health::Working && !given.contains(channel),
            why,
            self.now(),
        ));
        self.send_partial(readings, refused).await;
    }

    /// Parses lines into readings and errors.
    pub(crate) fn read_lines(&self, lines: impl IntoIterator<Item = Line>) -> (Readings, Vec<String>) {
        let mut readings = Readings::new();
        let mut refused = Vec::new();
        for line in lines {
            match line.text.and_then(|text| self.decode_line(|| read_line(&text, self.now()))) {
                Ok(reading) => readings.push(reading),
                Err(why) => refused.push(why),
            }
        }
        append_channels_to_devices(&mut readings);
        (readings, refused)
    }

    /// Records a failure, and publishes it on the source's channels, or on `channel` if there are none yet.
    pub async fn fail(&self, channel: &str, why: impl Into<String>) {
        let why = why.into();
        {
            let mut state = self.state.lock();
            state.failures += 1;
            if state.error.as_ref() != Some(&why) {
                warn!(err = %why, "fails");
            }
            state.error = Some(why.clone());
        }
        let mut readings = Readings::new();
        if self.tracker().fed().next().is_none() {
            readings.extend(Channel::new(channel).map(|channel| (channel, bad(&why, self.now()))));
        }
        self.all_offline(readings, &why).await;
    }

    /// Records that the source's upstream is unreachable. Earlier readings stay valid meanwhile.
    pub fn lose(&self, why: &str) {
        let mut state = self.state.lock();
        state.failures += 1;
        if state.error.is_none() {
            warn!(err = %why, "cannot be reached, and is tried again and again");
        }
        state.error = Some(why.to_owned());
    }

    /// Records that the upstream is reachable again.
    pub fn find(&self) {
        if self.state.lock().error.take().is_some() {
            info!("works again");
        }
    }

    /// Reports sensors as gone, unless already reported.
    pub(super) async fn offline(&self, has_gone: impl Fn(&Channel, &TrackedSensor) -> bool, why: &str) {
        let readings = self.tracker().fail(
            |channel, known| known.activity.health == Health::Working && has_gone(channel, known),
            why,
            self.now(),
        );
        self.send_inferred(readings).await;
    }

    /// Reports all sensors as offline. `configured` are bad readings for those that may never have responded.
    pub(super) async fn all_offline(&self, configured: Readings, why: &str) {
        let mut readings: BTreeMap<_, _> = configured.into_iter().collect();
        readings.extend(self.tracker().fail(
            |_, known| known.activity.is_fed || known.listing.is_listed,
            why,
            self.now(),
        ));
        self.send_inferred(readings.into_iter().collect()).await;
    }

    /// Sends readings that no device has sent. Unlike others, these do not show that the source works.
    pub(super) async fn send_inferred(&self, mut readings: Readings) {
        if !readings.is_empty() {
            self.complete(&mut readings);
            self.tracker().record_inferred(&readings);
            let _ = self.out.send(Sensed { at: self.clock.now().mono, readings, question: None }).await;
        }
    }

    /// Takes note of input that is no measurement. Status shows it, and the source counts as working.
    pub(super) fn skip(&self, what: &str, why: &str) {
        let skipped = &mut self.state.lock().skipped;
        let what = clip(what);
        let has_room = skipped.len() < SKIPPED_MAX || skipped.contains_key(&what);
        let (reason, count) = skipped.entry(if has_room { what } else { OTHERS.to_owned() }).or_default();
        *reason = clip(why);
        *count += 1;
    }

    /// Sets or clears a fault that blocks part of the input. Readings from the rest do not clear it.
    pub(super) fn set_fault(&self, fault: Option<String>) {
        let mut state = self.state.lock();
        if state.fault != fault
            && let Some(why) = fault.as_ref()
        {
            warn!(err = %why, "fails in part");
            state.failures += 1;
        }
        state.fault = fault;
    }

    /// Takes note of something wrong in one item of the input; the source goes on, and status keeps showing it.
    pub fn complain(&self, why: String) {
        let mut state = self.state.lock();
        state.failures += 1;
        state.refusals += 1;
        state.is_refusing = true;
        if state.refused.as_ref() != Some(&why) {
            warn!(err = %why, "refused");
        }
        state.refused = Some(why);
    }

    pub fn status(&self) -> SourceStatus {
        let to_entry = |(channel, quantity): (&Channel, &str)| (channel.to_string(), quantity.to_owned());
        let mut quantities: BTreeMap<_, _> = self.announced().quantities().take(CHANNELS_MAX).map(to_entry).collect();
        let state = self.state.lock();
        let tracker = self.tracker();
        let stated = tracker.fed().filter_map(|(channel, known)| Some((channel, known.metadata.quantity.as_deref()?)));
        quantities.extend(stated.map(to_entry));
        let mut channels: Vec<String> = tracker.fed().map(|(channel, _)| channel.to_string()).collect();
        channels.sort();

        let skipped = state.skipped.iter().map(|(what, (why, count))| SkippedInput {
            what: what.clone(),
            why: why.clone(),
            count: *count,
        });
        let ttl = |channel: &Channel, interval_s| self.ttl(channel, interval_s);
        let fault = state.error.clone().or_else(|| state.fault.clone()).or_else(|| tracker.fault(&ttl, self.now()));
        let ok = fault.is_none() && !state.is_refusing;
        let error = fault.or_else(|| {
            let why = state.refused.as_ref()?;
            Some(if state.refusals == 1 { why.clone() } else { format!("{why} ({} refused)", state.refusals) })
        });

        let awaits_retry = state.failed.values().any(|is_first| *is_first);

        SourceStatus {
            retry_s: if awaits_retry { self.retry_s } else { None },
            name: self.name.clone(),
            kind: self.kind.into(),
            ok,
            error,
            readings: state.readings,
            failures: state.failures,
            channels,
            quantities,
            copies: tracker.copies().map(Channel::to_string).collect(),
            skipped: skipped.collect(),
            last_reading_ms: state.last.map(|last| self.clock.now().mono.since(last).as_millis() as u64),
        }
    }
}

impl Known for Feed {
    fn has_entry(&self, entry: &Channel) -> bool {
        self.tracker().has_entry(entry)
    }

    fn lists_all_of(&self, topic: &str) -> bool {
        self.announced().lists_all_of(topic)
    }

    fn lists(&self, channel: &Channel) -> bool {
        self.announced().lists(channel)
    }
}
