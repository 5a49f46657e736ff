//! What else arrives on an RTU line: the echo of a request, and answers for other clients.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum received bytes that are retained.
pub(super) const RECEIVED_BYTES_MAX: usize = 4096;

/// The fields that match a response to its request: device, function and byte count.
pub(super) type Header = [u8; 3];

/// The headers of the whole answers in some bytes.
pub(super) fn answers(mut bytes: &[u8]) -> Vec<Header> {
    let mut found = Vec::new();
    while let [unit, function, count, ..] = *bytes {
        match bytes.split_at_checked(5 + usize::from(count)) {
            Some((frame, rest)) if (1..=4).contains(&function) && crc(frame) == 0 => {
                found.push([unit, function, count]);
                bytes = rest;
            }
            _ => bytes = &bytes[1..],
        }
    }
    found
}

/// CRC-16/MODBUS. That of a frame with its checksum is 0.
fn crc(bytes: &[u8]) -> u16 {
    let mut crc = 0xFFFF;
    for byte in bytes {
        crc ^= u16::from(*byte);
        for _ in 0..8 {
            crc = if crc & 1 == 1 { (crc >> 1) ^ 0xA001 } else { crc >> 1 };
        }
    }
    crc
}

/// A line without the echo that some RS-485 adapters have. It keeps a copy of what is read.
#[derive(Debug)]
pub(super) struct RtuLine<S> {
    stream: S,
    /// The request, retained while the received bytes may be its echo.
    sent: Vec<u8>,
    /// Received bytes that were not passed on yet.
    pending: Vec<u8>,
    received: Arc<Mutex<Vec<u8>>>,
}

impl<S> RtuLine<S> {
    pub(super) fn new(stream: S, received: Arc<Mutex<Vec<u8>>>) -> Self {
        Self { stream, sent: Vec::new(), pending: Vec::new(), received }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RtuLine<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, sent, pending, received } = self.get_mut();

        // Read until it is clear whether the input begins with an echo of the request, and drop that echo.
        while sent.starts_with(pending) {
            let mut bytes = [0; 512];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut *stream).poll_read(cx, &mut read))?;
            if read.filled().is_empty() {
                break;
            }
            pending.extend(read.filled());
            if pending.starts_with(sent) {
                pending.drain(..sent.len());
                sent.clear();
            }
        }
        sent.clear();

        let count = pending.len().min(out.remaining());
        out.put_slice(&pending[..count]);

        let mut received = received.lock();
        received.extend(pending.drain(..count));
        received.truncate(RECEIVED_BYTES_MAX);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RtuLine<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.pending.clear();
        self.sent.extend(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
