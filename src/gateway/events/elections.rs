//! Election events: one for each term of a region and of the top level.

use std::collections::BTreeMap;
use std::time::Duration;

use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel};
use sensorctl_api::rfc3339;
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::View;
use sensorctl_values::id::{GroupId, NodeId, RegionId, Term};
use sensorctl_values::time::Wall;

/// What `sensorctl events` lists by default.
const LISTED_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The number of elections that are remembered for each group.
const REMEMBERED: usize = 8;

/// A leader and its term. Events that 0.1.4 or older recorded have no term.
type Election = (String, Option<u64>);

/// The last logged elections, oldest first, by region; `None` is the top level.
#[derive(Debug, Default)]
pub(super) struct Elections {
    logged: BTreeMap<Option<String>, Vec<Election>>,
    /// The display names of the regions that have one.
    labels: BTreeMap<RegionId, String>,
}

impl Elections {
    /// Restores the state from past events, oldest first. A region's election that is too old to be listed is left
    /// out, and so logged again.
    pub(super) fn after(events: &[Event], now: Wall) -> Self {
        let since = rfc3339(now - LISTED_FOR);
        let elections = events.iter().filter(|event| {
            event.kind == EventKind::TopLeader || (event.kind == EventKind::Leader && event.time >= since)
        });
        let last = elections.filter_map(|it| Some((it.region.clone(), vec![(it.gateway.clone()?, it.term)])));
        Self { logged: last.collect(), labels: BTreeMap::new() }
    }

    pub(super) fn learn_labels(&mut self, view: &View) {
        self.labels = view.regions.iter().filter_map(|it| Some((it.id.clone(), it.label.clone()?))).collect();
    }

    /// The event of an election that the gateway `me` has won, or whose winner it follows.
    pub(super) fn on_notice(&mut self, me: &NodeId, notice: &Notice) -> Option<Event> {
        let (group, leader, term) = match notice {
            Notice::BecameLeader { group, term } => (group, me, term),
            Notice::BecameFollower { group, term, leader: Some(leader) } => (group, leader, term),
            _ => return None,
        };
        match group {
            GroupId::Region(region) => self.on_leader(Some(region), leader, *term),
            GroupId::Top => self.on_leader(None, leader, *term),
        }
    }

    /// The events of the elections that are new in this view: those in which this gateway has no vote.
    pub(super) fn update(&mut self, view: &View) -> Vec<Event> {
        let mut events = Vec::new();
        for region in &view.regions {
            let Some(leader) = &region.leader else { continue };
            events.extend(self.on_leader(Some(&region.id), leader, region.term));
        }

        if let Some(top) = &view.top
            && let Some(leader) = &top.leader
        {
            events.extend(self.on_leader(None, leader, top.term));
        }
        events
    }

    fn on_leader(&mut self, region: Option<&RegionId>, leader: &NodeId, term: Term) -> Option<Event> {
        let role = match region {
            Some(region) => format!("leads {}", self.labels.get(region).map_or(region.as_str(), String::as_str)),
            None => "is the top-level leader".to_owned(),
        };
        let region = region.map(ToString::to_string);
        let term = term.get();

        // A view may be older than the last notice.
        let logged = self.logged.entry(region.clone()).or_default();
        if logged.contains(&(leader.to_string(), Some(term))) {
            return None;
        }
        let last = logged.last().cloned();
        logged.push((leader.to_string(), Some(term)));
        logged.drain(..logged.len().saturating_sub(REMEMBERED));

        let text = match last {
            None => format!("{leader} {role} (term {term})"),
            // Another gateway may have led in a term that this one has missed.
            Some((_, Some(before))) if before + 1 != term => format!("{leader} {role} now (term {term})"),
            Some((before, _)) if before != leader.as_str() => {
                format!("{leader} {role} now, after {before} (term {term})")
            }
            Some((_, Some(_))) => format!("{leader} {role} again (term {term})"),
            Some((_, None)) => return None,
        };

        Some(Event {
            level: EventLevel::Info,
            kind: if region.is_some() { EventKind::Leader } else { EventKind::TopLeader },
            region,
            gateway: Some(leader.to_string()),
            term: Some(term),
            text,
            ..Event::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(elections: &mut Elections, leader: &str, term: u64) -> Option<String> {
        let event = elections.on_leader(Some(&"main".parse().unwrap()), &leader.parse().unwrap(), Term(term));
        event.map(|event| event.text)
    }

    #[test]
    fn each_term_is_logged_once() {
        let mut elections = Elections::default();
        assert_eq!(logged(&mut elections, "gw-1", 1).unwrap(), "gw-1 leads main (term 1)");
        assert_eq!(logged(&mut elections, "gw-1", 1), None);
        assert_eq!(logged(&mut elections, "gw-1", 2).unwrap(), "gw-1 leads main again (term 2)");
        assert_eq!(logged(&mut elections, "gw-2", 3).unwrap(), "gw-2 leads main now, after gw-1 (term 3)");
        assert_eq!(logged(&mut elections, "gw-3", 5).unwrap(), "gw-3 leads main now (term 5)");
        assert_eq!(logged(&mut elections, "gw-2", 3), None, "a view that lags");
    }

    #[test]
    fn a_start_logs_the_same_leader_again_only_if_its_event_is_no_longer_listed() {
        let elected = Wall::from_millis(1_700_000_000_000);
        let without_term = [Event {
            time: rfc3339(elected),
            kind: "leader".into(),
            region: Some("main".into()),
            gateway: Some("gw-1".into()),
            ..Event::default()
        }];

        assert_eq!(logged(&mut Elections::after(&without_term, elected + LISTED_FOR / 2), "gw-1", 4), None);
        assert!(logged(&mut Elections::after(&without_term, elected + LISTED_FOR * 2), "gw-1", 4).is_some());
    }
}
