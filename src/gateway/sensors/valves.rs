//! A radiator valve measures next to the radiator, so it gives its room's temperature only if no thermometer does.
//!
//! Its readings state the one quantity or the other. Gateways of all versions therefore form the same groups.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::membership::regions::Regions;
use crate::sensors::feed::Feed;
use crate::sensors::tracker::{LOCAL, TEMPERATURE};
use sensorctl_core::node::Node;
use sensorctl_formats::Readings;
use sensorctl_fusion::groups::{is_meant, quantity};
use sensorctl_values::id::Channel;
use sensorctl_values::time::Wall;

/// Time between two calls of [`review`], which reads the latest readings of all gateways.
pub(super) const REVIEW_INTERVAL: Duration = Duration::from_secs(3);

/// Chooses the quantity of each valve. Returns the last readings of those whose quantity has changed.
pub(super) async fn review(feed: &Feed) -> Option<Readings> {
    let valves: BTreeSet<Channel> = feed
        .tracker()
        .sensors_mut()
        .filter(|(channel, known)| {
            is_valve(channel) && matches!(known.metadata.quantity.as_deref(), Some(LOCAL | TEMPERATURE))
        })
        .map(|(channel, _)| channel.clone())
        .collect();
    if valves.is_empty() {
        return None;
    }

    let all = valves.clone();
    let unneeded = feed.node.get()?.inspect(move |node, now| unneeded(all, node, now.wall)).await.ok()?;

    let mut readings = Readings::new();
    let mut tracker = feed.tracker();
    for (channel, known) in tracker.sensors_mut().filter(|(channel, _)| valves.contains(*channel)) {
        let chosen = if unneeded.contains(channel) { LOCAL } else { TEMPERATURE };
        if known.metadata.quantity.replace(chosen.into()).as_deref() != Some(chosen)
            && let Some(held) = known.held.as_mut().filter(|held| !held.is_suspended)
        {
            held.time = held.time + Duration::from_millis(1);
            let reading = held.reading();
            readings.push((channel.clone(), known.label(reading)));
        }
    }

    if !readings.is_empty() {
        tracker.mark_changed();
    }
    Some(readings)
}

/// The valves whose groups all have a thermometer in this region, and do not name them.
fn unneeded(mut valves: BTreeSet<Channel>, node: &Node, now: Wall) -> BTreeSet<Channel> {
    let rules = node.fusion_rules();
    let own = node.params();
    let regions = Regions::known_to(node);

    let mut with_thermometer = BTreeSet::new();
    for (key, entry) in node.replica().iter().filter(|(key, _)| !key.channel.is_system() && !is_valve(key.channel)) {
        let mut groups = rules.groups_of(key.origin, key.channel).peekable();
        if groups.peek().is_some()
            && regions.get(key.origin).is_none_or(|region| *region == own.region)
            && let Some(reading) = entry.value.reading()
            && reading.unit.is_some()
            && is_meant(TEMPERATURE, reading.quantity.as_deref().unwrap_or(quantity(key.channel)))
            && now.millis_after(reading.time)
                < rules.ttl_of(&own.region, key.origin, key.channel, reading.interval_s) as i64
        {
            with_thermometer.extend(groups.map(|(name, _)| name.into_owned()));
        }
    }

    valves.retain(|valve| {
        let mut groups = rules.groups_of(&own.node, valve).peekable();
        groups.peek().is_some()
            && groups.all(|(name, rule)| {
                with_thermometer.contains(&*name) && !rule.channels.iter().any(|pattern| pattern.contains(LOCAL))
            })
    });
    valves
}

fn is_valve(channel: &Channel) -> bool {
    quantity(channel).starts_with(LOCAL)
}
