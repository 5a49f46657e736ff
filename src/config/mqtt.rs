//! `[mqtt]`: the broker that receives all estimates.

use std::path::PathBuf;

use crate::address;
use crate::credentials::Credentials;
use crate::declare::settings;
use crate::findings::Findings;
use crate::path_settings::{self, PathSetting};
use sensorctl_values::pattern::Pattern;

/// The ports of MQTT without TLS and with it.
const PORTS: [u16; 2] = [1883, 8883];
/// Maximum length of the topic prefix.
const PREFIX_BYTES_MAX: usize = 200;

settings! {
    /// The `[mqtt]` section before validation.
    pub struct RawMqtt {
        pub server: String = String::new(),
        pub user: String = String::new(),
        pub password_file: String = String::new(),
        pub ca_file: String = String::new(),
        pub sensors: String = String::new(),
        pub prefix: String = String::new(),
        pub discovery: String = "homeassistant".into(),
    }
}

impl RawMqtt {
    pub(crate) fn paths(&mut self) -> Vec<PathSetting<'_>> {
        path_settings::of_credentials(&mut self.password_file, None, &mut self.ca_file)
    }
}

/// An MQTT broker and its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Whether to speak TLS.
    pub tls: bool,
    /// The name under which to log in, if any.
    pub user: Option<String>,
    /// The file that holds the password. It is read at every connection, so that it can be replaced.
    pub password_file: Option<PathBuf>,
    /// The file with the authority that has signed the broker's certificate, if this machine does not know it.
    pub ca_file: Option<PathBuf>,
}

/// Settings for publishing to a broker.
#[derive(Clone, Debug)]
pub struct MqttConfig {
    /// The broker.
    pub broker: Broker,
    /// The prefix of all topics.
    pub prefix: String,
    /// Home Assistant's discovery prefix; `None` disables discovery.
    pub discovery: Option<String>,
    /// Selects individual sensors whose readings are published besides the estimates.
    pub sensors: Option<Pattern>,
}

/// Checks the section of a gateway in the cluster of this name. `None` if no broker is named.
pub(crate) fn check(mqtt: &RawMqtt, cluster: &str, f: &mut Findings<'_>) -> Option<MqttConfig> {
    let mut add = |key, why: String| f.add(&["mqtt", key], why);
    let sensors = match mqtt.sensors.as_str() {
        "" => None,
        text => Pattern::parse(text).map_err(|error| add("sensors", format!("is refused: {error}"))).ok(),
    };

    let prefix = match mqtt.prefix.trim_end_matches('/') {
        "" => format!("sensorctl/{}", topic_part(cluster)),
        text => text.to_owned(),
    };
    for (key, topic) in [("prefix", &prefix), ("discovery", &mqtt.discovery)] {
        if let Some(why) = prefix_error(topic) {
            add(key, format!("is {topic:?}, which {why}"));
        }
    }
    if mqtt.server.is_empty() && !mqtt.sensors.is_empty() {
        add("sensors", "is set without mqtt.server, the broker that it is for".to_owned());
    }

    let discovery = (!mqtt.discovery.is_empty()).then(|| mqtt.discovery.clone());
    let RawMqtt { server, user, password_file, ca_file, .. } = mqtt;
    let broker = broker(server, Credentials { user, password_file, ca_file, ..Credentials::default() }, add)?;
    Some(MqttConfig { broker, prefix, discovery, sensors })
}

/// The broker, if one is named; what is wrong is given to `add` with its key.
pub(crate) fn broker(
    server: &str,
    credentials: Credentials<'_>,
    mut add: impl FnMut(&'static str, String),
) -> Option<Broker> {
    let Credentials { user, password_file, ca_file, .. } = credentials;
    if server.is_empty() {
        for (key, setting) in [("user", user), ("password_file", password_file)] {
            if !setting.is_empty() {
                add(key, "is set without server, the broker that it is for".to_owned());
            }
        }
        return None;
    }

    if let Some((key, why)) = credentials.check_user() {
        add(key, why);
    }
    let (host, port, tls) = self::server(server).map_err(|error| add("server", error.to_string())).ok()?;
    if let Some((key, why)) = credentials.check_tls(tls, "server", "mqtts") {
        add(key, why);
    }

    let file = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
    let user = (!user.is_empty()).then(|| user.to_owned());
    Some(Broker { host, port, tls, user, password_file: file(password_file), ca_file: file(ca_file) })
}

/// Why a broker's address is invalid. The message follows the name of the setting.
#[derive(Debug, PartialEq, thiserror::Error)]
enum AddressError {
    #[error("begins with {other:?}; write mqtt:// or, for TLS, mqtts://")]
    UnknownScheme { other: String },
    #[error("holds a user or a password; leave them out, and set user and password_file beside it")]
    HasCredentials,
    #[error("is {text:?}; write HOST or HOST:PORT, for instance \"127.0.0.1\"")]
    Malformed { text: String },
}

/// Reads `[mqtt://|mqtts://]HOST[:PORT]`.
fn server(text: &str) -> Result<(String, u16, bool), AddressError> {
    let (tls, rest) = match text.split_once("://") {
        Some(("mqtts" | "ssl", rest)) => (true, rest),
        Some(("mqtt" | "tcp", rest)) => (false, rest),
        Some((other, _)) => return Err(AddressError::UnknownScheme { other: other.to_owned() }),
        None => (false, text),
    };
    let rest = rest.trim_end_matches('/');
    if rest.contains('@') {
        // Do not quote the text: it may contain a password.
        return Err(AddressError::HasCredentials);
    }
    let (host, port) = address::host_and_port(rest, PORTS[usize::from(tls)])
        .ok_or_else(|| AddressError::Malformed { text: text.to_owned() })?;
    Ok((host, port, tls))
}

/// Why this topic prefix is invalid, if it is.
fn prefix_error(topic: &str) -> Option<&'static str> {
    match topic {
        _ if topic.contains(['+', '#']) => Some("holds + or #: these are wildcards"),
        _ if topic.starts_with(['$', '/']) => Some("begins with $ or /: leave that out"),
        _ if topic.chars().any(char::is_control) => Some("holds a control character"),
        _ if topic.len() > PREFIX_BYTES_MAX => Some("is too long"),
        _ => None,
    }
}

/// Escapes a name for use as a topic level, where `+` and `#` are wildcards.
pub fn topic_part(name: &str) -> String {
    let escaped = name.chars().map(|c| {
        if matches!(c, '%' | '+' | '#') || c.is_control() { format!("%{:02X}", c as u32) } else { c.to_string() }
    });
    escaped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_read_as_people_write_them() {
        let read = |text| server(text).map(|(host, port, tls)| format!("{host} {port} {tls}"));
        for (text, expected) in [
            ("127.0.0.1", "127.0.0.1 1883 false"),
            ("broker.lan:1884", "broker.lan 1884 false"),
            ("mqtt://broker/", "broker 1883 false"),
            ("mqtts://broker", "broker 8883 true"),
            ("ssl://broker:99", "broker 99 true"),
            ("[::1]:1885", "::1 1885 false"),
            ("::1", "::1 1883 false"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
        }
        for text in ["http://broker", "broker:", "broker:0", "broker:70000", "mqtt://", "a b"] {
            assert!(read(text).is_err(), "{text}");
        }
        let refused = read("mqtt://me:secret@broker").unwrap_err().to_string();
        assert!(refused.contains("password_file") && !refused.contains("secret"), "{refused}");
    }

    #[test]
    fn distinct_names_give_distinct_topics() {
        assert_eq!(topic_part("a+b/c#d%2B"), "a%2Bb/c%23d%252B");
        assert_eq!(prefix_error(&topic_part("+#")), None);
    }
}
