//! Devices that publish to an MQTT broker.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Finding, ReadingDefaults, Source};
use crate::config::mqtt::{Broker, BrokerSettings};
use crate::formats::topics::Pick;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MqttSource {
    /// Shown in status.
    pub name: String,
    /// The broker; empty for that of `[mqtt]`.
    pub server: String,
    /// With which the gateway logs in there.
    pub user: String,
    /// The file that holds the password.
    pub password_file: String,
    /// The authority that has signed the broker's certificate.
    pub ca_file: String,
    /// Topics to listen to; `+` and `#` stand for others.
    pub topics: Vec<String>,
    /// The numbers that are taken; every one if there are none.
    pub pick: Vec<Pick>,
    /// The broker that all this names.
    #[serde(skip)]
    pub broker: Option<Broker>,
    /// Unit of readings that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
}

impl Default for MqttSource {
    fn default() -> Self {
        Self {
            name: "mqtt".into(),
            server: String::new(),
            user: String::new(),
            password_file: String::new(),
            ca_file: String::new(),
            topics: Vec::new(),
            pick: Vec::new(),
            broker: None,
            unit: None,
            sigma: None,
        }
    }
}

impl Source for MqttSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn defaults(&self) -> ReadingDefaults {
        ReadingDefaults { unit: self.unit.clone(), sigma: self.sigma }
    }

    fn listens(&self) -> bool {
        true
    }

    fn findings(&self) -> Vec<Finding> {
        let is_wrong = |topic: &&String| topic.is_empty() || topic.starts_with('$') || !is_filter(topic);
        let wrong = self.topics.iter().find(is_wrong).map(|topic| {
            (
                "topics",
                format!("has {topic:?}; + stands alone between slashes, and # alone at the end, as in \"home/+/temp\""),
            )
        });
        let missing =
            self.topics.is_empty().then(|| ("topics", "is missing; write [\"zigbee2mqtt/#\"], for instance".into()));
        let nameless = self.pick.iter().any(|pick| pick.channel.is_empty());
        let nameless =
            nameless.then(|| ("pick", "has an entry without a channel; write what the number is called here".into()));
        vec![missing, wrong, nameless]
    }

    fn meet(&mut self, usual: Option<&Broker>, folder: &Path, add: &mut dyn FnMut(&'static str, String)) {
        let Self { server, user, password_file, ca_file, .. } = &*self;
        let own = BrokerSettings { server, user, password_file, ca_file }.broker(folder, &mut *add);
        self.broker = own.or_else(|| usual.cloned());
        if self.broker.is_none() && self.server.is_empty() {
            add("server", "is missing; name the broker here, or in [mqtt]".to_owned());
        }
    }

    fn channels(&self) -> Vec<(String, String)> {
        let picked = self.pick.iter().filter(|pick| !pick.unit.is_empty() && !pick.channel.contains('{'));
        picked.map(|pick| (pick.channel.clone(), pick.unit.clone())).collect()
    }
}

/// Whether a broker understands a filter of topics.
fn is_filter(filter: &str) -> bool {
    let levels: Vec<&str> = filter.split('/').collect();
    let is_good = |(place, level): (usize, &&str)| match *level {
        "+" => true,
        "#" => place + 1 == levels.len(),
        level => !level.contains(['+', '#']),
    };
    levels.iter().enumerate().all(is_good)
}
