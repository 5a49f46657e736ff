//! Links between gateways, plain and by TLS: the time of a frame, the processor time of a handshake, and memory.
//!
//! `cargo bench --bench links`. Both kinds of links take turns in one run, so that whatever else the machine does
//! disturbs both.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use peak_alloc::PeakAlloc;
use sensorctl_core::data::roster::{Assignment, Grant, Line, Newcomer, NotAdmitted, Roster, Welcome};
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::message::SessionMessage;
use sensorctl_core::interface::message::session::{ErrorCode, ErrorMessage};
use sensorctl_runtime::access::{Identity, Keyring};
use sensorctl_runtime::transport::{LinkHandle, MemoryNet, Sink, dial, frame, listen, serve};
use sensorctl_values::id::{Hash, LinkId, NodeId};
use sensorctl_values::time::Wall;
use tokio::sync::{Mutex, mpsc};

#[global_allocator]
static ALLOCATED: PeakAlloc = PeakAlloc;

/// Bytes of a frame with its length: a reading or two.
const FRAME_BYTES: usize = 200;
const FRAMES: usize = 5_000;
/// Number of frames sent before the measurement begins.
const WARM_UP: usize = 500;
/// Pause between two frames, long enough for the tasks to become idle.
const PAUSE: Duration = Duration::from_millis(1);
const HANDSHAKES: usize = 1_000;
const LINKS: usize = 200;

enum LinkEvent {
    Up(LinkHandle),
    Frame(Instant),
    Down,
}

/// One end of a link, which reports what it receives.
struct End {
    keyring: Option<Arc<Keyring>>,
    events: mpsc::UnboundedSender<LinkEvent>,
    next: AtomicU64,
}

impl Sink for End {
    async fn up(&self, handle: LinkHandle, _: Option<Addr>, _: Option<Hash>) {
        let _ = self.events.send(LinkEvent::Up(handle));
    }

    async fn event(&self, event: Event) {
        let now = now();
        let _ = match event {
            Event::Received { .. } => self.events.send(LinkEvent::Frame(now)),
            Event::LinkDown { .. } => self.events.send(LinkEvent::Down),
            Event::LinkReady { .. } => Ok(()),
            other => panic!("{other:?}"),
        };
    }

    fn count_in(&self, _: &'static str, _: usize) {}

    fn reject(&self, _: LinkId, why: String, _: bool) {
        panic!("{why}");
    }

    fn dialed(&self, addr: &Addr, outcome: Result<(), sensorctl_runtime::transport::DialError>) {
        outcome.unwrap_or_else(|why| panic!("{addr}: {why}"));
    }

    fn next_link(&self) -> LinkId {
        LinkId(self.next.fetch_add(1, Ordering::Relaxed))
    }

    fn frame_bytes_max(&self) -> usize {
        4 * 1024 * 1024
    }

    fn memory(&self) -> Option<&MemoryNet> {
        None
    }

    fn keyring(&self) -> Option<&Arc<Keyring>> {
        self.keyring.as_ref()
    }

    async fn knock(&self, _: Newcomer) -> Result<Welcome, NotAdmitted> {
        Err(NotAdmitted::Unknown)
    }

    async fn stopped(&self) {
        std::future::pending().await
    }
}

/// Two gateways, of which one dials the other.
struct Pair {
    near: Arc<End>,
    near_events: Mutex<mpsc::UnboundedReceiver<LinkEvent>>,
    far_events: Mutex<mpsc::UnboundedReceiver<LinkEvent>>,
    addr: Addr,
}

impl Pair {
    async fn new(keyrings: [Option<Arc<Keyring>>; 2]) -> Self {
        let [(near, near_events), (far, far_events)] = keyrings.map(|keyring| {
            let (sender, events) = mpsc::unbounded_channel();
            (Arc::new(End { keyring, events: sender, next: AtomicU64::new(1) }), Mutex::new(events))
        });
        let listener = listen("peer", "127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string().into();
        tokio::spawn(serve(listener.into(), far));
        Self { near, near_events, far_events, addr }
    }

    /// A link over which a first frame has passed each way.
    async fn link(&self, bytes: &[u8]) -> LinkHandle {
        dial(self.addr.clone(), self.near.clone());
        let Some(LinkEvent::Up(link)) = self.near_events.lock().await.recv().await else { panic!("no link") };
        link.send(bytes, false);
        let mut events = self.far_events.lock().await;
        loop {
            match events.recv().await.expect("the other end runs") {
                LinkEvent::Up(back) => _ = back.send(bytes, false),
                LinkEvent::Frame(_) => break,
                LinkEvent::Down => {}
            }
        }
        let Some(LinkEvent::Frame(_)) = self.near_events.lock().await.recv().await else { panic!("no answer") };
        link
    }

    /// Sends a frame, and returns how long it took until it was read.
    async fn pass(&self, link: &LinkHandle, bytes: &[u8]) -> Duration {
        let start = now();
        link.send(bytes, false);
        let mut events = self.far_events.lock().await;
        loop {
            match events.recv().await.expect("the other end runs") {
                LinkEvent::Frame(at) => return at - start,
                LinkEvent::Up(_) | LinkEvent::Down => {}
            }
        }
    }

    /// Processor time of the whole process for one link, from the dial to its end, in microseconds.
    async fn cost_us(&self, bytes: &[u8]) -> f64 {
        let start = processor_time();
        for _ in 0..HANDSHAKES {
            self.link(bytes).await.hang_up();
            let Some(LinkEvent::Down) = self.near_events.lock().await.recv().await else { panic!("it does not end") };
        }
        (processor_time() - start).as_secs_f64() * 1e6 / HANDSHAKES as f64
    }

    /// Memory used by one end of an idle link, in bytes.
    async fn memory(&self, bytes: &[u8]) -> usize {
        drop(self.link(bytes).await);
        let (before, mut links) = (ALLOCATED.current_usage(), Vec::with_capacity(LINKS));
        for _ in 0..LINKS {
            links.push(self.link(bytes).await);
        }
        (ALLOCATED.current_usage() - before) / (2 * LINKS)
    }
}

#[expect(clippy::disallowed_methods, reason = "nothing here runs in virtual time")]
fn now() -> Instant {
    Instant::now()
}

fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Keyrings of two gateways that know each other.
fn closed() -> [Option<Arc<Keyring>>; 2] {
    let keyrings = ["gw-1", "gw-2"].map(|_| Arc::new(Keyring::new(Identity::in_memory(), Roster::default())));
    let line = |(name, keyring): (&str, &Arc<Keyring>)| {
        let node = NodeId::new(name).unwrap();
        let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
        (keyring.key(), Line::new(grant, &node, Wall::from_millis(1)))
    };
    let roster: Arc<Roster> = Arc::new(["gw-1", "gw-2"].into_iter().zip(&keyrings).map(line).collect());
    keyrings.map(|keyring| {
        keyring.set(roster.clone());
        Some(keyring)
    })
}

fn framed() -> Vec<u8> {
    let message = |len| SessionMessage::Error(ErrorMessage { code: ErrorCode::UnknownType, message: "a".repeat(len) });
    let mut bytes = Vec::new();
    frame(&message(0).into(), FRAME_BYTES, &mut bytes).unwrap();
    frame(&message(FRAME_BYTES - bytes.len()).into(), FRAME_BYTES, &mut bytes).unwrap();
    bytes
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    let bytes = framed();
    let pairs = [Pair::new([None, None]).await, Pair::new(closed()).await];
    let links = [pairs[0].link(&bytes).await, pairs[1].link(&bytes).await];
    let mut times = [Vec::new(), Vec::new()];
    for n in 0..WARM_UP + FRAMES {
        for kind in 0..2 {
            tokio::time::sleep(PAUSE).await;
            let took = pairs[kind].pass(&links[kind], &bytes).await;
            if n >= WARM_UP {
                times[kind].push(took);
            }
        }
    }
    println!(
        "{:>5} {:>12} {:>12} {:>22} {:>22}",
        "", "frame p50", "frame p99", "a link's CPU, an end", "memory, an end"
    );
    for (kind, name) in ["plain", "TLS"].into_iter().enumerate() {
        times[kind].sort();
        let at = |share: f64| times[kind][(share * FRAMES as f64) as usize].as_secs_f64() * 1e6;
        let (p50, p99) = (at(0.5), at(0.99));
        let (cost, memory) = (pairs[kind].cost_us(&bytes).await / 2.0, pairs[kind].memory(&bytes).await);
        println!("{name:>5} {p50:>9.1} µs {p99:>9.1} µs {cost:>19.0} µs {memory:>16} bytes");
    }
}
