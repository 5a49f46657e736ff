//! Display names for the subjects of alarms.

use std::sync::Arc;

use sensorctl_core::data::alarm::about::About;
use sensorctl_core::interface::params::Params;
use sensorctl_fusion::params::Rules;
use sensorctl_values::spelling::written;

/// The labels of a gateway's own region and of the groups that its rules make.
#[derive(Clone, Debug, Default)]
pub struct Names {
    cluster: String,
    own_region: String,
    region_label: Option<String>,
    rules: Arc<Rules>,
}

impl Names {
    /// The labels from a gateway's configuration.
    pub(crate) fn of(params: &Params) -> Self {
        let own_region = params.region.to_string();
        let region_label = params.region_label.clone();
        Self { cluster: params.cluster.clone(), own_region, region_label, rules: Arc::new(params.fusion.clone()) }
    }

    /// The same with the labels of other rules.
    pub(crate) fn with_rules(&self, rules: Arc<Rules>) -> Self {
        Self { rules, ..self.clone() }
    }

    pub(super) fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The name of the gateway's own region.
    pub(crate) fn own_region(&self) -> &str {
        &self.own_region
    }

    /// A region's label, if known.
    pub fn region(&self, region: &str) -> Option<&str> {
        if region == self.own_region { self.region_label.as_deref() } else { None }
    }

    /// The label of an alarm's group in this region, if the group's rule sets one.
    pub fn group(&self, region: &str, about: &About) -> Option<String> {
        self.rules.label_of(about.group.as_deref().filter(|group| *group != region)?)
    }

    /// An alarm's subject with its region: `Hamburg cold store temp`. For a region watched by another, just the watched
    /// region's name.
    pub fn place(&self, region: &str, about: &About) -> String {
        if about.other_region.is_some() {
            return about.to_string();
        }
        let display_name = self.region(region).map_or_else(|| written(region), Into::into);
        format!("{display_name} {}", self.subject(region, about)).trim_end().to_owned()
    }

    /// An alarm's subject without its region: `cold store temp`.
    pub(super) fn subject(&self, region: &str, about: &About) -> String {
        let group = about.group.as_ref().filter(|group| *group != region);
        let group = self.group(region, about).or_else(|| group.map(|group| written(group).into_owned()));
        format!("{} {}", group.unwrap_or_default(), About { group: None, ..about.clone() }).trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_fusion::params::{FusionParams, GroupRule};

    #[test]
    fn locations_use_their_display_names() {
        let group = GroupRule {
            name: "cold-store".into(),
            label: Some("Kühlhaus".into()),
            channels: vec!["cold/*".into()],
            ..GroupRule::default()
        };
        let rules = Rules::new(FusionParams { groups: vec![group], ..FusionParams::default() }).unwrap();
        let names = Names {
            own_region: "hh".into(),
            region_label: Some("Hamburg".into()),
            rules: rules.into(),
            ..Names::default()
        };
        let group =
            |group: &str| About { group: Some(group.into()), quantity: Some("temp".into()), ..About::default() };
        assert_eq!(names.place("hh", &group("cold-store")), "Hamburg Kühlhaus temp");
        assert_eq!(names.place("porto", &group("cold-store")), "porto Kühlhaus temp");
        assert_eq!(names.place("hh", &group("hh")), "Hamburg temp");
        let gateway = About { gateway: Some("gw-1".into()), ..About::default() };
        assert_eq!(names.place("hh", &gateway), "Hamburg gw-1");
        let region = About { other_region: Some("porto".into()), ..About::default() };
        assert_eq!(names.place("hh", &region), "porto");
    }
}
