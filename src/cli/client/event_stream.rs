//! Reads server-sent events from a gateway, and notices when the gateway hangs.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use sse_stream::{Sse, SseByteStream};

use crate::client::Client;
use crate::error::CliError;
use sensorctl_api::request::{Call, Raw};

/// A live gateway sends something every 5 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The same limit if there are other gateways to move on to.
const SILENCE_MAX_AMONG_SEVERAL: Duration = Duration::from_secs(8);

/// An open stream of events.
pub(crate) struct EventStream(BoxStream<'static, Result<Sse, sse_stream::Error>>);

/// An event of a gateway.
pub(crate) struct Event {
    pub name: String,
    pub data: String,
}

/// Why no more events come.
#[derive(Debug, thiserror::Error)]
enum StreamEnd {
    /// The underlying errors mention chunks and bodies, but all mean a lost connection.
    #[error("the gateway has stopped, or cannot be reached any more")]
    Broken,
    #[error("the gateway has ended the stream")]
    Closed,
    #[error("the gateway has stopped responding")]
    Silent,
}

impl EventStream {
    pub(crate) async fn open(client: &Client, call: &Call<Raw>) -> Result<Self, CliError> {
        let response = client.stream(call).await?;
        let has_several = client.addrs().await?.len() > 1;
        Ok(Self::new(response, if has_several { SILENCE_MAX_AMONG_SEVERAL } else { SILENCE_MAX }))
    }

    /// The events of a response. Silence is measured in its bytes, since the parser drops the comments of an idle gateway.
    pub(crate) fn new(response: reqwest::Response, silence_max: Duration) -> Self {
        let chunks = stream::unfold(response, move |mut response| async move {
            let chunk = match tokio::time::timeout(silence_max, response.chunk()).await {
                Ok(Ok(chunk)) => chunk.ok_or(StreamEnd::Closed),
                Ok(Err(_)) => Err(StreamEnd::Broken),
                Err(_) => Err(StreamEnd::Silent),
            };
            Some((chunk, response))
        });
        Self(SseByteStream::new(chunks).boxed())
    }

    /// The next event.
    ///
    /// # Errors
    /// When the gateway has gone (exit code 4).
    pub(crate) async fn next(&mut self) -> Result<Event, CliError> {
        let why = match self.0.next().await {
            Some(Ok(Sse { event, data, .. })) => {
                return Ok(Event { name: event.unwrap_or_default(), data: data.unwrap_or_default() });
            }
            Some(Err(sse_stream::Error::Body(end))) => end.to_string(),
            Some(Err(error)) => format!("the gateway's events cannot be read: {error}"),
            None => StreamEnd::Closed.to_string(),
        };
        Err(CliError::unreachable(why))
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use sensorctl_api::endpoints;

    use super::*;
    use crate::error::Kind;

    #[tokio::test]
    async fn comments_keep_a_stream_open_and_silence_ends_it() {
        let silence_max = Duration::from_secs(2);
        let events = async move || {
            let parts = [": alive\n\n"; 12].into_iter().chain(["event: reading\nda", "ta: °C\n\n"]);
            let parts = stream::iter(parts).then(move |part| async move {
                tokio::time::sleep(silence_max / 10).await;
                Ok::<_, std::io::Error>(part)
            });
            Body::from_stream(parts.chain(stream::pending()))
        };
        let client = Client::of_mock(Router::new().fallback(events)).await;
        let response = client.stream(&endpoints::FUSE_WATCH.with_encoded("")).await.unwrap();
        let mut stream = EventStream::new(response, silence_max);

        let Event { name, data } = stream.next().await.unwrap();
        assert_eq!((&*name, &*data), ("reading", "°C"));
        let error = stream.next().await.err().unwrap();
        assert_eq!((error.kind, &*error.message), (Kind::Unreachable, "the gateway has stopped responding"));
    }
}
