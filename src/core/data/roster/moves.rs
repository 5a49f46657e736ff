//! The past regions of gateways, derived from their keys.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::id::{NodeId, RegionId};
use crate::roster::{Line, Roster};
use crate::time::Wall;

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

#[doc(hidden)]
impl Roster {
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
        let region = keys.region(former)?;
        let mut others = keys.by_node.iter().filter(|(name, _)| **name != node).flat_map(|(_, lines)| lines);
        let has_keeper = others.any(|line| line.holds() && keys.region(line) == Some(region));
        (!has_keeper).then_some(present.at)
    }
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
            if let Some(assignment) = line.place() {
                by_node.entry(&assignment.node).or_default().push(line);
            }
        }
        by_node.values_mut().for_each(|lines| lines.sort_by_key(|line| (line.holds(), line.at)));
        Self { by_node, founders }
    }

    /// A key without a region belongs to the region of the gateway that admitted it.
    fn region(&self, mut line: &'a Line) -> Option<&'a RegionId> {
        loop {
            let assignment = line.place()?;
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
    use crate::id::Hash;
    use crate::roster::{Assignment, Grant};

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
    }
}
