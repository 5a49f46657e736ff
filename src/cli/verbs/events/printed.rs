//! What `events --watch` has printed, and which of those outages have not ended yet.
//!
//! After a cut has healed, the merged list omits what the side that was cut off has recorded. The watch may have printed
//! the start of such an outage, so it takes the end from that witness's own list.
//!
//! Invariant: every end that is printed was recorded by a gateway.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;

use crate::client::Client;
use crate::verbs::events::LIMIT;
use sensorctl_api::endpoints;
use sensorctl_api::events::{Event, EventList};
use sensorctl_gateway::events::{Occurrences, standing};

/// A witness that takes longer is asked again at the next poll.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Printed {
    occurrences: Occurrences,
    open: Vec<OpenOutage>,
}

/// An outage whose start was printed, and whose end was not.
struct OpenOutage {
    start: Event,
    witness: String,
    /// The witness has recorded no end before this time.
    search_from: Timestamp,
}

impl Printed {
    /// Returns the events to print, oldest first: the new ones of the merged list, and from the witnesses' own lists
    /// the ends of printed outages.
    pub(super) fn add(&mut self, merged: &EventList, own_lists: Vec<EventList>) -> Vec<Event> {
        let mut new_events = Vec::new();
        for event in &merged.events {
            let witness = event.recorded_by.as_ref().unwrap_or(&merged.answered_by);
            let is_new = self.occurrences.insert(witness, event);
            let has_closed = self.close(event);
            if is_new {
                self.open_if_start(witness, event);
            }
            if is_new || has_closed {
                new_events.push(event.clone());
            }
        }

        for EventList { answered_by: witness, events, .. } in own_lists {
            for mut event in events.into_iter().rev() {
                if !self.close(&event) {
                    continue;
                }

                self.occurrences.insert(&witness, &event);
                event.name_witness(&witness);
                if witness != merged.answered_by {
                    event.id = 0;
                    event.recorded_by = Some(witness.clone());
                }
                new_events.push(event);
            }
        }

        new_events.sort_by(|a, b| a.time.cmp(&b.time));
        new_events
    }

    /// The own lists of the witnesses of open outages, except those that did not answer for `merged`. No event is
    /// expected any more before `settled`.
    pub(super) async fn ask_witnesses(
        &mut self,
        client: &Client,
        merged: &EventList,
        settled: Timestamp,
    ) -> Vec<EventList> {
        let mut periods: BTreeMap<&str, Timestamp> = BTreeMap::new();
        for outage in self.open.iter().filter(|outage| !merged.silent.contains(&outage.witness)) {
            let from = periods.entry(&outage.witness).or_insert(outage.search_from);
            *from = outage.search_from.min(*from);
        }

        let requests = periods.into_iter().map(async |(witness, from)| {
            let mut call = endpoints::EVENTS.with("from", from).with("limit", LIMIT);
            if witness != merged.answered_by {
                call = call.via(witness);
            }

            // The client turns to another gateway if its first one has failed.
            client.get(&call, WITNESS_TIMEOUT).await.ok().filter(|list| list.answered_by == witness)
        });
        let lists: Vec<EventList> = join_all(requests).await.into_iter().flatten().collect();

        for outage in &mut self.open {
            if lists.iter().any(|list| list.answered_by == outage.witness) {
                outage.search_from = outage.search_from.max(settled);
            }
        }
        lists
    }

    fn open_if_start(&mut self, witness: &str, event: &Event) {
        let is_start = event.is_about_outage() && !standing([event].into_iter()).is_empty();
        if is_start && let Ok(search_from) = event.time.parse() {
            self.open.push(OpenOutage { start: event.clone(), witness: witness.to_owned(), search_from });
        }
    }

    /// Forgets the outages that this event ends. Returns true if there was one.
    fn close(&mut self, event: &Event) -> bool {
        let is_ended_by_it =
            |start: &Event| start.time <= event.time && standing([start, event].into_iter()).is_empty();

        let count = self.open.len();
        self.open.retain(|outage| !is_ended_by_it(&outage.start));
        self.open.len() < count
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use axum::{Json, Router};

    use super::*;

    /// A gateway's list of events, each with its second, kind and subject.
    fn list(gateway: &str, events: &[(u32, &str, &str)]) -> EventList {
        let events = events.iter().map(|(second, kind, subject)| Event {
            id: 1,
            time: format!("2026-01-01T00:00:{second:02}.000Z").as_str().into(),
            kind: (*kind).into(),
            gateway: Some((*subject).into()),
            text: format!("{kind} {subject}"),
            ..Event::default()
        });
        EventList {
            schema: String::new(),
            answered_by: gateway.into(),
            events: events.collect(),
            silent: Vec::new(),
            silent_regions: Vec::new(),
            truncated: false,
            metered: Vec::new(),
            notes: Vec::new(),
        }
    }

    fn texts(events: Vec<Event>) -> Vec<String> {
        events.into_iter().map(|event| event.text).collect()
    }

    const LOST: (u32, &str, &str) = (10, "gateway_lost", "gw-2");
    const BACK: (u32, &str, &str) = (30, "gateway_back", "gw-2");

    #[test]
    fn an_outage_that_the_merged_list_drops_gets_the_end_that_its_witness_has_recorded() {
        let mut printed = Printed::default();
        printed.add(&list("gw-1", &[LOST]), Vec::new());
        let own = || vec![list("gw-1", &[(31, "gateway_back", "gw-3"), BACK, LOST])];

        assert_eq!(texts(printed.add(&list("gw-1", &[]), own())), ["gateway_back gw-2 (seen by gw-1)"]);
        assert_eq!(printed.add(&list("gw-1", &[LOST, BACK]), own()), [], "it is printed once");
    }

    #[test]
    fn an_outage_without_a_recorded_end_stays_open() {
        let mut printed = Printed::default();
        printed.add(&list("gw-1", &[LOST]), Vec::new());

        let end_of_an_earlier_one = list("gw-1", &[LOST, (5, "gateway_back", "gw-2")]);
        assert_eq!(printed.add(&list("gw-1", &[]), vec![end_of_an_earlier_one]), []);
        assert_eq!(printed.open.len(), 1);
    }

    #[test]
    fn an_end_that_both_lists_have_is_printed_from_the_merged_one() {
        let mut printed = Printed::default();
        printed.add(&list("gw-1", &[LOST]), Vec::new());

        let new_events = printed.add(&list("gw-1", &[LOST, BACK]), vec![list("gw-1", &[BACK, LOST])]);
        assert_eq!(texts(new_events), ["gateway_back gw-2"]);
    }

    #[tokio::test]
    async fn a_witness_is_asked_through_the_gateway_that_answers_while_it_has_an_open_outage() {
        let own = async || Json(list("gw-1", &[BACK, LOST]));
        let client = Client::of_mock(Router::new().route("/via/gw-1/v1/events", get(own))).await;
        let mut printed = Printed::default();
        printed.add(&list("gw-1", &[LOST]), Vec::new());
        let merged = list("gw-3", &[]);

        let without_witness = EventList { silent: vec!["gw-1".into()], ..merged.clone() };
        assert_eq!(printed.ask_witnesses(&client, &without_witness, Timestamp::UNIX_EPOCH).await, []);

        let own_lists = printed.ask_witnesses(&client, &merged, Timestamp::UNIX_EPOCH).await;
        let ends = printed.add(&merged, own_lists);
        assert_eq!((ends.len(), ends[0].id, ends[0].recorded_by.as_deref()), (1, 0, Some("gw-1")));
        assert_eq!(printed.ask_witnesses(&client, &merged, Timestamp::UNIX_EPOCH).await, []);
    }
}
