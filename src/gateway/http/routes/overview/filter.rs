//! Selects rooms by name, so that the page can open and find those that do not fit into an overview.

use std::collections::BTreeMap;

use sensorctl_api::overview::Overview;
use sensorctl_api::request::Call;

/// An absent field matches everything.
#[derive(Default)]
pub(super) struct RoomFilter {
    pub region: Option<String>,
    pub group: Option<String>,
    pub quantity: Option<String>,
    /// Words that all occur in the names or the labels of the room and its region, in any case.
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
            let text = [region, region_label, group, quantity, label.unwrap_or_default()].join(" ").to_lowercase();
            words.to_lowercase().split_whitespace().all(|word| text.contains(word))
        };

        names.iter().all(|(wanted, name)| wanted.as_deref().is_none_or(|wanted| wanted == *name))
            && self.find.as_ref().is_none_or(has_words)
    }

    /// Asks another gateway for the same rooms.
    pub(super) fn narrow(&self, call: Call<Overview>) -> Call<Overview> {
        call.with_some("region", self.region.as_ref())
            .with_some("group", self.group.as_ref())
            .with_some("quantity", self.quantity.as_ref())
            .with_some("find", self.find.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_be_equal_and_words_may_be_anywhere() {
        let takes = |filter: RoomFilter| filter.takes("porto", "cell/r12", "temp", Some("Kühlzelle Süd"));
        let group = |name: &str| RoomFilter { group: Some(name.into()), ..RoomFilter::default() };
        let find = |words: &str| RoomFilter { find: Some(words.into()), ..RoomFilter::default() };

        assert!(takes(RoomFilter::default()) && takes(group("cell/r12")) && takes(find("SÜD porto r1")));
        assert!(!takes(group("cell/r1")) && !takes(find("süd lyon")));

        let labelled = |region: &str| [(region.to_owned(), "Fábrica".to_owned())].into();
        assert!(takes(RoomFilter { region_labels: labelled("porto"), ..find("fábrica r12") }));
        assert!(!takes(RoomFilter { region_labels: labelled("lyon"), ..find("fábrica r12") }));
    }
}
