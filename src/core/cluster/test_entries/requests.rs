//! The clients that wait for the answers to test entries of this gateway, and the limits on them (E4, E6).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::cluster::test_entries::micros;
use crate::data::hlc::Hlc;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::event::Reply;
use crate::interface::message::test_entry::Arrival;
use sensorctl_values::id::{NodeId, RequestId};
use sensorctl_values::time::Mono;

/// Maximum number of test entries started per second.
const PER_SECOND_MAX: usize = 50;
/// Maximum number of waiting clients.
const OPEN_MAX: usize = 256;
/// Maximum total number of gateways awaited by or reported to these clients.
const GATEWAYS_MAX: usize = 262_144;

#[derive(Default)]
pub(super) struct Requests {
    /// By the stamp of the test entry.
    open: BTreeMap<Hlc, Request>,
    /// When the test entries of the last second were started.
    starts: VecDeque<Mono>,
}

struct Request {
    id: RequestId,
    written: Mono,
    until: Mono,
    awaited: BTreeSet<NodeId>,
    arrivals: BTreeMap<NodeId, Arrival>,
}

impl Requests {
    /// True if there is room for a test entry that waits for this many gateways. It then counts as started.
    pub(super) fn admit(&mut self, now: Mono, awaited: usize) -> bool {
        self.starts.retain(|start| now < *start + Duration::from_secs(1));
        let has_room =
            self.starts.len() < PER_SECOND_MAX && self.open.len() < OPEN_MAX && awaited < self.remaining_capacity();
        self.starts.extend(has_room.then_some(now));
        has_room
    }

    fn remaining_capacity(&self) -> usize {
        GATEWAYS_MAX.saturating_sub(self.open.values().map(|open| open.awaited.len() + open.arrivals.len()).sum())
    }

    pub(super) fn open(&mut self, id: RequestId, stamp: Hlc, (written, until): (Mono, Mono), awaited: Vec<NodeId>) {
        let request = Request { id, written, until, awaited: awaited.into_iter().collect(), arrivals: BTreeMap::new() };
        self.open.insert(stamp, request);
    }

    /// The test entry that was `written` with this stamp has reached these gateways. So have the earlier ones that it
    /// replaced on the way (E4).
    pub(crate) fn on_arrivals(&mut self, cx: &mut Cx<'_>, stamp: Hlc, written: Mono, arrivals: Vec<Arrival>) {
        let mut room = self.remaining_capacity();
        for (own, request) in self.open.range_mut(..=stamp) {
            for arrival in arrivals.iter().filter(|arrival| arrival.previous.is_none_or(|previous| previous < *own)) {
                if request.awaited.remove(&arrival.node) {
                    room += 1;
                }
                if room > 0 && !request.arrivals.contains_key(&arrival.node) {
                    room -= 1;
                    let after_us = arrival.after_us.saturating_add(micros(request.written, written));
                    request.arrivals.insert(arrival.node.clone(), Arrival { after_us, ..arrival.clone() });
                }
            }
        }
        self.answer(cx, |request| request.awaited.is_empty());
    }

    /// Replies to timed-out clients with the arrivals so far.
    pub(super) fn expire(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        self.answer(cx, |request| request.until <= now);
    }

    fn answer(&mut self, cx: &mut Cx<'_>, is_done: impl Fn(&Request) -> bool) {
        for (_, done) in self.open.extract_if(.., |_, request| is_done(request)) {
            let reply = Reply::TestEntryArrivals { arrivals: done.arrivals.into_values().collect() };
            cx.fx.push(Effect::Reply { request: done.id, reply });
        }
    }
}
