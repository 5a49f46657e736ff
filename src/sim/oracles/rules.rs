//! Agreed rules: a number identifies one set, a checkpoint uses the set that it references, and no gateway reverts to
//! an older one.

use std::sync::Arc;

use crate::oracles::OracleResult;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::ledger::rules::RuleSet;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{GroupId, Index, Voter};
use sensorctl_values::vec_map::VecMap;

/// What committed documents say of rules, and what gateways have used.
#[derive(Debug, Default)]
pub(crate) struct AgreedRules {
    sets: VecMap<u64, Arc<RuleSet>>,
    /// The number in the newest document of each ledger.
    newest: VecMap<GroupId, (Index, u64)>,
    /// The highest number that each store has used.
    used: VecMap<Voter, u64>,
}

impl AgreedRules {
    /// Checks a committed document. Assumes that no gateway has local fusion rules.
    ///
    /// # Errors
    /// If the document's rule set number identifies another set elsewhere or has decreased, or its estimates used other
    /// rules.
    pub(crate) fn committed(&mut self, document: &Document) -> OracleResult {
        let header = document.header();
        let set = header.rules.clone().unwrap_or_default();
        let at = format!("document {} of {}", header.index, header.group);
        if *self.sets.entry(set.number).or_insert_with(|| set.clone()) != set {
            return Err(format!("{at} has other rules {} than an earlier one", set.number));
        }
        let newest = self.newest.entry(header.group.clone()).or_insert((header.index, set.number));
        if header.index > newest.0 && set.number < newest.1 {
            return Err(format!("{at} has rules {} after {}", set.number, newest.1));
        }
        *newest = (*newest).max((header.index, set.number));
        if set.named_body().is_some() {
            let has_all_rules = header.fused.as_ref().is_some_and(|fused| fused.members.is_none());
            return if has_all_rules { Err(format!("{at} repeats the rules that it names by hash")) } else { Ok(()) };
        }
        let expected = set.fusion(&Rules::default(), &[]).map_err(|why| why.to_string())?;
        match header.fused.as_ref().filter(|fused| fused.params.sensors != expected.params().sensors) {
            Some(_) => Err(format!("{at} names rules {}, and its estimates were made with others", set.number)),
            None => Ok(()),
        }
    }

    /// A gateway uses this set.
    ///
    /// # Errors
    /// If the set is not committed, or the gateway's store has used a newer one, in this incarnation or an earlier one.
    pub(crate) fn in_use(&mut self, store: &Voter, set: &Arc<RuleSet>) -> OracleResult {
        let highest = self.used.get(store).copied().unwrap_or_default();
        if set.number < highest {
            return Err(format!("{} uses rules {} after {highest}", store.node, set.number));
        }
        if set.number > highest {
            self.used.insert(store.clone(), set.number);
            if self.sets.get(&set.number).is_none_or(|committed| *committed != set.in_document()) {
                return Err(format!("{} uses rules {} that are not committed", store.node, set.number));
            }
        }
        Ok(())
    }

    /// Whether the newest committed set has a silence.
    pub(crate) fn has_silence(&self, silence: &Silence) -> bool {
        self.sets.values().next_back().is_some_and(|set| set.silences.contains(silence))
    }

    /// The number of the newest committed set.
    pub(crate) fn newest(&self) -> u64 {
        self.sets.keys().next_back().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::document;
    use sensorctl_core::data::ledger::document::Header;
    use sensorctl_values::id::{NodeId, StoreId};
    use sensorctl_values::time::Wall;

    #[test]
    fn conflicting_rule_sets_and_rollbacks_are_detected() {
        let set = |by: &str| RuleSet::default().next(Vec::new(), Wall::default(), by.into(), String::new());
        let with = |index, set: RuleSet| {
            Document::seal(Header { rules: Some(set.into()), ..document(index, None, "a").header().clone() })
        };
        let (mut rules, store) = (AgreedRules::default(), Voter { node: NodeId::new("a").unwrap(), store: StoreId(1) });
        assert_eq!(rules.committed(&with(1, set("x"))), Ok(()));
        assert!(rules.committed(&with(2, set("y"))).unwrap_err().contains("other rules"));
        assert!(rules.committed(&with(2, RuleSet::default())).unwrap_err().contains("0 after 1"));
        assert_eq!(rules.in_use(&store, &set("x").into()), Ok(()));
        assert!(rules.in_use(&store, &Arc::default()).is_err());
    }
}
