//! `[[units]]`: units for this gateway's channels whose readings have no unit or a wrong one, from any source or
//! client.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::findings::Findings;
use sensorctl_values::id::Channel;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::{Reading, UNIT_BYTES_MAX};

/// A `[[units]]` table before validation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawUnitRule {
    /// Patterns of channels.
    pub channels: Vec<String>,
    /// Their unit.
    pub unit: String,
    /// Whether it also replaces the unit that a reading has. The number stays, and an empty `unit` removes it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
}

/// The checked rules, in the order of the file. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct UnitRules(Arc<[(Pattern, RawUnitRule)]>);

impl UnitRules {
    /// Whether any rule names this channel.
    pub fn matches(&self, channel: &Channel) -> bool {
        self.0.iter().any(|(pattern, _)| pattern.matches("", "", &channel.written()))
    }

    /// Gives unitless readings the unit of the first matching rule. An existing unit stays unless a rule replaces it.
    pub fn apply(&self, readings: &mut [(Channel, Reading)]) {
        if self.0.is_empty() {
            return;
        }
        for (channel, reading) in readings.iter_mut().filter(|(channel, _)| !channel.is_system()) {
            let mut applying = self.0.iter().filter(|(_, rule)| rule.replace || reading.unit.is_none());
            if let Some((_, rule)) = applying.find(|(pattern, _)| pattern.matches("", "", &channel.written())) {
                reading.unit = Some(rule.unit.clone()).filter(|unit| !unit.trim().is_empty());
            }
        }
    }
}

/// Validates the rules.
pub(crate) fn check(units: &[RawUnitRule], f: &mut Findings<'_>) -> UnitRules {
    let mut rules = Vec::new();
    for (index, rule) in units.iter().enumerate() {
        let mut add = |key, why: String| f.add(&["units", &index.to_string(), key], why);
        let lacks_unit = rule.unit.trim().is_empty() && !rule.replace;
        if lacks_unit || rule.unit.len() > UNIT_BYTES_MAX {
            add("unit", format!("must have 1 to {UNIT_BYTES_MAX} bytes; write \"°C\", for instance"));
        }
        if rule.channels.is_empty() {
            add("channels", "is missing; write [\"**/temp\"], for instance".to_owned());
        }

        for text in &rule.channels {
            match Pattern::parse(text) {
                Ok(_) if text.contains(':') => {
                    add("channels", format!("has {text:?}; unit rules are local, so omit the gateway name"));
                }
                Ok(pattern) => rules.push((pattern, rule.clone())),
                Err(error) => add("channels", format!("is refused: {error}")),
            }
        }
    }
    UnitRules(rules.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::RawNode;
    use sensorctl_values::time::Wall;

    fn checked(text: &str) -> (UnitRules, Vec<String>) {
        let units = toml::from_str::<RawNode>(text).unwrap().units;
        let mut rules = UnitRules::default();
        let found = Findings::settings_of(|f| rules = check(&units, f));
        (rules, found)
    }

    #[test]
    fn the_first_rule_gives_its_unit_to_readings_without_one() {
        let (rules, _) =
            checked("units = [{ channels = ['küche/*'], unit = 'K' }, { channels = ['**/t'], unit = '°C' }]");
        let reading = |(name, unit): (&str, Option<&str>)| {
            (Channel::new(name).unwrap(), Reading { unit: unit.map(Into::into), ..Reading::new(1.0, Wall::default()) })
        };
        let mut readings = [("küche/t", None), ("a/b/t", None), ("a/t", Some("°F")), ("a/h", None)].map(reading);
        rules.apply(&mut readings);
        assert_eq!(
            readings.each_ref().map(|(_, reading)| reading.unit.as_deref()),
            [Some("K"), Some("°C"), Some("°F"), None]
        );
    }

    #[test]
    fn a_wrong_unit_can_be_replaced_or_removed() {
        let (rules, _) = checked(
            "units = [{ channels = ['a'], unit = 'mm', replace = true }, { channels = ['b'], replace = true }]",
        );
        let wrong = Reading { unit: Some("kWh".into()), ..Reading::new(1.0, Wall::default()) };
        let mut readings = ["a", "b"].map(|name| (Channel::new(name).unwrap(), wrong.clone()));
        rules.apply(&mut readings);
        assert_eq!(readings.map(|(_, reading)| reading.unit), [Some("mm".to_owned()), None]);
    }

    #[test]
    fn mistakes_are_named_by_their_keys() {
        let (_, found) = checked("units = [{ unit = 'V' }, { channels = ['gw-1:t'] }]");
        assert_eq!(found, ["units.channels", "units.unit", "units.channels"]);
    }
}
