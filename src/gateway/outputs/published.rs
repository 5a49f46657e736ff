//! Published values: what was sent last on each topic, and when a change is worth a message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecSet;

/// Minimum interval between values, since subscribers may store every message.
pub(super) const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// An unchanged value is sent again after this time, so that subscribers can tell it from an abandoned one.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Home Assistant takes an entity for expired when its discovery changes, and may apply that change after a later value.
const REPEAT_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(500), Duration::from_secs(5)];

/// A message for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Publication {
    /// The topic to publish on.
    pub topic: String,
    /// The body of the message.
    pub payload: String,
    /// The state that subscribers may be waiting for: a change of it is sent at once.
    pub state: String,
}

/// The last message published on each topic.
#[derive(Debug, Default)]
pub(super) struct LastPublished {
    messages: BTreeMap<String, (Publication, Mono)>,
    /// When topics are sent again, changed or not.
    repeats: BTreeSet<(Mono, String)>,
}

impl LastPublished {
    /// An entity of this topic has been announced anew, and needs its value again.
    pub(super) fn on_announced(&mut self, topic: &str, now: Mono) {
        self.repeats.extend(REPEAT_DELAYS.map(|delay| (now + delay, topic.to_owned())));
    }

    /// The publications that are due now.
    pub(super) fn due<'a>(
        &mut self,
        publications: impl IntoIterator<Item = &'a Publication>,
        now: Mono,
    ) -> Vec<Publication> {
        let repeated: VecSet<String> =
            self.repeats.extract_if(.., |(at, _)| *at <= now).map(|(_, topic)| topic).collect();

        let due = publications.into_iter().filter(|publication| match self.messages.get(&publication.topic) {
            None => true,
            Some(_) if repeated.contains(&publication.topic) => true,
            Some((last, at)) if last.payload == publication.payload => now.since(*at) >= REFRESH_INTERVAL,
            Some((last, at)) => last.state != publication.state || now.since(*at) >= INTERVAL_MIN,
        });
        let due: Vec<Publication> = due.cloned().collect();

        self.messages.extend(due.iter().map(|publication| (publication.topic.clone(), (publication.clone(), now))));
        due
    }

    /// Removes and returns the topics that have had no message for so long that their group, sensor or rule must be gone.
    pub(crate) fn take_abandoned(&mut self, now: Mono) -> Vec<String> {
        self.messages
            .extract_if(.., |_, (_, at)| now.since(*at) >= 2 * REFRESH_INTERVAL)
            .map(|(topic, _)| topic)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_throttled_and_state_changes_are_not() {
        let publish = |payload: &str, state: &str| {
            vec![Publication { topic: "t".into(), payload: payload.into(), state: state.into() }]
        };
        let at = |s| Mono::ZERO + Duration::from_secs(s);
        let mut published = LastPublished::default();
        assert_eq!(published.due(&publish("1", "ok"), at(0)).len(), 1);
        assert_eq!(published.due(&publish("1", "ok"), at(20)).len(), 0, "nothing has changed");
        assert_eq!(published.due(&publish("2", "ok"), at(21)).len(), 1);
        assert_eq!(published.due(&publish("3", "ok"), at(22)).len(), 0, "too soon");
        assert_eq!(published.due(&publish("3", "bad"), at(23)).len(), 1);
        assert_eq!(published.due(&publish("4", "bad"), at(33)).len(), 1);
        assert_eq!(published.due(&publish("4", "bad"), at(93)).len(), 1, "it would expire");
        assert_eq!([212, 213, 214].map(|second| published.take_abandoned(at(second)).len()), [0, 1, 0]);
        published.on_announced("t", at(300));
        assert_eq!(
            [300, 301, 302, 305, 306].map(|second| published.due(&publish("4", "ok"), at(second)).len()),
            [1, 1, 0, 1, 0]
        );
    }
}
