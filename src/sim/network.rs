//! The simulated network: connections between gateways. They behave as TCP does. While a connection works, messages
//! arrive in order and none is lost. When a host dies, a path works in one direction only or a connection is reset,
//! messages may be lost, and one end may not learn of it.
//!
//! A blocked path holds messages back until it reopens or one end gives up. In addition, consensus messages may be
//! lost, duplicated and reordered. TCP does not do that, but consensus must not depend on it.

use std::collections::{BTreeMap, VecDeque};

use crate::flight::Flight;
use crate::queue::{Queue, SimEvent};
use crate::scenario::Distance;
use sensorctl_core::data::congestion::REPORT_INTERVAL;
use sensorctl_core::interface::message::Message;
use sensorctl_values::id::LinkId;
use sensorctl_values::rng::Rng;

/// Time after which a system gives up a connection on which nothing is acknowledged, in microseconds: the default of
/// Linux (`tcp_retries2`).
const TCP_GIVES_UP_US: u64 = 924_600_000;

/// Maximum messages in flight in one direction before the sender must wait.
const WINDOW: usize = 64;
/// Bytes that a socket takes before a sender on a slow link must wait.
const SEND_BUFFER_BYTES: u64 = 128 * 1024;
/// Bytes of a frame's length and of the headers of its first packet.
const FRAME_OVERHEAD_BYTES: u64 = 70;

/// One end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct End {
    /// Number of the gateway at this end.
    pub member: usize,
    /// Incarnation of the process that opened the connection.
    pub incarnation: u32,
    /// Number of the connection at this gateway.
    pub link: LinkId,
    /// True while the gateway considers the connection open.
    pub up: bool,
    /// The gateway has closed the connection, and has not been told yet that this is done.
    closing: bool,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Direction {
    flights: VecDeque<(u64, Flight)>,
    last_due: u64,
    /// On a slow link: when the last byte that was sent leaves.
    busy_until: u64,
    /// True if the next delivery is in the event queue.
    scheduled: bool,
    /// True if everything that is sent is lost.
    void: bool,
    stalled_until: u64,
    /// True if the sender waits until it may send more.
    owes_ready: bool,
    ready_due: u64,
    /// Number of messages delivered so far.
    moved: u64,
    watched: bool,
}

/// A connection. Side 0 has opened it.
#[derive(Debug)]
struct Conn {
    ends: [End; 2],
    directions: [Direction; 2],
}

/// What arrives at the end of a connection.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// A message for this gateway.
    Message { member: usize, link: LinkId, message: Box<Message> },
    /// The other side has closed.
    Closed,
    /// Nothing has arrived yet.
    Nothing,
}

/// Per-message fault probabilities. All but the last apply only to consensus messages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mangling {
    /// The message is lost.
    pub loss: f64,
    /// The message arrives twice.
    pub duplicate: f64,
    /// Later messages overtake it.
    pub reorder: f64,
    /// TCP must send the message again. This can happen to any message.
    pub retransmit: f64,
}

/// Counts of the per-message faults.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mangled {
    /// Messages lost.
    pub lost: u64,
    /// Messages duplicated.
    pub doubled: u64,
    /// Messages reordered.
    pub overtaken: u64,
    /// Messages sent again by TCP.
    pub again: u64,
}

#[derive(Debug)]
pub(crate) struct Network {
    rng: Rng,
    conns: Vec<Conn>,
    /// For each member, its links: connection and side.
    links: Vec<BTreeMap<LinkId, (usize, usize)>>,
    /// For each blocked path, as (from, to), the number of faults that block it.
    blocked: BTreeMap<(usize, usize), u32>,
    /// For each member, the number of its region, and the distance between gateways of that region.
    locations: Vec<(usize, Distance)>,
    /// For each member, a factor for all latencies.
    slowness: Vec<u64>,
    /// The members whose links have a limited bandwidth, each with that bandwidth in kbit/s.
    slow_members: BTreeMap<usize, u64>,
    /// Bytes that were sent to those members.
    pub(crate) bytes_to_slow_member: u64,
    /// Shortest and longest one-way latency between regions, in microseconds.
    pub wan_us: (u64, u64),
    /// The current fault probabilities.
    pub mangling: Mangling,
    pub mangled: Mangled,
}

impl Network {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            conns: Vec::new(),
            links: Vec::new(),
            blocked: BTreeMap::new(),
            locations: Vec::new(),
            slowness: Vec::new(),
            slow_members: BTreeMap::new(),
            bytes_to_slow_member: 0,
            wan_us: (15_000, 55_000),
            mangling: Mangling::default(),
            mangled: Mangled::default(),
        }
    }

    /// Adds a member of a region. `near` is its distance to the other gateways of the region; the distance to all
    /// others is that of a WAN.
    pub(crate) fn add(&mut self, region: usize, near: Distance) {
        self.links.push(BTreeMap::new());
        self.slowness.push(1);
        self.locations.push((region, near));
    }

    /// True if nothing gets from `from` to `to`.
    pub(crate) fn is_blocked(&self, from: usize, to: usize) -> bool {
        !self.blocked.is_empty() && self.blocked.contains_key(&(from, to))
    }

    /// All blocked paths, in order.
    pub(crate) fn blocked(&self) -> Vec<(usize, usize)> {
        self.blocked.keys().copied().collect()
    }

    /// A fault begins to block this path.
    pub(crate) fn block(&mut self, from: usize, to: usize) {
        *self.blocked.entry((from, to)).or_default() += 1;
    }

    /// A fault ends that blocked this path. The path opens if no other fault blocks it.
    pub(crate) fn unblock(&mut self, queue: &mut Queue, from: usize, to: usize) {
        let left = self.blocked.get(&(from, to)).copied().unwrap_or(0).saturating_sub(1);
        match left {
            0 => {
                self.blocked.remove(&(from, to));
                self.release(queue, Some((from, to)));
            }
            left => {
                self.blocked.insert((from, to), left);
            }
        }
    }

    fn distance(&self, from: usize, to: usize) -> Distance {
        let (region, near) = self.locations[from];
        let (other, _) = self.locations[to];
        if region == other { near } else { Distance::Wan }
    }

    /// Multiplies all latencies of a member by this factor.
    pub(crate) fn slow_down(&mut self, member: usize, factor: u64) {
        self.slowness[member] = factor;
    }

    /// Limits each direction of each of a member's connections to this bandwidth.
    pub(crate) fn limit_bandwidth(&mut self, member: usize, kbit: u64) {
        self.slow_members.insert(member, kbit);
    }

    pub(crate) fn lift_bandwidth_limit(&mut self) {
        self.slow_members.clear();
    }

    /// Queues a message for the bandwidth of its connection. Returns the time until its last byte has left, and until the
    /// socket takes more, in microseconds.
    fn transmit(&mut self, queue: &mut Queue, conn: usize, side: usize, message: &Message, latency: u64) -> (u64, u64) {
        let (from, to) = self.pair(conn, side);
        let Some(&kbit) = [from, to].iter().filter_map(|end| self.slow_members.get(end)).min() else { return (0, 0) };
        let time_for = |bytes: u64| bytes * 8_000 / kbit;

        let mut frame = Vec::new();
        message.encode(&mut frame);
        let bytes = frame.len() as u64 + FRAME_OVERHEAD_BYTES;
        if self.slow_members.contains_key(&to) {
            self.bytes_to_slow_member += bytes;
        }

        let direction = &mut self.conns[conn].directions[side];
        let begins = direction.busy_until.max(queue.now());
        direction.busy_until = begins + time_for(bytes);

        let interval = REPORT_INTERVAL.as_micros() as usize;
        for at in (begins..direction.busy_until).step_by(interval).skip(1) {
            queue.at(at + latency, SimEvent::Progress { conn, side });
        }

        let wait = direction.busy_until - queue.now();
        (wait, wait.saturating_sub(time_for(SEND_BUFFER_BYTES)))
    }

    /// The receiver of the bytes of a long message. `None` if nothing arrives at the moment.
    pub(crate) fn receiving(&self, now: u64, conn: usize, side: usize) -> Option<(usize, LinkId)> {
        let direction = &self.conns[conn].directions[side];
        if direction.flights.is_empty() || direction.stalled_until > now {
            return None;
        }
        self.stray(conn, side)
    }

    /// Draws the latency of one message, in microseconds.
    pub(crate) fn latency(&mut self, from: usize, to: usize) -> u64 {
        let (base, tail) = match self.distance(from, to) {
            Distance::Host => (20, 60),
            Distance::Lan => (120, 300),
            // Each pair of gateways has its own fixed part, so that not all of them are equally far apart.
            Distance::Wan => {
                let (least, most) = self.wan_us;
                (least + (most - least) / 10 * ((from * 7 + to * 7) % 11) as u64, 4_000)
            }
        };
        // The random part is exponential: mostly short and rarely long, as in real queues.
        let jitter = -(1.0 - self.rng.unit()).ln() * tail as f64;
        (base + jitter as u64) * self.slowness[from].max(self.slowness[to])
    }

    /// Opens a connection and returns its number. Side 0 knows of it at once, side 1 when it accepts.
    pub(crate) fn connect(
        &mut self,
        queue: &mut Queue,
        dialer: (usize, u32, LinkId),
        other: (usize, u32, LinkId),
    ) -> usize {
        let conn = self.conns.len();
        let ends = [(dialer, true), (other, false)].map(|((member, incarnation, link), up)| End {
            member,
            incarnation,
            link,
            up,
            closing: false,
        });
        self.conns.push(Conn { ends, directions: Default::default() });
        self.links[dialer.0].insert(dialer.2, (conn, 0));

        let accepted = queue.now() + self.latency(dialer.0, other.0);
        self.conns[conn].directions[0].last_due = accepted;
        queue.at(accepted, SimEvent::Accept { conn });
        conn
    }

    /// Side 1 accepts the connection. Returns the number of the link at that gateway.
    pub(crate) fn accept(&mut self, conn: usize) -> LinkId {
        let end = &mut self.conns[conn].ends[1];
        end.up = true;
        self.links[end.member].insert(end.link, (conn, 1));
        end.link
    }

    /// The links of a gateway.
    pub(crate) fn links_of(&self, member: usize) -> Vec<LinkId> {
        self.links[member].keys().copied().collect()
    }

    /// The member at the other end of a link.
    pub(crate) fn peer(&self, member: usize, link: LinkId) -> Option<usize> {
        self.links[member].get(&link).map(|(conn, side)| self.conns[*conn].ends[1 - side].member)
    }

    pub(crate) fn end(&self, conn: usize, side: usize) -> &End {
        &self.conns[conn].ends[side]
    }

    /// Sends a message over a link.
    pub(crate) fn send(&mut self, queue: &mut Queue, member: usize, link: LinkId, message: Message, notify: bool) {
        let Some(&(conn, side)) = self.links[member].get(&link) else { return };
        let to = self.conns[conn].ends[1 - side].member;
        let now = queue.now();
        let latency = self.latency(member, to) + self.retransmission();
        let (until_sent, until_ready) = self.transmit(queue, conn, side, &message, latency);
        let latency = latency + until_sent;
        let mangle = self.mangle(&message);

        let direction = &mut self.conns[conn].directions[side];
        if notify {
            let full = direction.flights.len() > WINDOW || direction.stalled_until > now;
            direction.owes_ready = full;
            if !full {
                direction.ready_due = now + until_ready + 10;
                queue.at(direction.ready_due, SimEvent::Ready { conn, side });
            }
        }
        if direction.void {
            return;
        }

        match mangle {
            Mangle::Lose => return,
            Mangle::Delay(extra) => {
                let message = Box::new(message);
                return queue.at(now + latency + extra, SimEvent::Stray { conn, side, message });
            }
            Mangle::Double(extra) => {
                let message = Box::new(message.clone());
                queue.at(now + latency + extra, SimEvent::Stray { conn, side, message });
            }
            Mangle::Not => {}
        }
        self.enqueue(queue, conn, side, latency, message.into());
    }

    /// Delivers the first message in one direction if it is due, and schedules the next delivery.
    pub(crate) fn deliver(&mut self, queue: &mut Queue, conn: usize, side: usize) -> Arrival {
        let now = queue.now();
        let (from, to) = self.pair(conn, side);
        let blocked = self.is_blocked(from, to);
        let stalled = self.conns[conn].directions[side].stalled_until;
        let direction = &mut self.conns[conn].directions[side];
        direction.scheduled = false;

        let Some(&(due, _)) = direction.flights.front() else { return Arrival::Nothing };
        if blocked {
            self.watch(queue, conn, side);
            return Arrival::Nothing;
        }
        if due.max(stalled) > now {
            direction.scheduled = true;
            queue.at(due.max(stalled), SimEvent::Deliver { conn, side });
            return Arrival::Nothing;
        }

        let (_, flight) = direction.flights.pop_front().expect("checked above");
        direction.moved += 1;
        if let Some(&(due, _)) = direction.flights.front() {
            direction.scheduled = true;
            queue.at(due, SimEvent::Deliver { conn, side });
        }
        if direction.owes_ready && direction.flights.len() <= WINDOW / 2 {
            direction.owes_ready = false;
            direction.ready_due = now + 10;
            queue.at(direction.ready_due, SimEvent::Ready { conn, side });
        }

        let end = &self.conns[conn].ends[1 - side];
        match flight.land() {
            None => Arrival::Closed,
            Some(message) if end.up && !end.closing => Arrival::Message { member: end.member, link: end.link, message },
            Some(_) => {
                // The receiver has closed this end: its host answers with a reset.
                self.conns[conn].directions[side].flights.clear();
                queue.after(200, SimEvent::Down { conn, side });
                Arrival::Nothing
            }
        }
    }

    /// The receiver of an out-of-order message. `None` if the connection or the path does not work any more.
    pub(crate) fn stray(&self, conn: usize, side: usize) -> Option<(usize, LinkId)> {
        let (from, to) = self.pair(conn, side);
        let [sender, receiver] = [&self.conns[conn].ends[side], &self.conns[conn].ends[1 - side]];
        (sender.up && receiver.up && !receiver.closing && !self.is_blocked(from, to))
            .then_some((receiver.member, receiver.link))
    }

    /// Closes one end of a connection. Returns that end, or `None` if it was closed already.
    pub(crate) fn down(&mut self, conn: usize, side: usize) -> Option<End> {
        let end = &mut self.conns[conn].ends[side];
        if !std::mem::replace(&mut end.up, false) {
            return None;
        }
        self.links[end.member].remove(&end.link);
        // After a normal close, everything that was sent before still arrives.
        if !end.closing {
            self.conns[conn].directions[side].flights.clear();
        }
        Some(self.conns[conn].ends[side].clone())
    }

    /// The end that may send more now. `None` if it has sent something since, or is closed.
    pub(crate) fn ready(&self, queue: &Queue, conn: usize, side: usize) -> Option<&End> {
        let end = &self.conns[conn].ends[side];
        (end.up && self.conns[conn].directions[side].ready_due <= queue.now()).then_some(end)
    }

    /// A gateway closes its end. Everything that it has sent before still arrives.
    pub(crate) fn hang_up(&mut self, queue: &mut Queue, member: usize, link: LinkId) {
        let Some(&(conn, side)) = self.links[member].get(&link) else { return };
        let to = self.conns[conn].ends[1 - side].member;
        let latency = self.latency(member, to);
        self.enqueue(queue, conn, side, latency, Flight::END);
        self.links[member].remove(&link);
        self.conns[conn].ends[side].closing = true;
        queue.after(10, SimEvent::Down { conn, side });
    }

    /// A process has died. With `fin` its host closes all connections; without, the other ends learn nothing.
    pub(crate) fn process_died(&mut self, queue: &mut Queue, member: usize, fin: bool) {
        for (_, (conn, side)) in std::mem::take(&mut self.links[member]) {
            let to = self.conns[conn].ends[1 - side].member;
            self.conns[conn].ends[side].up = false;
            if fin {
                let latency = self.latency(member, to);
                self.enqueue(queue, conn, side, latency, Flight::END);
            } else {
                self.conns[conn].directions[side].flights.clear();
            }
        }
    }

    /// Resets a random connection. Returns false if there is none.
    pub(crate) fn reset_one(&mut self, queue: &mut Queue, rng: &mut Rng) -> bool {
        let Some((conn, _)) = self.random_end(rng) else { return false };
        for (side, direction) in self.conns[conn].directions.iter_mut().enumerate() {
            direction.flights.clear();
            queue.after(rng.below(5_000) as u64, SimEvent::Down { conn, side });
        }
        true
    }

    /// Closes one end of a random connection without notifying the other end. Returns false if there is no connection.
    pub(crate) fn half_open_one(&mut self, queue: &mut Queue, rng: &mut Rng) -> bool {
        let Some((conn, side)) = self.random_end(rng) else { return false };
        queue.after(0, SimEvent::Down { conn, side });
        for direction in &mut self.conns[conn].directions {
            direction.flights.clear();
            direction.void = true;
        }
        // The other end learns of it after a quarter of an hour, when its system gives the connection up.
        queue.after(TCP_GIVES_UP_US, SimEvent::Down { conn, side: 1 - side });
        true
    }

    /// A gateway that keeps a link open although the other end is closed. Returns both gateways, the one with the open
    /// end first.
    pub(crate) fn half_open(&self) -> Option<(usize, usize)> {
        let mut ends = self.links.iter().flat_map(BTreeMap::values).copied();
        let (conn, side) = ends.find(|(conn, side)| {
            let Conn { ends, directions } = &self.conns[*conn];
            directions.iter().all(|direction| direction.void) && !ends[1 - side].up
        })?;
        Some(self.pair(conn, side))
    }

    /// Stops the deliveries in a random direction for a while. Returns false if there is no connection.
    pub(crate) fn stall_one(&mut self, queue: &Queue, rng: &mut Rng, span: u64) -> bool {
        let Some((conn, side)) = self.random_end(rng) else { return false };
        self.conns[conn].directions[side].stalled_until = queue.now() + span;
        true
    }

    /// True if an end gives the connection up: its path is blocked, and nothing was delivered since `moved` messages.
    pub(crate) fn gave_up(&mut self, conn: usize, side: usize, moved: u64) -> bool {
        let (from, to) = self.pair(conn, side);
        let blocked = self.is_blocked(from, to);
        let direction = &mut self.conns[conn].directions[side];
        direction.watched = false;
        blocked && direction.moved == moved && !direction.flights.is_empty()
    }

    /// Heals all connection faults. Messages that were held back arrive.
    pub(crate) fn calm(&mut self, queue: &mut Queue) {
        self.mangling = Mangling::default();
        for direction in self.conns.iter_mut().flat_map(|conn| &mut conn.directions) {
            direction.stalled_until = 0;
        }
        self.release(queue, None);
    }

    /// Number of messages in flight, including those that are held back.
    #[cfg(test)]
    fn in_flight(&self) -> usize {
        self.conns.iter().flat_map(|conn| &conn.directions).map(|direction| direction.flights.len()).sum()
    }

    fn pair(&self, conn: usize, side: usize) -> (usize, usize) {
        (self.conns[conn].ends[side].member, self.conns[conn].ends[1 - side].member)
    }

    fn enqueue(&mut self, queue: &mut Queue, conn: usize, side: usize, latency: u64, flight: Flight) {
        let direction = &mut self.conns[conn].directions[side];
        if direction.void {
            return;
        }
        direction.last_due = direction.last_due.max(queue.now() + latency);
        direction.flights.push_back((direction.last_due, flight));
        if !direction.scheduled {
            direction.scheduled = true;
            queue.at(direction.last_due, SimEvent::Deliver { conn, side });
        }
    }

    /// Schedules the moment at which an end gives up, if its path is still blocked then.
    fn watch(&mut self, queue: &mut Queue, conn: usize, side: usize) {
        let timeout = 3_000_000 + self.rng.below(17_000_000) as u64;
        let direction = &mut self.conns[conn].directions[side];
        if !std::mem::replace(&mut direction.watched, true) {
            queue.after(timeout, SimEvent::TcpTimeout { conn, side, moved: direction.moved });
        }
    }

    /// Lets messages that were held back arrive, when TCP tries to send them again.
    fn release(&mut self, queue: &mut Queue, path: Option<(usize, usize)>) {
        for (conn, both) in self.conns.iter_mut().enumerate() {
            for side in 0..2 {
                let pair = (both.ends[side].member, both.ends[1 - side].member);
                let direction = &mut both.directions[side];
                if path.is_none_or(|path| path == pair) && !direction.flights.is_empty() && !direction.scheduled {
                    direction.scheduled = true;
                    queue.after(self.rng.below(200_000) as u64, SimEvent::Deliver { conn, side });
                }
            }
        }
    }

    fn random_end(&self, rng: &mut Rng) -> Option<(usize, usize)> {
        let ends: usize = self.links.iter().map(BTreeMap::len).sum();
        if ends == 0 {
            return None;
        }
        self.links.iter().flat_map(BTreeMap::values).nth(rng.below(ends)).copied()
    }

    /// Time that is added when TCP sends a message again. The timeout doubles with each further loss.
    fn retransmission(&mut self) -> u64 {
        let p = self.mangling.retransmit;
        let mut wait = 0;
        let mut timeout = 200_000;
        while p > 0.0 && timeout < 10_000_000 && self.rng.chance(p) {
            self.mangled.again += 1;
            wait += timeout;
            timeout *= 2;
        }
        wait
    }

    fn mangle(&mut self, message: &Message) -> Mangle {
        let Mangling { loss, duplicate, reorder, .. } = self.mangling;
        if loss + duplicate + reorder == 0.0 || !is_agreement(message) {
            return Mangle::Not;
        }
        let draw = self.rng.unit();
        let extra = self.rng.below(300_000) as u64;
        if draw < loss {
            self.mangled.lost += 1;
            Mangle::Lose
        } else if draw < loss + duplicate {
            self.mangled.doubled += 1;
            Mangle::Double(extra)
        } else if draw < loss + duplicate + reorder {
            self.mangled.overtaken += 1;
            Mangle::Delay(extra)
        } else {
            Mangle::Not
        }
    }
}

enum Mangle {
    Not,
    Lose,
    Double(u64),
    Delay(u64),
}

/// True for consensus messages. The other protocols may rely on TCP.
fn is_agreement(message: &Message) -> bool {
    matches!(message, Message::Agreement(_) | Message::Relay(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::interface::message::SessionMessage;
    use sensorctl_core::interface::message::session::Keepalive;

    fn pair() -> (Network, Queue, usize) {
        let mut net = Network::new(Rng::new(1));
        net.add(0, Distance::Lan);
        net.add(0, Distance::Lan);
        let mut queue = Queue::default();
        let conn = net.connect(&mut queue, (0, 1, LinkId(1)), (1, 1, LinkId(9)));
        (net, queue, conn)
    }

    /// Runs until no event is left. Returns the number of messages that arrived, and of ends that were closed.
    fn run(net: &mut Network, queue: &mut Queue) -> (usize, usize) {
        let (mut arrived, mut closed) = (0, 0);
        while let Some(event) = queue.pop() {
            match event {
                SimEvent::Accept { conn } => assert_eq!(net.accept(conn), LinkId(9)),
                SimEvent::Deliver { conn, side } => match net.deliver(queue, conn, side) {
                    Arrival::Message { .. } => arrived += 1,
                    Arrival::Closed => closed += usize::from(net.down(conn, 1 - side).is_some()),
                    Arrival::Nothing => {}
                },
                SimEvent::Down { conn, side } => closed += usize::from(net.down(conn, side).is_some()),
                SimEvent::TcpTimeout { conn, side, moved } if net.gave_up(conn, side, moved) => {
                    closed += usize::from(net.down(conn, side).is_some());
                }
                _ => {}
            }
        }
        (arrived, closed)
    }

    fn say(net: &mut Network, queue: &mut Queue) {
        net.send(queue, 0, LinkId(1), Message::Session(SessionMessage::Keepalive(Keepalive::default())), true);
    }

    #[test]
    fn messages_sent_before_a_close_arrive_before_it() {
        let (mut net, mut queue, _) = pair();
        say(&mut net, &mut queue);
        say(&mut net, &mut queue);
        net.hang_up(&mut queue, 0, LinkId(1));
        let (arrived, closed) = run(&mut net, &mut queue);
        assert_eq!((arrived, closed), (2, 2), "each end is told once");
    }

    #[test]
    fn a_blocked_path_holds_back_and_opens_again() {
        let (mut net, mut queue, _) = pair();
        net.block(0, 1);
        say(&mut net, &mut queue);
        for _ in 0..3 {
            if let Some(SimEvent::Deliver { conn, side }) = queue.pop() {
                assert!(matches!(net.deliver(&mut queue, conn, side), Arrival::Nothing));
            }
        }
        assert_eq!(net.in_flight(), 1);
        net.accept(0);
        net.unblock(&mut queue, 0, 1);
        assert_eq!(run(&mut net, &mut queue).0, 1);
    }

    #[test]
    fn an_end_gives_up_on_a_path_that_stays_blocked() {
        let (mut net, mut queue, _) = pair();
        net.block(0, 1);
        say(&mut net, &mut queue);
        assert_eq!(run(&mut net, &mut queue), (0, 1));
    }

    #[test]
    fn a_host_without_the_process_answers_with_a_reset() {
        let (mut net, mut queue, conn) = pair();
        net.accept(conn);
        net.process_died(&mut queue, 1, false);
        say(&mut net, &mut queue);
        while !matches!(queue.pop().expect("the accept is in the queue"), SimEvent::Accept { .. }) {}
        assert_eq!(run(&mut net, &mut queue), (0, 1));
    }
}
