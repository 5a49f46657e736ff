//! Speaks Modbus TCP with a server: a device, or a converter with several devices behind it.
//!
//! A message begins with seven bytes: its number, the protocol, which is 0, the length of what follows, and the device. Then
//! come the function and its data. The answer has the same number and function; 128 more means that the device refuses.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::formats::registers::Table;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a server may take to accept a connection, and a device to answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes before the length has been read, and the most that may follow.
const HEAD: usize = 6;
const REST_MAX: usize = 254;
/// What is added to the function of an answer that refuses.
const REFUSES: u8 = 0x80;

/// Why there is no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Nobody answers.
    Silent(String),
    /// The device answers, and refuses.
    Refused(Refusal),
}

/// The reason that a device gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal(pub u8);

impl Refusal {
    /// Whether less at a time may be answered. Some devices say that they have failed if a request goes across a gap.
    pub const fn is_about_range(self) -> bool {
        matches!(self.0, 2..=4)
    }

    /// Whether there is nothing at that address.
    pub const fn is_about_address(self) -> bool {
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

/// A server. Some take one connection only, so all that a process asks it goes through the same one, in turns.
pub struct Server {
    host: String,
    port: u16,
    link: tokio::sync::Mutex<Option<Link>>,
}

/// All servers that somebody uses.
static SERVERS: Mutex<BTreeMap<(String, u16), Weak<Server>>> = Mutex::new(BTreeMap::new());

impl Server {
    /// The server at an address. It is connected when it is asked first.
    pub fn at(host: &str, port: u16) -> Arc<Self> {
        let mut servers = SERVERS.lock().expect("no holder panics");
        servers.retain(|_, server| server.strong_count() > 0);
        let known = servers.entry((host.to_owned(), port)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let server = Arc::new(Self { host: host.to_owned(), port, link: tokio::sync::Mutex::default() });
            *known = Arc::downgrade(&server);
            server
        })
    }

    /// Reads `count` registers or switches from `first` on. A switch that is on is 1.
    ///
    /// # Errors
    /// Why there is no answer, or what the device says instead.
    pub async fn read(&self, unit: u8, table: Table, first: u16, count: usize) -> Result<Vec<u16>, Failure> {
        let mut place = self.link.lock().await;
        // Whoever stops waiting in the middle of an answer leaves no connection behind.
        let mut old = place.take();
        loop {
            let is_old = old.is_some();
            let mut link = match old.take() {
                Some(link) => link,
                None => Link::open(&self.host, self.port).await.map_err(Failure::Silent)?,
            };
            let answer = timeout(ANSWER_TIMEOUT, link.ask(unit, table, first, count)).await;
            return match answer {
                Ok(Ok(answer)) => {
                    *place = Some(Link { is_quiet: false, ..link });
                    answer
                }
                // Servers hang up on those who say nothing for long.
                Ok(Err(LinkError::Closed(_))) if is_old => continue,
                Ok(Err(LinkError::Closed(why) | LinkError::Strange(why))) => Err(Failure::Silent(why)),
                Err(_) => {
                    // One device may be off while others behind the same server answer.
                    *place = (!link.is_quiet).then_some(Link { is_quiet: true, ..link });
                    Err(Failure::Silent(format!("device {unit} does not answer in {} s", ANSWER_TIMEOUT.as_secs())))
                }
            };
        }
    }
}

/// Why a connection is of no more use.
enum LinkError {
    Closed(String),
    Strange(String),
}

struct Link {
    stream: TcpStream,
    /// What has come and was not read.
    heard: Vec<u8>,
    /// The number of the last request.
    number: u16,
    /// Whether the last request had no answer.
    is_quiet: bool,
}

impl Link {
    async fn open(host: &str, port: u16) -> Result<Self, String> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await;
        let stream = stream.map_err(|_| format!("no answer in {} s", CONNECT_TIMEOUT.as_secs()))?;
        let stream = stream.map_err(|error| error.to_string())?;
        // Without it a request waits for the last one to be acknowledged.
        let _ = stream.set_nodelay(true);
        Ok(Self { stream, heard: Vec::new(), number: 0, is_quiet: false })
    }

    async fn ask(
        &mut self,
        unit: u8,
        table: Table,
        first: u16,
        count: usize,
    ) -> Result<Result<Vec<u16>, Failure>, LinkError> {
        self.number = self.number.wrapping_add(1);
        let function = table.function();
        let mut request = Vec::with_capacity(12);
        for word in [self.number, 0, 6, u16::from_be_bytes([unit, function]), first, count as u16] {
            request.extend(word.to_be_bytes());
        }
        let closed = |error: std::io::Error| LinkError::Closed(error.to_string());
        self.stream.write_all(&request).await.map_err(closed)?;
        loop {
            while let Some((number, answer)) = cut(&mut self.heard)? {
                // Another number is a late answer to a request that nobody waits for any more.
                if number == self.number {
                    return read(&answer, unit, function, count, table.has_bits()).map_err(LinkError::Strange);
                }
            }
            if self.stream.read_buf(&mut self.heard).await.map_err(closed)? == 0 {
                return Err(LinkError::Closed("the server has hung up".to_owned()));
            }
        }
    }
}

/// Takes the first message out of what was heard, once it is there as a whole: its number, function and data.
fn cut(heard: &mut Vec<u8>) -> Result<Option<(u16, Vec<u8>)>, LinkError> {
    let Some(&[n1, n0, p1, p0, l1, l0]) = heard.first_chunk::<HEAD>() else { return Ok(None) };
    let length = usize::from(u16::from_be_bytes([l1, l0]));
    if (p1, p0) != (0, 0) || !(3..=REST_MAX).contains(&length) {
        return Err(LinkError::Strange("what answers there does not speak Modbus TCP".to_owned()));
    }
    if heard.len() < HEAD + length {
        return Ok(None);
    }
    let message: Vec<u8> = heard.drain(..HEAD + length).collect();
    Ok(Some((u16::from_be_bytes([n1, n0]), message[HEAD + 1..].to_vec())))
}

/// What an answer says to a request.
fn read(
    answer: &[u8],
    unit: u8,
    function: u8,
    count: usize,
    has_bits: bool,
) -> Result<Result<Vec<u16>, Failure>, String> {
    match answer {
        // A converter says so of a device behind it.
        [refused, 10 | 11, ..] if *refused == function | REFUSES => {
            Ok(Err(Failure::Silent(format!("the server gets no answer from device {unit}"))))
        }
        [refused, code, ..] if *refused == function | REFUSES => Ok(Err(Failure::Refused(Refusal(*code)))),
        [same, length, data @ ..] if *same == function && usize::from(*length) == data.len() => {
            let words = match has_bits {
                true => data.iter().flat_map(|byte| (0..8).map(move |bit| u16::from(byte >> bit & 1))).collect(),
                false => data.chunks_exact(2).map(|pair| u16::from_be_bytes([pair[0], pair[1]])).collect::<Vec<_>>(),
            };
            match words.get(..count) {
                Some(words) => Ok(Ok(words.to_vec())),
                None => Err(format!("device {unit} sends less than was asked for")),
            }
        }
        _ => Err(format!("device {unit} answers something else than was asked")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read_by_the_specification() {
        // Three registers from 108 on, and ten coils: the examples of the specification.
        let registers = read(&[3, 6, 0x02, 0x2B, 0, 0, 0, 0x64], 1, 3, 3, false);
        assert_eq!(registers, Ok(Ok(vec![555, 0, 100])));
        let coils = read(&[1, 2, 0xCD, 0x01], 1, 1, 10, true);
        assert_eq!(coils, Ok(Ok(vec![1, 0, 1, 1, 0, 0, 1, 1, 1, 0])));
        assert_eq!(read(&[0x83, 2], 1, 3, 3, false), Ok(Err(Failure::Refused(Refusal(2)))));
        assert!(matches!(read(&[0x83, 11], 7, 3, 3, false), Ok(Err(Failure::Silent(why))) if why.contains("device 7")));
        for odd in [&[][..], &[3], &[4, 2, 0, 0], &[3, 4, 0, 0], &[3, 2, 0, 0]] {
            assert!(read(odd, 1, 3, 3, false).is_err(), "{odd:?}");
        }
    }

    #[test]
    fn messages_are_cut_where_they_end() {
        let mut heard = vec![0, 7, 0, 0, 0, 3, 1, 0x83];
        assert!(matches!(cut(&mut heard), Ok(None)), "the last byte is missing");
        heard.extend([2, 0, 8]);
        assert!(matches!(cut(&mut heard), Ok(Some((7, answer))) if answer == [0x83, 2]));
        assert_eq!(heard, [0, 8], "the next one has begun");
        assert!(matches!(cut(&mut b"HTTP/1.1 400".to_vec()), Err(LinkError::Strange(_))));
    }
}
