//! The sensors that `GET /v1/monitor?pattern=` follows: which messages carry them, and which value replaces which.

use std::collections::BTreeMap;

use crate::candidates::pattern_candidates;
use crate::membership::regions::Regions;
use sensorctl_api::text::first_few;
use sensorctl_core::data::state::entry::{Key, KeyedEntry};
use sensorctl_core::data::system;
use sensorctl_runtime::runner::{AskError, Changes, Missed, NodeHandle};
use sensorctl_runtime::telemetry::messages::describe_reading;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::pattern::Pattern;

/// Maximum readings that are named for one message.
const NAMED_MAX: usize = 3;

pub(super) struct FollowedSensors {
    pattern: Pattern,
    regions: Regions,
    changes: Changes,
    /// Each sensor with its value at this gateway, in words.
    current: BTreeMap<Key, String>,
}

impl FollowedSensors {
    pub(super) async fn new(node: &NodeHandle, pattern: Pattern) -> Result<Self, AskError> {
        // Subscribe first, so that no concurrent change is missed.
        let wanted = pattern.clone();
        let changes = node
            .watch(move |key| key.channel.as_str() == system::NODE || may_match(&wanted, &key.origin, &key.channel));

        let wanted = pattern.clone();
        let known = node.inspect(move |node, _| (pattern_candidates(node, &wanted), Regions::known_to(node)));
        let (entries, regions) = known.await?;

        let followed = entries.iter().filter(|(key, _)| may_match(&pattern, &key.origin, &key.channel));
        let current =
            followed.map(|(key, entry)| (key.clone(), describe_reading(&key.channel, &entry.value))).collect();
        Ok(Self { pattern, regions, changes, current })
    }

    /// The followed sensors among a message's readings, with their values; `None` if it has none.
    pub(super) fn describe(&self, readings: &[KeyedEntry]) -> Option<String> {
        let mut followed = readings.iter().filter(|entry| self.matches(&entry.origin, &entry.channel)).peekable();
        followed.peek()?;
        let named =
            followed.map(|entry| format!("{}:{}", entry.origin, describe_reading(&entry.channel, &entry.value)));
        Some(first_few(named, NAMED_MAX))
    }

    /// Waits until a sensor has another value at this gateway, and says which. Cancelling it loses no change.
    pub(super) async fn next_change(&mut self) -> Result<String, Missed> {
        loop {
            let change = std::future::poll_fn(|cx| self.changes.poll(cx)).await?;
            let (key, entry) = &*change;
            self.regions.note(key, entry);
            if !self.matches(&key.origin, &key.channel) {
                continue;
            }

            let new = describe_reading(&key.channel, &entry.value);
            match self.current.insert(key.clone(), new.clone()) {
                None => return Ok(format!("{}:{new} is new", key.origin)),
                Some(old) if old != new => return Ok(format!("{}:{new} replaces {old}", key.origin)),
                Some(_) => {}
            }
        }
    }

    fn matches(&self, origin: &NodeId, channel: &Channel) -> bool {
        let region = self.regions.get(origin).map_or("", |region| region.as_str());
        self.pattern.matches_region(region) && may_match(&self.pattern, origin, channel)
    }
}

/// Whether the pattern matches a sensor, if its region does.
fn may_match(pattern: &Pattern, origin: &NodeId, channel: &Channel) -> bool {
    !channel.is_system() && pattern.matches_in_any_region(origin.as_str(), &channel.written())
}
