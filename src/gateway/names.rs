//! What a name stands for: turns a word, a room, a label or a pattern into sensors, for commands, rules and the page.
//!
//! | the text is | it selects |
//! |---|---|
//! | a pattern that matches a sensor | those sensors |
//! | the name or label of a room | the room's sensors |
//! | a word | the sensors with that part in their channel, or those of that gateway or region |
//!
//! The first row that selects anything applies. Where a room is expected, the end of its name is enough: `lobby` for
//! `climate/lobby`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde_json::{Map, Value};

use sensorctl_api::model::ReadingRow;
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::pattern::Pattern;

/// More patterns than this share one pass over the history.
pub(crate) const PASSES_MAX: usize = 16;

/// The rooms and sensors that names can stand for.
pub struct Names<'a> {
    groups: Vec<Group>,
    readings: &'a [ReadingRow],
    by_channel: PrefixIndex,
}

/// The positions of rows by a name, so that 10,000 rules need not each be matched against all rows.
pub(crate) struct PrefixIndex(BTreeMap<String, Vec<usize>>);

impl PrefixIndex {
    pub(crate) fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        let mut index = BTreeMap::<String, Vec<usize>>::new();
        for (position, name) in names.enumerate() {
            index.entry(name.clone()).or_default().push(position);
        }
        Self(index)
    }

    /// The positions of all names that a glob may match, in order.
    pub(crate) fn candidates(&self, glob: &str) -> Vec<usize> {
        let Some((prefix, _)) = glob.split_once(['*', '?', '[']) else {
            return self.0.get(glob).cloned().unwrap_or_default();
        };

        let from_prefix = self.0.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let lists = from_prefix.take_while(|(name, _)| name.starts_with(prefix));
        let mut found: Vec<usize> = lists.flat_map(|(_, positions)| positions).copied().collect();
        found.sort_unstable();
        found
    }
}

/// A selection of sensors.
pub struct Selection {
    /// The pattern to request. For a room it may match extra sensors: see [`Selection::includes`].
    pub pattern: String,
    room: Option<(String, Group)>,
    /// The gateways and channels that the room's patterns match, but that measure none of its quantities.
    pub others: BTreeSet<(String, String)>,
}

impl<'a> Names<'a> {
    /// `groups` are the keys of the `[[fusion.group]]` tables in effect.
    pub fn new(groups: impl IntoIterator<Item = Map<String, Value>>, readings: &'a [ReadingRow]) -> Self {
        let by_channel = PrefixIndex::new(readings.iter().map(|row| &row.channel));
        Self { groups: groups.into_iter().filter_map(Group::new).collect(), readings, by_channel }
    }

    /// Whether the text is a pattern that matches a sensor.
    pub fn is_literal(&self, text: &str) -> bool {
        !self.matching(text).is_empty()
    }

    /// The meanings of a text that is not literal. It is ambiguous if there are several.
    pub fn meanings(&self, text: &str) -> Vec<Selection> {
        let rooms = self.rooms_called(text);
        if !rooms.is_empty() || text.contains('/') {
            return rooms;
        }
        self.expansions(text).iter().map(|pattern| Selection::literal(pattern)).collect()
    }

    /// The one pattern that selects exactly what a text that is not literal stands for.
    pub(crate) fn pattern_for(&self, text: &str) -> Option<String> {
        let [meaning] = self.meanings(text).try_into().ok()?;
        meaning.room.is_none_or(|(_, group)| group.is_its_pattern()).then_some(meaning.pattern)
    }

    /// The name of the one room that the text stands for, even if it has no sensor now.
    pub fn room(&self, text: &str) -> Option<String> {
        let mut found: Vec<String> = self.rooms_called(text).into_iter().filter_map(|it| Some(it.room?.0)).collect();
        if found.is_empty() {
            found.extend(self.room_names().into_iter().filter(|name| name.ends_with(&format!("/{text}"))));
        }
        if found.len() == 1 { found.pop() } else { None }
    }

    pub fn room_names(&self) -> BTreeSet<String> {
        self.groups.iter().flat_map(|group| group.rooms(self.readings)).collect()
    }

    /// Whether a rule can make a room of this name.
    pub fn may_be_room(&self, name: &str) -> bool {
        self.groups.iter().any(|group| group.rules.rule_of(name).is_some())
    }

    /// Patterns that match all sensors of the rooms that rules can make under exactly this name.
    pub fn patterns_of_room(&self, name: &str) -> BTreeSet<String> {
        let groups = self.groups.iter().filter(|group| group.name() == name || group.rules.rule_of(name).is_some());
        groups.map(|group| group.pattern_of(name)).collect()
    }

    /// The room of exactly this name, if it has a sensor. The readings of its [patterns](Names::patterns_of_room) suffice.
    pub fn exact_room(&self, name: &str) -> Option<Selection> {
        let has_sensor = |room: &Selection| self.readings.iter().any(|row| room.includes_reading(row));
        self.rooms_called(name).into_iter().find(|room| room.room() == Some(name) && has_sensor(room))
    }

    /// The [`candidates`] that match some sensors, deduplicated by the set they match.
    pub fn expansions(&self, word: &str) -> Vec<String> {
        let mut seen = BTreeSet::from([Vec::new()]);
        candidates(word).into_iter().filter(|pattern| seen.insert(self.matching(pattern))).collect()
    }

    /// The room of exactly this name, or else those with this name or label in any case.
    fn rooms_called(&self, text: &str) -> Vec<Selection> {
        let lower = text.to_lowercase();
        let mut found = Vec::new();
        for group in &self.groups {
            for name in group.rooms(self.readings) {
                let is_exact = name == text;
                if !is_exact
                    && !group.rules.label_of(&name).iter().chain([&name]).any(|known| known.to_lowercase() == lower)
                {
                    continue;
                }

                let pattern = group.pattern_of(&name);
                let selection = Selection { pattern, room: Some((name, group.clone())), others: BTreeSet::new() };
                if is_exact {
                    return vec![selection];
                }
                found.push(selection);
            }
        }
        found
    }

    /// The indexes of the readings that match.
    fn matching(&self, pattern: &str) -> Vec<usize> {
        let Ok(pattern) = Pattern::parse(pattern) else { return Vec::new() };
        let mut found = self.by_channel.candidates(pattern.channel_glob());
        found.retain(|index| {
            let row = &self.readings[*index];
            pattern.matches(&row.region, &row.node, &row.channel)
        });
        found
    }
}

/// The patterns that a word may stand for.
pub fn candidates(word: &str) -> Vec<String> {
    match word.split_once(':') {
        Some((origin, channel)) => vec![format!("{origin}:**/{channel}"), format!("{origin}:**/{channel}/**")],
        None => vec![format!("**/{word}"), format!("**/{word}/**"), format!("{word}:**"), format!("{word}/*:**")],
    }
}

impl Selection {
    pub fn literal(pattern: &str) -> Self {
        Self { pattern: pattern.to_owned(), room: None, others: BTreeSet::new() }
    }

    /// The room, if it is one.
    pub fn room(&self) -> Option<&str> {
        self.room.as_ref().map(|(name, _)| name.as_str())
    }

    /// The patterns by which to read the history, each in a pass of its own. Like `pattern`, they may match extra
    /// sensors.
    pub fn passes(&self) -> Vec<String> {
        match self.room.as_ref().map(|(name, group)| group.globs_of(name)) {
            Some(globs) if globs.len() <= PASSES_MAX => globs.into_iter().map(with_any_node).collect(),
            _ => vec![self.pattern.clone()],
        }
    }

    /// Whether it selects channels by a wildcard, or is a room whose rule can name several.
    pub fn has_wildcard(&self) -> bool {
        self.room.as_ref().map_or_else(|| self.pattern.contains('*'), |(_, group)| group.pattern().contains('*'))
    }

    /// The name of the room's rule, if that selects by quantity. Only a gateway knows what sensors measure.
    pub fn rule_by_quantity(&self) -> Option<&str> {
        let (_, group) = self.room.as_ref()?;
        (!group.rules.params().groups[0].quantities.is_empty()).then(|| group.name())
    }

    /// Whether a sensor that matches the pattern is selected.
    pub fn includes(&self, region: &str, node: &str, channel: &str) -> bool {
        let Some((name, group)) = &self.room else { return true };
        let is_in_room = group.room_of(region, node, channel).is_some_and(|room| room == *name || group.name() == name);
        if !is_in_room {
            return false;
        }

        self.others.is_empty() || !self.others.contains(&(node.to_owned(), channel.to_owned()))
    }

    pub fn includes_reading(&self, row: &ReadingRow) -> bool {
        self.includes(&row.region, &row.node, &row.channel)
    }
}

/// The rule of one group, which makes several rooms if it has a template.
#[derive(Clone)]
struct Group {
    rules: Rules,
    regions: Option<Vec<String>>,
}

impl Group {
    fn new(mut keys: Map<String, Value>) -> Option<Self> {
        let regions = keys.remove("regions").and_then(|regions| serde_json::from_value(regions).ok());
        keys.retain(|key, _| ["name", "label", "channels", "nodes", "quantities"].contains(&key.as_str()));
        let rule: GroupRule = serde_json::from_value(Value::Object(keys)).ok()?;
        let rules = Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).ok()?;
        Some(Self { rules, regions })
    }

    fn room_of(&self, region: &str, node: &str, channel: &str) -> Option<String> {
        if self.regions.as_ref().is_some_and(|regions| regions.iter().all(|known| known != region)) {
            return None;
        }
        let node = NodeId::new(node).ok()?;
        let channel = Channel::new(channel).ok()?;
        self.rules.groups_of(&node, &channel).next().map(|(name, _)| name.into_owned())
    }

    fn name(&self) -> &str {
        &self.rules.params().groups[0].name
    }

    /// The rooms of these readings, and the group's name, which selects all its rooms.
    fn rooms(&self, readings: &[ReadingRow]) -> BTreeSet<String> {
        let rule = &self.rules.params().groups[0];
        let has_template = rule.channels.iter().any(|channel| channel.contains('{'));
        readings
            .iter()
            .take_while(|_| has_template)
            .filter_map(|row| self.room_of(&row.region, &row.node, &row.channel))
            .chain([self.name().to_owned()])
            .collect()
    }

    /// Whether [`Group::pattern`] matches no other sensors.
    fn is_its_pattern(&self) -> bool {
        let rule = &self.rules.params().groups[0];
        self.regions.is_none()
            && rule.nodes.is_empty()
            && rule.quantities.is_empty()
            && rule.channels == [self.pattern()]
    }

    /// One pattern that covers all its channels.
    fn pattern(&self) -> String {
        covering_pattern(&self.rules.params().groups[0].channels)
    }

    /// One pattern that covers the channels of one of its [rooms](Group::rooms).
    fn pattern_of(&self, room: &str) -> String {
        with_any_node(covering_pattern(&self.globs_of(room)))
    }

    /// Globs that match all channels of one of its [rooms](Group::rooms), also those of sensors that are gone.
    fn globs_of(&self, room: &str) -> Vec<String> {
        let of_room = self.rules.channel_globs((room != self.name()).then_some(room));
        let globs: BTreeSet<String> = of_room.into_iter().map(|(_, glob)| glob).collect();

        // Two placeholders side by side make no glob.
        let are_valid = !globs.is_empty() && globs.iter().all(|glob| Pattern::parse(&format!("*:{glob}")).is_ok());
        if are_valid { globs.into_iter().collect() } else { vec![self.pattern()] }
    }
}

/// The pattern of a channel's glob, in which a colon would otherwise end the name of a gateway.
fn with_any_node(glob: String) -> String {
    if glob.contains(':') { format!("*:{glob}") } else { glob }
}

/// One pattern that covers all `channels` of a group.
pub(crate) fn covering_pattern(channels: &[String]) -> String {
    let first = &channels[0];
    if channels.len() == 1 && !first.contains('{') {
        return first.clone();
    }
    let mut prefixes = first.rmatch_indices('/').map(|(end, _)| &first[..=end]);
    let shared =
        prefixes.find(|prefix| !prefix.contains(['{', '*', '[']) && channels.iter().all(|it| it.starts_with(prefix)));
    format!("{}**", shared.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn readings() -> Vec<ReadingRow> {
        let row = |channel: &str| {
            let row = json!({
                "node": "gw-1", "region": "main", "channel": channel, "value": 1.5, "unit": "K", "sigma": null,
                "quality": "good", "stamp": "0.0", "time": "2026-01-01T00:00:00Z", "age_ms": 12,
            });
            serde_json::from_value(row).unwrap()
        };
        ["fridge/temp", "lobby/north/temp", "lobby/north/humidity", "cellar/a", "cellar/b"].map(row).into()
    }

    fn names(readings: &[ReadingRow]) -> Names<'_> {
        let groups = [
            json!({ "name": "climate", "channels": ["{room}/north/temp"] }),
            json!({ "name": "cold", "label": "Cold room", "channels": ["fridge/*"] }),
            json!({ "name": "wine", "channels": ["cellar/a", "cellar/c"] }),
            json!({ "name": "hall", "channels": ["lobby/**"], "quantities": ["humidity"] }),
        ];
        Names::new(groups.map(|keys| keys.as_object().unwrap().clone()), readings)
    }

    #[test]
    fn a_word_or_a_room_becomes_a_pattern_only_if_that_is_exact() {
        let readings = readings();
        let patterns =
            ["fridge", "cold ROOM", "lobby", "wine", "hall", "frige"].map(|text| names(&readings).pattern_for(text));
        let expected = [Some("**/fridge/**"), Some("fridge/*"), Some("**/lobby/**"), None, None, None];
        assert_eq!(patterns.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn a_room_is_found_by_its_label_or_the_end_of_its_name() {
        let readings = readings();
        let rooms = ["Cold room", "lobby", "climate", "north"].map(|text| names(&readings).room(text));
        assert_eq!(
            rooms.each_ref().map(Option::as_deref),
            [Some("cold"), Some("climate/lobby"), Some("climate"), None]
        );
    }

    #[test]
    fn a_room_is_read_by_the_patterns_of_its_own_sensors() {
        let readings = readings();
        let read = |names: &Names<'_>, room| {
            let [room] = names.meanings(room).try_into().ok().unwrap();
            (room.passes(), room.pattern)
        };
        let one = |pattern: &str| (vec![pattern.to_owned()], pattern.to_owned());

        assert_eq!(read(&names(&readings), "climate/lobby"), one("lobby/north/temp"));
        assert_eq!(read(&names(&readings), "climate"), one("*/north/temp"));
        assert_eq!(read(&names(&readings), "wine"), (vec!["cellar/a".into(), "cellar/c".into()], "cellar/**".into()));

        let channels: Vec<String> = (0..=PASSES_MAX).map(|probe| format!("küche/{probe}")).collect();
        let large = json!({ "name": "Küche", "channels": channels }).as_object().unwrap().clone();
        assert_eq!(read(&Names::new([large], &readings), "küche"), one("küche/**"));
    }

    #[test]
    fn an_exact_room_is_found_by_the_readings_of_its_own_patterns() {
        let all = readings();
        let found = |name: &str| {
            let patterns = names(&[]).patterns_of_room(name);
            let indexes = patterns.iter().flat_map(|pattern| names(&all).matching(pattern));
            let own: Vec<ReadingRow> = indexes.map(|index| all[index].clone()).collect();
            (own.len(), names(&own).exact_room(name).map(|room| room.pattern))
        };

        for (name, count) in [("climate/lobby", 1), ("climate", 1), ("cold", 1), ("wine", 2)] {
            assert_eq!(found(name), (count, names(&all).meanings(name).pop().map(|room| room.pattern)), "{name}");
        }
        for name in ["climate/küche", "Cold room", "COLD", "lobby"] {
            assert_eq!(found(name), (0, None), "{name}");
        }
    }

    #[test]
    fn the_index_has_every_name_that_a_glob_matches_and_few_others() {
        let names = ["a/temp", "a", "ab/temp", "b/a/temp", "a/temp", "ä/temp"].map(str::to_owned);
        let index = PrefixIndex::new(names.iter());

        assert_eq!(index.candidates("a/temp"), [0, 4]);
        assert_eq!(index.candidates("a/**"), [0, 4]);
        assert_eq!(index.candidates("a?/temp"), [0, 1, 2, 4]);
        assert_eq!(index.candidates("[aä]/temp"), [0, 1, 2, 3, 4, 5]);
        assert!(index.candidates("c/*").is_empty());
    }
}
