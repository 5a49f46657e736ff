//! A missing value: why there is none, and how long a rule waits for the next.

use std::time::Duration;

use jiff::Timestamp;

use crate::data::alarm::about::{DETAIL_CHARS_MAX, Observation};
use crate::data::alarm::losses::LossState;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::spelling::written;
use sensorctl_values::time::Wall;

/// The time that a device or a broker has to reconnect.
const GRACE_MIN: Duration = Duration::from_secs(45);
/// The time that a poll may take.
const POLL_MAX: Duration = Duration::from_secs(30);
/// A sensor whose next report is due later than this is not waited for.
pub const RETRY_MAX: Duration = Duration::from_secs(600);
/// A shorter `for` asks for an alarm sooner than the grace would allow.
const DELAY_WITH_GRACE_MIN: Duration = Duration::from_secs(30);

/// How long a fault may last without an alarm, if the next poll or report comes after `retry_s` seconds.
pub(crate) fn grace(retry_s: Option<u32>) -> Duration {
    match retry_s {
        Some(seconds) if is_soon(seconds) => GRACE_MIN.max(Duration::from_secs(seconds.into()) + POLL_MAX),
        _ => GRACE_MIN,
    }
}

/// Whether a report that is due after this time is waited for.
pub(crate) fn is_soon(retry_s: u32) -> bool {
    Duration::from_secs(retry_s.into()) <= RETRY_MAX
}

/// Whether a rule waits for the report after a failed one.
pub(super) fn awaits_retries(rule: &CheckedRule) -> bool {
    rule.delay().is_zero() || rule.delay() >= DELAY_WITH_GRACE_MIN
}

/// If a reading's value is missing because of a loss: the earliest time at which an alarm begins for that. Once the `ttl`
/// is over, an alarm that was held back begins as it would without the loss.
pub(super) fn held_until(key: &Key, reading: &Reading, scene: &Scene<'_>) -> Option<Wall> {
    // A reading without a usable value would be missing without the loss too.
    reading.usable_value()?;

    let loss = scene.loss_of(key, reading)?;
    if loss.held_until <= scene.at {
        return Some(loss.held_until);
    }
    let expiry = scene.expiry(key, reading);
    (scene.at < expiry).then(|| loss.held_until.min(expiry))
}

/// When the description or the hold of a stale reading next changes by time alone.
pub(super) fn next_change(key: &Key, reading: &Reading, scene: &Scene<'_>) -> Option<Wall> {
    let end_of_hold = scene.loss_of(key, reading).map(|loss| loss.held_until);
    end_of_hold.into_iter().chain([scene.expiry(key, reading)]).filter(|time| scene.at < *time).min()
}

/// The observation of a reading whose value does not count, with the reason.
pub(super) fn without_value(key: &Key, reading: &Reading, scene: &Scene<'_>) -> Observation {
    let detail = Some(describe(key, reading, scene).into());
    Observation { unit: reading.unit.clone(), detail, ..Observation::default() }
}

/// What a sensor shows, and what is wrong with that.
pub(super) fn describe(key: &Key, reading: &Reading, scene: &Scene<'_>) -> String {
    let value = match (scene.value(key, reading), reading.quality) {
        (None, _) | (_, Quality::Bad) => return reading.note.clone().unwrap_or_else(|| "no value".to_owned()),
        // Single precision hides the rounding errors of a calibration.
        (Some(value), _) => format!("{} {}", value as f32, reading.unit.as_deref().unwrap_or_default()),
    };
    let value = value.trim_end();
    if let Some(loss) = scene.loss_of(key, reading) {
        let state = match loss.state {
            LossState::Lost | LossState::Recorded => "is lost".to_owned(),
            LossState::ShutDown => "is shut down".to_owned(),
            LossState::Returned => format!("is back, but no reading since {}", utc_minute(reading.time)),
        };
        return format!("gateway {} {state}, last {value}", key.origin);
    }
    match &reading.note {
        _ if !scene.is_current(key, reading) => format!("no reading within its ttl, last {value}"),
        Some(note) if reading.usable_value().is_none() => format!("{value}, {note}"),
        _ => value.to_owned(),
    }
}

/// Like [`describe`], for the sensors of a group, which are sorted by value. Of many sensors, only the highest and the
/// lowest ones are described.
pub(super) fn describe_all(sensors: &[&(Key, Reading)], scene: &Scene<'_>) -> Option<String> {
    let (last, others) = sensors.split_last()?;
    let described = [last].into_iter().chain(others).take(4).map(|(key, reading)| {
        let text = format!("{}: {}", written(&key.to_string()), describe(key, reading, scene));
        text.chars().take(DETAIL_CHARS_MAX / sensors.len().min(2)).collect::<String>()
    });
    described.reduce(|all, next| if all.len() < DETAIL_CHARS_MAX * 2 / 3 { format!("{all}; {next}") } else { all })
}

/// A time such as `2026-03-01 17:05 UTC`.
fn utc_minute(time: Wall) -> String {
    let millis = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    let time = Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX);
    time.strftime("%F %R UTC").to_string()
}

/// A mean to four digits, with its unit.
pub(super) fn describe_mean(value: f64, unit: Option<&str>) -> String {
    let rounded = format!("{value:.3e}").parse().unwrap_or(value);
    format!("{rounded} {}", unit.unwrap_or_default()).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_by_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00 UTC"),
            (951_868_799, "2000-02-29 23:59 UTC"),
            (1_700_000_000, "2023-11-14 22:13 UTC"),
            (4_107_542_400, "2100-03-01 00:00 UTC"),
        ] {
            assert_eq!(utc_minute(Wall::from_millis(seconds * 1000)), text);
        }
    }
}
