//! The built-in rule that reports lost regions. A region that is off evaluates none of its own rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::data::alarm::rule::{OtherWatcher, Rule, When};
use crate::data::alarm::state::Alarms;
use sensorctl_values::id::RegionId;

const NAME: &str = "site lost";
const DELAY_MS: u64 = 300_000;

impl Alarms {
    /// Adds the built-in rule to the rules of a region in a cluster that has several. It watches each region that no
    /// other rule watches, and a rule of its name replaces it. `regional` are the agreed rules that watch
    /// regions and name those in which they apply: each with its pattern, and those regions.
    pub(crate) fn add_site_lost<'a>(&mut self, regional: impl Iterator<Item = (&'a str, &'a BTreeSet<RegionId>)>) {
        self.built_in = None;
        let own = self.rules_by_name();
        if own.contains_key(NAME) {
            return;
        }

        let of_all_regions = own.values().filter(|rule| rule.region.is_some() && !self.is_regional(&rule.name));
        let of_all_regions: Vec<&str> = of_all_regions.filter_map(|rule| rule.region.as_deref()).collect();
        if of_all_regions.contains(&"*") {
            return;
        }

        // A rule of one region does not run while that region is lost.
        let only = |regions: &BTreeSet<RegionId>| if regions.len() == 1 { regions.first().cloned() } else { None };
        let regional = regional.filter_map(|(pattern, regions)| OtherWatcher::new(pattern, only(regions)));
        let others = of_all_regions.into_iter().filter_map(|pattern| OtherWatcher::new(pattern, None));
        let others: Arc<[OtherWatcher]> = others.chain(regional).collect();

        let rule = Rule {
            name: NAME.into(),
            region: Some("*".into()),
            when: Some(When::Lost),
            for_ms: DELAY_MS,
            ..Rule::default()
        };
        self.built_in = rule.check().ok().map(|rule| rule.built_in_beside(others));
    }

    fn is_regional(&self, name: &str) -> bool {
        self.agreed.iter().any(|rule| rule.is_regional && rule.rule().name == name)
    }
}
