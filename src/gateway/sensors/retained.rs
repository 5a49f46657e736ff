//! Which retained states of an online device count as readings. `presence` keeps them until it is known to be online.
//!
//! Invariant: a retained state replaces no value that is known to be newer, and ends no alarm.

use crate::sensors::feed::Feed;
use crate::sensors::tracker::TimesOf;
use sensorctl_core::data::state::entry::Key;
use sensorctl_formats::payload::{Decoded, Measured};
use sensorctl_values::id::Channel;

/// Keeps the values of sensors that report changes. One that the broker already had before the sensor's last change may
/// be left over from a time when the device retained its messages.
pub(super) fn keep_states(message: &mut Decoded, feed: &Feed) {
    message.values.retain(|value| {
        let is_bridged_switch = value.is_switch && message.bridge.is_some();
        value.on_change || is_bridged_switch
    });

    message.values.retain(|value| {
        let is_new = feed.announced().record_retained(&value.channel, value.reading.value);
        let mut tracker = feed.tracker();
        let Some((_, known)) = tracker.sensor_of(value) else { return true };

        let differs = known.held.as_ref().is_some_and(|held| Some(held.value) != value.reading.value);
        let is_unconfirmed = known.changes.is_contradicted || (is_new && !known.connection.is_live);
        known.changes.is_contradicted = differs && is_unconfirmed;
        is_new || !differs
    });
}

/// Sends those values of a retained message that are current.
pub(super) async fn send(mut message: Decoded, feed: &Feed) {
    for value in std::mem::take(&mut message.values) {
        if is_current(&value, feed).await {
            message.values.push(value);
        }
    }
    if !message.values.is_empty() {
        message.empty.clear();
        message.lists.clear();
        feed.send_message_with(message, TimesOf::DelayedMessage, feed.now()).await;
    }
}

/// A value that is not repeated counts only as a change, since its age is unknown.
async fn is_current(value: &Measured, feed: &Feed) -> bool {
    let (channel, has_fallen) = {
        let mut tracker = feed.tracker();
        let Some((channel, known)) = tracker.sensor_of(value) else { return value.on_change };
        if known.connection.is_live {
            return false;
        }
        let last = known.held.as_ref().map(|held| held.value);
        if last.is_none() || last == value.reading.value {
            return value.on_change;
        }
        (channel.clone(), value.reading.value < last)
    };
    !may_end_alarm(channel, has_fallen, feed).await
}

/// Whether a rule on the sensor, or on one of its groups, has a limit that a change in this direction returns from.
async fn may_end_alarm(channel: Channel, has_fallen: bool, feed: &Feed) -> bool {
    let Some(node) = feed.node.get() else { return false };
    let has_limit = node.inspect(move |node, _| {
        let key = Key::new(node.params().node.clone(), channel);
        node.alarm_rules().iter().any(|alarm| {
            let limit = if has_fallen { alarm.rule().above } else { alarm.rule().below };
            limit.is_some() && alarm.watches_sensor(&node.params().region, &key, node.fusion_rules())
        })
    });
    has_limit.await.unwrap_or(true)
}
