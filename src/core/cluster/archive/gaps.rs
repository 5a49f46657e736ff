//! Filling gaps: a node that was offline fetches the older part of a ledger, document by document from the newest down.

use std::time::Duration;

use crate::cluster::archive::{Archive, Fact};
use crate::data::ledger::document::{Anchor, Document};
use crate::interface::cx::Cx;
use crate::interface::hard_state::{Position, Record};
use crate::interface::message::content::Content;
use sensorctl_values::id::{GroupId, Hash, Index, NodeId};

/// Minimum age at which a gateway may prune documents.
pub const PRUNED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// A part of a ledger that this node knows to be committed and does not hold.
#[derive(Debug)]
pub(super) struct Gap {
    group: GroupId,
    /// The document to fetch next. Each one names its parent, which is fetched after it.
    next: Position,
    /// The highest position below the gap that is held.
    floor: Option<Position>,
    /// Where to continue if no peer has the next document any more.
    detour: Option<Position>,
}

impl Archive {
    /// Begins to fill the gap below a committed document, if there is one. `below` is the highest position held under
    /// the document.
    pub(crate) fn note_gap(
        &mut self,
        cx: &Cx<'_>,
        group: &GroupId,
        document: &Document,
        below: Option<Position>,
        from: &NodeId,
    ) {
        let Some(index) = document.index_in(group) else { return };
        // Give up gaps in earlier epochs: their documents may no longer exist on any disk.
        for gap in self.gaps.extract_if(.., |gap| gap.group == *group && gap.next.index < index.epoch_start()) {
            self.fetches.remove(&(Content::Document, gap.next.hash));
        }

        if index == index.epoch_start() {
            return;
        }
        let next = Index(index.get() - 1);
        if below.is_some_and(|at| at.index >= next) {
            return;
        }

        let Some(parent) = document.header().parent else { return };
        let next = Position { index: next, hash: parent };
        self.gaps.push(Gap { group: group.clone(), next, floor: below, detour: None });
        self.fetch_next(cx, from);
    }

    /// Begins to fill the gap below a committed position, if there is one. `below` is the highest one held under the
    /// position. The document at the position is fetched too, since it names its parent and may not be in memory.
    pub(crate) fn note_hole(
        &mut self,
        cx: &Cx<'_>,
        group: &GroupId,
        position: Position,
        below: Option<Position>,
        from: &NodeId,
    ) {
        let begins = below.map_or(Index(0), |at| at.index.next()).max(position.index.epoch_start());
        if position.index > begins {
            self.gaps.push(Gap { group: group.clone(), next: position, floor: below, detour: None });
            self.fetch_next(cx, from);
        }
    }

    /// Stops filling the gaps of a ledger. If there were any, returns the highest position that is held below all of them.
    pub(crate) fn drop_gaps(&mut self, group: &GroupId) -> Option<Option<Position>> {
        let dropped: Vec<Gap> = self.gaps.extract_if(.., |gap| gap.group == *group).collect();
        for gap in &dropped {
            self.fetches.remove(&(Content::Document, gap.next.hash));
        }

        dropped.iter().map(|gap| gap.floor).min_by_key(|floor| floor.map(|at| at.index))
    }

    fn fetch_next(&mut self, cx: &Cx<'_>, from: &NodeId) {
        if let Some(hash) = self.gaps.last().map(|gap| gap.next.hash) {
            self.fetch(cx, Content::Document, hash, None, from.clone());
        }
    }

    /// Goes on filling gaps after a document has arrived. Returns what is to be written.
    pub(crate) fn fill_gaps(&mut self, cx: &Cx<'_>, from: &NodeId) -> Vec<Record> {
        let mut records = Vec::new();
        while let Some(gap) = self.gaps.last_mut() {
            let Some(document) = self.cache.document(&gap.next.hash) else { break };
            let header = document.header();
            let index = gap.next.index;
            let below = (index > index.epoch_start()).then(|| Index(index.get() - 1));
            let parent = below.zip(header.parent).map(|(index, hash)| Position { index, hash });
            let anchor = if header.group == gap.group { header.anchor } else { None };
            let anchor = anchor.map(|Anchor { index, hash, .. }| Position { index, hash });

            // Skip documents that we would prune anyway. Peers may have pruned them sooner.
            let age_ms = cx.now.wall.millis_after(header.taken_at.time.wall()).max(0);
            let age = Duration::from_millis(age_ms as u64);
            let shortcut = if age > self.documents_kept { anchor } else { None };
            let next = shortcut.or(parent);
            gap.detour = if age > PRUNED_AFTER { anchor } else { None };

            records.extend(self.cache.write_document(&gap.next.hash));
            records.push(Record::Committed(gap.group.clone(), gap.next));
            self.continue_at(next);
        }
        self.fetch_next(cx, from);
        records
    }

    /// Goes on with this document, or ends the gap if it is held already.
    fn continue_at(&mut self, next: Option<Position>) {
        let Some(gap) = self.gaps.last_mut() else { return };
        match (next, gap.floor) {
            (Some(next), floor) if floor.is_none_or(|floor| floor.index < next.index) => gap.next = next,
            (next, floor) => {
                // The gap is closed, unless the stored part below it belongs to a fork.
                if let Some((next, ours)) = next.zip(floor)
                    && next.index == ours.index
                    && next != ours
                {
                    self.facts.push(Fact::Forked { group: gap.group.clone(), ours, theirs: gap.next });
                }
                self.gaps.pop();
            }
        }
    }

    /// No peer has supplied this document. If it is old, it may have been pruned: continues with the last one that all
    /// nodes retain. Otherwise it may be lost permanently, so the other gaps are filled first.
    pub(super) fn skip_missing(&mut self, cx: &Cx<'_>, hash: Hash, from: &NodeId) {
        let Some(gap) = self.gaps.last_mut().filter(|gap| gap.next.hash == hash) else { return };
        let detour = gap.detour.take();
        if detour.is_some() {
            self.continue_at(detour);
            self.fetch_next(cx, from);
        } else {
            self.gaps.rotate_right(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::cluster::archive::tests::document;
    use crate::data::ledger::document::Header;
    use crate::interface::message::ContentMessage;
    use crate::interface::message::content::CheckpointBody;
    use crate::interface::writes::Writes;
    use sensorctl_values::id::RegionId;
    use sensorctl_values::rng::Rng;
    use sensorctl_values::time::{Mono, Now, Wall};

    const HOUR: u64 = 3600;
    const DAY: u64 = 24 * HOUR;

    /// A ledger with a document an hour.
    fn ledger(hours: u64) -> Vec<Document> {
        let group = GroupId::Region(RegionId::new("eu").unwrap());
        let mut ledger = vec![document(group.clone(), 0, 0, None, BTreeMap::new())];
        for index in 1..hours {
            let last = ledger.last().unwrap();
            let (parent, anchor) = (Some(last.hash()), Some(last.next_anchor(&group, last.header().index)));
            let next = document(group.clone(), index, index * HOUR, None, BTreeMap::new()).header().clone();
            ledger.push(Document::seal(Header { parent, anchor, ..next }));
        }
        ledger
    }

    /// The documents that a gateway fetches if it has the first `held` documents and its peer has `there`. The gateway
    /// itself keeps documents for `kept` days.
    fn fetched(ledger: &[Document], held: u64, kept: u64, there: impl Fn(&Document) -> bool) -> BTreeSet<u64> {
        let mut archive = Archive::recover(&RegionId::new("eu").unwrap(), 9, Vec::new(), Vec::new(), &[])
            .pruned_after(Duration::from_secs(kept * DAY));
        let (peer, newest) = (NodeId::new("b").unwrap(), ledger.last().unwrap());
        let (mut rng, mut writes, mut written) = (Rng::new(1), Writes::default(), BTreeSet::new());
        let mut now = Now { mono: Mono::from_micros(1), wall: newest.header().taken_at.time.wall() };
        let mut begun = false;
        loop {
            let mut fx = Vec::new();
            let cx = &mut Cx::for_test(now, &mut rng, &mut writes, &mut fx);
            if !std::mem::replace(&mut begun, true) {
                let below = Position { index: Index(held - 1), hash: ledger[held as usize - 1].hash() };
                archive.note_gap(cx, &newest.header().group, newest, Some(below), &peer);
            }
            archive.on_deadline(cx, std::slice::from_ref(&peer));
            let asked = archive.take_facts().into_iter().find_map(|fact| match fact {
                Fact::Send { message: ContentMessage::CheckpointFetch(fetch), .. } => Some(fetch.hash),
                _ => None,
            });
            if let Some(hash) = asked
                && let Some(found) = ledger.iter().find(|document| document.hash() == hash && there(document))
            {
                let data = found.bytes().as_bytes().to_vec();
                let total = Some(data.len() as u64);
                let chunk = CheckpointBody { content: Content::Document, hash, offset: 0, total, base: None, data };
                archive.on_message(cx, &peer, ContentMessage::CheckpointBody(chunk), &[]);
                for record in archive.fill_gaps(cx, &peer) {
                    if let Record::Committed(_, position) = record {
                        written.insert(position.index.get());
                    }
                }
            }
            if archive.gaps.is_empty() {
                return written;
            }
            now.mono = now.mono + Duration::from_secs(1);
            now.wall = Wall::from_millis(now.wall.as_millis() + 1000);
        }
    }

    #[test]
    fn a_gateway_that_was_away_for_long_fetches_what_it_would_have_kept() {
        let ledger = ledger(20 * 24);
        // The gateway has a little over two days. Of the later documents it fetches the first of each day, and all of
        // the last week.
        let recent = 20 * 24 - 1 - 7 * 24..20 * 24 - 1;
        let expected: BTreeSet<u64> = (3..13).map(|day| day * 24).chain(recent).collect();
        assert_eq!(fetched(&ledger, 50, 7, |_| true), expected);
        assert_eq!(fetched(&ledger, 470, 7, |_| true), (470..479).collect());
    }

    #[test]
    fn pruned_documents_are_skipped() {
        let ledger = ledger(10 * 24);
        let is_available = |document: &Document| document.is_anchor() || document.header().index > Index(8 * 24 + 5);
        let expected: BTreeSet<u64> = (1..=8).map(|day| day * 24).chain(8 * 24 + 6..10 * 24 - 1).collect();
        assert_eq!(fetched(&ledger, 1, 30, is_available), expected);
    }
}
