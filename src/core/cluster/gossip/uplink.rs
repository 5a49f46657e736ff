//! Links between metered regions (*sites*) and their hubs, at either end (rules M4 and M5 of the protocol page).
//!
//! The two ends share the site's global entries, and the few membership entries of other regions. New ones are batched.
//! Filters find missing entries when a link comes up or the checksums differ.
//!
//! Invariant: a link holds keys and not values, and has one batch on its way to the network at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::gossip::answers::{AnswerTimer, Arrivals};
use crate::data::alarm::receipt::Receipts;
use crate::data::hlc::Hlc;
use crate::data::replica::{Replica, Share};
use crate::data::state::entry::{Key, KeyRef, KeyedEntry};
use crate::data::state::filter::Filter;
use crate::data::system;
use crate::data::system::{TopClaim, policy, suspect_in};
use crate::interface::cx::Cx;
use crate::interface::message::gossip::{Rest, SensorUpdate};
use crate::interface::message::uplink::{BATCH_INTERVAL, UplinkBatch, UplinkDigest, UplinkSync};
use crate::interface::message::{GossipMessage, HistoryMessage, Message, NewsMessage, UplinkMessage};
use sensorctl_values::id::{LinkId, NodeId, RegionId, Term};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// Interval between checksum comparisons.
const DIGEST_INTERVAL: Duration = Duration::from_secs(600);
/// Until this age, a suspicion is sent whatever the peer's filter says. It exceeds the default wait of a site (M7).
const SUSPICION_RESENT_FOR: Duration = Duration::from_secs(60);
/// After a move, the same holds for all entries up to this age. It exceeds the longest wait for an answer (M9).
const RESENT_AFTER_MOVE_FOR: Duration = Duration::from_secs(15);
/// Bytes of entries in a batch before it is deflated, roughly, and of the messages that wait.
const BATCH_BYTES: usize = 256 << 10;
/// Least time between two batches of a prompt uplink, since each one is deflated.
const PROMPT_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of queued messages.
const MESSAGES_MAX: usize = 256;
/// Longest filter, in bytes.
const FILTER_BYTES_MAX: usize = 512 << 10;

/// All uplinks of one node.
#[derive(Debug, Default)]
pub(super) struct Uplinks(VecMap<LinkId, Uplink>);

#[derive(Debug)]
struct Uplink {
    site: RegionId,
    /// True at the site's end.
    is_own: bool,
    /// True if everything is urgent (M8).
    is_prompt: bool,
    /// No batch is sent before this time.
    paused_until: Mono,
    /// Keys that wait, and whether the hub is to confirm them.
    keys: BTreeMap<Key, bool>,
    messages: Vec<Message>,
    /// Bytes of the readings in `messages`.
    bytes: usize,
    due: Mono,
    digest_due: Mono,
    is_sending: bool,
    /// True once a batch has come.
    is_filled: bool,
    /// Gateways that the site suspects or knows to be suspected. A refutation or withdrawal must reach it immediately.
    suspected: BTreeSet<NodeId>,
    /// Term and layout of the newest `@top`.
    top: Option<(Term, u32)>,
    /// Number of regions reported to the site as stale. Their recovery must reach it immediately.
    stale: usize,
    /// True at the site's end, if the hub has another gateway. Otherwise answers are not timed (M9).
    may_move: bool,
    /// True if this uplink replaces one that gave no answer, until the peer's first filter has come.
    has_moved: bool,
    timer: AnswerTimer,
    arrivals: Arrivals,
}

/// The regions for which an entry of `@told` has receipts. These regions wait for the receipts before they send their
/// next notifications.
fn regions_with_receipts(replica: &Replica, key: &Key) -> BTreeSet<RegionId> {
    let marks: Receipts = replica.held(key).and_then(|entry| entry.value.read().ok()).unwrap_or_default();
    marks.marks.into_iter().chain(marks.unconfirmed).filter_map(|mark| mark.region).collect()
}

/// The key of the suspect's `@node`, if `key` is that of a suspicion which this entry already refutes.
fn refutation_of(replica: &Replica, key: &Key) -> Option<Key> {
    let node = Key::new(suspect_in(&key.channel)?, system::node_channel());
    let suspicion: system::Suspicion = replica.get(key)?.value.read().ok()?;
    (suspicion.of != Hlc::ZERO && suspicion.of < replica.get(&node)?.stamp).then_some(node)
}

fn count_stale(claim: &TopClaim) -> usize {
    claim.outline.as_ref().map_or(0, |outline| outline.stale.len())
}

fn region_of<'a>(replica: &'a Replica, node: &NodeId) -> Option<&'a RegionId> {
    Some(&replica.member(node)?.region)
}

/// The entries that a site and its hub share, with their fingerprints.
fn shared<'a>(replica: &'a Replica, site: &RegionId) -> impl Iterator<Item = (u64, KeyRef<'a>)> {
    let members: VecSet<&NodeId> =
        replica.members().filter(|(_, info)| info.region == *site).map(|(node, _)| node).collect();
    let global = replica.fingerprints(Share::Global).map(|(fingerprint, key, _)| (fingerprint, key));
    global.filter(move |(_, key)| policy(key.channel).reaches_sites || members.contains(key.origin))
}

fn digest(replica: &Replica, site: &RegionId) -> (u64, u64) {
    shared(replica, site).fold((0, 0), |(count, sum), (fingerprint, _)| (count + 1, sum.wrapping_add(fingerprint)))
}

/// Merges `message` into one that is `waiting`, if both are region reports or both are tails. Returns true if it has.
fn merge_into(waiting: &mut Message, message: &mut Message) -> bool {
    match (waiting, message) {
        (Message::News(NewsMessage::RegionNews(old)), Message::News(NewsMessage::RegionNews(new))) => {
            std::mem::swap(old, new);
            true
        }
        (Message::History(HistoryMessage::HistoryTail(old)), Message::History(HistoryMessage::HistoryTail(new))) => {
            old.segments.append(&mut new.segments);
            old.segments.sort_by_key(|segment| segment.position);
            old.segments.dedup_by_key(|segment| segment.position);
            true
        }
        _ => false,
    }
}

impl Uplinks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, link: LinkId) -> bool {
        self.0.contains_key(&link)
    }

    /// True for an uplink that collects entries for a while.
    pub(super) fn is_batching(&self, link: LinkId) -> bool {
        self.0.get(&link).is_some_and(|uplink| !uplink.is_prompt)
    }

    /// True once a batch has come on an uplink. A site's first one has its `@uplink`.
    pub(super) fn has_had_batch(&self, link: LinkId) -> bool {
        self.0.get(&link).is_some_and(|uplink| uplink.is_filled)
    }

    pub(super) fn has_batching_sites(&self) -> bool {
        self.0.values().any(|uplink| !uplink.is_own && !uplink.is_prompt)
    }

    /// The link of our own region, if it ends here.
    pub(super) fn own(&self) -> Option<LinkId> {
        self.0.iter().find(|(_, uplink)| uplink.is_own).map(|(link, _)| *link)
    }

    /// The newest link of a site, if one ends here.
    pub(super) fn of(&self, site: &RegionId) -> Option<LinkId> {
        self.0.iter().filter(|(_, uplink)| uplink.site == *site).map(|(link, _)| *link).max()
    }

    /// True once the hub has sent what this site lacked.
    pub(crate) fn is_filled(&self) -> bool {
        self.0.values().any(|uplink| uplink.is_own && uplink.is_filled)
    }

    pub(super) fn open(&mut self, now: Mono, link: LinkId, site: RegionId, is_own: bool, is_prompt: bool) {
        let uplink = Uplink {
            site,
            is_own,
            is_prompt,
            paused_until: Mono::ZERO,
            keys: BTreeMap::new(),
            messages: Vec::new(),
            bytes: 0,
            due: Mono::NEVER,
            digest_due: Mono::ZERO,
            is_sending: false,
            is_filled: false,
            suspected: BTreeSet::new(),
            top: None,
            stale: 0,
            may_move: false,
            has_moved: false,
            timer: AnswerTimer::new(now, is_prompt),
            arrivals: Arrivals::default(),
        };
        self.0.insert(link, uplink);
    }

    /// Our own `link` replaces the `former` one, which gave no answer.
    pub(super) fn succeed(&mut self, link: LinkId, former: LinkId) {
        if let Some(former) = self.0.remove(&former)
            && let Some(uplink) = self.0.get_mut(&link)
        {
            uplink.timer.succeed(&former.timer);
            uplink.has_moved = true;
        }
    }

    /// Sets whether our own link could end at another gateway.
    pub(super) fn set_may_move(&mut self, may_move: bool) {
        for uplink in self.0.values_mut().filter(|uplink| uplink.is_own) {
            uplink.may_move = may_move;
        }
    }

    pub(super) fn on_heard(&mut self, now: Mono, link: LinkId) {
        if let Some(uplink) = self.0.get_mut(&link) {
            uplink.timer.on_heard(now);
        }
    }

    /// Returns our own link once, when an answer has become overdue on it.
    pub(super) fn take_unanswered(&mut self, now: Mono) -> Option<LinkId> {
        self.0.iter_mut().find_map(|(link, uplink)| uplink.timer.take_overdue(now).then_some(*link))
    }

    /// Part of a long frame has come. Returns true if it is time to tell the site. The hub needs no such report.
    pub(super) fn on_receiving(&mut self, now: Mono, link: LinkId) -> bool {
        self.0.get_mut(&link).is_some_and(|uplink| !uplink.is_own && uplink.arrivals.on_receiving(now))
    }

    pub(super) fn close(&mut self, link: LinkId) {
        self.0.remove(&link);
    }

    /// Asks the peer for the entries that we lack. With `both`, the peer then asks for those that it lacks.
    pub(super) fn ask(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, both: bool) {
        let Some(uplink) = self.0.get(&link) else { return };
        let stored: Vec<u64> = shared(replica, &uplink.site).map(|(fingerprint, _)| fingerprint).collect();
        let salt = cx.rng.bits() >> 12;
        let filter = Filter::of(stored.len(), FILTER_BYTES_MAX, salt, stored.into_iter()).into_bytes();
        cx.send(
            link,
            UplinkMessage::UplinkSync(UplinkSync { held: Some(Rest { filter, salt, both }), prompt: uplink.is_prompt }),
        );
    }

    /// Sends what the peer's filter lacks.
    pub(super) fn answer(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, theirs: Rest) {
        let Some(uplink) = self.0.get_mut(&link) else { return };
        let filter = Filter::from_bytes(theirs.filter, theirs.salt);
        let has_moved = std::mem::take(&mut uplink.has_moved);
        for (fingerprint, key) in shared(replica, &uplink.site) {
            let suspect = suspect_in(key.channel);
            // A false positive of the filter must not hide a suspicion, its withdrawal or its refutation, nor what the
            // site has sent to a gateway that hangs.
            let is_younger_than =
                |age: Duration| replica.held(&key.to_key()).is_some_and(|entry| cx.now.wall < entry.stamp.wall() + age);
            let is_resent = (suspect.is_some() && is_younger_than(SUSPICION_RESENT_FOR))
                || (has_moved && is_younger_than(RESENT_AFTER_MOVE_FOR));
            if is_resent || !filter.holds(fingerprint) {
                uplink.keys.entry(key.to_key()).or_default();
                if let Some(refutation) = refutation_of(replica, &key.to_key()) {
                    uplink.keys.entry(refutation).or_default();
                }
            } else if !uplink.is_own {
                uplink.suspected.extend(suspect);
            }
        }

        uplink.due = Mono::ZERO;
        if theirs.both && !uplink.is_own {
            // A filter has 0.3% false positives, so checksums are compared soon after the first one.
            let is_first = uplink.digest_due == Mono::ZERO;
            uplink.digest_due = cx.now.mono + if is_first { BATCH_INTERVAL / 2 } else { DIGEST_INTERVAL };
            self.ask(cx, replica, link, false);
        }
    }

    /// The hub has flushed its queue, and sends a digest of what the site should have.
    pub(crate) fn on_digest(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, theirs: (u64, u64)) {
        let Some(uplink) = self.0.get(&link).filter(|uplink| uplink.is_own) else { return };
        if digest(replica, &uplink.site) != theirs {
            self.ask(cx, replica, link, true);
        }
    }

    /// A batch has come. With `poll`, ours is due.
    pub(crate) fn on_batch(&mut self, now: Mono, link: LinkId, batch: &UplinkBatch) {
        let Some(uplink) = self.0.get_mut(&link) else { return };
        uplink.is_filled = true;

        if uplink.is_own {
            uplink.timer.on_echo(now, batch.echo);
        } else if uplink.arrivals.on_batch(now, batch.poll, batch.echo) {
            uplink.due = Mono::ZERO;
        }
    }

    /// Notes a new global entry for the links that carry it. `is_near` if its origin is of our region.
    #[inline(never)]
    pub(super) fn offer(&mut self, replica: &Replica, key: &Key, is_near: bool, from: Option<LinkId>, confirm: bool) {
        // A hub sends a site only the few system channels that it needs, since the site pays for every byte.
        if !policy(&key.channel).reaches_sites && !self.0.values().next().is_some_and(|first| first.is_own) {
            return;
        }

        let name = key.channel.as_str();
        let suspect = suspect_in(&key.channel);
        let home = suspect.as_ref().and_then(|suspect| region_of(replica, suspect));
        if let Some(source) = from.and_then(|link| self.0.get_mut(&link)).filter(|source| !source.is_own) {
            source.suspected.extend(suspect.clone());
            // A false positive of the site's filter may have kept the refutation from it.
            if let Some(refutation) = refutation_of(replica, key) {
                source.keys.entry(refutation).or_default();
                source.due = Mono::ZERO;
            }
        }

        let claim = if name == system::TOP {
            replica.held(key).and_then(|top| top.value.read::<TopClaim>().ok())
        } else {
            None
        };
        let notified = if name == system::RECEIPTS { regions_with_receipts(replica, key) } else { BTreeSet::new() };
        let stale = claim.as_ref().map_or(0, count_stale);
        let top = claim.map(|claim| (claim.term, claim.outline.map_or(0, |outline| outline.layout)));

        for (link, uplink) in &mut self.0 {
            // A site sends its hub only the entries of its own region.
            if Some(*link) == from || (uplink.is_own && !is_near) {
                continue;
            }

            // Most entries wait for the next batch. The hub sends at once only what the site must act on: alarm
            // messages and their receipts, a change at the top, a suspicion of the site, which it must refute in time,
            // and the end of a suspicion, without which it would declare a living gateway dead (M5).
            let is_urgent = match name {
                _ if uplink.is_own => confirm || !policy(&key.channel).may_wait,
                system::DELEGATIONS => true,
                system::RECEIPTS => notified.contains(&uplink.site),
                system::TOP => std::mem::replace(&mut uplink.top, top) != top || stale < uplink.stale,
                system::NODE => uplink.suspected.remove(&key.origin),
                _ if suspect.as_ref().is_some_and(|suspect| uplink.suspected.contains(suspect)) => true,
                _ => home == Some(&uplink.site),
            };

            *uplink.keys.entry(key.clone()).or_default() |= confirm && uplink.is_own;
            if is_urgent || uplink.is_prompt {
                uplink.due = Mono::ZERO;
            }
        }
    }

    /// Queues a message for the next batch. A region report replaces older ones, and segments of one tail share a
    /// message.
    pub(super) fn queue(&mut self, link: LinkId, mut message: Message) {
        let Some(uplink) = self.0.get_mut(&link) else { return };
        if let Message::History(HistoryMessage::HistoryTail(tail)) = &message {
            uplink.bytes += tail.segments.iter().map(|segment| segment.samples.len()).sum::<usize>();
        }

        let is_merged = uplink.messages.iter_mut().any(|waiting| merge_into(waiting, &mut message));
        if !is_merged && uplink.messages.len() < MESSAGES_MAX {
            uplink.messages.push(message);
        }

        if uplink.bytes > 4 * BATCH_BYTES {
            // The link is stalled. The hub will request the segments that it lacks.
            uplink.messages.retain(|message| !matches!(message, Message::History(_)));
            uplink.bytes = 0;
        } else if uplink.bytes > BATCH_BYTES || uplink.is_prompt {
            uplink.due = Mono::ZERO;
        }
    }

    pub(crate) fn flush_soon(&mut self, link: LinkId) {
        if let Some(uplink) = self.0.get_mut(&link) {
            uplink.due = Mono::ZERO;
        }
    }

    /// Makes the next batch to each site due at once.
    pub(super) fn flush_to_sites_soon(&mut self) {
        for uplink in self.0.values_mut().filter(|uplink| !uplink.is_own) {
            uplink.due = Mono::ZERO;
        }
    }

    /// Makes the suspicions of a gateway urgent for all sites: those that wait, and those to come until it refutes them.
    pub(super) fn hasten_suspicions_of(&mut self, suspect: &NodeId) {
        let channel = system::suspect_channel(suspect);
        for uplink in self.0.values_mut().filter(|uplink| !uplink.is_own) {
            uplink.suspected.insert(suspect.clone());
            if uplink.keys.keys().any(|key| key.channel == channel) {
                uplink.due = Mono::ZERO;
            }
        }
    }

    /// The network has taken the last batch.
    pub(crate) fn on_ready(&mut self, link: LinkId) {
        if let Some(uplink) = self.0.get_mut(&link) {
            uplink.is_sending = false;
        }
    }

    pub(super) fn deadline(&self) -> Mono {
        self.0.values().map(|uplink| uplink.batch_due().min(uplink.timer.overdue_at())).fold(Mono::NEVER, Mono::min)
    }

    /// Sends the batches that are due.
    pub(super) fn flush(&mut self, cx: &mut Cx<'_>, replica: &Replica) {
        let now = cx.now.mono;
        for (link, uplink) in self.0.iter_mut().filter(|(_, uplink)| uplink.batch_due() <= now) {
            let entries = uplink.take_entries(replica);
            let polls = uplink.decide_poll(now, !entries.is_empty());
            let update = (!entries.is_empty()).then(|| GossipMessage::SensorUpdate(SensorUpdate { entries }).into());
            let mut messages: Vec<Message> = update.into_iter().chain(uplink.messages.drain(..)).collect();

            let is_drained = uplink.keys.is_empty();
            // While keys still wait, the sums would differ and cause a needless exchange of filters.
            if is_drained && !uplink.is_own && uplink.digest_due <= now {
                uplink.digest_due = now + DIGEST_INTERVAL;
                let entries = Some(digest(replica, &uplink.site));
                messages.push(UplinkMessage::UplinkDigest(UplinkDigest { entries, history: None }).into());
            }
            if is_drained {
                // The site sets the pace. The hub waits for its poll, or for something urgent.
                uplink.due = if uplink.is_own { now + BATCH_INTERVAL } else { Mono::NEVER };
            }

            uplink.bytes = 0;
            uplink.is_sending = true;
            if uplink.is_prompt {
                uplink.paused_until = now + PROMPT_PAUSE;
            }

            let mut batch = UplinkBatch::of(&messages, polls);
            batch.echo = if uplink.is_own {
                uplink.timer.on_sent(now, batch.data.len(), polls && uplink.may_move)
            } else {
                uplink.arrivals.on_answered()
            };
            cx.send_then_notify(*link, UplinkMessage::UplinkBatch(batch));
        }
    }
}

impl Uplink {
    fn batch_due(&self) -> Mono {
        let poll_due = if self.may_move { self.timer.poll_due() } else { Mono::NEVER };
        if self.is_sending { Mono::NEVER } else { self.due.min(poll_due).max(self.paused_until) }
    }

    /// Whether the batch whose entries were just taken asks for an answer. Starts the timer if that answer is timed (M9).
    fn decide_poll(&mut self, now: Mono, has_entries: bool) -> bool {
        if self.is_prompt {
            return self.may_move && self.timer.on_prompt_batch(now, has_entries);
        }

        let is_timed = self.may_move && self.due == Mono::ZERO;
        if is_timed {
            self.timer.on_poll(now);
        }
        is_timed || (self.is_own && self.keys.is_empty())
    }

    /// Takes the newest global entries of the keys that wait, as many as a batch holds.
    fn take_entries(&mut self, replica: &Replica) -> Vec<KeyedEntry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some((key, confirm)) = self.keys.pop_first()
        {
            if !self.is_own {
                self.suspected.extend(suspect_in(&key.channel));
            }
            for entry in replica.shared_entries(&key, Share::Global) {
                if key.channel.as_str() == system::TOP {
                    self.stale = entry.value.read().as_ref().map_or(0, count_stale);
                }
                // 64 bytes for field names, quotes and the stamp.
                bytes += 64 + key.origin.as_str().len() + key.channel.as_str().len() + entry.value.as_str().len();
                entries.push(KeyedEntry { confirm, ..KeyedEntry::new(&key, entry) });
            }
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::state::entry::{Entry, Scope, Value};

    #[test]
    fn a_site_whose_suspicion_is_outdated_gets_the_refutation_at_once() {
        let [reporter, suspect] = ["shop-1", "gw-2"].map(|name| NodeId::new(name).unwrap());
        let description = Key::new(suspect.clone(), system::node_channel());
        let suspicion = Key::new(reporter, system::suspect_channel(&suspect));
        for (of, is_outdated) in [(10, true), (20, false)] {
            let mut replica = Replica::new(Duration::MAX, Duration::MAX, 64);
            let entry = |value, stamp| Entry { value, stamp: Hlc::from_bits(stamp), scope: Scope::Global };
            replica.insert_own(description.clone(), entry(Value::of(&"described"), 20));
            let value = Value::of(&system::Suspicion { of: Hlc::from_bits(of), refused: false });
            replica.insert_own(suspicion.clone(), entry(value, 30));
            let mut uplinks = Uplinks::default();
            uplinks.open(Mono::ZERO, LinkId(1), RegionId::new("shop").unwrap(), false, false);
            uplinks.offer(&replica, &suspicion, false, Some(LinkId(1)), false);
            let uplink = uplinks.0.get(&LinkId(1)).unwrap();
            assert_eq!(uplink.keys.contains_key(&description) && uplink.due == Mono::ZERO, is_outdated);
        }
    }
}
