//! Selects rooms by name, so that the page can open and find those that do not fit into an overview.

use std::collections::{BTreeMap, BTreeSet};

use icu_normalizer::DecomposingNormalizerBorrowed;

use crate::status::rooms::candidates;
use sensorctl_api::overview::Overview;
use sensorctl_api::request::Call;
use sensorctl_fusion::groups::{GroupKey, Groups};
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::RegionId;
use sensorctl_values::spelling::written;

/// An absent field matches everything.
#[derive(Default)]
pub(super) struct RoomFilter {
    pub region: Option<String>,
    pub group: Option<String>,
    pub quantity: Option<String>,
    /// Words that all occur in the names or the labels of the room and its region, in any case, and with or without accents.
    pub find: Option<String>,
    /// The labels of regions, by their names.
    pub region_labels: BTreeMap<String, String>,
}

impl RoomFilter {
    pub(super) fn takes_all(&self) -> bool {
        [&self.region, &self.group, &self.quantity, &self.find].iter().all(|wanted| wanted.is_none())
    }

    pub(super) fn takes(&self, region: &str, group: &str, quantity: &str, label: Option<&str>) -> bool {
        let names = [(&self.region, region), (&self.group, group), (&self.quantity, quantity)];
        let has_words = |words: &String| {
            let region_label = self.region_labels.get(region).map_or("", String::as_str);
            let shown_quantity = if quantity == "temp" { "temperature" } else { quantity };
            let text = folded(&[region, region_label, group, shown_quantity, label.unwrap_or_default()].join(" "));
            folded(words).split_whitespace().all(|word| text.contains(word))
        };

        names.iter().all(|(wanted, name)| wanted.as_deref().is_none_or(|wanted| wanted == *name))
            && self.find.as_ref().is_none_or(has_words)
    }

    /// Like [`RoomFilter::takes`], with the label that these rules give.
    pub(super) fn takes_group(&self, region: Option<&RegionId>, group: &str, quantity: &str, rules: &Rules) -> bool {
        let region = region.map_or("", RegionId::as_str);
        let needs_label = self.find.is_some() && group != region;
        let label = if needs_label { rules.label_of(group) } else { None };
        self.takes(region, group, &written(quantity), label.as_deref())
    }

    /// The subjects to estimate for the wanted rooms. The group of a channel is shown only if the rooms of its region lack
    /// some of its sensors, so it needs those too.
    pub(super) fn candidates(&self, groups: &Groups) -> Vec<(GroupKey, Option<RegionId>)> {
        let mut subjects = candidates(groups);
        if self.takes_all() {
            return subjects;
        }

        let is_wanted = |key: &GroupKey, region: Option<&RegionId>| {
            self.takes_group(region, key.name(region), &key.quantity, groups.rules())
        };
        let is_of_channel =
            |key: &GroupKey, region: Option<&RegionId>| Some(key.name(region)) == region.map(RegionId::as_str);
        let of_channels = subjects
            .iter()
            .filter(|(key, region)| is_of_channel(key, region.as_ref()) && is_wanted(key, region.as_ref()));
        let regions: BTreeSet<_> = of_channels.map(|(_, region)| region.clone()).collect();

        subjects.retain(|(key, region)| {
            is_wanted(key, region.as_ref()) || (key.rule.is_some() && regions.contains(region))
        });
        subjects
    }

    /// Asks another gateway for the same rooms.
    pub(super) fn narrow(&self, call: Call<Overview>) -> Call<Overview> {
        call.with_some("region", self.region.as_ref())
            .with_some("group", self.group.as_ref())
            .with_some("quantity", self.quantity.as_ref())
            .with_some("find", self.find.as_ref())
    }
}

/// A text in lower case, and without accents.
fn folded(text: &str) -> String {
    let mut folded = DecomposingNormalizerBorrowed::new_nfd().normalize(text).to_lowercase();
    folded.retain(|c| !matches!(c, '\u{300}'..='\u{36f}'));
    folded
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fusion::EstimateView;
    use crate::status::rooms::by_region;
    use sensorctl_fusion::params::{FusionParams, GroupRule};
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    #[test]
    fn only_the_wanted_rooms_are_estimated_and_the_same_are_shown() {
        let now = Wall::from_millis(1_700_000_000_000);
        let (name, label) = ("{room}".into(), Some("Saal {room}".into()));
        let rule = GroupRule { name, label, channels: vec!["{room}/temp".into()], ..GroupRule::default() };
        let mut groups =
            Groups::new(Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).unwrap());
        for channel in ["küche/temp", "hall/temp", "lab/temp", "wind"] {
            for node in ["a", "b"] {
                let (region, node) = ("main".parse().unwrap(), node.parse().unwrap());
                groups.put(&region, &node, &channel.parse().unwrap(), &Reading::new(20.0, now));
            }
        }

        let shown = |filter: &RoomFilter, subjects: Vec<(GroupKey, Option<RegionId>)>| {
            let explained = subjects.iter().map(|(key, region)| groups.explain(key, region.as_ref(), now));
            let views =
                explained.map(|(estimate, contributions)| EstimateView { estimate, contributions, smoothed: None });
            let mut shown: Vec<_> = by_region(views.collect()).into_iter().map(|it| it.estimate.subject).collect();
            shown.retain(|it| filter.takes_group(it.region.as_ref(), &it.group, &it.quantity, groups.rules()));
            shown
        };
        let group = |name: &str| RoomFilter { group: Some(name.into()), ..RoomFilter::default() };
        let find = |words: &str| RoomFilter { find: Some(words.into()), ..RoomFilter::default() };

        for (filter, estimated, count) in [(group("küche"), 1, 1), (find("saal HALL"), 1, 1), (group("main"), 7, 1)] {
            let subjects = filter.candidates(&groups);
            assert_eq!(subjects.len(), estimated);
            let rooms = shown(&filter, subjects);
            assert_eq!((rooms.len(), rooms), (count, shown(&filter, candidates(&groups))));
        }
    }

    #[test]
    fn a_name_must_be_equal_and_words_may_be_anywhere() {
        let takes = |filter: RoomFilter| filter.takes("porto", "cell/r12", "temp", Some("Kühlzelle Süd"));
        let group = |name: &str| RoomFilter { group: Some(name.into()), ..RoomFilter::default() };
        let find = |words: &str| RoomFilter { find: Some(words.into()), ..RoomFilter::default() };

        assert!(takes(RoomFilter::default()) && takes(group("cell/r12")) && takes(find("SÜD porto r1")));
        assert!(!takes(group("cell/r1")) && !takes(find("süd lyon")));
        assert!(takes(find("kuhlzelle sud temperature")) && takes(find("pôrto")) && !takes(find("sod")));

        let labelled = |region: &str| [(region.to_owned(), "Fábrica".to_owned())].into();
        assert!(takes(RoomFilter { region_labels: labelled("porto"), ..find("fábrica r12") }));
        assert!(!takes(RoomFilter { region_labels: labelled("lyon"), ..find("fábrica r12") }));
    }
}
