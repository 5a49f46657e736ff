//! The notes of `fuse` about gateways that are offline, whose last values still count in estimates.

use std::time::Duration;

use crate::client::Client;
use crate::print::output::print_note;
use crate::verbs::fuse::LISTED_MAX;
use sensorctl_core::alarm::about::Cause;
use sensorctl_core::alarm::state::State;
use sensorctl_core::spelling::written;
use sensorctl_gateway::api::alarms::AlarmRow;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::{EstimateRow, Estimates};
use sensorctl_gateway::text::first_few;

const TIMEOUT: Duration = Duration::from_secs(8);

/// Names the offline gateways, and the alarms that do not trust an estimate with their values.
pub(super) async fn print_notes(client: &Client, estimates: &Estimates) {
    if !estimates.unreachable.is_empty() {
        let gateways = first_few(&estimates.unreachable, LISTED_MAX);
        print_note(&format!("sensors of unreachable gateways are missing, or have old values: {gateways}"));
    }

    let rows = estimates.estimates.iter();
    let doubtful: Vec<&EstimateRow> = rows.filter(|row| row.value.is_some() && !row.unreachable.is_empty()).collect();
    if doubtful.is_empty() {
        return;
    }

    // Only the alarms know the limits.
    let Ok(list) = client.get(&endpoints::ALARMS, TIMEOUT).await else {
        return print_note("the old values may hide an excursion: see `sensorctl alarms`");
    };
    for row in doubtful {
        for alarm in list.alarms.iter().filter(|alarm| lacks_value(alarm) && is_about(alarm, row)) {
            let why = alarm.observation.detail.as_deref().unwrap_or("there is no reliable value");
            print_note(&format!("{}: the alarm {:?} cannot tell: {why}", alarm.about, alarm.name));
        }
    }
}

fn lacks_value(alarm: &AlarmRow) -> bool {
    alarm.state != State::Over
        && (alarm.observation.cause == Some(Cause::CannotTell) || alarm.observation.is_outdated())
}

fn is_about(alarm: &AlarmRow, row: &EstimateRow) -> bool {
    row.region.as_ref() == Some(&alarm.region)
        && alarm.about.group.as_ref() == Some(&row.group)
        && alarm.about.quantity.as_deref().is_some_and(|quantity| written(quantity) == row.quantity)
}
