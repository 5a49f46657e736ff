//! Queries between gateways over the links, and their oracle (Q1 to Q4).

use crate::cluster::state::Cluster;
use crate::oracles::OracleResult;
use crate::queue::SimEvent;
use sensorctl_core::cluster::queries::PART_BYTES_MAX;
use sensorctl_core::data::roster::Role;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::message::QueryMessage;
use sensorctl_core::interface::message::query::{Ask, Outcome, Part, Query, QueryAnswer};
use sensorctl_core::interface::view::Liveness;
use sensorctl_values::vec_map::VecSet;

/// Fraction of readings that trigger a query.
const SHARE: f64 = 0.3;

impl Cluster {
    /// Occasionally makes a gateway query a random other one.
    pub(super) fn maybe_query(&mut self, m: usize) {
        if self.plan.scenario.queries && self.rng.chance(SHARE) {
            let to = self.rng.below(self.members.len());
            let role = [Role::Read, Role::Write, Role::Admin][self.rng.below(3)];
            self.query(m, to, role);
        }
    }

    /// Returns the id of the query.
    pub(super) fn query(&mut self, m: usize, to: usize, role: Role) -> u64 {
        let id = self.queries.sent.len() as u64;
        self.queries.sent.push((m, to, role));
        let ask = Ask::Start { method: "GET".to_owned(), path: "/v1/node".to_owned(), body: Vec::new() };
        let query =
            Query { id, to: self.members[to].params.node.clone(), route: Vec::new(), avoid: Vec::new(), role, ask };
        self.queue.after(0, SimEvent::Query { member: m, message: Box::new(QueryMessage::Query(query)) });
        id
    }

    /// Fails unless a query has got its answer.
    pub(super) fn check_answered(&self, id: u64) -> OracleResult {
        let why = match self.queries.outcomes.get(&id) {
            Some(Ok(())) => return Ok(()),
            Some(Err(why)) => why,
            None => "no answer",
        };
        let (from, to, _) = self.queries.sent[id as usize];
        Err(format!("{} cannot ask {}: {why}", self.members[from].id, self.members[to].id))
    }

    /// Hands the driver's query or answer to its node.
    pub(super) fn send_query(&mut self, m: usize, message: Box<QueryMessage>) {
        self.step(m, Event::Query { message });
    }

    /// Checks a message that has reached a gateway's driver, and answers queries.
    pub(super) fn on_query(&mut self, m: usize, message: QueryMessage) {
        let me = self.members[m].params.node.clone();
        let verdict = match message {
            QueryMessage::Query(query) => {
                let (_, to, role) = self.queries.sent[query.id as usize];
                let bytes = if query.id.is_multiple_of(16) { PART_BYTES_MAX } else { 100 };
                let outcome = Outcome::Part(Part { status: 200, data: vec![0; bytes], ..Part::default() });
                let answer = QueryAnswer { id: query.id, by: me.clone(), route: query.route, outcome };
                self.queue
                    .after(0, SimEvent::Query { member: m, message: Box::new(QueryMessage::QueryAnswer(answer)) });

                let is_right = self.members[to].params.node == me && query.role <= role;
                is_right.then_some(()).ok_or_else(|| format!("{me} got query {} for another gateway or role", query.id))
            }
            QueryMessage::QueryAnswer(answer) => {
                let (from, to, _) = self.queries.sent[answer.id as usize];
                let recipient = &self.members[to].params.node;
                let outcome = match &answer.outcome {
                    Outcome::Failed(why) => Err(why.clone()),
                    Outcome::Part(_) if answer.is_interruption(recipient) => Err("a link has broken".to_owned()),
                    Outcome::Part(_) => Ok(()),
                };
                let is_right = self.members[from].params.node == me && (answer.by == *recipient || outcome.is_err());
                self.queries.outcomes.entry(answer.id).or_insert(outcome);
                is_right
                    .then_some(())
                    .ok_or_else(|| format!("{me} got a wrong answer of {} to query {}", answer.by, answer.id))
            }
        };
        self.check("queries", verdict);
    }

    /// After healing, every gateway must get a response from each one that it considers alive. Sends the missing
    /// queries.
    pub(super) fn unanswered_queries(&mut self) -> Option<(&'static str, String)> {
        if !self.plan.scenario.queries {
            return None;
        }

        let healed_from = *self.queries.healed_from.get_or_insert(self.queries.sent.len() as u64);
        let pair_of = |id: u64| (self.queries.sent[id as usize].0, self.queries.sent[id as usize].1);
        let mut outcomes = self.queries.outcomes.range(healed_from..);
        let answered: VecSet<_> =
            outcomes.clone().filter(|(_, outcome)| outcome.is_ok()).map(|(id, _)| pair_of(*id)).collect();

        let mut missing = Vec::new();
        for (from, asker) in self.members.iter().enumerate() {
            let Some(node) = &asker.node else { continue };
            for (to, target) in self.members.iter().enumerate() {
                let is_alive = target.node.is_some() && node.liveness_of(&target.id) == Some(Liveness::Alive);
                if is_alive && !answered.contains(&(from, to)) {
                    missing.push((from, to));
                }
            }
        }

        let first = *missing.first()?;
        let failed = outcomes.rfind(|(id, _)| pair_of(**id) == first).map(|(id, _)| *id);
        let asked: Vec<u64> = missing.into_iter().map(|(from, to)| self.query(from, to, Role::Read)).collect();
        Some(("queries", self.check_answered(failed.unwrap_or(asked[0])).err()?))
    }
}
