//! Which of the channels that a group's patterns match are its members.

use crate::params::GroupRule;
use crate::synonyms::are_synonyms;
use crate::template::Template;
use sensorctl_values::pattern::Glob;

impl GroupRule {
    /// Whether a channel that matches the patterns is a member. `stated` is the quantity in its reading.
    pub fn selects(&self, channel: &str, stated: Option<&str>) -> bool {
        self.quantities.is_empty() || self.listed_quantity(channel, stated).is_some() || self.names(channel)
    }

    /// The entry of `quantities` that a channel measures. Its name counts only if its reading states no quantity.
    pub fn listed_quantity(&self, channel: &str, stated: Option<&str>) -> Option<&str> {
        self.quantities.iter().map(String::as_str).find(|listed| {
            let measured = stated.unwrap_or_else(|| last_part(channel));
            *listed == measured || are_synonyms(listed, measured)
        })
    }

    /// Whether a pattern that ends in the channel's own name matches it.
    fn names(&self, channel: &str) -> bool {
        let mut naming = self.channels.iter().filter(|pattern| last_part(pattern) == last_part(channel));
        naming.any(|pattern| match Template::parse(pattern) {
            Some(template) => template.is_ok_and(|template| template.fit(channel).is_some()),
            None => Glob::new(pattern).is_ok_and(|glob| glob.matches(channel)),
        })
    }
}

fn last_part(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::groups::Groups;
    use crate::params::{FusionParams, GroupRule, Rules};
    use sensorctl_values::id::{Channel, NodeId, RegionId};
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    #[test]
    fn a_room_takes_its_quantities_and_the_channels_that_it_names() {
        let room = GroupRule {
            name: "attic".into(),
            channels: vec!["attic*/**".into(), "heater/power".into()],
            quantities: vec!["temperature".into(), "humidity".into()],
            ..GroupRule::default()
        };
        let stored = serde_json::to_string(&FusionParams { groups: vec![room], ..FusionParams::default() }).unwrap();
        let mut groups = Groups::new(Rules::new(serde_json::from_str(&stored).unwrap()).unwrap());
        for (channel, stated) in [
            ("attic/bme280_temperature", Some("temperature")),
            ("attic_north/temp", None),
            ("attic/rh", None),
            ("attic/tF", None),
            ("attic/battery", None),
            ("attic/power", None),
            ("attic/esp32/temperature", Some("device_temperature")),
            ("heater/power", None),
        ] {
            let reading = Reading { quantity: stated.map(Into::into), ..Reading::new(20.0, Wall::from_millis(0)) };
            let channel = Channel::new(channel).unwrap();
            groups.put(&RegionId::new("main").unwrap(), &NodeId::new("gw").unwrap(), &channel, &reading);
        }
        let keys = groups.subjects().into_iter().map(|(key, _)| key).filter(|key| key.rule.is_some());
        let members: Vec<_> = keys.map(|key| format!("{} {}", key.quantity, groups.len_of(&key, None))).collect();
        assert_eq!(members, ["humidity 1", "power 1", "temperature 2"]);
    }
}
