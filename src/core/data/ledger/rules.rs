//! Agreed rules: the fusion groups, sensor settings and alarms of a whole cluster, as its documents carry them.
//!
//! Tables are kept as JSON, so that a gateway accepts a document even if it does not know all their keys. They hold no
//! command and no secret: only the kinds named here are ever read.
//!
//! Invariant: each change has the next number, and a number means one set in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::data::alarm::rule::{CheckedRule, Rule};
use crate::data::alarm::silence::Silence;
use crate::data::ledger::body::Body;
use sensorctl_fusion::derived::DerivedRule;
use sensorctl_fusion::params::{GroupRule, RuleError, Rules, SensorRule};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::pattern::{OPTIONS, Pattern};
use sensorctl_values::time::Wall;

/// Kinds of tables, as files name them.
pub const GROUP: &str = "fusion.group";
pub const DERIVED: &str = "fusion.derived";
pub const SENSOR: &str = "fusion.sensor";
pub const ALARM: &str = "alarm";

/// Limits of the change history: number of changes, and bytes. The newest changes are retained.
const CHANGES_MAX: usize = 20;
const HISTORY_BYTES_MAX: usize = 16 * 1024;
/// A pattern that no gateway's name matches.
const NO_GATEWAY: &str = "@none";

/// Why a set cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum RuleSetError {
    #[error("{kind} {name:?}: {why}")]
    Table { kind: String, name: String, why: serde_json::Error },
    #[error("derived {0:?}: it is computed in every region; remove `regions`")]
    DerivedInRegions(String),
    #[error("this version knows no [[{0}]]")]
    UnknownKind(String),
    #[error(transparent)]
    Fusion(#[from] RuleError),
    #[error("its rules are missing")]
    Missing,
}

/// One version of the agreed rules. The default, number 0, is that of a cluster that has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleSet {
    pub number: u64,
    pub tables: Vec<Table>,
    /// The name of the file that was applied last, without its folder. `None` if it is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silences: Vec<Silence>,
    /// The last changes, oldest first. The last one has made this set.
    pub history: Vec<Change>,
    /// Its tables as a body, if documents name them by hash (N5).
    #[serde(skip)]
    pub body: Option<Body>,
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Table {
    pub kind: String,
    /// Where it applies; everywhere if empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub regions: BTreeSet<RegionId>,
    /// A [`GroupRule`], a [`SensorRule`] or a [`Rule`].
    pub keys: Map<String, Value>,
    /// When a command or the web page saved the rule. Absent or 0 if it came from a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<Wall>,
}

/// Who has changed the rules, when and how.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The number of the set that it made.
    pub number: u64,
    pub at: Wall,
    pub by: String,
    /// What was changed, for people.
    pub what: String,
    /// The previous tables, as a delta against the new ones. Absent if neither a table nor the file's name changed,
    /// or the change was undone or is an undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Vec<Part>>,
    /// The [`RuleSet::file`] of the previous tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_before: Option<String>,
}

/// A part of an earlier list of tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// A range of tables in the later list.
    Kept(usize, usize),
    /// A table that the later list lacks.
    Table(Table),
}

impl Table {
    /// The key that identifies a table among those of its kind.
    pub fn name_key(&self) -> &'static str {
        if self.kind == SENSOR { "sensors" } else { "name" }
    }

    /// The value of that key.
    pub fn name(&self) -> &str {
        self.keys.get(self.name_key()).and_then(Value::as_str).unwrap_or_default()
    }

    /// Whether it applies in this region.
    pub fn applies_in(&self, region: &RegionId) -> bool {
        self.regions.is_empty() || self.regions.contains(region)
    }

    /// Whether two tables have the same content, regardless of their origin.
    pub fn is_same(&self, other: &Self) -> bool {
        self.kind == other.kind && self.regions == other.regions && self.keys == other.keys
    }

    fn read<T: DeserializeOwned>(&self) -> Result<T, RuleSetError> {
        T::deserialize(&self.keys).map_err(|why| RuleSetError::Table {
            kind: self.kind.clone(),
            name: self.name().to_owned(),
            why,
        })
    }
}

/// A list of tables, indexed by kind and name.
pub struct ByName<'a>(BTreeMap<(&'a str, &'a str), Vec<(usize, &'a Table)>>);

impl<'a> ByName<'a> {
    pub fn new(tables: impl IntoIterator<Item = &'a Table>) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (at, table) in tables.into_iter().enumerate() {
            all.entry((table.name(), table.kind.as_str())).or_default().push((at, table));
        }
        Self(all)
    }

    /// The first table with the kind and name of `like` that passes a test, and its position in the list.
    pub fn find(&self, like: &'a Table, test: impl Fn(&Table) -> bool) -> Option<(usize, &'a Table)> {
        self.0.get(&(like.name(), like.kind.as_str()))?.iter().copied().find(|(_, table)| test(table))
    }
}

impl RuleSet {
    /// The alarms that watch regions and name those in which they apply: the pattern of each, and those regions.
    pub(crate) fn regional_watchers(&self) -> impl Iterator<Item = (&str, &BTreeSet<RegionId>)> {
        let regional = self.tables.iter().filter(|table| table.kind == ALARM && !table.regions.is_empty());
        regional.filter_map(|table| Some((table.keys.get("region")?.as_str()?, &table.regions)))
    }

    /// The set after this one, with these tables. Silences that are over are left out.
    #[must_use]
    pub fn next(&self, tables: Vec<Table>, at: Wall, by: String, what: String) -> Self {
        self.next_from(self.file.clone(), tables, at, by, what)
    }

    /// Like [`RuleSet::next`], for tables that come from this file.
    #[must_use]
    pub fn next_from(&self, file: Option<String>, tables: Vec<Table>, at: Wall, by: String, what: String) -> Self {
        let number = self.number + 1;
        let mut change = Change { number, at, by, what, before: None, file_before: None };
        if tables != self.tables || file != self.file {
            change.before = Some(parts(&self.tables, &tables));
            change.file_before.clone_from(&self.file);
        }
        let mut history = self.history.clone();
        history.push(change);

        let bytes = |history: &[Change]| serde_json::to_string(history).map_or(0, |text| text.len());
        while history.len() > CHANGES_MAX || (history.len() > 1 && bytes(&history) > HISTORY_BYTES_MAX) {
            history.remove(0);
        }

        let silences = self.silences.iter().filter(|silence| at < silence.until).cloned().collect();
        Self { number, tables, file, silences, history, body: None }
    }

    /// The set that reverts the newest change of tables or file that is not undone yet. `None` if the history has none.
    pub fn undo(&self, at: Wall, by: String) -> Option<Self> {
        let mut base = self.clone();
        let change = base.history.iter_mut().rev().find(|change| change.before.is_some())?;
        let what = format!("undid change {}", change.number);
        let mut tables = Vec::new();
        for part in change.before.take()? {
            match part {
                Part::Kept(from, to) => tables.extend_from_slice(self.tables.get(from..to)?),
                Part::Table(table) => tables.push(table),
            }
        }
        base.file = change.file_before.take();
        base.tables.clone_from(&tables);
        Some(base.next(tables, at, by, what))
    }

    /// Whether it has a table of this kind and name.
    pub fn has(&self, kind: &str, name: &str, region: &RegionId) -> bool {
        let mut named = self.tables.iter().filter(|table| table.kind == kind && table.name() == name);
        named.any(|table| kind == GROUP || table.applies_in(region))
    }

    /// All tables but the alarms.
    pub(crate) fn fusion_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| table.kind != ALARM)
    }

    /// Whether its fusion rules depend on which gateways a region has.
    pub(crate) fn needs_members(&self) -> bool {
        self.tables.iter().any(|table| table.kind == GROUP && !table.regions.is_empty())
    }

    /// The readable alarms of all regions.
    pub fn alarms(&self) -> impl Iterator<Item = Rule> {
        self.tables.iter().filter(|table| table.kind == ALARM).filter_map(|table| table.read().ok())
    }

    /// The alarms of a region whose names are wanted, and that this version can apply.
    pub(crate) fn checked_alarms(
        &self,
        region: &RegionId,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Arc<[CheckedRule]>, RuleSetError> {
        let mut alarms = Vec::new();
        for table in self
            .tables
            .iter()
            .filter(|table| table.kind == ALARM && table.applies_in(region) && is_wanted(table.name()))
        {
            if let Ok(mut rule) = table.read::<Rule>()?.check() {
                rule.is_regional = !table.regions.is_empty();
                alarms.push(rule);
            }
        }
        Ok(alarms.into())
    }

    /// The fusion rules of a gateway whose file says `local`. Agreed rules come first, and replace those of the same name.
    ///
    /// Every gateway estimates the groups of all regions. So a rule for some regions is narrowed to their `members`.
    ///
    /// # Errors
    /// If a table is of a newer version, or the rules are refused.
    pub fn fusion(&self, local: &Rules, members: &[(NodeId, RegionId)]) -> Result<Rules, RuleSetError> {
        self.narrow(&self.fusion_in_all_regions(local)?, members)
    }

    /// Narrows the groups of [`RuleSet::fusion_in_all_regions`] to the `members` of their regions.
    pub(super) fn narrow(&self, rules: &Rules, members: &[(NodeId, RegionId)]) -> Result<Rules, RuleSetError> {
        if !self.needs_members() {
            return Ok(rules.clone());
        }
        let mut groups = rules.params().groups.clone();
        for (group, table) in groups.iter_mut().zip(self.tables.iter().filter(|table| table.kind == GROUP)) {
            narrow_group(group, &table.regions, members);
        }
        Ok(rules.with_gateways_of(&groups)?)
    }

    /// The fusion rules as if no group named regions.
    pub(super) fn fusion_in_all_regions(&self, local: &Rules) -> Result<Rules, RuleSetError> {
        let mut groups = Vec::<GroupRule>::new();
        let mut sensors = Vec::<SensorRule>::new();
        let mut derived = Vec::<DerivedRule>::new();
        for table in &self.tables {
            match table.kind.as_str() {
                DERIVED if table.regions.is_empty() => derived.push(table.read()?),
                DERIVED => return Err(RuleSetError::DerivedInRegions(table.name().to_owned())),
                GROUP => groups.push(table.read()?),
                SENSOR => sensors.extend(narrowed_sensors(table.read()?, &table.regions)),
                ALARM => {}
                other => return Err(RuleSetError::UnknownKind(other.to_owned())),
            }
        }

        let mut params = local.params().clone();
        params.groups.retain(|own| groups.iter().all(|agreed| agreed.name != own.name));
        params.sensors.retain(|own| sensors.iter().all(|agreed| agreed.sensors != own.sensors));
        params.derived.retain(|own| derived.iter().all(|agreed| agreed.name != own.name));
        params.derived.splice(..0, derived);
        params.groups.splice(..0, groups);
        params.sensors.splice(..0, sensors);
        Ok(Rules::new(params)?)
    }
}

fn narrow_group(rule: &mut GroupRule, regions: &BTreeSet<RegionId>, members: &[(NodeId, RegionId)]) {
    if regions.is_empty() {
        return;
    }
    let globs: Vec<_> = rule.nodes.iter().filter_map(|text| glob::Pattern::new(text).ok()).collect();
    let matching = members.iter().filter(|(node, region)| {
        regions.contains(region)
            && (globs.is_empty() || globs.iter().any(|glob| glob.matches_with(node.as_str(), OPTIONS)))
    });
    rule.nodes = matching.map(|(node, _)| node.to_string()).collect();
    if rule.nodes.is_empty() {
        rule.nodes.push(NO_GATEWAY.to_owned());
    }
}

fn narrowed_sensors(rule: SensorRule, regions: &BTreeSet<RegionId>) -> Vec<SensorRule> {
    if regions.is_empty() {
        return vec![rule];
    }
    let Some(pattern) = Pattern::parse(&rule.sensors).ok() else { return vec![rule] };
    let matching = regions.iter().filter(|region| pattern.matches_region(region.as_str()));
    matching.map(|region| SensorRule { sensors: pattern.for_region(region.as_str()), ..rule.clone() }).collect()
}

/// Encodes `before` as a delta against `after`.
fn parts(before: &[Table], after: &[Table]) -> Vec<Part> {
    let mut parts = Vec::new();
    let after = ByName::new(after);
    for table in before {
        match (after.find(table, |later| later == table).map(|(at, _)| at), parts.last_mut()) {
            (Some(at), Some(Part::Kept(_, end))) if *end == at => *end += 1,
            (Some(at), _) => parts.push(Part::Kept(at, at + 1)),
            (None, _) => parts.push(Part::Table(table.clone())),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use sensorctl_fusion::params::FusionParams;
    use sensorctl_values::id::Channel;

    fn table(kind: &str, regions: &[&str], keys: Value) -> Table {
        let regions = regions.iter().map(|name| RegionId::new(name).unwrap()).collect();
        Table { kind: kind.into(), regions, keys: keys.as_object().unwrap().clone(), saved: None }
    }

    fn next(set: &RuleSet, tables: &[Table]) -> RuleSet {
        set.next(tables.to_vec(), Wall::default(), "the owner".into(), "changed".into())
    }

    #[test]
    fn each_undo_goes_one_change_further_back() {
        let [a, b, c] = ["a", "b", "c"].map(|name| table(ALARM, &[], json!({ "name": name })));
        let versions = [vec![], vec![a.clone(), b.clone()], vec![c.clone(), a, b.clone()], vec![b, c]];
        let mut set = versions[1..].iter().fold(RuleSet::default(), |set, tables| next(&set, tables));
        set = next(&set, &versions[3]);
        for (tables, number) in versions[..3].iter().rev().zip(5..) {
            set = set.undo(Wall::default(), String::new()).unwrap();
            assert_eq!((&set.tables, set.number), (tables, number));
        }
        assert_eq!(set.undo(Wall::default(), String::new()), None);
    }

    #[test]
    fn other_changes_keep_the_name_of_the_file_and_an_undo_brings_back_the_one_before() {
        let [a, b] = ["a", "b"].map(|name| table(ALARM, &[], json!({ "name": name })));
        let apply = |set: &RuleSet, file: &str, tables: Vec<Table>| {
            set.next_from(Some(file.into()), tables, Wall::default(), String::new(), String::new())
        };
        let mut set = apply(&RuleSet::default(), "kühl.toml", vec![a.clone()]);
        set = next(&set, &[a.clone(), b.clone()]);
        set = apply(&set, "renamed.toml", vec![a, b.clone()]);
        set = apply(&set, "cellar.toml", vec![b]);

        for (file, count) in [(Some("renamed.toml"), 2), (Some("kühl.toml"), 2), (Some("kühl.toml"), 1), (None, 0)] {
            set = set.undo(Wall::default(), String::new()).unwrap();
            assert_eq!((set.file.as_deref(), set.tables.len()), (file, count));
        }
    }

    #[test]
    fn the_history_is_bounded_and_the_last_change_can_always_be_undone() {
        let large = |n: u64| table(ALARM, &[], json!({ "name": n.to_string().repeat(HISTORY_BYTES_MAX) }));
        let set = (0..9).fold(RuleSet::default(), |set, n| next(&set, &[large(n)]));
        assert_eq!(set.history.len(), 1);
        assert_eq!(set.undo(Wall::default(), String::new()).unwrap().tables, [large(7)]);
        assert_eq!((0..50).fold(RuleSet::default(), |set, _| next(&set, &[])).history.len(), CHANGES_MAX);
    }

    #[test]
    fn agreed_rules_replace_those_of_a_file_and_keep_to_their_regions() {
        let group =
            |name: &str| GroupRule { name: name.into(), channels: vec!["old/*".into()], ..GroupRule::default() };
        let local = Rules::new(FusionParams { groups: vec![group("cold"), group("own")], ..FusionParams::default() });
        let tables = [
            table(GROUP, &["eu"], json!({ "name": "cold", "channels": ["new/*"] })),
            table(SENSOR, &["us"], json!({ "sensors": "new/*", "sigma": 0.5 })),
            table(DERIVED, &[], json!({ "name": "all", "operation": "sum", "of": ["new/*"] })),
        ];
        let members = [("a", "eu"), ("b", "us")].map(|(n, r)| (NodeId::new(n).unwrap(), RegionId::new(r).unwrap()));
        let rules = next(&RuleSet::default(), &tables).fusion(&local.unwrap(), &members).unwrap();
        let of = |at: usize, channel: &str| {
            let ((node, region), channel) = (&members[at], Channel::new(channel).unwrap());
            let groups: Vec<String> = rules.groups_of(node, &channel).map(|(name, _)| name.into_owned()).collect();
            (groups.join(" "), rules.sensor(region, node, &channel).and_then(|rule| rule.sigma))
        };
        assert_eq!(of(0, "new/temp"), ("cold".to_owned(), None));
        assert_eq!(of(1, "new/temp"), (String::new(), Some(0.5)));
        assert_eq!(of(0, "old/temp").0, "own");
        assert!(rules.is_derived("all"));
    }
}
