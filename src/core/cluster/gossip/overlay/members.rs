//! All other members with their addresses, sorted into pools from which one is drawn at random.
//!
//! The caller supplies which members are linked.
//!
//! Invariants: each member is in one pool at most, and once. Nothing here goes through all members.

use std::collections::BTreeMap;

use crate::data::system::Addr;
use sensorctl_values::id::NodeId;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::rng::Rng;

/// Every other attempt goes to one of this many members that died last, since these come back most often.
const RECENTLY_DEAD: usize = 16;
/// After this many draws without success almost everyone is linked, and drawing ends.
const DRAWS: usize = 16;

/// All members but ourselves.
#[derive(Debug, Default)]
pub(super) struct Members {
    all: Lookup<NodeId, Candidate>,
    near: Pool,
    far: Pool,
    /// The dead, in the order of their deaths.
    dead: BTreeMap<u32, NodeId>,
    deaths: u32,
}

/// A member that could be linked.
#[derive(Debug)]
pub(super) struct Candidate {
    pub addr: Addr,
    pub foreign: bool,
    /// True if other regions do not dial it (M3).
    pub metered: bool,
    pub membership: Membership,
    /// The member's index in its pool, or its key in `dead`.
    at: u32,
}

/// The pool of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Membership {
    /// In no pool, since it is suspected or has left.
    Nowhere,
    /// Alive, in our region.
    Near,
    /// Alive, in another region.
    Far,
    /// Dead, in any region.
    Dead,
}

/// Live members of our region, or of others, in no order.
#[derive(Debug, Default)]
struct Pool(Vec<NodeId>);

impl Members {
    /// A member, if it is known.
    pub(super) fn get(&self, node: &NodeId) -> Option<&Candidate> {
        self.all.get(node)
    }

    /// The address of a member.
    pub(super) fn addr(&self, node: &NodeId) -> Option<Addr> {
        self.all.get(node).map(|known| known.addr.clone())
    }

    /// Number of members.
    pub(super) fn len(&self) -> usize {
        self.all.count()
    }

    /// The live members of our region.
    pub(super) fn near(&self) -> &[NodeId] {
        &self.near.0
    }

    /// True if there is a dead member.
    pub(crate) fn has_dead(&self) -> bool {
        !self.dead.is_empty()
    }

    /// Records a member's address. Returns true if it had another one.
    pub(crate) fn record_addr(&mut self, node: &NodeId, addr: &Addr, foreign: bool) -> bool {
        match self.all.get_mut(node) {
            Some(known) if known.foreign == foreign => {
                let moved = known.addr != *addr;
                if moved {
                    known.addr = addr.clone();
                }
                moved
            }
            _ => {
                self.move_to_pool(node, Membership::Nowhere);
                let known =
                    Candidate { addr: addr.clone(), foreign, metered: false, membership: Membership::Nowhere, at: 0 };
                self.all.insert(node.clone(), known);
                false
            }
        }
    }

    /// Sets whether a member's region is metered.
    pub(crate) fn set_metered(&mut self, node: &NodeId, metered: bool) {
        if let Some(known) = self.all.get_mut(node) {
            known.metered = metered;
        }
    }

    /// Removes a member.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.move_to_pool(node, Membership::Nowhere);
        self.all.remove(node);
    }

    /// Moves a member to another pool.
    pub(crate) fn move_to_pool(&mut self, node: &NodeId, membership: Membership) {
        let Some((old, at)) = self.all.get(node).map(|known| (known.membership, known.at)) else { return };

        let moved = match old {
            Membership::Nowhere => None,
            Membership::Near => self.near.remove(at),
            Membership::Far => self.far.remove(at),
            Membership::Dead => {
                self.dead.remove(&at);
                None
            }
        };
        if let Some(moved) = moved.and_then(|moved| self.all.get_mut(&moved)) {
            moved.at = at;
        }

        let at = match membership {
            Membership::Nowhere => 0,
            Membership::Near => self.near.push(node),
            Membership::Far => self.far.push(node),
            Membership::Dead => {
                self.deaths = self.deaths.wrapping_add(1);
                self.dead.insert(self.deaths, node.clone());
                self.deaths
            }
        };
        if let Some(known) = self.all.get_mut(node) {
            known.membership = membership;
            known.at = at;
        }

        let pooled = self.near.0.len() + self.far.0.len() + self.dead.len();
        debug_assert!(pooled <= self.all.count(), "each member is in one pool at most, and once");
    }

    /// Draws a live member without a link, from other regions if `far`.
    pub(super) fn draw(&self, rng: &mut Rng, far: bool, is_linked: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
        let pool = if far { &self.far } else { &self.near };
        (0..DRAWS).find_map(|_| rng.pick(&pool.0).filter(|node| !is_linked(node))).cloned()
    }

    /// Draws a live member without a link, from any region.
    pub(crate) fn draw_any(&self, rng: &mut Rng, is_linked: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
        let near = self.near.0.len();
        let far = self.far.0.len();
        let is_far = near + far > 0 && rng.below(near + far) >= near;
        self.draw(rng, is_far, is_linked)
    }

    /// Draws a dead member.
    pub(crate) fn draw_dead(&self, rng: &mut Rng) -> Option<NodeId> {
        if rng.chance(0.5) {
            let lately: Vec<&NodeId> = self.dead.values().rev().take(RECENTLY_DEAD).collect();
            return rng.pick(&lately).map(|node| (*node).clone());
        }
        let first = *self.dead.keys().next()?;
        let last = *self.dead.keys().next_back()?;
        let from = first + rng.below((last - first) as usize + 1) as u32;
        self.dead.range(from..).next().map(|(_, node)| node.clone())
    }
}

impl Pool {
    /// Adds a member, and returns its index.
    fn push(&mut self, node: &NodeId) -> u32 {
        self.0.push(node.clone());
        self.0.len() as u32 - 1
    }

    /// Removes the member at an index, and returns the one that takes its place.
    fn remove(&mut self, at: u32) -> Option<NodeId> {
        self.0.swap_remove(at as usize);
        self.0.get(at as usize).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn put(members: &mut Members, node: &str, membership: Membership) {
        let node = NodeId::new(node).unwrap();
        members.record_addr(&node, &"a:1".into(), membership == Membership::Far);
        members.move_to_pool(&node, membership);
    }

    /// How many of 200 draws gave a local member, and how many a remote one.
    fn drawn(near: usize, far: usize) -> (usize, usize) {
        let (mut members, mut rng) = (Members::default(), Rng::new(1));
        (0..near).for_each(|n| put(&mut members, &format!("near-{n}"), Membership::Near));
        (0..far).for_each(|n| put(&mut members, &format!("far-{n}"), Membership::Far));
        let all: Vec<NodeId> = (0..200).filter_map(|_| members.draw_any(&mut rng, |_| false)).collect();
        let remote = all.iter().filter(|node| node.as_str().starts_with("far")).count();
        (all.len() - remote, remote)
    }

    #[test]
    fn any_live_member_of_any_region_may_be_drawn() {
        assert_eq!((drawn(0, 0), drawn(3, 0), drawn(0, 3)), ((0, 0), (200, 0), (0, 200)));
        for (near, far, share) in [(4, 4, 70..=130), (3, 9, 25..=75), (9, 3, 125..=175)] {
            let (of_near, of_far) = drawn(near, far);
            assert!(of_near + of_far == 200 && share.contains(&of_near), "{of_near} of {near}, {of_far} of {far}");
        }
    }

    #[test]
    fn each_of_the_dead_is_tried_whoever_came_back_or_died_before() {
        let (mut members, mut rng) = (Members::default(), Rng::new(1));
        for _ in 0..2_000 {
            put(&mut members, "often", Membership::Dead);
            put(&mut members, "often", Membership::Near);
        }
        (0..40).for_each(|n| put(&mut members, &format!("n{n}"), Membership::Dead));
        let tried: BTreeSet<NodeId> = (0..2_000).filter_map(|_| members.draw_dead(&mut rng)).collect();
        assert_eq!(tried.len(), 40);
    }

    #[test]
    fn a_node_that_moves_to_another_region_is_drawn_there_and_no_more_where_it_was() {
        let (mut members, mut rng) = (Members::default(), Rng::new(1));
        let a = NodeId::new("a").unwrap();
        put(&mut members, "a", Membership::Near);
        assert!(members.record_addr(&a, &"b:1".into(), false), "only its address is another");
        assert_eq!(members.near(), std::slice::from_ref(&a));
        members.record_addr(&a, &"c:1".into(), true);
        assert!(members.near().is_empty());
        members.move_to_pool(&a, Membership::Far);
        let mut drawn = |far: bool| members.draw(&mut rng, far, |_| false);
        assert_eq!((drawn(false), drawn(true)), (None, Some(a)));
    }
}
