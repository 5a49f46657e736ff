//! Brings the record of another region's alarms up to date. Its uplink may be metered, so only new events are fetched.

use futures_util::future::join_all;

use crate::backup_file::{AlarmRecord, EventMark};
use crate::client::Client;
use crate::verbs::backup::{EVENTS_MAX, TIMEOUT};
use sensorctl_api::endpoints;
use sensorctl_api::events::Event;
use sensorctl_api::model::Status;
use sensorctl_gateway::events::alarm_record;
use sensorctl_values::id::RegionId;

/// Maximum gateways that are asked. One alone lacks the events from while it was off, and from before its disk.
const WITNESSES: usize = 5;

/// Adds the new events of the region's gateways. Returns false if none of them has answered.
pub(super) async fn update(client: &Client, status: &Status, region: &RegionId, record: &mut AlarmRecord) -> bool {
    let mut alive =
        Vec::from_iter(status.nodes.iter().filter(|node| node.region == region.as_str() && node.is_alive()));
    if alive.iter().any(|node| node.voter) {
        alive.retain(|node| node.voter);
    }

    let fetched = &record.fetched;
    let requests = alive.iter().take(WITNESSES).map(async |node| {
        Some((node.id.clone(), events_after(&client.of_gateway(node), fetched.get(&node.id)).await?))
    });
    let mut lists = Vec::from_iter(join_all(requests).await.into_iter().flatten());
    if lists.is_empty() {
        return false;
    }

    for (gateway, events) in &lists {
        if let Some(last) = events.iter().max_by_key(|event| event.id) {
            record.fetched.insert(gateway.clone(), EventMark { id: last.id, time: last.time.clone() });
        }
    }
    lists.push(("the previous backup".to_owned(), std::mem::take(&mut record.events)));
    record.events = alarm_record::of(lists);
    true
}

/// The events that a gateway has noted after `mark`; all of them if its list does not have that one any more.
async fn events_after(client: &Client, mark: Option<&EventMark>) -> Option<Vec<Event>> {
    let all = endpoints::EVENTS.with("limit", EVENTS_MAX).with("part", "region");
    if let Some(mark) = mark {
        let from_mark = all.clone().with_some("since", mark.id.checked_sub(1));
        let mut events = client.get(&from_mark, TIMEOUT).await.ok()?.events;
        if events.iter().any(|event| event.id == mark.id && event.time == mark.time) {
            events.retain(|event| event.id > mark.id);
            return Some(events);
        }
    }
    Some(client.get(&all, TIMEOUT).await.ok()?.events)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::{Arc, Mutex};

    use axum::extract::Query;
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;
    use sensorctl_api::rfc3339;
    use sensorctl_values::time::Wall;

    /// A gateway's list, in which alarms ring at these seconds.
    fn list(seconds: std::ops::Range<u64>) -> Vec<Event> {
        let ringing = |(id, second): (u64, u64)| {
            let (time, alarm) = (rfc3339(Wall::from_millis(second * 1000)), Some(format!("shop:{id}")));
            Event { id, kind: "alarm_rings".into(), alarm, state_since: Some(time.clone()), time, ..Event::default() }
        };
        (0..).zip(seconds).map(ringing).collect()
    }

    /// Updates the record from a shop with these events, and returns how many of them were sent.
    async fn back_up(record: &mut AlarmRecord, events: Vec<Event>) -> usize {
        let sent = Arc::new(Mutex::new(0));
        let counter = sent.clone();
        let answer = move |Query(query): Query<HashMap<String, String>>| {
            let since = query.get("since").map(|since| since.parse().unwrap());
            let events = Vec::from_iter(events.iter().filter(|event| Some(event.id) > since));
            *counter.lock().unwrap() += events.len();
            std::future::ready(Json(json!({"schema": "", "answered_by": "shop-1", "events": events})))
        };
        let client = Client::of_mock(Router::new().route("/via/shop-1/v1/events", get(answer))).await;

        let shop =
            json!({"id": "shop-1", "region": "shop", "liveness": "alive", "voter": true, "addr": "", "version": ""});
        let status = json!({"schema": "", "healthy": true, "reasons": [], "cluster": {"name": "fleet"}, "mode": "flat",
            "term": 1, "regions": [], "answered_by": "hub-1", "nodes": [shop]});
        assert!(update(&client, &serde_json::from_value(status).unwrap(), &"shop".parse().unwrap(), record).await);
        *sent.lock().unwrap()
    }

    #[tokio::test]
    async fn a_nightly_backup_fetches_only_new_events_but_all_of_a_new_disk() {
        let mut record = AlarmRecord::default();
        assert_eq!((back_up(&mut record, list(0..50)).await, record.events.len()), (50, 50));
        assert_eq!((back_up(&mut record, list(0..50)).await, record.events.len()), (1, 50));
        assert_eq!((back_up(&mut record, list(0..53)).await, record.events.len()), (4, 53));

        // The new disk has given the marked number to another event.
        back_up(&mut record, list(100..160)).await;
        assert_eq!(record.events.len(), 113);
    }
}
