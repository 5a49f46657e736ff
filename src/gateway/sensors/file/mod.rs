//! JSON lines in a file that grows, as `tail -F` reads it, or from a named pipe or a serial port.
//!
//! A file that is replaced, truncated or rewritten is read from its start. [`positions`] persists how far each was
//! read, so that the gateway resumes there after a restart.

mod chunk;
pub(super) mod positions;
mod reader;
mod recorder;
mod rotated;
mod tail;

use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use tokio::fs::OpenOptions;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::time::{Instant, MissedTickBehavior, timeout};

use crate::sensors::feed::Feed;
use sensorctl_config::sources::FileSource;
use sensorctl_formats::json::is_whole;
use sensorctl_formats::lines::{LINE_BYTES_MAX, Lines};

use positions::Positions;
use tail::Tail;

/// Bytes that are read at a time, so that a long file is never in memory whole.
const CHUNK_BYTES: usize = 4 * LINE_BYTES_MAX;

pub(super) async fn run(config: FileSource, feed: &Feed, positions: Positions) {
    let path = Path::new(&config.path);
    let mut tail = Tail::new(&config, feed, positions);
    let mut is_failing = false;
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let is_stream = tokio::fs::metadata(path)
            .await
            .is_ok_and(|metadata| metadata.file_type().is_fifo() || metadata.file_type().is_char_device());
        let done = if is_stream { listen(path, config.interval.0, feed).await } else { catch_up(&mut tail).await };

        match done {
            Ok(()) => is_failing = false,
            Err(error) if !is_failing => {
                is_failing = true;
                feed.fail("file", format!("{}: {error}", config.path)).await;
            }
            Err(_) => {}
        }
    }
}

/// Reads until nothing older than the last poll remains. Yields half of the time, so that a large backlog does not
/// stall the gateway.
async fn catch_up(tail: &mut Tail<'_>) -> io::Result<()> {
    loop {
        let started = Instant::now();
        if !tail.read().await? {
            return Ok(());
        }
        tokio::time::sleep(started.elapsed()).await;
    }
}

/// Reads a pipe or serial port, which cannot seek, until the other side closes.
async fn listen(path: &Path, quiet: Duration, feed: &Feed) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY);
    // Opening a pipe for writing too prevents EOF between writers.
    let file = match options.clone().write(true).open(path).await {
        Ok(file) => file,
        Err(_) => options.open(path).await?,
    };
    let mut input = Receiver::from_file_unchecked(file.into_std().await)?;
    let mut lines = Lines::default();
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match timeout(quiet, input.read(&mut chunk)).await {
            Ok(Ok(0)) => {
                feed.send_lines(lines.end()).await;
                return Ok(());
            }
            Ok(read) => lines.add(&chunk[..read?]),
            Err(_) if is_whole(lines.rest()) => feed.send_lines(lines.end()).await,
            Err(_) => {}
        }
        feed.send_lines(&mut lines).await;
    }
}
