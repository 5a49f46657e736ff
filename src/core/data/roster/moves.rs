//! The past regions of gateways, derived from their keys.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::data::roster::{Line, Roster};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// The gateways that founded a cluster, by region.
type Founders = BTreeMap<RegionId, Vec<NodeId>>;

/// A time that a gateway has spent in another region than its present one.
#[derive(Debug, PartialEq, Eq)]
pub struct FormerRegion {
    pub node: NodeId,
    pub region: RegionId,
    pub period: Range<Wall>,
    pub present: RegionId,
}

/// A gateway that was removed and not replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedGateway {
    pub region: RegionId,
    /// False if its key names no region, and `region` is that of the gateway that admitted it.
    pub is_bound: bool,
    pub at: Wall,
}

impl Roster {
    /// The removed gateways whose region is known.
    pub fn removed_gateways(&self, founders: &Founders) -> BTreeMap<NodeId, RemovedGateway> {
        let keys = Keys::new(self, founders);
        let removed = keys.by_node.iter().filter_map(|(node, lines)| {
            let last = *lines.last()?;
            let at = last.removed.as_ref()?.0;
            let is_bound =
                last.assignment()?.region.is_some() || founders.values().flatten().any(|founder| founder == *node);
            Some(((*node).clone(), RemovedGateway { region: keys.region(last)?.clone(), is_bound, at }))
        });
        removed.collect()
    }

    /// The former regions of all gateways that have moved.
    pub fn former_regions(&self, founders: &Founders) -> Vec<FormerRegion> {
        let keys = Keys::new(self, founders);
        let mut all = Vec::new();
        for (node, lines) in keys.by_node.iter().filter(|(_, lines)| lines.len() > 1) {
            let mut regions: Vec<_> = lines.iter().filter_map(|line| Some((line.at, keys.region(line)?))).collect();
            regions.dedup_by_key(|(_, region)| *region);
            let Some((_, present)) = regions.last().copied() else { continue };
            regions[0].0 = Wall::default();
            all.extend(regions.windows(2).filter(|pair| pair[0].1 != present).map(|pair| FormerRegion {
                node: (*node).clone(),
                region: pair[0].1.clone(),
                period: pair[0].0..pair[1].0,
                present: present.clone(),
            }));
        }
        all
    }

    /// When the gateway replaced one with the same name, if no other gateway of the predecessor's region remains.
    pub fn replaced_alone(&self, node: &NodeId, founders: &Founders) -> Option<Wall> {
        let keys = Keys::new(self, founders);
        let [.., former, present] = keys.by_node.get(node)?[..] else { return None };
        (!self.has_others_in(keys.region(former)?, node, founders)).then_some(present.at)
    }

    /// Whether a region has another gateway than `node`.
    pub fn has_others_in(&self, region: &RegionId, node: &NodeId, founders: &Founders) -> bool {
        let keys = Keys::new(self, founders);
        keys.of_others(node).any(|line| line.holds() && keys.region(line) == Some(region))
    }

    /// When each gateway was last removed or replaced. Its replicas may then have had the only copies of its tail.
    pub(crate) fn disk_losses(&self) -> BTreeMap<&NodeId, Wall> {
        static NO_FOUNDERS: Founders = Founders::new();
        let keys = Keys::new(self, &NO_FOUNDERS).by_node.into_iter();
        keys.filter_map(|(node, lines)| Some((node, former_disks(&lines, &self.new_disks_of(node)).pop()?.1.end)))
            .collect()
    }

    /// The periods in which a gateway used disks that were replaced while it was alone in its region.
    pub fn disks_replaced_alone(&self, node: &NodeId, founders: &Founders) -> Vec<Range<Wall>> {
        let keys = Keys::new(self, founders);
        let mut disks = former_disks(keys.by_node.get(node).map_or(&[], Vec::as_slice), &self.new_disks_of(node));
        disks.retain(|(key, used)| {
            !keys.of_others(node).any(|other| was_valid_at(other, used.end) && keys.region(other) == keys.region(key))
        });
        disks.into_iter().map(|(_, used)| used).collect()
    }
}

fn was_valid_at(key: &Line, at: Wall) -> bool {
    key.at <= at && key.removed.as_ref().is_none_or(|(end, _)| at < *end)
}

/// The last key and the period of use of each former disk, given a gateway's keys in order. Keys whose validity
/// overlaps are those of one disk: `rekey` adds the new key before it removes the old one. At the times `restored`, a
/// key has moved to a new disk.
fn former_disks<'a>(keys: &[&'a Line], restored: &[Wall]) -> Vec<(&'a Line, Range<Wall>)> {
    let mut disks = Vec::new();
    for keys in keys.chunk_by(|old, new| old.removed.as_ref().is_none_or(|(at, _)| new.at < *at)) {
        let mut start = keys[0].at;
        let last = keys[keys.len() - 1];
        let removed = last.removed.as_ref().map(|(at, _)| *at);
        let moves = restored.iter().copied().filter(|at| keys[0].at < *at && removed.is_none_or(|end| *at < end));
        disks.extend(moves.chain(removed).map(|end| (last, std::mem::replace(&mut start, end)..end)));
    }
    disks
}

/// The keys of each gateway, the oldest first.
struct Keys<'a> {
    by_node: BTreeMap<&'a NodeId, Vec<&'a Line>>,
    founders: &'a Founders,
}

impl<'a> Keys<'a> {
    fn new(roster: &'a Roster, founders: &'a Founders) -> Self {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for line in roster.lines.values() {
            if let Some(assignment) = line.assignment() {
                by_node.entry(&assignment.node).or_default().push(line);
            }
        }
        for lines in by_node.values_mut() {
            lines.sort_by_key(|line| (line.holds(), line.at));
        }
        Self { by_node, founders }
    }

    /// The keys of all gateways but `node`.
    fn of_others(&self, node: &NodeId) -> impl Iterator<Item = &'a Line> {
        self.by_node.iter().filter(move |(name, _)| **name != node).flat_map(|(_, lines)| lines).copied()
    }

    /// A key without a region belongs to the region of the gateway that admitted it.
    fn region(&self, mut line: &'a Line) -> Option<&'a RegionId> {
        loop {
            let assignment = line.assignment()?;
            let founded = self.founders.iter().find(|(_, nodes)| nodes.contains(&assignment.node));
            if let Some(region) = assignment.region.as_ref().or(founded.map(|(region, _)| region)) {
                return Some(region);
            }
            line = self.by_node.get(&line.by)?.iter().rfind(|earlier| earlier.at < line.at)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::roster::{Assignment, Grant};
    use sensorctl_values::id::Hash;

    #[test]
    fn keys_reveal_moves_and_replacements_without_a_replica() {
        let name = |text: &str| NodeId::new(text).unwrap();
        let keys = [("h", None), ("b", None), ("k", Some("kiosk")), ("b", Some("shop")), ("k", Some("kiosk"))];
        let mut roster = Roster::default();
        for (at, (node, region)) in (1..).map(Wall::from_millis).zip(keys) {
            roster.merge(roster.removing(roster.keys_of(&name(node)), &name("h"), at));
            let grant = Grant::Gateway(Assignment { node: name(node), region: region.map(|it| it.parse().unwrap()) });
            roster.merge([(Hash::of(&at.as_millis().to_le_bytes()), Line::new(grant, &name("h"), at))]);
        }
        let [hub, shop] = ["hub", "shop"].map(|it| RegionId::new(it).unwrap());
        let founders = Founders::from([(hub.clone(), vec![name("h")])]);
        let period = Wall::default()..Wall::from_millis(4);
        assert_eq!(
            roster.former_regions(&founders),
            [FormerRegion { node: name("b"), region: hub, period, present: shop }]
        );
        let alone = ["h", "b", "k"].map(|node| roster.replaced_alone(&name(node), &founders));
        assert_eq!(alone, [None, None, Some(Wall::from_millis(5))]);

        let mut without_b = roster.clone();
        without_b.merge(roster.removing(roster.keys_of(&name("b")), &name("h"), Wall::from_millis(6)));
        let removed = RemovedGateway { region: "shop".parse().unwrap(), is_bound: true, at: Wall::from_millis(6) };
        assert_eq!(without_b.removed_gateways(&founders), BTreeMap::from([(name("b"), removed)]));

        // A rekey loses no disk.
        let old: Vec<_> = roster.keys_of(&name("k")).collect();
        let new = Line { at: Wall::from_millis(6), ..roster.line(&old[0]).unwrap().clone() };
        roster.merge([(Hash::of(b"new"), new)]);
        roster.merge(roster.removing(old, &name("k"), Wall::from_millis(7)));
        let disks = ["h", "b", "k"].iter().flat_map(|node| roster.disks_replaced_alone(&name(node), &founders));
        assert_eq!(disks.map(|it| (it.start.as_millis(), it.end.as_millis())).collect::<Vec<_>>(), [(3, 5)]);
    }
}
