//! The two halves of a link's socket, plain or TLS.
//!
//! Both halves share one TLS session, under a lock that is never held across an await.

use std::io::{self, BufRead, IoSlice, Read, Write};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::{Mutex, MutexGuard};
use rustls::Connection;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::transport::tcp_info::{self, TcpInfo};

/// A TLS session after its handshake.
type Session = Arc<Mutex<Connection>>;

/// The half that reads.
pub(super) struct SocketReader {
    socket: OwnedReadHalf,
    session: Option<Session>,
}

/// The write half. Dropping it signals end of stream.
pub(super) struct SocketWriter {
    socket: OwnedWriteHalf,
    session: Option<Session>,
}

/// The progress of a write.
#[derive(Clone, Copy, Default)]
pub(super) struct WriteProgress {
    /// Number of leading bytes consumed.
    pub bytes: usize,
    /// Whether encrypted bytes are still buffered. [`SocketWriter::write`] sends them, even with empty input.
    pub rest: bool,
}

/// Divides a socket; `session` is that of its finished handshake, if there was one.
pub(super) fn halves(stream: TcpStream, session: Option<Connection>) -> (SocketReader, SocketWriter) {
    // Without `TCP_NODELAY`, each short frame would wait for the previous frame's acknowledgement.
    let _ = stream.set_nodelay(true);
    let (read, write) = stream.into_split();
    let session = session.map(|session| Arc::new(Mutex::new(session)));
    (SocketReader { socket: read, session: session.clone() }, SocketWriter { socket: write, session })
}

fn lock(session: &Session) -> MutexGuard<'_, Connection> {
    session.lock()
}

impl SocketWriter {
    /// Writes without blocking. With TLS, only the beginning of a long input is consumed.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if the socket accepts nothing now; other errors are permanent.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<WriteProgress> {
        let Some(session) = &self.session else {
            return Ok(WriteProgress { bytes: self.socket.try_write(bytes)?, rest: false });
        };
        let mut session = lock(session);
        self.flush(&mut session)?;
        let taken = session.writer().write(bytes)?;
        match self.flush(&mut session) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            flushed => Ok(WriteProgress { bytes: taken, rest: flushed.is_err() }),
        }
    }

    /// Writes any leftover bytes and all of `bytes`.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(super) async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        let mut rest = self.session.is_some();
        while !bytes.is_empty() || rest {
            self.socket.writable().await?;
            match self.try_write(bytes) {
                Ok(taken) => (bytes, rest) = (&bytes[taken.bytes..], taken.rest),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) fn tcp_info(&self) -> Option<TcpInfo> {
        tcp_info::of(self.socket.as_ref().as_fd())
    }

    /// Sends the TLS `close_notify`.
    pub(super) fn close(&self) {
        if let Some(session) = &self.session {
            let mut session = lock(session);
            session.send_close_notify();
            // A peer that misses it sees the socket close.
            let _ = self.flush(&mut session);
        }
    }

    fn flush(&self, session: &mut Connection) -> io::Result<()> {
        while session.wants_write() {
            session.write_tls(&mut Now(&self.socket))?;
        }
        Ok(())
    }
}

/// Writes what the socket takes without waiting.
struct Now<'a>(&'a OwnedWriteHalf);

impl Write for Now<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match parts {
            // `send` is cheaper in the kernel than `writev`.
            [bytes] => self.0.try_write(bytes),
            _ => self.0.try_write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsyncRead for SocketReader {
    /// Fails with [`io::ErrorKind::Interrupted`] if only part of a TLS record has come. A record can take seconds on a slow
    /// link, which is not silent meanwhile.
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, session } = self.get_mut();
        let Some(session) = session else { return Pin::new(socket).poll_read(cx, into) };
        let mut session = lock(session);
        let mut has_read = false;
        loop {
            match session.reader().fill_buf() {
                Ok(text) => {
                    let len = text.len().min(into.remaining());
                    into.put_slice(&text[..len]);
                    session.reader().consume(len);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                Err(_) => {}
            }
            match session.read_tls(&mut Ready { socket, cx }) {
                Ok(_) => has_read = true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && has_read => {
                    return Poll::Ready(Err(io::ErrorKind::Interrupted.into()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
            session.process_new_packets().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
    }
}

/// Reads what the socket has, and wakes the task when there is more.
struct Ready<'a, 'b> {
    socket: &'a mut OwnedReadHalf,
    cx: &'a mut Context<'b>,
}

impl Read for Ready<'_, '_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut into = ReadBuf::new(into);
        match Pin::new(&mut *self.socket).poll_read(self.cx, &mut into) {
            Poll::Ready(read) => read.map(|()| into.filled().len()),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}
