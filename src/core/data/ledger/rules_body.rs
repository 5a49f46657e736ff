//! Large sets of rules, whose tables documents name by the hash of a body (N5).
//!
//! In a document such a set is a *reference*: it has its number, silences and changes, and one table with the hash.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Map;

use crate::data::alarm::rule::CheckedRule;
use crate::data::fusion::document::Fused;
use crate::data::ledger::body::Body;
use crate::data::ledger::document::Document;
use crate::data::ledger::rules::{Change, Part, RuleSet, RuleSetError, SENSOR, Table};
use crate::data::shared::Shared;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{GroupId, Hash, NodeId, RegionId};
use sensorctl_values::pattern::Pattern;

/// The kind and the only key of a reference's table.
const KIND: &str = "rules.by_hash";
const KEY: &str = "hash";

/// Sets, their fusion rules and their alarms. Each takes megabytes, and one process may run hundreds of gateways.
static SETS: Shared<RuleSet> = Shared::new();
static COMPILED: Shared<Rules> = Shared::new();
static ALARMS: Shared<[CheckedRule]> = Shared::new();

/// The text of a body. A change of silences leaves it as it is.
#[derive(Serialize, Deserialize)]
struct Contents<T, P> {
    tables: T,
    /// [`Change::before`], by the number of the change.
    before: BTreeMap<u64, P>,
}

/// A set as one gateway applies it.
#[derive(Clone, Debug)]
pub(crate) struct Compiled {
    /// Its fusion rules with those of the file.
    pub fusion: Arc<Rules>,
    pub alarms: Arc<[CheckedRule]>,
    /// Held so that the cache has it when the members change.
    _in_all_regions: Arc<Rules>,
}

impl Compiled {
    /// The rules of a gateway's file alone.
    pub(crate) fn of_file(fusion: &Rules) -> Self {
        let fusion = Arc::new(fusion.clone());
        Self { fusion: fusion.clone(), alarms: Arc::default(), _in_all_regions: fusion }
    }

    pub(crate) fn with_alarms(&self, alarms: Arc<[CheckedRule]>) -> Self {
        Self { alarms, ..self.clone() }
    }
}

impl RuleSet {
    /// This set, with its tables in a body.
    #[must_use]
    pub fn with_body(self) -> Self {
        let before = self.history.iter().filter_map(|change| Some((change.number, change.before.as_ref()?))).collect();
        let text = serde_json::to_vec(&Contents { tables: &self.tables, before }).expect("rules are JSON");
        Self { body: Some(Body::of_text(&text)), ..self }
    }

    /// The set as a document has it: a reference if it has a body.
    pub fn in_document(self: &Arc<Self>) -> Arc<Self> {
        let Some(body) = &self.body else { return self.clone() };
        let keys = Map::from_iter([(KEY.to_owned(), body.hash().to_string().into())]);
        let table = Table { kind: KIND.to_owned(), regions: Default::default(), keys, saved: None };
        let history = self.history.iter().map(|Change { number, at, by, what, file_before, .. }| Change {
            number: *number,
            at: *at,
            by: by.clone(),
            what: what.clone(),
            before: None,
            file_before: file_before.clone(),
        });

        Arc::new(Self {
            number: self.number,
            tables: vec![table],
            file: self.file.clone(),
            silences: self.silences.clone(),
            history: history.collect(),
            body: None,
        })
    }

    /// The body that this set names, if it is a reference.
    pub fn named_body(&self) -> Option<Hash> {
        self.tables.first().filter(|table| table.kind == KIND)?.keys.get(KEY)?.as_str()?.parse().ok()
    }

    /// The set that this reference stands for. `None` if `body` is not its body.
    pub fn resolve(&self, body: &Body) -> Option<Arc<Self>> {
        self.named_body().filter(|named| *named == body.hash())?;
        let id = Hash::of(&serde_json::to_vec(self).expect("rules are JSON"));
        if let Some(known) = SETS.find(id) {
            return Some(known);
        }

        let mut contents: Contents<Vec<Table>, Vec<Part>> = serde_json::from_slice(&body.text().ok()?).ok()?;
        let mut set = Self { tables: contents.tables, body: Some(body.clone()), ..self.clone() };
        for change in &mut set.history {
            change.before = contents.before.remove(&change.number);
        }

        let set = Arc::new(set);
        SETS.offer(id, &set);
        Some(set)
    }

    /// The set as a gateway of `region` applies it. The tables of a body are compiled once, as long as the result is in
    /// use. When only `members` change, only the groups are compiled again.
    pub(crate) fn compile(
        &self,
        local: &Rules,
        region: &RegionId,
        members: &[(NodeId, RegionId)],
    ) -> Result<Compiled, RuleSetError> {
        let file = local.params();
        let in_all_regions = self.cached(&COMPILED, file, || self.fusion_in_all_regions(local).map(Arc::new))?;
        let fusion = self.cached(&COMPILED, (file, members), || self.narrow(&in_all_regions, members).map(Arc::new))?;
        Ok(Compiled { fusion, alarms: self.shared_alarms(region)?, _in_all_regions: in_all_regions })
    }

    /// The alarms of a region that this version can apply.
    pub(crate) fn shared_alarms(&self, region: &RegionId) -> Result<Arc<[CheckedRule]>, RuleSetError> {
        self.cached(&ALARMS, region, || self.checked_alarms(region, |_| true))
    }

    fn cached<T: ?Sized>(
        &self,
        cache: &Shared<T>,
        key: impl Debug,
        make: impl FnOnce() -> Result<Arc<T>, RuleSetError>,
    ) -> Result<Arc<T>, RuleSetError> {
        let Some(body) = &self.body else { return make() };
        cache.find_or_make(Hash::of(format!("{} {key:?}", body.hash()).as_bytes()), make)
    }
}

impl Document {
    /// The body of its rules, if it names them by hash.
    pub fn rules_body(&self) -> Option<Hash> {
        self.header().rules.as_ref()?.named_body()
    }

    /// Its estimates, with the parameters that recompute them. `set` is its resolved set, if it names one by hash.
    /// Sensor settings for other regions, and for gateways that fail `has_readings`, may be left out.
    ///
    /// # Errors
    /// If the set is needed and missing, or is refused.
    pub fn estimates_with(
        &self,
        set: Option<&RuleSet>,
        has_readings: impl Fn(&str) -> bool,
    ) -> Result<Option<Fused>, RuleSetError> {
        let Some(mut fused) = self.header().fused.as_deref().cloned() else { return Ok(None) };
        let Some(members) = fused.members.take() else { return Ok(Some(fused)) };
        let set = set.ok_or(RuleSetError::Missing)?;

        let region = match &self.header().group {
            GroupId::Region(region) => Some(region),
            GroupId::Top => None,
        };
        let may_match = |table: &Table| {
            let (Some(region), Ok(pattern)) = (region, Pattern::parse(table.name())) else { return false };
            table.applies_in(region)
                && pattern.matches_region(region.as_str())
                && pattern.only_node().is_none_or(&has_readings)
        };

        let tables = set.tables.iter().filter(|table| table.kind != SENSOR || may_match(table)).cloned().collect();
        let members: Vec<_> = members.into_iter().filter_map(|node| Some((node, region?.clone()))).collect();
        let local = Rules::new(fused.params)?;
        fused.params = RuleSet { tables, ..RuleSet::default() }.fusion(&local, &members)?.to_params();
        Ok(Some(fused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::time::Wall;

    fn next(set: &RuleSet, names: &[&str]) -> RuleSet {
        let table = |name: &&str| Table {
            kind: SENSOR.to_owned(),
            regions: Default::default(),
            keys: Map::from_iter([("sensors".to_owned(), (*name).into())]),
            saved: None,
        };
        set.next(names.iter().map(table).collect(), Wall::default(), "the owner".into(), String::new()).with_body()
    }

    #[test]
    fn a_reference_resolves_to_its_set_which_can_be_undone() {
        let first = RuleSet { file: Some("a.toml".into()), ..next(&RuleSet::default(), &["a"]) };
        let second = Arc::new(RuleSet { file: Some("b.toml".into()), ..next(&first, &["b"]) });
        let text = serde_json::to_string(&second.in_document()).unwrap();
        assert!(!text.contains("sensors"), "{text}");
        let reference: RuleSet = serde_json::from_str(&text).unwrap();
        assert_eq!(reference.resolve(first.body.as_ref().unwrap()), None);
        let resolved = reference.resolve(second.body.as_ref().unwrap()).unwrap();
        assert_eq!(resolved, second);
        let undone = resolved.undo(Wall::default(), String::new()).unwrap();
        assert_eq!((undone.tables, undone.file), (first.tables, first.file));
        assert!(reference.fusion(&Rules::default(), &[]).is_err(), "a reference must not count as no rules");
    }

    #[test]
    fn a_change_that_leaves_the_tables_alone_keeps_the_body() {
        let first = next(&RuleSet::default(), &["a"]);
        assert_eq!(next(&first, &["a"]).body, first.body);
    }
}
