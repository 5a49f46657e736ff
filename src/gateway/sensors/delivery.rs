//! What a source knows of an MQTT message besides its content.

use std::time::Duration;

use sensorctl_core::time::Wall;

/// How a message has come.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery<'a> {
    /// The longest that it may have waited at the broker.
    pub waited: Duration,
    /// The MQTT client that has sent it, if that is known.
    pub client: Option<&'a str>,
    /// Whether that client is a broker, which passes on the messages of others.
    pub is_relayed: bool,
    /// Whether it has QoS 0.
    pub is_at_most_once: bool,
    /// The newest time in the batch that it is a part of.
    pub batch_time: Option<Wall>,
}
