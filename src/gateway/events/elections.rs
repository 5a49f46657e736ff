//! Election events: one for each term of a region and of the top level.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::api::events::Event;
use crate::api::rfc3339;
use sensorctl_core::id::{NodeId, Term};
use sensorctl_core::time::Wall;
use sensorctl_core::view::View;

/// What `sensorctl events` lists by default.
const LISTED_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The last logged leader and its term, by region; `None` is the top level. Events of earlier versions have no term.
#[derive(Debug, Default)]
pub(super) struct Elections(BTreeMap<Option<String>, (String, Option<u64>)>);

impl Elections {
    /// Restores the state from past events, oldest first. A region's election that is too old to be listed is left
    /// out, and so logged again.
    pub(super) fn after(events: &[Event], now: Wall) -> Self {
        let since = rfc3339(now - LISTED_FOR);
        let elections =
            events.iter().filter(|event| event.kind == "top_leader" || (event.kind == "leader" && event.time >= since));
        Self(elections.filter_map(|event| Some((event.region.clone(), (event.gateway.clone()?, event.term)))).collect())
    }

    /// The events of the elections that are new in this view.
    pub(super) fn update(&mut self, view: &View) -> Vec<Event> {
        let mut events = Vec::new();
        for region in &view.regions {
            let Some(leader) = &region.leader else { continue };
            let role = format!("leads {}", region.label.as_deref().unwrap_or(region.id.as_str()));
            events.extend(self.on_leader(Some(region.id.to_string()), leader, region.term, &role));
        }

        if let Some(top) = &view.top
            && let Some(leader) = &top.leader
        {
            events.extend(self.on_leader(None, leader, top.term, "is the top-level leader"));
        }
        events
    }

    fn on_leader(&mut self, region: Option<String>, leader: &NodeId, term: Term, role: &str) -> Option<Event> {
        let term = term.get();
        let text = match self.0.insert(region.clone(), (leader.to_string(), Some(term))) {
            None => format!("{leader} {role} (term {term})"),
            // The view is polled, so another gateway may have led in a term that was skipped.
            Some((_, Some(before))) if before + 1 < term => format!("{leader} {role} now (term {term})"),
            Some((before, _)) if before != leader.as_str() => {
                format!("{leader} {role} now, after {before} (term {term})")
            }
            Some((_, Some(before))) if before != term => format!("{leader} {role} again (term {term})"),
            Some(_) => return None,
        };

        Some(Event {
            level: "info".into(),
            kind: if region.is_some() { "leader" } else { "top_leader" }.into(),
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
        let event = elections.on_leader(Some("main".into()), &leader.parse().unwrap(), Term(term), "leads main");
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
