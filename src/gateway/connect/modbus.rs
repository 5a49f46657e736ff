//! Reads registers through `tokio-modbus`: over Modbus TCP, or as RTU on a serial port or over TCP.
//!
//! Invariant: a response is accepted only for its own request. It must come from the addressed device and have the
//! requested length; late responses are discarded. RTU responses do not identify their request, so no request is sent
//! while responses of the same form arrive for another client.

mod rtu_line;

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_modbus::client::{Client as _, Context, rtu, tcp};
use tokio_modbus::slave::{Slave, SlaveContext as _};
use tokio_modbus::{Error, ProtocolError, Request, Response};
use tokio_serial::{SerialStream, StopBits};

use sensorctl_config::sources::modbus::{Framing, Parity};
use sensorctl_formats::registers::Table;
use sensorctl_runtime::entropy;
use sensorctl_values::vec_map::VecMap;

use rtu_line::{Header, RECEIVED_BYTES_MAX, RtuLine};

/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a second response, which would reveal another client. Applies on a new RTU connection, and on a
/// line that another client has used.
const SECOND_ANSWER_WAIT: Duration = Duration::from_millis(250);
/// Minimum time that another client must have been silent. Jitter of up to the same length breaks ties between two
/// clients.
const OTHER_CLIENT_SECS: u64 = 60;

/// The reason that a device gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub u8);

impl Refusal {
    /// Whether a smaller range may succeed. Some devices report a failure if a request spans a gap.
    pub(crate) const fn is_about_range(self) -> bool {
        matches!(self.0, 2..=4)
    }

    /// Whether there is nothing at that address.
    pub(crate) const fn is_about_address(self) -> bool {
        self.0 == 2
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            1 => f.write_str("the device cannot read this table"),
            2 => f.write_str("the device has nothing at this address"),
            3 => f.write_str("the device does not take this request"),
            4 => f.write_str("the device says that it has failed"),
            5 | 6 => f.write_str("the device is busy"),
            8 => f.write_str("the memory of the device is damaged"),
            code => write!(f, "the device refuses with code {code}"),
        }
    }
}

/// Why there is no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
    /// There is no connection.
    #[error("{0}")]
    Unreachable(String),
    /// This request got no usable response. Other requests may succeed.
    #[error("{0}")]
    Unanswered(String),
    #[error("{0}")]
    Refused(Refusal),
}

/// How a server is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Network { host: String, port: u16, framing: Framing },
    Serial { path: String, baud: u32, parity: Parity, stop_bits: u8 },
}

/// A device's timing requirements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The response timeout.
    pub timeout: Duration,
    /// Delay before a request.
    pub pause: Duration,
    /// Delay after connecting.
    pub connect_pause: Duration,
}

/// One device behind a server.
#[derive(Clone)]
pub(crate) struct Device {
    server: Arc<Server>,
    endpoint: Endpoint,
    unit: u8,
    timing: Timing,
}

impl Device {
    pub(crate) fn new(endpoint: Endpoint, unit: u8, timing: Timing) -> Self {
        Self { server: Server::of(&endpoint), endpoint, unit, timing }
    }

    /// Reads `count` registers or switches from `first` on. A switch that is on is 1.
    pub(crate) async fn read(&self, table: Table, first: u16, count: usize) -> Result<Vec<u16>, ReadError> {
        self.server.query(&self.endpoint, self.timing, self.unit, (table, first, count)).await
    }
}

/// A server or a serial line. Some accept only one connection, so all requests of a process are serialized over one.
pub(crate) struct Server {
    line: tokio::sync::Mutex<Line>,
}

#[derive(Default)]
struct Line {
    link: Option<Link>,
    /// When the last exchange ended.
    used: Option<Instant>,
    /// Until when each device may still send a late RTU response, which is indistinguishable from a current one.
    late: VecMap<u8, Instant>,
    /// Headers of responses to another client, and until when matching responses are distrusted.
    foreign: VecMap<Header, Instant>,
}

/// All servers in use, by address or path.
static SERVERS: Mutex<VecMap<(String, u16), Weak<Server>>> = Mutex::new(VecMap::new());

impl Server {
    fn of(endpoint: &Endpoint) -> Arc<Self> {
        let key = match endpoint {
            Endpoint::Network { host, port, .. } => (host.clone(), *port),
            Endpoint::Serial { path, .. } => (path.clone(), 0),
        };
        let mut servers = SERVERS.lock();
        servers.retain(|_, server| server.strong_count() > 0);
        let known = servers.entry(key).or_default();
        known.upgrade().unwrap_or_else(|| {
            let server = Arc::new(Self { line: tokio::sync::Mutex::default() });
            *known = Arc::downgrade(&server);
            server
        })
    }

    async fn query(&self, endpoint: &Endpoint, timing: Timing, unit: u8, range: Range) -> Result<Vec<u16>, ReadError> {
        let late = self.line.lock().await.late.get(&unit).copied();
        if let Some(until) = late {
            sleep_until(until).await;
        }

        let mut line = self.line.lock().await;
        // Take the connection, so that cancellation in the middle of a response drops it.
        let mut reused = line.link.take().filter(|link| link.endpoint == *endpoint);
        loop {
            let is_reused = reused.is_some();
            let mut link = match reused.take() {
                Some(link) => link,
                None => {
                    Link::open(endpoint, timing).await.map_err(|error| ReadError::Unreachable(error.to_string()))?
                }
            };

            if let Some(used) = line.used {
                sleep_until(used + timing.pause.max(endpoint.gap())).await;
            }
            let header = header(unit, range);
            if let Err(error) = line.check_alone(link.take_answers(), header) {
                return line.keep(link, Err(error));
            }

            let requested_at = Instant::now();
            let answer = timeout(timing.timeout, link.query(unit, range)).await;
            if endpoint.is_rtu() && matches!(answer, Ok(Ok(Ok(_)))) {
                if !is_reused || line.foreign.contains_key(&header) {
                    sleep(SECOND_ANSWER_WAIT + requested_at.elapsed()).await;
                }

                let mut others = link.take_answers();
                if let Some(own) = others.iter().position(|other| *other == header) {
                    others.remove(own);
                }
                if others.contains(&header) && line.late.remove(&unit).is_some() {
                    let why = format!("device {unit} has answered an earlier request too late; raise `timeout`");
                    return line.keep(link, Err(ReadError::Unanswered(why)));
                }
                line.late.remove(&unit);
                if let Err(error) = line.check_alone(others, header) {
                    return line.keep(link, Err(error));
                }
            }
            line.used = Some(Instant::now());

            let why = match answer {
                Ok(Ok(Ok(words))) => return line.keep(link, Ok(words)),
                // Exception codes 10 and 11 mean that a Modbus converter cannot reach the device behind it.
                Ok(Ok(Err(10 | 11))) => {
                    let why = format!("the server gets no answer from device {unit}");
                    return line.keep(link, Err(ReadError::Unanswered(why)));
                }
                Ok(Ok(Err(code))) => return line.keep(link, Err(ReadError::Refused(Refusal(code)))),
                // Servers close idle connections.
                Ok(Err(LinkError::Closed)) if is_reused => continue,
                Ok(Err(LinkError::Closed)) => "the connection has ended before the answer".to_owned(),
                Ok(Err(LinkError::Unexpected(why))) => why,
                Err(_) => format!("device {unit} does not answer in {} s", timing.timeout.as_secs_f64()),
            };

            // The device may still answer, so its next request waits for another timeout.
            if endpoint.is_rtu() {
                line.late.insert(unit, Instant::now() + timing.timeout);
            }
            return Err(ReadError::Unanswered(why));
        }
    }
}

impl Line {
    /// Records unsolicited responses, and fails if the `wanted` response could be confused with them.
    fn check_alone(&mut self, unrequested: Vec<Header>, wanted: Header) -> Result<(), ReadError> {
        let now = Instant::now();
        // A device that timed out may still send one late response.
        for header in unrequested.into_iter().filter(|[unit, ..]| self.late.remove(unit).is_none()) {
            self.foreign
                .insert(header, now + Duration::from_secs(OTHER_CLIENT_SECS + entropy::seed() % OTHER_CLIENT_SECS));
        }
        if self.foreign.get(&wanted).is_none_or(|until| *until <= now) {
            return Ok(());
        }
        let why = "answers for another client come on this line, and look like ours; read the device from one gateway, or set the converter to Modbus TCP";
        Err(ReadError::Unreachable(why.to_owned()))
    }

    /// Retains a connection whose exchange ended cleanly.
    fn keep<T>(&mut self, link: Link, outcome: T) -> T {
        self.link = Some(link);
        outcome
    }
}

impl Endpoint {
    fn is_rtu(&self) -> bool {
        !matches!(self, Self::Network { framing: Framing::Tcp, .. })
    }

    /// The silence that ends a frame on a serial line: 3.5 characters of 11 bits, and at least 1.75 ms.
    fn gap(&self) -> Duration {
        match self {
            Self::Serial { baud, .. } => Duration::from_micros((38_500_000 / u64::from(*baud).max(1)).max(1750)),
            Self::Network { .. } => Duration::ZERO,
        }
    }
}

/// A table, the first address and the count.
type Range = (Table, u16, usize);

/// The expected header of the RTU response to a request.
fn header(unit: u8, (table, _, count): Range) -> Header {
    let (function, bytes) = match table {
        Table::Coil => (1, count.div_ceil(8)),
        Table::Discrete => (2, count.div_ceil(8)),
        Table::Holding => (3, 2 * count),
        Table::Input => (4, 2 * count),
    };
    [unit, function, u8::try_from(bytes).unwrap_or(u8::MAX)]
}

/// Why a connection is of no more use.
enum LinkError {
    Closed,
    Unexpected(String),
}

/// Why a connection or a serial port cannot be opened.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("no answer in {} s", CONNECT_TIMEOUT.as_secs())]
    Timeout,
    #[error("{error}; add this user to the group of the port, usually dialout")]
    AccessDenied { error: Errno },
    #[error("it cannot be used as a serial port: {error}")]
    NotSerial { error: tokio_serial::Error },
}

struct Link {
    endpoint: Endpoint,
    context: Context,
    /// A second handle to the connection, for reading unsolicited data.
    input: File,
    /// What `context` has read in RTU.
    received: Arc<Mutex<Vec<u8>>>,
}

impl Link {
    async fn open(endpoint: &Endpoint, timing: Timing) -> Result<Self, OpenError> {
        let received = Arc::new(Mutex::default());
        let (context, input) = match endpoint {
            Endpoint::Network { host, port, framing } => {
                let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((host.as_str(), *port))).await;
                let stream = stream.map_err(|_| OpenError::Timeout)?;
                let stream = stream?;
                // Without `TCP_NODELAY`, a request waits for the previous one to be acknowledged.
                let _ = stream.set_nodelay(true);
                let input = stream.as_fd().try_clone_to_owned()?;
                (
                    if *framing == Framing::Rtu {
                        rtu::attach(RtuLine::new(stream, received.clone()))
                    } else {
                        tcp::attach(stream)
                    },
                    input,
                )
            }
            Endpoint::Serial { path, baud, parity, stop_bits } => {
                let (port, input) = serial_port(path, *baud, *parity, *stop_bits)?;
                (rtu::attach(RtuLine::new(port, received.clone())), input)
            }
        };
        sleep(timing.connect_pause).await;
        Ok(Self { endpoint: endpoint.clone(), context, input: input.into(), received })
    }

    /// Empties the input. In RTU, returns the answers that have come since the last call.
    fn take_answers(&mut self) -> Vec<Header> {
        let mut bytes = std::mem::take(&mut *self.received.lock());
        // The descriptor does not block.
        let _ = (&self.input).take(64 * RECEIVED_BYTES_MAX as u64).read_to_end(&mut bytes);
        if self.endpoint.is_rtu() { rtu_line::answers(&bytes) } else { Vec::new() }
    }

    /// The registers, or the code with which the device refuses.
    async fn query(&mut self, unit: u8, (table, first, count): Range) -> Result<Result<Vec<u16>, u8>, LinkError> {
        let quantity = u16::try_from(count).unwrap_or(u16::MAX);
        let request = match table {
            Table::Coil => Request::ReadCoils(first, quantity),
            Table::Discrete => Request::ReadDiscreteInputs(first, quantity),
            Table::Holding => Request::ReadHoldingRegisters(first, quantity),
            Table::Input => Request::ReadInputRegisters(first, quantity),
        };

        self.context.set_slave(Slave(unit));
        let why = match self.context.call(request).await {
            Ok(Ok(Response::ReadHoldingRegisters(words) | Response::ReadInputRegisters(words)))
                if words.len() == count =>
            {
                return Ok(Ok(words));
            }
            Ok(Ok(Response::ReadCoils(bits) | Response::ReadDiscreteInputs(bits)))
                if bits.len().div_ceil(8) == count.div_ceil(8) =>
            {
                return Ok(Ok(bits.into_iter().take(count).map(u16::from).collect()));
            }
            Ok(Err(code)) => return Ok(Err(code.into())),
            Ok(Ok(_)) => format!("device {unit} sent a response of the wrong length"),
            Err(Error::Protocol(ProtocolError::HeaderMismatch { .. })) => {
                format!("the response to a request to device {unit} belongs to another device or request")
            }
            Err(Error::Protocol(_)) => format!("device {unit} sent a response that does not match the request"),
            Err(Error::Transport(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                if self.endpoint.is_rtu() {
                    "the answer is not Modbus RTU; check baud, parity and framing".to_owned()
                } else {
                    "the server does not speak Modbus TCP; a converter may need framing = \"rtu\"".to_owned()
                }
            }
            Err(Error::Transport(_)) => return Err(LinkError::Closed),
        };
        Err(LinkError::Unexpected(why))
    }
}

/// Opens a serial port for this process alone, and a second descriptor of it.
fn serial_port(path: &str, baud: u32, parity: Parity, stop_bits: u8) -> Result<(SerialStream, OwnedFd), OpenError> {
    let parity = match parity {
        Parity::None => tokio_serial::Parity::None,
        Parity::Even => tokio_serial::Parity::Even,
        Parity::Odd => tokio_serial::Parity::Odd,
    };
    // Do this first, because the port is then opened exclusively.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let input = rustix::fs::open(path, flags, Mode::empty()).map_err(|error| match error {
        Errno::ACCESS => OpenError::AccessDenied { error },
        _ => OpenError::Io(error.into()),
    })?;
    let stop_bits = if stop_bits == 2 { StopBits::Two } else { StopBits::One };
    let port = SerialStream::open(&tokio_serial::new(path, baud).parity(parity).stop_bits(stop_bits));
    Ok((port.map_err(|error| OpenError::NotSerial { error })?, input))
}
