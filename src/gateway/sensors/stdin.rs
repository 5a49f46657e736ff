//! JSON lines on standard input.

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::sensors::feed::Feed;
use sensorctl_config::sources::StdinSource;
use sensorctl_formats::lines::Lines;

/// Bytes that are read at a time.
const CHUNK_BYTES: usize = 16 * 1024;

pub(super) async fn run(_: StdinSource, feed: &Feed) {
    read_lines(tokio::io::stdin(), feed).await;
    feed.fail("stdin", "standard input has ended").await;
}

/// Sends every line's reading until the input ends.
pub(super) async fn read_lines(mut input: impl AsyncRead + Unpin, feed: &Feed) {
    let mut lines = Lines::default();
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match input.read(&mut chunk).await {
            Ok(0) => return feed.send_lines(lines.end()).await,
            Ok(read) => lines.add(&chunk[..read]),
            Err(error) => return feed.fail("stdin", error.to_string()).await,
        }
        feed.send_lines(&mut lines).await;
    }
}
