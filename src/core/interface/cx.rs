//! The context of a call. Every part of the node gets it as its first argument: time, random numbers, the state of
//! writes and of links, and the list of effects.

use crate::data::congestion::Congestion;
use crate::interface::effect::Effect;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::hard_state::Record;
use crate::interface::message::Message;
use crate::interface::notice::Notice;
use crate::interface::writes::Writes;
use sensorctl_values::id::{LinkId, PersistSeq, RequestId};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Now, Wall};

/// The context of one call.
pub struct Cx<'a> {
    /// The time. The wall clock is the trusted one: the node's own, or its neighbours' if its own is wrong.
    pub now: Now,
    /// This machine's own wall clock, right or wrong. It is sent to peers, and compared with theirs.
    pub raw_wall: Wall,
    /// The only source of random numbers.
    pub rng: &'a mut Rng,
    /// Which of the node's writes are on disk.
    pub writes: &'a mut Writes,
    /// Which links are congested. The node moves its reports here for the call.
    pub congestion: Congestion,
    /// What the driver is to do, in order.
    pub fx: &'a mut Vec<Effect>,
}

impl Cx<'_> {
    /// Sends a message.
    pub fn send(&mut self, link: LinkId, message: impl Into<Message>) {
        self.fx.push(Effect::Send { link, message: message.into(), notify: false });
    }

    /// Sends a message, and asks for `Event::LinkReady` when the network has taken it, so that the next one can be
    /// sent.
    pub(crate) fn send_then_notify(&mut self, link: LinkId, message: impl Into<Message>) {
        self.fx.push(Effect::Send { link, message: message.into(), notify: true });
    }

    /// Writes records to disk, all together or none, after all earlier ones.
    pub fn write(&mut self, records: Vec<Record>) -> PersistSeq {
        // The store confirms most clock watermarks without a flush.
        let needs_flush = records.iter().any(|record| !matches!(record, Record::ClockMark(_)));
        let seq = if needs_flush { self.writes.ask_measured(self.now.mono) } else { self.writes.ask(self.now.mono) };
        self.fx.push(Effect::Persist { seq, records });
        seq
    }

    /// Answers a client.
    pub(crate) fn reply(&mut self, request: RequestId, reply: Reply) {
        self.fx.push(Effect::Reply { request, reply });
    }

    /// Answers a client that its request is refused.
    pub(crate) fn refuse(&mut self, request: RequestId, why: RefusedCommand) {
        self.reply(request, Reply::Refused { why });
    }

    /// Writes something to the log.
    pub(crate) fn notice(&mut self, notice: Notice) {
        self.fx.push(Effect::Notice(notice));
    }

    /// Both clocks of this machine, as its driver read them.
    pub(crate) fn raw_now(&self) -> Now {
        Now { wall: self.raw_wall, ..self.now }
    }
}

#[cfg(test)]
impl<'a> Cx<'a> {
    /// A context with a right clock, for a test that keeps its random numbers or its writes from call to call.
    pub(crate) fn for_test(now: Now, rng: &'a mut Rng, writes: &'a mut Writes, fx: &'a mut Vec<Effect>) -> Self {
        Self { now, raw_wall: now.wall, rng, writes, congestion: Congestion::default(), fx }
    }
}

/// Calls `act` with a context for tests: a right clock, a fixed seed and no earlier writes. Effects are added to `fx`.
#[cfg(test)]
pub(crate) fn with_test_cx<T>(now: Now, fx: &mut Vec<Effect>, act: impl FnOnce(&mut Cx<'_>) -> T) -> T {
    act(&mut Cx::for_test(now, &mut Rng::new(1), &mut Writes::default(), fx))
}
