//! Warns when a write duplicates a channel that another gateway has, as after a failover.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use crate::client::Client;
use crate::print::output::print_note;
use sensorctl_api::endpoints;
use sensorctl_api::model::ReadingRow;
use sensorctl_formats::lines::Line;
use sensorctl_values::spelling::written;

/// The check delays the write by at most this long for each address.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The gateways that had each channel before the write.
pub(super) struct Duplicates {
    /// `None` if the gateways could not be listed.
    owners: Option<BTreeMap<String, Vec<ReadingRow>>>,
    /// Whether the write may go to one of several gateways.
    may_fail_over: bool,
    gateway: String,
}

impl Duplicates {
    pub(super) async fn load(client: &Client, pattern: &str) -> Self {
        let may_fail_over = client.target.addrs.len() > 1;
        let call = endpoints::READINGS.with("pattern", pattern).with("here", true);
        let Ok(latest) = client.get(&call, TIMEOUT).await else {
            return Self { owners: None, may_fail_over, gateway: String::new() };
        };
        let mut owners: BTreeMap<String, Vec<ReadingRow>> = BTreeMap::new();
        for row in latest.readings {
            owners.entry(row.channel.clone()).or_default().push(row);
        }
        Self { owners: Some(owners), may_fail_over, gateway: latest.answered_by }
    }

    /// The unit that the sensor had before the write.
    pub(super) fn unit(&self, gateway: &str, channel: &str) -> Option<&str> {
        self.owners.as_ref()?.get(&*written(channel))?.iter().find(|row| row.node == gateway)?.unit.as_deref()
    }

    /// Warns once if the channel is new on this gateway and known on another.
    pub(super) fn check(&mut self, gateway: &str, channel: &str) {
        if self.owners.is_none() && self.may_fail_over {
            print_note(
                "warning: could not check whether another gateway has the same channel; --node chooses the gateway",
            );
        }
        let Some(owners) = self.owners.get_or_insert_default().remove(&*written(channel)) else { return };
        if owners.iter().all(|owner| owner.node != gateway) {
            let other = &owners[0].node;
            print_note(&format!(
                "warning: {gateway}:{channel} is a new sensor beside {other}:{channel}. If they are the same one, always \
                 use the same --node or --device, and remove the new one with `sensorctl forget {gateway}:{channel}`"
            ));
        }
    }

    /// Like `check`, for a line of `put --lines`.
    pub(crate) fn check_line(&mut self, line: &Line) {
        #[derive(Deserialize)]
        struct Named {
            channel: String,
        }
        if let Some(Named { channel }) = line.text.as_ref().ok().and_then(|text| serde_json::from_slice(text).ok()) {
            self.check(&self.gateway.clone(), &channel);
        }
    }
}
