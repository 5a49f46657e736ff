//! What a source knows of an MQTT message besides its content.

use std::time::Duration;

use sensorctl_values::time::Wall;

/// How a message has come.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery<'a> {
    /// The longest that it may have waited at the broker.
    pub waited: Duration,
    /// Whether it may have waited there, however briefly, or is delivered again.
    pub is_queued: bool,
    /// Whether the broker had no session of this source, so that nothing was queued before this connection.
    pub is_new_session: bool,
    /// The MQTT client that has sent it, if that is known.
    pub client: Option<&'a str>,
    /// Whether that client is a broker, which passes on the messages of others.
    pub is_relayed: bool,
    /// Whether it has QoS 0.
    pub is_at_most_once: bool,
    /// Whether it had bytes that are not valid in the source's encoding, or its batch had.
    pub has_stray_bytes: bool,
    /// The newest time in the batch that it is a part of.
    pub batch_time: Option<Wall>,
}
