//! The tail becomes blocks: after each full hour, and whenever it is long. What is old is also summed up, so that it can
//! be told in short, and stays when its samples have to go.

use std::sync::Arc;
use std::time::Duration;

use crate::cx::Cx;
use crate::effect::Effect;
use crate::history::History;
use crate::id::Hash;
use crate::keeping::{Block, TailPosition};
use crate::series::{Header, Sealed, Span};
use crate::time::{Mono, Wall};
use crate::work::Work;

impl History {
    /// Makes a block of the tail.
    pub(super) fn seal(&mut self, cx: &mut Cx<'_>) {
        if self.sealing.is_some() || self.sums_up || self.is_behind() {
            self.seal_due = cx.now.mono + self.params.try_again;
            return;
        }
        self.seal_due = Mono::NEVER;
        if let Some(last) = self.tail.back() {
            self.sealing = Some(last.place);
            cx.fx.push(Effect::Compute { work: Work::Seal { pieces: self.tail.iter().cloned().collect() } });
        }
    }

    /// True if others hold more of our chain than we do: then our disk is an older copy, and what is missing is fetched
    /// before the chain goes on.
    fn is_behind(&self) -> bool {
        self.fetching.newest_of(&self.me).is_some_and(|number| number > self.number_of(&self.me))
    }

    /// The payloads of new blocks are made: one, or more if there were readings of several days.
    pub fn on_sealed(&mut self, cx: &mut Cx<'_>, sealed: Vec<Sealed>) {
        let Some(up_to) = self.sealing else { return };
        if sealed.is_empty() {
            self.sealing = None;
        }
        self.append(cx, sealed, up_to);
    }

    /// Has blocks kept as the next ones of our chain. With the last of them, the tail is covered up to this piece.
    fn append(&mut self, cx: &mut Cx<'_>, blocks: Vec<Sealed>, up_to: TailPosition) {
        let head = self.heads.get(&self.me).copied();
        let (mut number, mut parent) = head.map_or((0, Header::no_parent()), |head| (head.number, head.id));
        let count = blocks.len();
        for (place, sealed) in blocks.into_iter().enumerate() {
            number += 1;
            let header = Header {
                node: self.me.node.clone(),
                store: self.me.store,
                number,
                parent,
                kind: sealed.kind,
                from: sealed.from,
                to: sealed.to,
                count: sealed.count,
                len: sealed.payload.len() as u64,
                payload: Hash::of(&sealed.payload),
            };
            parent = header.id();
            let covers = if place + 1 == count { up_to } else { head.map(|head| head.covers).unwrap_or_default() };
            self.keep_block(cx, Arc::new(Block { header, covers, payload: Some(sealed.payload) }));
        }
    }

    /// Asks for what is to be summed up next. Meanwhile the chain has no other new block, for sums cover all before them.
    pub(super) fn sum_up(&mut self, cx: &mut Cx<'_>) {
        if self.sealing.is_none() && !self.sums_up && !self.is_behind() {
            self.sums_up = true;
            cx.fx.push(Effect::SumUp { now: cx.now.wall });
        }
    }

    /// A part of our chain is summed up, or nothing more is to do until the next block.
    pub fn on_summed_up(&mut self, cx: &mut Cx<'_>, sums: Option<Sealed>) {
        match sums {
            Some(sums) => {
                let covers = self.heads.get(&self.me).map(|head| head.covers).unwrap_or_default();
                self.append(cx, vec![sums], covers);
            }
            None => self.sums_up = false,
        }
    }
}

/// How long until the next full hour.
pub(super) fn until_next_hour(now: Wall) -> Duration {
    let hour = Duration::from_secs(3600).as_millis() as u64;
    Duration::from_millis(hour - now.as_millis().saturating_sub(Span::Hour.start(now).as_millis()).min(hour - 1))
}
