//! What the roster says about a fleet: its members, and the settings of its regions.
//!
//! A setting is a numbered series of [notes](super::notes), of which the last one counts. It needs no leader, and backups have it.

use std::collections::{BTreeMap, BTreeSet};

use crate::data::roster::{Grant, Line, Roster, RosterNote};
use sensorctl_values::id::{Hash, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// A fleet-wide on/off setting.
#[derive(Clone, Copy, Debug)]
pub enum Setting<'a> {
    /// Regions that were added later vote at the top, unless [`Setting::Votes`] says otherwise.
    SitesVote,
    /// The region votes at the top.
    Votes(&'a RegionId),
    /// The region is closed for a season.
    Closed(&'a RegionId),
    /// A token for the region was made with a metered uplink.
    Metered(&'a RegionId),
    /// The hub keeps the history of the region's only gateway (M6).
    CopyAtHub(&'a RegionId),
    /// Service accounts on a gateway's machine need a token.
    ServicesNeedToken,
}

impl Setting<'_> {
    fn id(self, number: usize) -> Hash {
        let name = match self {
            Self::SitesVote => "sites vote".to_owned(),
            Self::Votes(region) => format!("votes {region}"),
            Self::Closed(region) => format!("closed {region}"),
            Self::Metered(region) => format!("metered {region}"),
            Self::CopyAtHub(region) => format!("copy {region}"),
            Self::ServicesNeedToken => "services need token".to_owned(),
        };
        Hash::of(format!("setting {name} {number}").as_bytes())
    }
}

impl Roster {
    /// The value of a setting, if it was ever set.
    pub fn setting(&self, setting: Setting<'_>) -> Option<bool> {
        if self.lines.is_empty() {
            return None;
        }
        Some(self.versions(setting).last()?.note()? == RosterNote::Setting(true))
    }

    /// The note that changes a setting. In concurrent changes, "off" wins.
    pub fn setting_note(&self, setting: Setting<'_>, is_on: bool) -> (Hash, Grant) {
        (setting.id(self.versions(setting).count()), RosterNote::Setting(is_on).to_grant())
    }

    /// The notes that have changed a setting, the oldest first, each with its id and value.
    pub fn setting_changes(&self, setting: Setting<'_>) -> impl Iterator<Item = (Hash, &Line, bool)> {
        let numbered = self.versions(setting).enumerate();
        numbered.map(move |(number, line)| (setting.id(number), line, line.note() == Some(RosterNote::Setting(true))))
    }

    /// True if service accounts on a gateway's machine count as clients on other machines.
    pub fn services_need_token(&self) -> bool {
        self.setting(Setting::ServicesNeedToken) == Some(true)
    }

    /// True if the hub keeps the history of a site while that has one gateway. For a metered site that is the default.
    pub fn has_copy_at_hub(&self, site: &RegionId, is_metered: bool) -> bool {
        self.setting(Setting::CopyAtHub(site)).unwrap_or(is_metered)
    }

    /// True if the region is closed for a season.
    pub fn is_region_closed(&self, region: &RegionId) -> bool {
        self.setting(Setting::Closed(region)) == Some(true)
    }

    /// When the region was closed for a season, if it still is.
    pub fn closed_since(&self, region: &RegionId) -> Option<Wall> {
        let last = self.versions(Setting::Closed(region)).last()?;
        (last.note()? == RosterNote::Setting(true)).then_some(last.at)
    }

    /// Whether the region was closed for a season at this time, even if it has been opened since.
    pub fn was_closed_at(&self, region: &RegionId, time: Wall) -> bool {
        let in_effect = self.versions(Setting::Closed(region)).filter(|line| line.at <= time).last();
        in_effect.and_then(Line::note) == Some(RosterNote::Setting(true))
    }

    /// True if the settings give the region a vote at the top. `is_first` if it has founded the cluster.
    pub fn may_vote(&self, region: &RegionId, is_first: bool) -> bool {
        if self.is_region_closed(region) {
            return false;
        }

        self.setting(Setting::Votes(region))
            .unwrap_or_else(|| is_first || self.setting(Setting::SitesVote) != Some(false))
    }

    /// The gateways of a closed cluster, each with its region if its key is bound to one.
    pub fn members(&self) -> BTreeMap<&NodeId, Option<&RegionId>> {
        if !self.is_closed() {
            return BTreeMap::new();
        }
        let assignments = self.lines.values().filter(|line| line.holds()).filter_map(Line::assignment);
        assignments.map(|assignment| (&assignment.node, assignment.region.as_ref())).collect()
    }

    /// The gateways that were removed from a closed cluster and not replaced.
    pub fn removed_names(&self) -> BTreeSet<&NodeId> {
        if !self.is_closed() {
            return BTreeSet::new();
        }
        let removed = self.lines.values().filter(|line| !line.holds()).filter_map(Line::assignment);
        let mut names: BTreeSet<&NodeId> = removed.map(|assignment| &assignment.node).collect();
        for assignment in self.lines.values().filter(|line| line.holds()).filter_map(Line::assignment) {
            names.remove(&assignment.node);
        }
        names
    }

    /// The region to which the latest key of this name was bound, also if that key was removed.
    pub fn last_region_of(&self, node: &NodeId) -> Option<&RegionId> {
        self.last_line_of(node)?.assignment()?.region.as_ref()
    }

    /// The line of the latest key of this name, also if that key was removed.
    pub(crate) fn last_line_of(&self, node: &NodeId) -> Option<&Line> {
        let lines =
            self.lines.values().filter(|line| line.assignment().is_some_and(|assignment| assignment.node == *node));
        lines.max_by_key(|line| (line.holds(), line.at))
    }

    fn versions(&self, setting: Setting<'_>) -> impl Iterator<Item = &Line> {
        (0..).map_while(move |number| self.lines.get(&setting.id(number)))
    }
}
