//! Plain TCP, to compare with: one writer sends each frame to all receivers and waits for their answers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::bench::pool::orders::{RawShare, WriteRaw};
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::task;

/// Time to wait after a connection could not be accepted.
const ACCEPT_AGAIN: Duration = Duration::from_millis(10);

/// Answers every frame with the time at which it had arrived completely. Runs until the task is dropped.
pub(super) async fn receive(listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(task::spawn(async move {
                // Ends when the writer disconnects.
                let _ = answer(stream).await;
            })),
            // The peer is gone, or descriptors have run out briefly. Keep accepting.
            Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
        }
    }
}

async fn answer(mut stream: tokio::net::TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut content = Vec::new();
    loop {
        let length = stream.read_u32().await? as usize;
        content.resize(length, 0);
        stream.read_exact(&mut content).await?;
        stream.write_u64(machine_micros()).await?;
    }
}

/// Sends the frames of the schedule that are for the gateways in `indices`. Blocks.
pub(super) fn write(
    WriteRaw { schedule, receivers, bytes }: &WriteRaw,
    indices: &[usize],
) -> Result<RawShare, CliError> {
    let mut streams = Vec::new();
    for receiver in receivers {
        let stream = TcpStream::connect(receiver)?;
        stream.set_nodelay(true)?;
        streams.push(stream);
    }

    let mut frame = (*bytes as u32).to_be_bytes().to_vec();
    frame.resize(4 + bytes, b'x');

    let mut share = RawShare::default();
    for (_, _, due) in schedule.updates().filter(|(_, writer, _)| indices.contains(writer)) {
        pace::wait_until(due);
        let begun = machine_micros();
        share.missed += u64::from(begun > due + schedule.lateness_allowed_us());
        for stream in &mut streams {
            stream.write_all(&frame)?;
        }

        let mut last = begun;
        for stream in &mut streams {
            let mut at = [0; 8];
            stream.read_exact(&mut at)?;
            last = last.max(u64::from_be_bytes(at));
        }
        share.latencies_us.push(last - begun);
    }
    Ok(share)
}
