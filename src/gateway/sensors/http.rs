//! Devices that answer with JSON over HTTP.

use std::str::FromStr;

use reqwest::Url;
use tokio::time::MissedTickBehavior;

use crate::connect::device_page::{FetchError, Page};
use crate::sensors::feed::{Feed, InternalError};
use sensorctl_config::sources::HttpSource;
use sensorctl_formats::description::{Description, Identity};
use sensorctl_formats::payload;
use sensorctl_formats::payload::{BrokenJson, Decoded};
use sensorctl_formats::profile::{Content, Envelope, Origin, Transport};
use sensorctl_values::time::Wall;

/// Longest page that is read as JSON, in bytes.
const JSON_BYTES_MAX: usize = 1 << 20;

/// Why a page yields no numbers.
#[derive(Debug, thiserror::Error)]
enum PageError {
    #[error(transparent)]
    Fetch(FetchError),
    #[error("the device sends more than {} MiB; use a url with a smaller response", JSON_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the device sends HTML or XML; name the address of its JSON")]
    Markup,
    #[error("the page holds {0}")]
    Json(BrokenJson),
    #[error(transparent)]
    Url(<Url as FromStr>::Err),
    #[error("a profile says that the page has no measurements")]
    Ignored,
    /// The last entry of [`Decoded::refused`].
    #[error("{0}")]
    Refused(String),
    #[error("the page holds no measurement; `pick` reads any of its numbers")]
    NoNumber,
    #[error(transparent)]
    Internal(#[from] InternalError),
}

pub(super) async fn run(config: HttpSource, feed: &Feed) {
    let identity = Identity::of_url(&config.url).or_configured(&config.device);
    let mut page = Page::new(config.web(), "the device", "application/json", config.timeout.0);
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let page = page.fetch().await.map_err(PageError::Fetch);
        let now = feed.now();
        match page.and_then(|page| feed.decode(|| read(&config, &identity, &page, now, feed))?) {
            Ok(decoded) => {
                feed.find();
                feed.send_message(decoded, now).await;
            }
            Err(error) => {
                let why = error.to_string();
                feed.lose(&why);

                // Picked channels are known before the device has ever answered.
                let failed = config.pick.iter().filter_map(|pick| {
                    let sensor = Description::new(identity.below(&pick.path.replace('.', "/")), &pick.unit);
                    Some((pick.channel.parse().ok()?, sensor.reading(Err(&why), now)))
                });
                feed.all_offline(failed.collect(), &why).await;
            }
        }
    }
}

/// The numbers of a page.
fn read(config: &HttpSource, identity: &Identity, page: &[u8], now: Wall, feed: &Feed) -> Result<Decoded, PageError> {
    if page.len() > JSON_BYTES_MAX {
        return Err(PageError::TooLarge);
    }
    let text = feed.text(page);
    if text.trim_start().starts_with('<') {
        return Err(PageError::Markup);
    }
    let message = payload::parse(&text).map_err(PageError::Json)?;

    let url = config.url.parse::<Url>().map_err(PageError::Url)?;
    let envelope = Envelope::new(Transport::Http, url.path().trim_matches('/'));
    let (_, Content::Data(Origin { profile, path, is_lowercase, .. })) =
        config.profiles.loaded.classify(&envelope, &message)
    else {
        return Err(PageError::Ignored);
    };

    let prefix = if config.prefix.is_empty() { &config.name } else { &config.prefix };
    // A page is the whole state of its device: what is missing there has gone, and a pick that is missing is a mistake.
    let has_stray_bytes = text.has_stray_bytes;
    let origin = Origin {
        profile,
        path,
        is_lowercase,
        identity: identity.clone(),
        is_complete: true,
        has_stray_bytes,
        ..Origin::named(prefix)
    };
    let mut decoded = if config.pick.is_empty() {
        payload::measurements(&origin, &message, now, feed)
    } else {
        payload::pick(&config.pick, &[], &origin, "the page", &message, now)
    };

    if decoded.values.is_empty() {
        return Err(decoded.refused.pop().map_or(PageError::NoNumber, PageError::Refused));
    }
    if !config.pick.is_empty() {
        decoded.refused.extend(decoded.skipped.drain(..).map(|(what, _)| format!("{what} is missing")));
    }
    Ok(decoded)
}
