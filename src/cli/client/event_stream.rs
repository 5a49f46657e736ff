//! Reads server-sent events from a gateway, and notices when the gateway hangs.

use std::time::Duration;

use axum::body::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;

use crate::client::Client;
use crate::error::CliError;
use sensorctl_gateway::api::request::{Call, Raw};

/// A live gateway sends something every 5 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The same limit if there are other gateways to move on to.
const SILENCE_MAX_AMONG_SEVERAL: Duration = Duration::from_secs(8);

/// An open stream of events.
pub(crate) struct EventStream {
    bytes: BoxStream<'static, reqwest::Result<Bytes>>,
    buffer: Vec<u8>,
    silence_max: Duration,
}

impl EventStream {
    pub(crate) async fn open(client: &Client, call: &Call<Raw>) -> Result<Self, CliError> {
        let bytes = client.stream(call).await?.bytes_stream().boxed();
        let has_several = client.addrs().await?.len() > 1;
        let silence_max = if has_several { SILENCE_MAX_AMONG_SEVERAL } else { SILENCE_MAX };
        Ok(Self { bytes, buffer: Vec::new(), silence_max })
    }

    /// The text of the next event or comment.
    ///
    /// # Errors
    /// When the gateway has gone (exit code 4).
    pub(crate) async fn next(&mut self) -> Result<String, CliError> {
        loop {
            // An event ends with an empty line.
            if let Some(end) = self.buffer.windows(2).position(|pair| pair == b"\n\n") {
                let event: Vec<u8> = self.buffer.drain(..end + 2).collect();
                return Ok(String::from_utf8_lossy(&event).into_owned());
            }

            let why = match tokio::time::timeout(self.silence_max, self.bytes.next()).await {
                Ok(Some(Ok(bytes))) => {
                    self.buffer.extend_from_slice(&bytes);
                    continue;
                }
                // The underlying errors mention chunks and bodies, but all mean a lost connection.
                Ok(Some(Err(_))) => "the gateway has stopped, or cannot be reached any more",
                Ok(None) => "the gateway has ended the stream",
                Err(_) => "the gateway has stopped responding",
            };
            return Err(CliError::unreachable(why));
        }
    }
}

/// The name and the data of an event; `None` for a comment.
pub(crate) fn name_and_data(event: &str) -> Option<(&str, &str)> {
    let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    field("event").zip(field("data"))
}
