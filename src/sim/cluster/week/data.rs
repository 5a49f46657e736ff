//! Checks the guarantees about history queries, outputs and keys.

use std::collections::BTreeSet;

use super::{HOUR, MINUTE, SETTLED_AFTER};
use crate::clock::{EPOCH_MS, truth};
use crate::cluster::inject::pairs;
use crate::cluster::state::Cluster;
use crate::oracles::OracleResult;
use crate::oracles::history::Times;
use sensorctl_core::data::roster::Role;
use sensorctl_core::history::History;
use sensorctl_core::interface::message::Message;
use sensorctl_core::services::coverage::{Coverage, Inquiry, Source, sources};
use sensorctl_values::id::{GroupId, Index, LinkId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// Time between history queries. It is long, since each query reads whole histories.
const QUERY_INTERVAL: u64 = 3 * HOUR;
/// Readings newer than this may not be replicated yet: they wait for the next round, or were lost in a crash.
const COPIED_WITHIN: u64 = 7 * MINUTE;
/// A running gateway seals a reading into a block within this time: an hour, and the delay of its timer.
const SEALED_WITHIN: u64 = 70 * MINUTE;

/// A hub sends a site's reading on within this time, if all is well. With the site's blocks it would take up to an hour.
const SENT_ON_WITHIN: u64 = 30 * MINUTE;

impl Cluster {
    /// Queries a random gateway for its region's history, until now or until a day ago.
    pub(super) fn check_answers(&mut self) {
        let now = self.queue.now();
        if !now.is_multiple_of(QUERY_INTERVAL) {
            return;
        }
        let askers: Vec<usize> = (0..self.members.len()).filter(|m| self.reaches(*m, *m)).collect();
        if let Some(m) = self.rng_for(0).pick(&askers).copied() {
            let until = if now.is_multiple_of(2 * QUERY_INTERVAL) { now } else { now.saturating_sub(24 * HOUR) };
            self.check("complete answers", self.check_answer(m, truth(until)));
        }
    }

    /// Fails if an answer lacks an acknowledged reading, unless it says that its gateway has not been heard since a
    /// time before that reading's measurement or arrival.
    fn check_answer(&self, m: usize, until: Wall) -> OracleResult {
        let Some(node) = &self.members[m].node else { return Ok(()) };
        let sources = sources(node, &Pattern::parse("**").expect("a valid pattern"));
        let own = self.stored_by(m);

        for origin in self.region_of(m).into_iter().filter(|origin| !self.week.removed.contains_key(origin)) {
            let member = &self.members[origin];
            // A gateway that saw the origin stop cannot know that it has restarted behind a partition.
            if member.node.is_some() && !self.reaches(m, origin) && self.week.announced.contains(&origin) {
                continue;
            }

            let source = sources.iter().find(|source| source.origin == member.id);
            let (requested, missing_since) =
                source.map_or((BTreeSet::from([m]), None), |source| self.inquire(m, origin, source, until));
            let others: Vec<Times> =
                requested.iter().filter(|other| **other != m).map(|other| self.stored_by(*other)).collect();
            let answer: Vec<&Times> = others.iter().chain(requested.contains(&m).then_some(&own)).collect();

            let last_run = if member.node.is_some() { self.queue.now() } else { member.died };
            let arrived_before =
                missing_since.map_or(u64::MAX, |since| since.as_millis().saturating_sub(EPOCH_MS) * 1000);
            let measured_before = missing_since.map_or(until, |since| since.min(until));
            let mut due =
                self.oracles.history.acknowledged_before(&member.id, arrived_before.min(last_run - COPIED_WITHIN));
            let lacking = due
                .find(|reading| reading.1 < measured_before && !answer.iter().any(|stored| stored.contains(*reading)));
            if let Some(((_, channel), time)) = lacking {
                return Err(format!(
                    "{} lacks {}/{channel} of {time} in an answer that misses it since {missing_since:?}",
                    node.params().node,
                    member.id
                ));
            }
        }
        Ok(())
    }

    /// Runs a history query for `origin`. Returns the gateways whose copies were used, and the time since which the
    /// answer says that readings may be missing.
    pub(in crate::cluster) fn inquire(
        &self,
        m: usize,
        origin: usize,
        source: &Source,
        until: Wall,
    ) -> (BTreeSet<usize>, Option<Wall>) {
        let mut inquiry = Inquiry::new(source, &self.members[m].id, Wall::default()..until, false);
        let mut requested = BTreeSet::new();
        while let Some((name, _)) = inquiry.next_request() {
            let Some(other) = self.member_by_name(name).filter(|other| self.reaches(m, *other)) else { continue };
            let history = self.members[other].node.as_ref().and_then(|node| node.history());
            inquiry.on_watermarks(&history.map(History::watermarks).unwrap_or_default());
            inquiry.on_answer(
                name,
                history.and_then(|history| history.sync_times().get(&source.origin).copied()),
                true,
            );
            requested.insert(other);
        }
        if !inquiry.is_copy_superseded() {
            requested.insert(m);
        }

        let is_refusing =
            source.info.is_some() && self.members[origin].node.is_none() && !self.net.is_blocked(m, origin);
        let missing_since = match inquiry.coverage() {
            Coverage::Complete => None,
            Coverage::MissingIfRunning(_) if is_refusing => None,
            Coverage::MissingSince(time) | Coverage::MissingIfRunning(time) => Some(time),
        };
        (requested, missing_since)
    }

    /// Checks that the last query across regions was answered, and makes the next one between two gateways that reach
    /// the hub.
    pub(super) fn query_another_region(&mut self) {
        if let Some((asked, id)) = self.week.queried.take()
            && self.week.changed < asked
        {
            self.check("queries", self.check_answered(id));
        }

        let count = self.members.len();
        let hub = self.region_of(0);
        let reaches_hub = |m: usize| hub.iter().any(|gateway| self.reaches(m, *gateway));
        let is_hub_connected = pairs(hub.len(), |a, b| self.net.is_blocked(hub[a], hub[b])).is_empty();
        let possible = pairs(count, |a, b| !self.region_of(a).contains(&b) && reaches_hub(a) && reaches_hub(b));
        if let Some(&(from, to)) = self.rng_for(0).pick(&possible)
            && is_hub_connected
            && self.reaches(from, to)
        {
            self.week.queried = Some((self.queue.now(), self.query(from, to, Role::Read)));
        }
    }

    /// Fails if the hub's output lacks a reading that a site with a copy at the hub has taken since the last fault.
    pub(super) fn check_hub_output(&self) -> OracleResult {
        let now = self.queue.now();
        let hub = self.region_of(0);
        let is_working = hub.iter().all(|m| self.reaches(*m, 0) && !self.target.is_down(*m, now));
        if !is_working || now < self.target.hub_backlog_at + SENT_ON_WITHIN {
            return Ok(());
        }

        let history = &self.oracles.history;
        for m in (0..self.members.len()).filter(|m| self.has_copy_at_hub(*m) && self.reaches(*m, 0)) {
            let mut due = history.acknowledged_before(&self.members[m].id, now - SENT_ON_WITHIN);
            let lacking = due.find(|reading| {
                history.given_at(reading) > self.week.changed && !self.target.from_hub.contains(*reading)
            });
            if let Some(((site, channel), time)) = lacking {
                return Err(format!("the hub has not sent {site}/{channel} of {time} to its database"));
            }
        }
        Ok(())
    }

    /// Checks that nothing is sent to a removed gateway once its removal has had time to spread.
    pub(in crate::cluster) fn check_recipient(&mut self, m: usize, link: LinkId, message: &Message) {
        if !self.week.removed.is_empty()
            && let Some(peer) = self.net.peer(m, link)
            && self.expelled.contains(&peer)
            && self.week.removed.get(&peer).is_some_and(|at| at + SETTLED_AFTER < self.queue.now())
        {
            let [from, to] = [m, peer].map(|m| &self.members[m].id);
            self.check("removed keys", Err(format!("{from} sends {} to {to}, which was removed", message.type_name())));
        }
    }

    /// Whether a fault excuses a duplicate of data that the database first received at time `first`.
    pub(in crate::cluster) fn may_repeat(&self, first: u64) -> bool {
        !self.plan.scenario.week || first < self.week.disturbed + SETTLED_AFTER
    }

    /// Whether a reading may be in two chains: its gateway was killed before it had sealed it, so a replica may have
    /// adopted it.
    pub(in crate::cluster) fn may_be_adopted(&self, reading: &(sensorctl_series::Source, Wall)) -> bool {
        let killed = self.week.killed.get(&self.by_name[&reading.0.0]).into_iter().flatten();
        let given = self.oracles.history.given_at(reading);
        killed.into_iter().any(|at| (given..given + SEALED_WITHIN).contains(at))
    }

    /// The final checks, after hours without faults.
    pub(super) fn check_end(&mut self) {
        let violation = self
            .history_violation()
            .or_else(|| Some(("access", self.unlike_rosters()?)))
            .or_else(|| Some(("estimates", self.groups().iter().find_map(|group| self.undelivered_estimate(group))?)));
        if let Some((oracle, why)) = violation {
            self.check(oracle, Err(why));
        }
    }

    /// A checkpoint of a region's last epoch that the database lacks. The newest may be on its way.
    fn undelivered_estimate(&self, group: &GroupId) -> Option<String> {
        let GroupId::Region(region) = group else { return None };
        let newest = self.newest_index(group)?;
        let mut due = (newest.epoch_start().get() + 1..newest.get().saturating_sub(2)).map(Index);
        let lacking = due.find(|index| !self.target.estimates.contains_key(&(region.clone(), *index)))?;
        Some(format!("the database lacks checkpoint {lacking} of {region}, whose newest is {newest}"))
    }
}
