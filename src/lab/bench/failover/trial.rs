//! Chooses the victims of a failover, and measures how long it takes until another one leads and commits.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bench::pool::mark::{Agreement, GroupState, Mark, TOP};
use crate::bench::world::Fault;

/// What is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Victim {
    /// The leader of a region; with several regions, one that is not the top-level leader
    Leader,
    /// The top-level leader
    TopLeader,
    /// All gateways in the region of the top-level leader
    Region,
}

impl Victim {
    /// Name on the command line and in results.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::TopLeader => "top-leader",
            Self::Region => "region",
        }
    }
}

/// One failover: a leader was killed, and another gateway has taken over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Failover {
    /// What was killed.
    pub victim: Victim,
    /// How it was lost.
    pub fault: Fault,
    /// Name of the gateway or region that was killed.
    pub killed: String,
    /// The group that lost its leader.
    pub group: String,
    /// The new leader of the group.
    pub leader: String,
    /// Index of the first checkpoint that the new leader committed.
    pub index: u64,
    /// Time from the kill until the new leader was elected.
    pub elected_ms: f64,
    /// Time from the kill until the new leader committed a checkpoint.
    pub ms: f64,
}

/// A failover that is being measured.
pub(super) struct Trial {
    victim: Victim,
    fault: Fault,
    killed: String,
    dead: BTreeSet<String>,
    group: String,
    before: GroupState,
    killed_at: u64,
    elected: Option<u64>,
}

impl Trial {
    /// Chooses the victims. `turn` counts up, so that the regions take turns, and `members` are the gateways of every
    /// region. Returns `None` while the group has no leader. The measurement begins with [`Trial::begin`].
    pub(super) fn choose(
        victim: Victim,
        fault: Fault,
        turn: usize,
        agreement: &Agreement,
        members: &BTreeMap<String, BTreeSet<String>>,
    ) -> Option<Self> {
        let home =
            |node: &str| members.iter().find(|(_, nodes)| nodes.contains(node)).map(|(region, _)| region.clone());
        let (killed, dead, group) = match victim {
            Victim::Leader => {
                let leading = agreement.leader(TOP).and_then(home);
                let others: Vec<&String> = members.keys().filter(|region| Some(*region) != leading.as_ref()).collect();
                let group = others.get(turn % others.len().max(1)).map_or_else(String::new, |region| (*region).clone());
                let leader = agreement.leader(&group)?.to_owned();
                (leader.clone(), BTreeSet::from([leader]), group)
            }
            Victim::TopLeader => {
                let leader = agreement.leader(TOP)?.to_owned();
                (leader.clone(), BTreeSet::from([leader]), TOP.to_owned())
            }
            Victim::Region => {
                let region = home(agreement.leader(TOP)?)?;
                (region.clone(), members[&region].clone(), TOP.to_owned())
            }
        };

        let before = agreement.group(&group)?.clone();
        Some(Self { victim, fault, killed, dead, group, before, killed_at: 0, elected: None })
    }

    /// The gateways to kill.
    pub(super) fn dead(&self) -> &BTreeSet<String> {
        &self.dead
    }

    /// The victims have been killed at this time.
    pub(super) fn begin(&mut self, at_us: u64) {
        self.killed_at = at_us;
    }

    /// Takes a mark into account. Returns the failover when that is complete.
    pub(super) fn observe(&mut self, at_us: u64, mark: &Mark) -> Option<Failover> {
        match mark {
            Mark::Leads { group, node, term } if *group == self.group && !self.dead.contains(node) => {
                if *term > self.before.term {
                    self.elected.get_or_insert(at_us);
                }
                None
            }
            Mark::Committed { group, node, index } => {
                // Without an election it was not the leader that died.
                let elected = self.elected?;
                let is_over = *group == self.group && !self.dead.contains(node) && *index > self.before.index;
                is_over.then(|| Failover {
                    victim: self.victim,
                    fault: self.fault,
                    killed: self.killed.clone(),
                    group: self.group.clone(),
                    leader: node.clone(),
                    index: *index,
                    elected_ms: self.ms_since_kill(elected),
                    ms: self.ms_since_kill(at_us),
                })
            }
            _ => None,
        }
    }

    fn ms_since_kill(&self, at_us: u64) -> f64 {
        at_us.saturating_sub(self.killed_at) as f64 / 1000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leads(group: &str, node: &str, term: u64) -> Mark {
        Mark::Leads { group: group.into(), node: node.into(), term }
    }

    fn committed(group: &str, node: &str, index: u64) -> Mark {
        Mark::Committed { group: group.into(), node: node.into(), index }
    }

    fn members() -> BTreeMap<String, BTreeSet<String>> {
        let region = |name: &str, nodes: [&str; 2]| (name.to_owned(), nodes.map(str::to_owned).into());
        [region("a", ["a1", "a2"]), region("b", ["b1", "b2"]), region("c", ["c1", "c2"])].into()
    }

    fn agreement() -> Agreement {
        let mut agreement = Agreement::default();
        for mark in [
            leads("a", "a1", 3),
            committed("a", "a1", 5),
            leads("b", "b1", 1),
            committed("b", "b1", 5),
            committed("c", "c2", 4),
            leads(TOP, "a1", 2),
            committed(TOP, "a1", 7),
            leads("a", "a2", 2),
        ] {
            agreement.observe(&mark);
        }
        agreement
    }

    #[test]
    fn victims_are_the_current_leaders_and_stale_claims_are_ignored() {
        let choose = |victim, turn| Trial::choose(victim, Fault::Kill, turn, &agreement(), &members()).unwrap();
        assert_eq!(choose(Victim::Leader, 0).killed, "b1", "of a region that does not lead the top");
        assert_eq!(choose(Victim::Leader, 1).killed, "c2");
        assert_eq!(choose(Victim::TopLeader, 0).killed, "a1");
        let region = choose(Victim::Region, 0);
        assert_eq!((region.killed.as_str(), region.dead().len()), ("a", 2));
        assert!(Trial::choose(Victim::Region, Fault::Kill, 0, &Agreement::default(), &members()).is_none());
    }

    #[test]
    fn a_failover_ends_when_a_new_leader_commits() {
        let mut trial = Trial::choose(Victim::Region, Fault::Kill, 0, &agreement(), &members()).unwrap();
        trial.begin(1_000_000);
        assert_eq!(trial.observe(1_001_000, &committed(TOP, "a1", 8)), None, "still under way from the dead one");
        assert_eq!(trial.observe(1_002_000, &leads(TOP, "b1", 2)), None);
        assert_eq!(trial.observe(4_000_000, &leads(TOP, "b1", 3)), None);
        assert_eq!(trial.observe(4_000_100, &committed(TOP, "b1", 7)), None);
        let over = trial.observe(4_500_000, &committed(TOP, "b1", 8)).unwrap();
        assert_eq!((over.elected_ms, over.ms, over.leader.as_str()), (3000.0, 3500.0, "b1"));
    }
}
