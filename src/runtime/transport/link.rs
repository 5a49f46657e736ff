//! One connection: a reader and a writer that end together. They are separate tasks, so incoming data wakes only the
//! reader.
//!
//! While the queue is empty, the sending task writes a frame itself, since a handoff would cost more than the write.
//! Bytes that the socket does not accept, and all later frames, are queued for the writer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustls::Connection;
use tokio::io::{AsyncRead, AsyncWriteExt, DuplexStream, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::task;
use crate::transport::frames::Frames;
use crate::transport::socket::{SocketWriter, WriteProgress, halves};
use crate::transport::tcp_info::TcpInfo;
use crate::transport::{
    DialError, FRAME_TIMEOUT, HANGUP_TIMEOUT, HELLO_BYTES_MAX, HELLO_TIMEOUT, QUEUE_BYTES_MAX, Sink, WRITE_TIMEOUT,
    frame, partition, tls,
};
use crate::waiting::IdleTimer;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::message::session::{ErrorCode, ErrorMessage};
use sensorctl_core::interface::message::{DecodeError, Message, SessionMessage};
use sensorctl_values::id::{Hash, LinkId, NodeId};

/// Dial error when the remote end responds but is not a gateway.
const NO_GATEWAY: &str = "what answers there is no gateway; `bootstrap` needs the port of `listen`, not that of `api`";

/// Dial error when the remote end closes without sending anything.
const HUNG_UP: &str = "the gateway there closed the connection without a reply, as gateways of a closed \
    cluster do: to join one you need a token";

/// Characters that are kept of the reason for a refusal.
const REFUSAL_CHARS_MAX: usize = 500;

/// The sending end of a link.
#[derive(Clone)]
pub struct LinkHandle {
    /// Which link.
    pub id: LinkId,
    out: Arc<Outgoing>,
}

/// What is to be sent on a link.
struct Outgoing {
    waiting: Mutex<Waiting>,
    /// Wakes the writer.
    work: Notify,
    /// Interrupts a writer that waits for a peer which does not read.
    closing: Notify,
    opened: Instant,
}

struct Waiting {
    /// The socket for direct writes while the queue is empty. `None` for closed and in-process links.
    direct: Option<Arc<SocketWriter>>,
    bytes: Vec<u8>,
    /// Bytes that the writer has taken and is still writing.
    taken: usize,
    notify: bool,
    hang_up: bool,
}

impl LinkHandle {
    /// Sends or queues a frame. With `notify`, returns true if the frame has been handed to the network; otherwise the
    /// link reports `LinkReady` later.
    ///
    /// A peer is disconnected if more than [`QUEUE_BYTES_MAX`] is queued for it.
    pub fn send(&self, bytes: &[u8], notify: bool) -> bool {
        let mut waiting = self.out.waiting();
        let written = if waiting.is_idle() { waiting.write_now(bytes) } else { WriteProgress::default() };
        if written.bytes == bytes.len() && !written.rest {
            return notify;
        }
        waiting.bytes.extend_from_slice(&bytes[written.bytes..]);
        waiting.notify |= notify;
        waiting.hang_up |= waiting.bytes.len() + waiting.taken > QUEUE_BYTES_MAX;
        drop(waiting);
        self.out.work.notify_one();
        false
    }

    /// The time since the link was opened.
    pub fn age(&self) -> Duration {
        self.out.opened.elapsed()
    }

    /// `None` for closed and in-process links, and on other systems than Linux.
    pub fn tcp_info(&self) -> Option<TcpInfo> {
        self.out.waiting().direct.as_ref()?.tcp_info()
    }

    /// Closes the link after flushing its queue.
    pub fn hang_up(&self) {
        self.out.waiting().hang_up = true;
        self.out.closing.notify_one();
        self.out.work.notify_one();
    }
}

impl Outgoing {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

impl Waiting {
    fn is_idle(&self) -> bool {
        self.bytes.is_empty() && self.taken == 0 && !self.hang_up
    }

    /// Writes without blocking. Errors are left for the writer to detect.
    fn write_now(&self, bytes: &[u8]) -> WriteProgress {
        self.direct.as_ref().and_then(|stream| stream.try_write(bytes).ok()).unwrap_or_default()
    }
}

/// Runs a connection until it ends, and reports that it has.
pub(crate) async fn run_tcp<S: Sink>(stream: TcpStream, dialed: Option<Addr>, sink: Arc<S>) {
    let (read, write) = halves(stream, None);
    run(read, Writing::Tcp(Arc::new(write)), dialed, None, sink).await;
}

/// Runs a TLS connection after its handshake.
pub(crate) async fn run_tls<S: Sink>(stream: TcpStream, session: Connection, dialed: Option<Addr>, sink: Arc<S>) {
    let key = tls::key_of(&session);
    let (read, write) = halves(stream, Some(session));
    run(read, Writing::Tcp(Arc::new(write)), dialed, key, sink).await;
}

/// Runs an in-process connection to a peer with the known key `key`.
pub(crate) async fn run_in_memory<S: Sink>(
    stream: DuplexStream,
    dialed: Option<Addr>,
    key: Option<Hash>,
    sink: Arc<S>,
) {
    let (read, write) = tokio::io::split(stream);
    run(read, Writing::Memory(write), dialed, key, sink).await;
}

async fn run<R, S>(read: R, write: Writing, dialed: Option<Addr>, key: Option<Hash>, sink: Arc<S>)
where
    R: AsyncRead + Unpin + Send + 'static,
    S: Sink,
{
    let id = sink.next_link();
    let direct = match &write {
        Writing::Tcp(stream) => Some(stream.clone()),
        Writing::Memory(_) => None,
    };
    let waiting = Mutex::new(Waiting { direct, bytes: Vec::new(), taken: 0, notify: false, hang_up: false });
    let out = Arc::new(Outgoing { waiting, work: Notify::new(), closing: Notify::new(), opened: Instant::now() });
    let handle = LinkHandle { id, out: out.clone() };
    sink.up(handle.clone(), dialed.clone(), key).await;

    let reading = read_frames(read, handle, dialed, sink.clone());
    let mut reader = AbortOnDropHandle::new(task::spawn(reading));
    let ended = tokio::select! {
        _ = &mut reader => true,
        () = write_frames(write, id, &out, &sink) => {
            // No event of a link may follow its close.
            reader.abort();
            let _ = (&mut reader).await;
            true
        }
        () = sink.stopped() => false,
    };

    // Close the connection now, even if handles remain.
    out.waiting().direct = None;
    if ended {
        sink.event(Event::LinkDown { link: id }).await;
    }
}

async fn read_frames<S: Sink>(
    read: impl AsyncRead + Unpin,
    handle: LinkHandle,
    mut dialed: Option<Addr>,
    sink: Arc<S>,
) {
    let link = handle.id;
    // A frame's buffer is allocated as soon as its length arrives, so unidentified peers get tight limits.
    let mut frame_timeout = HELLO_TIMEOUT;
    let mut bytes_max = HELLO_BYTES_MAX;
    let mut frames = Frames::new(read);
    let mut silence = IdleTimer::new(frame_timeout);
    let mut peer: Option<NodeId> = None;

    loop {
        silence.begin(frame_timeout);
        let next = tokio::select! {
            biased;
            next = frames.next(bytes_max) => next.transpose(),
            () = &mut silence => return sink.reject(link, format!("no frame within {} s", frame_timeout.as_secs()), false),
        };

        // Nothing crosses a partition until it heals, not even the end of the connection.
        if let Some(peer) = peer.as_ref().filter(|peer| partition::separates(sink.name(), peer.as_str())) {
            Box::pin(partition::until_connected(sink.name(), peer.as_str())).await;
        }

        let bytes = match next {
            Some(Ok(bytes)) => bytes,
            Some(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {
                sink.event(Event::Receiving { link }).await;
                continue;
            }
            Some(Err(error)) => return report_read_error(&*sink, link, dialed.as_ref(), error).await,
            None => {
                if let Some(addr) = &dialed {
                    sink.dialed(addr, Err(DialError::Unreachable(HUNG_UP.to_owned())));
                }
                return;
            }
        };

        let message = match Message::decode(bytes) {
            Ok(message) => message,
            Err(DecodeError::UnknownType(kind)) if frame_timeout == FRAME_TIMEOUT => {
                let why = format!("unknown message type {kind:?}");
                let answer = SessionMessage::Error(ErrorMessage::unknown_type(&kind)).into();
                let mut bytes = Vec::new();
                if frame(&answer, HELLO_BYTES_MAX, &mut bytes).is_ok() {
                    handle.send(&bytes, false);
                }
                sink.reject(link, why, true);
                continue;
            }
            Err(error) => return sink.reject(link, format!("{error}; the connection is closed"), false),
        };

        if frame_timeout == HELLO_TIMEOUT {
            if !matches!(message, Message::Session(SessionMessage::Hello(_) | SessionMessage::Error(_))) {
                let why = format!("first frame is {}, not HELLO; the connection is closed", message.type_name());
                return sink.reject(link, why, false);
            }
            if let Message::Session(SessionMessage::Hello(hello)) = &message {
                Box::pin(partition::until_connected(sink.name(), hello.node.as_str())).await;
                peer = Some(hello.node.clone());
            }
            if let Some(addr) = dialed.take() {
                sink.dialed(&addr, refusal_in(&message).map_or(Ok(()), Err));
            }
            frame_timeout = FRAME_TIMEOUT;
            bytes_max = sink.frame_bytes_max();
        }

        sink.count_in(message.type_name(), bytes.len());
        // A stranger's first frame gets no more time for arriving slowly.
        frames.reports_progress = true;
        sink.event(Event::Received { link, message: Box::new(message) }).await;
    }
}

/// The refusal that a peer has sent in place of its `HELLO`, if it has.
fn refusal_in(first: &Message) -> Option<DialError> {
    let Message::Session(SessionMessage::Error(error)) = first else { return None };
    let why = error.message.chars().take(REFUSAL_CHARS_MAX).collect();
    matches!(error.code, ErrorCode::Cluster | ErrorCode::Version | ErrorCode::Access).then_some(DialError::Refused(why))
}

/// Reports why a link cannot be read any more. `dialed` is its address, if the dial has not succeeded yet.
async fn report_read_error<S: Sink>(sink: &S, link: LinkId, dialed: Option<&Addr>, error: io::Error) {
    let tls_failure = tls::why(&error);
    let is_invalid = error.kind() == io::ErrorKind::InvalidData;

    // We learn only now that the peer rejects our key, since our side of the handshake finishes first.
    if let Some(addr) = dialed {
        let unreachable = || DialError::Unreachable(if is_invalid { NO_GATEWAY } else { HUNG_UP }.to_owned());
        sink.dialed(addr, Err(tls_failure.map_or_else(unreachable, |why| DialError::Refused(why.to_owned()))));
    }

    if let Some(why) = tls_failure {
        if let Some(code) = tls::refusal(&error) {
            let error = ErrorMessage { code, message: why.to_owned() };
            sink.event(Event::Received { link, message: Box::new(SessionMessage::Error(error).into()) }).await;
        }
    } else if is_invalid {
        sink.reject(link, format!("{error}; the connection is closed"), false);
    }
}

/// Writes queued frames until the link is closed or the peer stops reading.
async fn write_frames<S: Sink>(mut write: Writing, link: LinkId, out: &Outgoing, sink: &Arc<S>) {
    loop {
        out.work.notified().await;
        let (bytes, notify, hang_up) = {
            let mut waiting = out.waiting();
            let bytes = std::mem::take(&mut waiting.bytes);
            waiting.taken = bytes.len();
            (bytes, std::mem::take(&mut waiting.notify), waiting.hang_up)
        };
        if hang_up {
            let _ = timeout(HANGUP_TIMEOUT, write.all(&bytes)).await;
            out.waiting().direct = None;
            return write.shut_down().await;
        }

        let given_up = async {
            out.closing.notified().await;
            sleep(HANGUP_TIMEOUT).await;
        };
        let is_written = tokio::select! {
            biased;
            result = write.all(&bytes) => result.is_ok(),
            () = given_up => false,
        };
        if !is_written {
            return;
        }

        out.waiting().taken = 0;
        if notify {
            sink.event(Event::LinkReady { link }).await;
        }
    }
}

/// The writer's end of the connection itself.
enum Writing {
    Tcp(Arc<SocketWriter>),
    Memory(WriteHalf<DuplexStream>),
}

/// Maximum bytes per write. A peer must accept them within [`WRITE_TIMEOUT`].
const WRITE_BYTES: usize = 256 * 1024;

impl Writing {
    /// Writes any leftover bytes and all of `bytes`.
    async fn all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let (chunk, rest) = bytes.split_at(bytes.len().min(WRITE_BYTES));
            timeout(WRITE_TIMEOUT, self.chunk(chunk)).await.map_err(|_| io::ErrorKind::TimedOut)??;
            if rest.is_empty() {
                return Ok(());
            }
            bytes = rest;
        }
    }

    async fn chunk(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.write(bytes).await,
            Self::Memory(stream) => stream.write_all(bytes).await,
        }
    }

    /// Signals end of stream. A TCP stream does so when its write half is dropped.
    async fn shut_down(self) {
        match self {
            Self::Tcp(stream) => stream.close(),
            Self::Memory(mut stream) => {
                let _ = timeout(HANGUP_TIMEOUT, stream.shutdown()).await;
            }
        }
    }
}
