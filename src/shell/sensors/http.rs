//! Devices that answer with JSON over HTTP.

use tokio::time::MissedTickBehavior;

use crate::config::sources::HttpSource;
use crate::connect::device_page::Page;
use crate::formats::conventions::Family;
use crate::formats::payload::{Decoded, Origin};
use crate::formats::topics::Pick;
use crate::formats::{payload, value};
use crate::sensors::address;
use crate::sensors::channels::{Channels, Sender};
use crate::sensors::feed::{Feed, bad};
use sensorctl_core::reading::Reading;
use sensorctl_core::time::Wall;

/// Longest page that is read as JSON, in bytes.
const JSON_BYTES_MAX: usize = 1 << 20;

pub async fn run(config: HttpSource, feed: &Feed) {
    let prefix = if config.prefix.is_empty() { &config.name } else { &config.prefix };
    let identity = if config.device.is_empty() { address::of_url(&config.url) } else { config.device.clone() };
    let origin = Origin { identity, ..Origin::named(prefix, Family::Unknown) };
    let sender = Sender { is_picked: !config.pick.is_empty(), ..Sender::default() };
    let mut page = Page::new(config.web(), "the device", "application/json", config.timeout.0);
    let mut channels = Channels::default();
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (page, now) = (page.fetch().await, feed.now());
        match page.and_then(|page| read(&config, &origin, &page, now)) {
            Ok(decoded) => {
                feed.find();
                channels.send(decoded, sender, now, feed).await;
            }
            Err(why) => {
                feed.lose(&why);
                // Picked channels are known before the device has ever answered.
                let failed = |pick: &Pick| {
                    let unit = (!pick.unit.is_empty()).then(|| pick.unit.clone());
                    let device = Some(payload::picked_sensor(&origin, pick));
                    Some((pick.channel.parse().ok()?, Reading { unit, device, ..bad(&why, now) }))
                };
                feed.send_failures(config.pick.iter().filter_map(failed).collect(), &why).await;
            }
        }
    }
}

/// The numbers of a page.
///
/// # Errors
/// Why it has none.
fn read(config: &HttpSource, origin: &Origin, page: &[u8], now: Wall) -> Result<Decoded, String> {
    if page.len() > JSON_BYTES_MAX {
        return Err(format!("the device sends more than {} MiB; name a shorter page", JSON_BYTES_MAX >> 20));
    }
    let text = value::text_of(page);
    if text.trim_start().starts_with('<') {
        return Err("the device sends HTML or XML; name the address of its JSON".to_owned());
    }
    let mut decoded = match config.pick.is_empty() {
        true => payload::all(origin, &payload::parse(&text).map_err(|why| format!("the page holds {why}"))?, now),
        false => payload::pick(&config.pick, &[], origin, "the page", &text, now),
    };
    if decoded.values.is_empty() {
        return Err(decoded.refused.pop().unwrap_or_else(|| "the page holds no number".to_owned()));
    }
    // A page is the whole state of its device: what is missing there has gone, and a pick that is missing is a mistake.
    decoded.values.iter_mut().for_each(|value| value.is_listed = true);
    if !config.pick.is_empty() {
        decoded.refused.extend(decoded.skipped.drain(..).map(|(what, _)| format!("{what} is missing")));
    }
    Ok(decoded)
}
