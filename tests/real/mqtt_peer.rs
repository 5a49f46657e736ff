//! The other end of a gateway's MQTT connection: a device, a bridge, or a broker with Mosquitto's limits.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::harness::{Cluster, TIMEOUT};

pub(crate) const CONNECT: u8 = 0x10;
pub(crate) const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const DUP: u8 = 0x08;
pub(crate) const PUBACK: u8 = 0x40;
pub(crate) const PUBREC: u8 = 0x50;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
pub(crate) const PINGREQ: u8 = 0xC0;
pub(crate) const PINGRESP: u8 = 0xD0;
/// Mosquitto's default for the messages that wait behind the open ones. It drops further ones.
const QUEUE_MAX: usize = 1000;

/// A connection, for packets of up to 127 bytes.
pub(crate) struct Mqtt(TcpStream);

impl Mqtt {
    fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(stream)
    }

    /// Connects to a listener as a device.
    pub(crate) fn connect(c: &Cluster, addr: &str) -> Self {
        Self::connect_with(c, addr, b"\0\x04MQTT\x04\x02\0\0\0\x01d")
    }

    /// Connects to a listener as a broker, which sets the high bit of the protocol level.
    pub(crate) fn bridge(c: &Cluster, addr: &str) -> Self {
        Self::connect_with(c, addr, b"\0\x04MQTT\x84\x00\0\0\0\x01b")
    }

    fn connect_with(c: &Cluster, addr: &str, connect: &[u8]) -> Self {
        let mut client = Self::new(c.until("the listener is open", || TcpStream::connect(addr).ok()));
        client.send(CONNECT, connect);
        assert_eq!(client.next().0, CONNACK);
        client
    }

    /// Lets a gateway in, as a broker that has kept its session.
    pub(crate) fn resume(server: &TcpListener) -> Self {
        let mut broker = Self::new(server.accept().unwrap().0);
        assert_eq!(broker.next().0, CONNECT);
        broker.send(CONNACK, &[1, 0]);
        broker
    }

    pub(crate) fn send(&mut self, head: u8, body: &[u8]) {
        self.try_send(head, body).unwrap();
    }

    fn try_send(&mut self, head: u8, body: &[u8]) -> io::Result<()> {
        assert!(body.len() < 128);
        self.0.write_all(&[&[head, body.len() as u8], body].concat())
    }

    pub(crate) fn publish(&mut self, qos: u8, id: u16, topic: &str, payload: &Value) {
        self.send(PUBLISH | qos << 1, &publication(id, topic, payload));
    }

    pub(crate) fn next(&mut self) -> (u8, Vec<u8>) {
        self.try_next().unwrap()
    }

    fn try_next(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut head = [0; 2];
        self.0.read_exact(&mut head)?;
        assert!(head[1] < 128);
        let mut body = vec![0; head[1].into()];
        self.0.read_exact(&mut body)?;
        Ok((head[0], body))
    }

    /// Publishes the messages from 1 to `count` with QoS 1, and at most `window` of them open. Returns once `until` are
    /// acknowledged, which has to be in order.
    pub(crate) fn hand_over(&mut self, (count, window, until): (u16, u16, u16), payload: impl Fn(u16) -> Value) {
        for id in 1..=window {
            self.publish(1, id, "store", &payload(id));
        }
        for id in 1..=until {
            let (_, acknowledged) = std::iter::repeat_with(|| self.next()).find(|(head, _)| *head == PUBACK).unwrap();
            assert_eq!(acknowledged, id.to_be_bytes());
            if id + window <= count {
                self.publish(1, id + window, "store", &payload(id + window));
            }
        }
    }
}

fn publication(id: u16, topic: &str, payload: &Value) -> Vec<u8> {
    let (length, payload) = ((topic.len() as u16).to_be_bytes(), payload.to_string());
    [&length, topic.as_bytes(), &id.to_be_bytes(), payload.as_bytes()].concat()
}

/// A broker with one topic and one subscriber, whose session it keeps.
#[derive(Clone)]
pub(crate) struct Broker {
    pub addr: String,
    pub topic: String,
    session: Arc<Mutex<Session>>,
}

#[derive(Default)]
struct Session {
    /// The most messages that are open at once.
    window: usize,
    link: Option<Mqtt>,
    /// The packets that are not acknowledged, the oldest first. The first `open` of them are sent.
    unacknowledged: VecDeque<(u16, Vec<u8>)>,
    open: usize,
    published: u16,
    dropped: usize,
}

impl Broker {
    pub(crate) fn start(window: usize) -> Self {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let session = Arc::new(Mutex::new(Session { window, ..Session::default() }));
        let broker =
            Self { addr: server.local_addr().unwrap().to_string(), topic: format!("window-{window}"), session };

        let session = broker.session.clone();
        std::thread::spawn(move || {
            for (number, stream) in server.incoming().enumerate() {
                // The gateway may end at any time.
                let _ = serve(&session, Mqtt::new(stream.unwrap()), number > 0);
                session.lock().unwrap().link = None;
            }
        });
        broker
    }

    pub(crate) fn publish(&self, payload: &Value) {
        let mut session = self.session.lock().unwrap();
        session.published += 1;
        if session.unacknowledged.len() >= session.window + QUEUE_MAX {
            session.dropped += 1;
            return;
        }
        let id = session.published;
        session.unacknowledged.push_back((id, publication(id, &self.topic, payload)));
        session.fill_window(0);
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.session.lock().unwrap().link.is_some()
    }

    pub(crate) fn published(&self) -> usize {
        self.session.lock().unwrap().published.into()
    }

    pub(crate) fn unacknowledged(&self) -> usize {
        self.session.lock().unwrap().unacknowledged.len()
    }

    pub(crate) fn dropped(&self) -> usize {
        self.session.lock().unwrap().dropped
    }
}

impl Session {
    /// Sends messages, of which the first `repeated` were sent before.
    fn fill_window(&mut self, repeated: usize) {
        let Some(link) = &mut self.link else { return };
        while self.open < self.window
            && let Some((_, packet)) = self.unacknowledged.get(self.open)
        {
            let flags = if self.open < repeated { DUP | 2 } else { 2 };
            // The reader notices a broken connection.
            let _ = link.try_send(PUBLISH | flags, packet);
            self.open += 1;
        }
    }
}

fn serve(session: &Mutex<Session>, mut link: Mqtt, is_resumed: bool) -> io::Result<()> {
    loop {
        let (head, body) = link.try_next()?;
        let mut session = session.lock().unwrap();
        let mut repeated = 0;
        match head {
            CONNECT => {
                link.try_send(CONNACK, &[is_resumed.into(), 0])?;
                session.link = Some(Mqtt(link.0.try_clone()?));
                repeated = std::mem::take(&mut session.open);
            }
            SUBSCRIBE => link.try_send(SUBACK, &[body[0], body[1], 1])?,
            PINGREQ => link.try_send(PINGRESP, &[])?,
            PUBACK => {
                let (oldest, _) = session.unacknowledged.pop_front().unwrap();
                assert_eq!(body, oldest.to_be_bytes(), "acknowledgements keep their order");
                session.open -= 1;
            }
            _ => {}
        }
        session.fill_window(repeated);
    }
}
