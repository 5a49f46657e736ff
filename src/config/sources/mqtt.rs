//! Devices that publish by MQTT: to a broker, or to the gateway itself.

use super::profiles::ProfileFiles;
use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Source, TimeSource, interval, listen, picked_channels, picks};
use crate::credentials::Credentials;
use crate::duration::Span;
use crate::mqtt::{self, Broker};
use crate::path_settings::{self, PathSetting};
use sensorctl_formats::topics::Pick;

source_settings! {
    pub struct MqttSource(name = "mqtt") {
        /// The broker; empty for that of `[mqtt]`.
        pub server: String = String::new(),
        /// The user name for logging in.
        pub user: String = String::new(),
        /// The file that holds the password.
        pub password_file: String = String::new(),
        /// The authority that has signed the broker's certificate.
        pub ca_file: String = String::new(),
        /// Topics to subscribe to; `+` and `#` are wildcards.
        pub topics: Vec<String> = Vec::new(),
        /// The values to extract; all numbers if empty.
        pub pick: Vec<Pick> = Vec::new(),
        /// The broker resolved from these settings.
        #[serde(skip)]
        pub broker: Option<Broker> = None,
        shared unit,
        shared sigma,
        shared profiles,
        shared timestamps,
        shared encoding,
        /// The longest time between two reports of its devices; as their profiles say if absent.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub interval: Option<Span> = None,
        /// The broker's identity across gateways; its address if empty.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub broker_name: String = String::new(),
    }
}

impl Source for MqttSource {
    shared_accessors!(unit, sigma);

    fn listens(&self) -> bool {
        true
    }

    fn findings(&self) -> Vec<Finding> {
        vec![topics(&self.topics), picks(&self.pick), self.interval.and_then(interval)]
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        let mut settings = path_settings::of_credentials(&mut self.password_file, None, &mut self.ca_file);
        settings.extend(self.profiles.paths());
        settings
    }

    fn choose_broker(&mut self, default_broker: Option<&Broker>, add: &mut dyn FnMut(&'static str, String)) {
        let Self { server, user, password_file, ca_file, .. } = &*self;
        let credentials = Credentials { user, password_file, ca_file, ..Credentials::default() };
        let own = mqtt::broker(server, credentials, &mut *add);
        self.broker = own.or_else(|| default_broker.cloned());
        if self.broker.is_none() && self.server.is_empty() {
            add("server", "is missing; name the broker here, or in [mqtt]".to_owned());
        }
    }

    fn channels(&self) -> Vec<(String, String)> {
        picked_channels(&self.pick)
    }
}

source_settings! {
    /// A port to which devices publish as to a broker.
    pub struct MqttListenerSource(name = "mqtt-listener") {
        /// Where devices connect.
        pub listen: String = "127.0.0.1:1883".into(),
        /// Topics that are read; `+` and `#` are wildcards.
        pub topics: Vec<String> = vec!["#".into()],
        /// The values to extract; all numbers if empty.
        pub pick: Vec<Pick> = Vec::new(),
        shared unit,
        shared sigma,
        shared profiles,
        shared timestamps,
        shared encoding,
        /// The longest time between two reports of its devices; as their profiles say if absent.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub interval: Option<Span> = None,
        shared anyone,
    }
}

impl Source for MqttListenerSource {
    shared_accessors!(unit, sigma);

    fn listens(&self) -> bool {
        true
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        self.profiles.paths().collect()
    }

    fn findings(&self) -> Vec<Finding> {
        vec![listen(&self.listen), topics(&self.topics), picks(&self.pick), self.interval.and_then(interval)]
    }

    fn channels(&self) -> Vec<(String, String)> {
        picked_channels(&self.pick)
    }
}

fn topics(topics: &[String]) -> Finding {
    let why = match topics.iter().find(|topic| without_share(topic).is_empty() || !is_filter(topic)) {
        None if topics.is_empty() => "is missing; write [\"zigbee2mqtt/#\"], for instance".to_owned(),
        None => return None,
        Some(topic) if topic.starts_with("$share/") => format!("has {topic:?}; write $share/GROUP/FILTER"),
        Some(topic) => {
            format!("has {topic:?}; + stands alone between slashes, and # alone at the end, as in \"home/+/temp\"")
        }
    };
    Some(("topics", why))
}

/// The filter of a subscription, which may be a shared one: `$share/GROUP/FILTER`.
pub fn without_share(subscription: &str) -> &str {
    let shared = subscription.strip_prefix("$share/");
    shared.map_or(subscription, |rest| rest.split_once('/').map_or("", |(_, filter)| filter))
}

/// Whether a broker understands a filter of topics.
fn is_filter(filter: &str) -> bool {
    let levels: Vec<&str> = filter.split('/').collect();
    levels.iter().enumerate().all(|(index, level)| match *level {
        "+" => true,
        "#" => index + 1 == levels.len(),
        level => !level.contains(['+', '#']),
    })
}
