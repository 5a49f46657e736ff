//! Connections between gateways: dialing, accepting, sending and receiving.

use crate::cluster::state::Cluster;
use crate::network::Arrival;
use crate::oracles::Actor;
use crate::queue::SimEvent;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::message::Message;
use sensorctl_values::id::LinkId;

impl Cluster {
    pub(super) fn dial(&mut self, m: usize, addr: Addr) {
        let incarnation = self.members[m].incarnation;
        let now = self.queue.now();
        let Some(to) = self.by_addr.get(&addr).copied() else {
            return self.queue.after(300, SimEvent::DialFailed { member: m, incarnation, addr, refused: true });
        };

        if self.net.is_blocked(m, to) || self.net.is_blocked(to, m) || self.members[to].dials_fail_until > now {
            let timeout = 1_000_000 + self.rng.below(2_000_000) as u64;
            return self.queue.after(timeout, SimEvent::DialFailed { member: m, incarnation, addr, refused: false });
        }

        let round_trip = self.net.latency(m, to) + self.net.latency(to, m);
        if self.is_refusing(to) {
            return self.queue.after(round_trip, SimEvent::DialFailed { member: m, incarnation, addr, refused: true });
        }
        self.queue.after(round_trip, SimEvent::Connect { from: m, incarnation, to });
    }

    /// True if no process listens on the port of this gateway.
    fn is_refusing(&self, m: usize) -> bool {
        self.members[m].node.is_none() && self.members[m].lingers_until <= self.queue.now()
    }

    pub(super) fn on_connect(&mut self, from: usize, incarnation: u32, to: usize) {
        if self.members[from].incarnation != incarnation || self.members[from].node.is_none() {
            return;
        }
        let addr = self.members[to].addr.clone();
        let refused = self.is_refusing(to);
        if refused || self.net.is_blocked(from, to) || self.net.is_blocked(to, from) {
            return self.step(from, Event::DialFailed { addr, refused });
        }

        let [dialer, other] = [from, to].map(|m| (m, self.members[m].incarnation, self.next_link(m)));
        let conn = self.net.connect(&mut self.queue, dialer, other);
        let member = &self.members[from];
        let proves_key = member.node.as_ref().is_some_and(|node| node.roster().dials_with_key(&member.key));
        if proves_key {
            self.proving.insert(conn);
        }
        let key = proves_key.then_some(self.members[to].key);
        self.step(from, Event::LinkUp { link: dialer.2, dialed: Some(addr), key });
    }

    pub(super) fn on_accept(&mut self, conn: usize) {
        let member = self.net.end(conn, 1).member;
        let incarnation = self.net.end(conn, 1).incarnation;
        if self.members[member].node.is_none() || self.members[member].incarnation != incarnation {
            return self.queue.after(100, SimEvent::Down { conn, side: 0 });
        }
        let link = self.net.accept(conn);
        let dialer = self.net.end(conn, 0).member;
        let key = self.proving.remove(&conn).then_some(self.members[dialer].key);
        self.step(member, Event::LinkUp { link, dialed: None, key });
    }

    fn next_link(&mut self, m: usize) -> LinkId {
        self.members[m].next_link += 1;
        LinkId(self.members[m].next_link)
    }

    pub(super) fn on_deliver(&mut self, conn: usize, side: usize) {
        match self.net.deliver(&mut self.queue, conn, side) {
            Arrival::Message { member, link, message } => self.step(member, Event::Received { link, message }),
            Arrival::Closed => {
                if let Some(end) = self.net.down(conn, 1 - side) {
                    self.step(end.member, Event::LinkDown { link: end.link });
                }
            }
            Arrival::Nothing => {}
        }
    }

    pub(super) fn send(&mut self, m: usize, link: LinkId, message: Message, notify: bool) {
        if self.strangers.contains(&(m, link)) {
            let violation = Err(format!("{} sends {} to a non-member", self.members[m].id, message.type_name()));
            return self.check("access", violation);
        }

        self.check_recipient(m, link, &message);
        let member = &self.members[m];
        let actor = Actor { voter: &member.voter, store: member.disk.store() };
        let answer = self.oracles.sent(actor, &message);
        self.end_on(answer);

        if self.is_counting() {
            self.frame.clear();
            message.encode(&mut self.frame);
            self.oracles.spread.sent(&message, self.frame.len() + 4);
            if let Some(to) = self.net.peer(m, link) {
                self.oracles.spread.traffic.add(self.members[m].party(), self.members[to].party(), self.frame.len());
            }
        }

        let message = if self.plan.codec { self.codec_round_trip(message) } else { message };
        self.net.send(&mut self.queue, m, link, message, notify);
    }

    /// Encodes a message, decodes it again, and checks that it is still the same.
    fn codec_round_trip(&mut self, message: Message) -> Message {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        match Message::decode(&bytes) {
            Ok(back) if back == message => back,
            other => {
                let changed = Err(format!("{message:?} is decoded as {other:?}"));
                self.check("codec", changed);
                message
            }
        }
    }
}
