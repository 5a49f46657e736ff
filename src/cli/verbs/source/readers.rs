//! Tells a second reader of a room's sensor from another device with the same name.
//!
//! A group takes a channel from every gateway that has it, and counts the readings of one device once.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::Client;
use crate::error::CliError;
use crate::poll;
use crate::verbs::gateway_file::API_TIMEOUT;
use sensorctl_api::endpoints;
use sensorctl_api::model::ReadingRow;

/// How long a source that was just started may take to deliver to its gateway.
const FIRST_READING_TIMEOUT: Duration = Duration::from_secs(60);

/// The device of each channel of one gateway.
type Devices = BTreeMap<String, String>;

/// The first of the `shared` readings of other gateways that is not of the device which the source reads under that name.
/// `delivered` are the channels that the source has delivered in its test.
pub(super) async fn other_device<'a>(
    client: &Client,
    shared: &[&'a ReadingRow],
    delivered: &[&str],
) -> Result<Option<&'a ReadingRow>, CliError> {
    if shared.is_empty() {
        return Ok(None);
    }

    let own = client.get(&endpoints::NODE, API_TIMEOUT).await?.id;
    let readings = endpoints::READINGS.with("pattern", format!("{own}:**"));
    let has_delivered = async || {
        let rows = client.get(&readings, API_TIMEOUT).await.ok()?.readings;
        (delivered.is_empty() || rows.iter().any(|row| delivered.contains(&row.channel.as_str()))).then_some(())
    };
    poll::until(FIRST_READING_TIMEOUT, has_delivered).await;

    let mut devices = client.get(&endpoints::DEVICES, API_TIMEOUT).await?.devices;
    let ours = devices.remove(&own).unwrap_or_default();
    let is_same = |row: &ReadingRow| {
        devices.get(&row.node).is_some_and(|theirs| is_same_device(&row.channel, delivered, &ours, theirs))
    };
    Ok(shared.iter().copied().find(|row| !is_same(row)))
}

/// Whether two gateways read one device under this channel. A sensor that has not reported here yet is judged by the
/// others of its source.
fn is_same_device(channel: &str, delivered: &[&str], ours: &Devices, theirs: &Devices) -> bool {
    let agree = |channel: &str| ours.get(channel).is_some_and(|device| theirs.get(channel) == Some(device));
    if delivered.contains(&channel) { agree(channel) } else { delivered.iter().any(|other| agree(other)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sensor_is_shared_only_if_both_gateways_name_its_device() {
        let of_broker = |broker: &str, channels: &[&str]| -> Devices {
            channels.iter().map(|channel| ((*channel).to_owned(), format!("{broker}/{channel}"))).collect()
        };
        let ours = of_broker("a", &["Küche"]);
        for channel in ["Küche", "silent"] {
            assert!(is_same_device(channel, &["Küche"], &ours, &of_broker("a", &["Küche", "silent"])));
            assert!(!is_same_device(channel, &["Küche"], &ours, &of_broker("b", &["Küche", "silent"])));
            assert!(!is_same_device(channel, &["Küche"], &Devices::new(), &Devices::new()));
        }
    }
}
