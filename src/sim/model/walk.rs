//! The search: goes depth first through all states within the limits, visits each state once, and checks the rules
//! after every step.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::model::member::{Claim, ModelNode, StepResult};
use crate::model::registry::{Fingerprints, Payload, Registry};
use crate::model::seen::FingerprintSet;
use crate::model::{Bounds, ModelReport};
use crate::oracles::is_quorum;
use sensorctl_core::interface::hard_state::{HardState, Position};
use sensorctl_core::interface::message::AgreementMessage;
use sensorctl_core::interface::message::agreement::{CheckpointAck, ElectionVote};
use sensorctl_values::id::{Hash, Index, Term, Voter};

/// Number of states between two reports of progress.
const REPORT_EVERY: u64 = 1 << 16;
/// Maximum cached step results. The cache is cleared when full, to bound memory.
const CACHED_STEPS_MAX: usize = 12_000_000;

/// A state of the whole model. Gateways, messages and histories are given by their numbers.
#[derive(Clone)]
struct State {
    members: Box<[u32]>,
    /// Everything that was sent and can still matter, in ascending order.
    sent: Vec<u32>,
    history: u32,
    spent: Spent,
}

/// How much of each limit is used on the path to this state.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Spent {
    crashes: u8,
    late_writes: u8,
    additions: u8,
    removals: u8,
    region_leaders: u8,
}

/// The past: what was committed, and which gateway led in which term. Later steps must agree with it.
#[derive(Clone, Default)]
struct History {
    committed: Vec<(Index, Hash)>,
    leaders: Vec<(Term, u8)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Receive(u32),
    TimeOut,
    /// An operator moves the leadership to the gateway.
    TakeOver,
    Propose,
    Remove(u8),
    Add,
    Sync,
    Crash,
    /// The gateway becomes leader of its region.
    LeadRegion,
    /// The gateway stops leading its region.
    LoseRegion,
    /// The gateway enters a new epoch that has this voter.
    EnterEpoch(u8),
}

/// Result of a step. A step that writes has two results: in one the write is durable at once, in the other one later.
struct Outcome {
    member: u32,
    sent: Box<[u32]>,
    claims: Box<[Claim]>,
    late: bool,
}

/// The last step on the path to a state, with the steps before it.
struct Link {
    index: u8,
    step: Step,
    late: bool,
    before: Option<Rc<Self>>,
}

/// Searches all states within the limits. Calls `on_progress` from time to time with the progress.
pub fn walk(bounds: &Bounds, on_progress: &mut dyn FnMut(&ModelReport)) -> ModelReport {
    let mut walk = Walk::new(bounds);
    let first = walk.first();
    walk.run(first, on_progress);
    walk.report.members = walk.members.len() as u64;
    walk.report.messages = walk.registry.packets.len() as u64;
    walk.report
}

struct Walk<'a> {
    bounds: &'a Bounds,
    registry: Registry,
    members: Vec<(ModelNode, Fingerprints)>,
    member_numbers: BTreeMap<u128, u32>,
    histories: Vec<(History, Fingerprints)>,
    history_numbers: BTreeMap<u128, u32>,
    /// For each state of a gateway, the results of its steps.
    outcomes: Vec<BTreeMap<u32, Rc<[Outcome]>>>,
    cached_steps: usize,
    seen: FingerprintSet,
    report: ModelReport,
}

type Broken = String;

impl<'a> Walk<'a> {
    fn new(bounds: &'a Bounds) -> Self {
        Self {
            bounds,
            registry: Registry::new(bounds.regions, bounds.voters, usize::from(bounds.additions > 0)),
            members: Vec::new(),
            member_numbers: BTreeMap::new(),
            histories: Vec::new(),
            history_numbers: BTreeMap::new(),
            outcomes: Vec::new(),
            cached_steps: 0,
            seen: FingerprintSet::new(),
            report: ModelReport { complete: true, ..ModelReport::default() },
        }
    }

    fn first(&mut self) -> State {
        let genesis = self.registry.genesis();
        let durable = HardState::new(genesis.hash());
        let indices = 0..self.registry.voters.len() as u8;
        let members = indices.map(|index| {
            let mut member = ModelNode::recover(&self.registry, index, durable.clone());
            if self.registry.is_top() && self.registry.leads_at_first(index) {
                member = member.lead_region(&mut self.registry, true).member;
            }
            self.number_member(member)
        });
        let members = members.collect();
        let history = self.number_history(History::default());
        State { members, sent: Vec::new(), history, spent: Spent::default() }
    }

    fn run(&mut self, first: State, on_progress: &mut dyn FnMut(&ModelReport)) {
        let mut reported_at = 0;
        let mut stack: Vec<(State, Option<Rc<Link>>, u32)> = vec![(first, None, 0)];
        while let Some((state, path, depth)) = stack.pop() {
            if self.report.states >= self.bounds.states {
                self.report.complete = false;
                return;
            }
            if depth >= self.bounds.depth {
                self.report.complete = false;
                continue;
            }

            for index in 0..state.members.len() as u8 {
                for step in self.steps(&state, index) {
                    let followed = self.follow(&state, index, step, |next, late| {
                        let link = Link { index, step, late, before: path.clone() };
                        stack.push((next, Some(Rc::new(link)), depth + 1));
                    });
                    if let Err((broken, late)) = followed {
                        let last = Link { index, step, late, before: path.clone() };
                        self.report.violation = Some((broken, self.describe_path(Some(&Rc::new(last)))));
                        return;
                    }
                }
            }

            self.report.depth = self.report.depth.max(depth);
            if self.report.states >= reported_at {
                reported_at = self.report.states + REPORT_EVERY;
                on_progress(&self.report);
            }
        }
    }

    /// All steps that a gateway can take now. The last one is tried first. That is a received message: messages lead to
    /// elections and commits in few steps, so even a search that ends early has seen some.
    fn steps(&self, state: &State, index: u8) -> Vec<Step> {
        let member = self.member(state, index);
        let mut steps = Vec::new();
        let hard = member.group().hard();
        let leads = member.group().is_leader();
        let spent = state.spent;

        // Terms and checkpoints are limited in each epoch.
        let in_epoch = |number: u64| number - Index(number).epoch_start().get();
        if self.bounds.recovery && hard.accepted.index.epoch() == 0 {
            match self.voter_of_epoch(state) {
                Some(voter) => steps.push(Step::EnterEpoch(voter)),
                None => steps.extend((0..state.members.len() as u8).map(Step::EnterEpoch)),
            }
        }
        if in_epoch(hard.term.get()) < self.bounds.terms && member.group().is_voter() {
            steps.push(Step::TakeOver);
            if member.leads() {
                steps.push(Step::TimeOut);
            }
        }

        if leads && member.group().is_settled() && in_epoch(hard.accepted.index.get()) < self.bounds.checkpoints {
            steps.push(Step::Propose);
            let voters = member.group().voters();
            if spent.removals < self.bounds.removals && voters.len() > 2 {
                let all = (0..self.registry.voters.len() as u8)
                    .filter(|v| voters.contains(&self.registry.voters[*v as usize]));
                steps.extend(all.map(Step::Remove));
            }
            let newcomer = self.registry.voters.last().expect("there are voters");
            if spent.additions < self.bounds.additions && !voters.contains(newcomer) {
                steps.push(Step::Add);
            }
        }

        if !member.unsynced.is_empty() {
            steps.push(Step::Sync);
        }
        if spent.crashes < self.bounds.crashes {
            steps.push(Step::Crash);
        }

        if self.registry.is_top() {
            // An old leader may learn of its successor only much later. Until then two gateways consider themselves the
            // leader of the region.
            let mut others = self.registry.neighbours(index).filter(|other| *other != index);
            if member.leads() {
                if others.any(|other| self.member(state, other).leads()) {
                    steps.push(Step::LoseRegion);
                }
            } else if spent.region_leaders < self.bounds.region_leaders {
                steps.push(Step::LeadRegion);
            }
        }

        let received = state.sent.iter().filter(|sent| self.registry.packets[**sent as usize].to == index);
        steps.extend(received.map(|sent| Step::Receive(*sent)));
        steps
    }

    /// The voter that the top has chosen for the new epoch, once any gateway has learned of it.
    fn voter_of_epoch(&self, state: &State) -> Option<u8> {
        let (_, first) =
            self.histories[state.history as usize].0.committed.iter().find(|(index, _)| index.epoch() > 0)?;
        self.registry.node_index(&self.registry.document(first).header().proposer)
    }

    /// Takes a step, checks it, and gives every new state to `found`.
    fn follow(
        &mut self,
        state: &State,
        index: u8,
        step: Step,
        mut found: impl FnMut(State, bool),
    ) -> Result<(), (Broken, bool)> {
        let number = state.members[index as usize];
        let mut spent = state.spent;
        match step {
            Step::Remove(_) => spent.removals += 1,
            Step::Crash => spent.crashes += 1,
            Step::LeadRegion => spent.region_leaders += 1,
            _ => {}
        }

        let outcomes = match step {
            Step::Add => {
                let (result, proposed) = self.add(state, index);
                spent.additions += u8::from(proposed);
                self.outcomes(number, result).into()
            }
            step => self.cached_outcomes(number, step),
        };

        for outcome in outcomes.iter() {
            self.report.steps += 1;
            let begins = outcome.late && self.members[number as usize].0.unsynced.is_empty();
            let spent = Spent { late_writes: spent.late_writes + u8::from(begins), ..spent };
            if spent.late_writes > self.bounds.late_writes {
                continue;
            }

            let newly_sent = outcome.sent.iter().filter(|sent| state.sent.binary_search(sent).is_err());
            let newly_sent: Vec<u32> = newly_sent.copied().collect();
            let silent = newly_sent.is_empty() && outcome.claims.is_empty();
            if silent && outcome.member == number && spent == state.spent {
                continue;
            }

            let mut next = State { spent, ..state.clone() };
            next.members[index as usize] = outcome.member;
            for sent in newly_sent {
                self.check_sent(&next, index, sent).map_err(|broken| (broken, outcome.late))?;
                if let Err(at) = next.sent.binary_search(&sent) {
                    next.sent.insert(at, sent);
                }
            }
            self.forget(&mut next);
            for claim in &outcome.claims {
                self.check_claim(&mut next, index, claim).map_err(|broken| (broken, outcome.late))?;
            }

            if self.seen.insert(self.fingerprint(&next)) {
                self.report.states += 1;
                self.note(step, &outcome.claims, spent.additions > state.spent.additions);
                found(next, outcome.late);
            }
        }
        Ok(())
    }

    /// Drops the messages that cannot change their receivers any more.
    fn forget(&self, state: &mut State) {
        state.sent.retain(|sent| {
            let packet = &self.registry.packets[*sent as usize];
            let number = state.members[packet.to as usize];
            self.members[number as usize].0.is_affected_by(&packet.payload)
        });
    }

    fn note(&mut self, step: Step, claims: &[Claim], added: bool) {
        let mut count = |what: &'static str| *self.report.reached.entry(what).or_default() += 1;
        match step {
            Step::Remove(_) => count("removals"),
            Step::Crash => count("crashes"),
            Step::EnterEpoch(_) => count("epochs"),
            Step::LeadRegion => count("region leaders"),
            _ => {}
        }
        if added {
            count("additions");
        }
        for claim in claims {
            count(match claim {
                Claim::Leads(_) => "elections",
                Claim::Committed { .. } => "commits",
                Claim::Raised => "raised",
            });
        }
    }

    /// Results of a step of a gateway. Computed once, then remembered.
    fn cached_outcomes(&mut self, number: u32, step: Step) -> Rc<[Outcome]> {
        let code = match step {
            Step::Receive(packet) => 33 + packet,
            Step::TakeOver => 32,
            Step::TimeOut => 0,
            Step::Propose => 1,
            Step::Sync => 2,
            Step::Crash => 3,
            Step::LeadRegion => 4,
            Step::LoseRegion => 5,
            Step::EnterEpoch(voter) => 19 + u32::from(voter),
            Step::Remove(voter) => 6 + u32::from(voter),
            Step::Add => unreachable!("the result depends on other gateways too"),
        };
        if let Some(known) = self.outcomes[number as usize].get(&code) {
            return known.clone();
        }

        let member = &self.members[number as usize].0;
        let registry = &mut self.registry;
        let result = match step {
            Step::Receive(packet) => member.receive(registry, packet),
            Step::TimeOut => member.time_out(registry),
            Step::TakeOver => member.take_over(registry),
            Step::Propose => member.propose(registry),
            Step::Remove(voter) => member.remove(registry, voter),
            Step::Sync => member.sync(registry),
            Step::EnterEpoch(voter) => member.enter_epoch(registry, voter),
            Step::LeadRegion => member.lead_region(registry, true),
            Step::LoseRegion => member.lead_region(registry, false),
            Step::Crash => {
                let member = ModelNode::recover(registry, member.node_index, member.durable.clone());
                StepResult { member, sent: Vec::new(), claims: Vec::new() }
            }
            Step::Add => unreachable!("the result depends on other gateways too"),
        };
        let outcomes: Rc<[Outcome]> = self.outcomes(number, result).into();

        if self.cached_steps >= CACHED_STEPS_MAX {
            for cached in &mut self.outcomes {
                cached.clear();
            }
            self.cached_steps = 0;
        }
        self.cached_steps += 1;
        self.outcomes[number as usize].insert(code, outcomes.clone());
        outcomes
    }

    fn add(&mut self, state: &State, index: u8) -> (StepResult, bool) {
        let leader = &self.members[state.members[index as usize] as usize].0;
        let others = state.members.iter().map(|number| &self.members[*number as usize].0);
        let follow = others.filter(|other| other.node_index != index && other.durable.term == leader.durable.term);
        let answers: Vec<(u8, Option<Position>)> =
            follow.map(|other| (other.node_index, other.durable.committed)).collect();
        let newcomer = state.members.len() as u8 - 1;
        leader.add(&mut self.registry, newcomer, &answers)
    }

    fn outcomes(&mut self, before: u32, result: StepResult) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(2);
        let writes = !result.member.unsynced.is_empty();
        if writes && self.members[before as usize].0.unsynced.is_empty() {
            let mut sent = result.sent.clone();
            let mut claims = result.claims.clone();
            let member = result.member.clone().sync_all(&mut self.registry, &mut sent, &mut claims);
            outcomes.push(self.outcome(StepResult { member, sent, claims }, false));
        }
        outcomes.push(self.outcome(result, writes));
        outcomes
    }

    fn outcome(&mut self, result: StepResult, late: bool) -> Outcome {
        let member = self.number_member(result.member);
        Outcome { member, sent: result.sent.into(), claims: result.claims.into(), late }
    }

    fn number_member(&mut self, mut member: ModelNode) -> u32 {
        member.settle(&self.registry);
        let fingerprints = member.fingerprints(&self.registry);
        *self.member_numbers.entry(fingerprints[0]).or_insert_with(|| {
            self.members.push((member, fingerprints));
            self.outcomes.push(BTreeMap::new());
            self.members.len() as u32 - 1
        })
    }

    fn number_history(&mut self, history: History) -> u32 {
        let fingerprints = self.registry.fingerprints(&self.registry.past(&history.committed, &history.leaders), &[]);
        *self.history_numbers.entry(fingerprints[0]).or_insert_with(|| {
            self.histories.push((history, fingerprints));
            self.histories.len() as u32 - 1
        })
    }

    /// The smallest fingerprint of a state under all renamings. It is a sum, so the order of gateways and messages does
    /// not matter.
    fn fingerprint(&self, state: &State) -> u128 {
        let spent = state.spent;
        let few = [spent.crashes, spent.late_writes, spent.additions, spent.removals, spent.region_leaders, 0, 0, 0];
        let spent = u128::from(u64::from_le_bytes(few));

        let fingerprints = (0..self.registry.renamings()).map(|renaming| {
            let members = state.members.iter().map(|number| self.members[*number as usize].1[renaming]);
            let sent = state.sent.iter().map(|sent| self.registry.packets[*sent as usize].fingerprints[renaming]);
            let history = self.histories[state.history as usize].1[renaming];
            members.chain(sent).fold(history, u128::wrapping_add)
        });
        let least = fingerprints.min().expect("the identity renaming exists");
        least.wrapping_add(spent.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835))
    }

    fn member(&self, state: &State, index: u8) -> &ModelNode {
        &self.members[state.members[index as usize] as usize].0
    }

    fn durable(&self, state: &State, index: u8) -> &HardState {
        &self.member(state, index).durable
    }

    /// Checks something that was sent. C1, C2 and C4: votes and acknowledgements are durable before they are sent, and
    /// a voter votes once per term. H1 and H3: only a region leader asks at the top, and a relay does not change what a
    /// voter says.
    fn check_sent(&self, state: &State, node_index: u8, sent: u32) -> Result<(), Broken> {
        let packet = &self.registry.packets[sent as usize];
        let durable = self.durable(state, node_index);
        let Some(message) = message_in(&packet.payload) else { return Ok(()) };
        if !message.is_from(&self.registry.voters[node_index as usize]) {
            return Err(format!("a relay changes an answer of n{node_index} to {message:?}"));
        }

        let is_request = matches!(
            message,
            AgreementMessage::Heartbeat(_)
                | AgreementMessage::ElectionRequest(_)
                | AgreementMessage::CheckpointPropose(_)
        );
        if is_request && !self.member(state, node_index).leads() {
            return Err(format!("n{node_index} does not lead its region, and sends {message:?}"));
        }

        match message {
            AgreementMessage::ElectionVote(vote) if is_binding(vote) => {
                self.check_vote(state, node_index, packet.to, vote)
            }
            AgreementMessage::CheckpointAck(CheckpointAck { accepted: true, term, index, .. })
                if durable.accepted.pair() < (*term, *index) =>
            {
                Err(format!("n{node_index} acknowledges {index} of term {term} before it is durable"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a vote for the gateway `to` is durable, and the only one of its voter in that term.
    fn check_vote(&self, state: &State, node_index: u8, to: u8, vote: &ElectionVote) -> Result<(), Broken> {
        let durable = self.durable(state, node_index);
        let candidate = &self.registry.voters[to as usize];
        let is_durable = durable.voted_for.as_ref() == Some(candidate) && durable.term == vote.term;
        if !is_durable && durable.term <= vote.term {
            return Err(format!("n{node_index} grants term {} to n{to} before it is durable", vote.term));
        }

        for packet in state.sent.iter().map(|sent| &self.registry.packets[*sent as usize]) {
            let Some(AgreementMessage::ElectionVote(other)) = message_in(&packet.payload) else { continue };
            if is_binding(other) && other.voter == vote.voter && other.term == vote.term && packet.to != to {
                return Err(format!("n{node_index} votes for n{} and n{to} in term {}", packet.to, vote.term));
            }
        }
        Ok(())
    }

    /// Checks a new leader. C3, H1, H3: a quorum of the voters in its accepted document has voted for it, durably.
    fn check_leader(&self, state: &State, index: u8, term: Term) -> Result<(), Broken> {
        let member = self.member(state, index);
        let voters = member.group().accepted().voters_in(&self.registry.group).expect("a document of this group");
        let me = &self.registry.voters[index as usize];
        let voted = |voter: &Voter| {
            let durable = self.durable(state, self.registry.node_index(&voter.node).expect("every voter takes part"));
            durable.term > term || (durable.term == term && durable.voted_for.as_ref() == Some(me))
        };
        let has_quorum = is_quorum(&voters, voted);

        if !member.leads() {
            return Err(format!("n{index} leads in term {term} and does not lead its region"));
        }
        if Index(term.get()).epoch() != member.group().hard().accepted.index.epoch() {
            return Err(format!("n{index} leads in term {term} with the voters of another epoch"));
        }
        if !has_quorum {
            return Err(format!("n{index} leads in term {term} without the durable votes of a quorum"));
        }
        Ok(())
    }

    /// Checks a claim. There is one leader per term and one document per index, each document follows the one before,
    /// and a committed document is durable on a quorum.
    fn check_claim(&mut self, state: &mut State, node_index: u8, claim: &Claim) -> Result<(), Broken> {
        if let Claim::Leads(term) = claim {
            self.check_leader(state, node_index, *term)?;
        }

        let mut history = self.histories[state.history as usize].0.clone();
        match claim {
            Claim::Raised => return Ok(()),
            Claim::Leads(term) => match history.leaders.iter().find(|(known, _)| known == term) {
                Some((_, first)) if *first != node_index => {
                    return Err(format!("n{first} and n{node_index} lead in term {term}"));
                }
                Some(_) => return Ok(()),
                None => {
                    history.leaders.push((*term, node_index));
                    history.leaders.sort_unstable();
                }
            },
            Claim::Committed { position, term } => {
                if let Some((_, first)) = history.committed.iter().find(|(index, _)| *index == position.index) {
                    if *first == position.hash {
                        return Ok(());
                    }
                    return Err(format!(
                        "{} and {} are committed at {}",
                        first.short(),
                        position.hash.short(),
                        position.index
                    ));
                }
                self.check_first_commit(state, *position, *term)?;
                history.committed.push((position.index, position.hash));
                history.committed.sort_unstable();
            }
        }

        state.history = self.number_history(history);
        Ok(())
    }

    /// Checks that a newly committed document fits the committed ones beside it, and is durable on a quorum.
    fn check_first_commit(&self, state: &State, position: Position, term: Term) -> Result<(), Broken> {
        let document = self.registry.document(&position.hash);
        for (index, hash) in &self.histories[state.history as usize].0.committed {
            let is_previous = *index == Index(position.index.get().wrapping_sub(1));
            let is_wrong_parent = is_previous && document.header().parent != Some(*hash);
            let is_next = *index == position.index.next();
            let is_wrong_child = is_next && self.registry.document(hash).header().parent != Some(position.hash);
            if is_wrong_parent || is_wrong_child {
                return Err(format!("{} and {index} are committed and do not follow each other", position.index));
            }
        }

        let voters = document.voters_in(&self.registry.group).expect("a document of this group");
        let holds = |voter: &Voter| {
            let node_index = self.registry.node_index(&voter.node).expect("every voter takes part");
            self.durable(state, node_index).accepted.pair() >= (term, position.index)
        };
        let is_by_top = position.index.epoch() > 0 && position.index == position.index.epoch_start();
        if !is_by_top && !is_quorum(&voters, holds) {
            return Err(format!("{} is committed in term {term}, and not durable on a quorum", position.index));
        }
        Ok(())
    }

    fn describe_path(&self, path: Option<&Rc<Link>>) -> Vec<String> {
        let mut steps = Vec::new();
        let mut at = path;
        while let Some(link) = at {
            let what = match link.step {
                Step::Receive(packet) => match &self.registry.packets[packet as usize].payload {
                    Payload::Message(message) => format!("receives {message:?}"),
                    Payload::Relayed { message, .. } => format!("receives through a relay {message:?}"),
                    Payload::Answer { via, message } => format!("receives through n{via} the answer {message:?}"),
                    Payload::Content { from, hash } => format!("receives document {} from n{from}", hash.short()),
                },
                Step::TimeOut => "times out".to_owned(),
                Step::TakeOver => "is told to take over".to_owned(),
                Step::Propose => "proposes the next checkpoint".to_owned(),
                Step::Remove(voter) => format!("proposes a checkpoint by which n{voter} does not vote any more"),
                Step::Add => "makes the observer a voter".to_owned(),
                Step::Sync => "has its oldest write on disk".to_owned(),
                Step::LeadRegion => "becomes leader of its region".to_owned(),
                Step::LoseRegion => "stops leading its region".to_owned(),
                Step::EnterEpoch(voter) => format!("enters the epoch in which n{voter} votes"),
                Step::Crash => "crashes and starts again".to_owned(),
            };
            let late = if link.late { "; the write is not durable yet" } else { "" };
            steps.push(format!("n{} {what}{late}", link.index));
            at = link.before.as_ref();
        }
        steps.reverse();
        steps
    }
}

/// Whether a vote is granted, and is no pre-vote.
fn is_binding(vote: &ElectionVote) -> bool {
    vote.granted && !vote.pre
}

/// The message in a payload, whether it was relayed or not.
fn message_in(payload: &Payload) -> Option<&AgreementMessage> {
    match payload {
        Payload::Message(message) | Payload::Relayed { message, .. } | Payload::Answer { message, .. } => Some(message),
        Payload::Content { .. } => None,
    }
}
