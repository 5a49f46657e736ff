//! Checks that the readings written before a wait began have reached every gateway that should have them.
//!
//! A gateway's first answer says which readings exist. They are the *awaited* ones, and a gateway has one if it holds
//! that stamp or a newer one. Later writes are not awaited, so sensors that keep writing do not prolong the wait.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};

use crate::client::Client;
use crate::verbs::status::crosses_metered_link;
use crate::verbs::wait::{LISTED_MAX, RESPONSE_TIMEOUT, is_behind_uplink};
use sensorctl_api::endpoints;
use sensorctl_api::model::{NodeStatus, Status};
use sensorctl_api::stamps::{StampParts, Stamps};
use sensorctl_api::text::first_few;

/// Maximum concurrent requests.
const AT_ONCE: usize = 32;

/// Who should have a reading: the gateways of one region, or with `None` all that are not behind an uplink.
type Audience = Option<String>;

/// The state of one wait.
#[derive(Default)]
pub(super) struct Coverage {
    awaited: BTreeMap<Audience, BTreeMap<String, Awaited>>,
    /// The gateways whose readings are among the awaited ones.
    known: BTreeSet<String>,
}

struct Awaited {
    stamp: StampParts,
    /// Whether a gateway has shown it in this round.
    is_held: bool,
}

/// What one round of answers has found.
#[derive(Default)]
struct Round {
    /// Whether it has added to the awaited readings, so that its earlier answers say too little.
    has_news: bool,
    silent: Vec<String>,
    /// Gateways that lack a reading, each with one of those.
    behind: BTreeMap<String, String>,
}

impl Coverage {
    /// Asks all gateways that count, through the one that has given `status`. Returns what is still missing.
    pub(super) async fn compare(&mut self, client: &Client, status: &Status) -> Option<String> {
        let requests = stream::iter(counted(status)).map(|node| async move {
            let call = if node.id == status.answered_by { endpoints::STAMPS } else { endpoints::STAMPS.via(&node.id) };
            (node, client.get(&call, RESPONSE_TIMEOUT).await)
        });

        let mut round = Round::default();
        let mut answers = requests.buffer_unordered(AT_ONCE);
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(stamps) => self.on_stamps(&mut round, node, is_behind_uplink(status, node), &stamps),
                Err(_) => round.silent.push(node.id.clone()),
            }
        }
        self.finish(round)
    }

    fn on_stamps(&mut self, round: &mut Round, node: &NodeStatus, is_at_site: bool, stamps: &Stamps) {
        let region = Some(node.region.clone());
        if self.known.insert(node.id.clone()) {
            round.has_news = true;
            self.add(None, &stamps.global);
            self.add(region.clone(), &stamps.regional);
            if is_at_site {
                self.add(region.clone(), &stamps.global);
            }
        }

        // A site gets no readings of other regions.
        let audiences = if is_at_site { vec![region] } else { vec![region, None] };
        for (_, awaited) in self.awaited.iter_mut().filter(|(audience, _)| audiences.contains(audience)) {
            for (name, reading) in awaited {
                let has_expired = reading.stamp.0 < stamps.horizon_ms;
                if newest(stamps, name) >= Some(reading.stamp) {
                    reading.is_held = true;
                } else if !has_expired {
                    round.behind.entry(node.id.clone()).or_insert_with(|| name.clone());
                }
            }
        }

        // The hub has still to get these.
        if is_at_site && let Some(awaited) = self.awaited.get_mut(&None) {
            for (name, reading) in awaited {
                reading.is_held |= stamps.global.get(name) >= Some(&reading.stamp);
            }
        }
    }

    fn add(&mut self, audience: Audience, stamps: &BTreeMap<String, StampParts>) {
        let awaited = self.awaited.entry(audience).or_default();
        for (name, stamp) in stamps {
            let reading = awaited.entry(name.clone()).or_insert(Awaited { stamp: *stamp, is_held: true });
            reading.stamp = reading.stamp.max(*stamp);
        }
    }

    fn finish(&mut self, mut round: Round) -> Option<String> {
        // What no gateway holds any more was forgotten, has expired, or is gone with a gateway that no longer counts.
        for awaited in self.awaited.values_mut() {
            awaited.retain(|_, reading| std::mem::take(&mut reading.is_held) || !round.silent.is_empty());
        }

        if !round.silent.is_empty() {
            round.silent.sort();
            Some(format!("no answer from {}", first_few(&round.silent, LISTED_MAX)))
        } else if let Some(reading) = round.behind.values().next() {
            let gateways = first_few(round.behind.keys(), LISTED_MAX);
            Some(format!("not all readings have reached {gateways}, such as {reading}"))
        } else {
            round.has_news.then(|| "the gateways have not compared their readings yet".to_owned())
        }
    }
}

fn newest(stamps: &Stamps, name: &str) -> Option<StampParts> {
    stamps.global.get(name).max(stamps.regional.get(name)).copied()
}

/// The gateways that must have the readings.
fn counted(status: &Status) -> impl Iterator<Item = &NodeStatus> {
    running(status).filter(|node| !crosses_metered_link(status, status.home(), &node.region))
}

/// The running gateways that are not asked, since that would cost paid traffic.
pub(super) fn behind_metered_uplink(status: &Status) -> Vec<String> {
    let unasked = running(status).filter(|node| crosses_metered_link(status, status.home(), &node.region));
    unasked.map(|node| node.id.clone()).collect()
}

fn running(status: &Status) -> impl Iterator<Item = &NodeStatus> {
    let is_open = |id: &String| status.regions.iter().any(|region| region.id == *id && !region.closed);
    status.nodes.iter().filter(move |node| node.is_alive() && is_open(&node.region))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::wait::tests::converged_among;

    /// The outcome of a round. Each answer is `REGION NAME=STAMP…`; names in capitals stay in their region, and the
    /// region `shop` is behind an uplink.
    fn round_of(coverage: &mut Coverage, answers: &[&str]) -> Option<String> {
        let mut round = Round::default();
        for (number, answer) in (1..).zip(answers) {
            let mut words = answer.split(' ');
            let region = words.next().unwrap();
            let mut stamps = Stamps::default();
            for (name, stamp) in words.filter_map(|word| word.split_once('=')) {
                let list = if name == name.to_uppercase() { &mut stamps.regional } else { &mut stamps.global };
                list.insert(name.to_owned(), (stamp.parse().unwrap(), 0));
            }

            let node = NodeStatus { id: format!("gw-{number}"), region: region.to_owned(), ..NodeStatus::default() };
            coverage.on_stamps(&mut round, &node, region == "shop", &stamps);
        }
        coverage.finish(round)
    }

    #[test]
    fn an_earlier_write_is_awaited_and_later_ones_are_not() {
        let mut coverage = Coverage::default();
        assert!(round_of(&mut coverage, &["eu door=1", "us door=2 temp=5"]).is_some());
        let missing = round_of(&mut coverage, &["eu door=1 temp=6", "us door=2 temp=7"]);
        assert_eq!(missing.unwrap(), "not all readings have reached gw-1, such as door");
        assert_eq!(round_of(&mut coverage, &["eu door=2 temp=8", "us door=3 temp=9 new=9"]), None);
    }

    #[test]
    fn readings_are_awaited_only_where_they_spread() {
        let mut coverage = Coverage::default();
        let mut after_two_rounds = |answers: &[&str]| {
            round_of(&mut coverage, answers);
            round_of(&mut coverage, answers)
        };

        assert!(
            after_two_rounds(&["eu A=1 b=1", "eu b=1 c=1", "us b=1 c=1", "shop c=1"]).unwrap().contains("gw-1, gw-2,")
        );
        assert!(after_two_rounds(&["eu A=1 b=1", "eu A=1 b=1", "us b=1", "shop c=1"]).unwrap().ends_with("such as c"));
        assert_eq!(after_two_rounds(&["eu A=1 b=1 c=1", "eu A=1 b=1 c=1", "us b=1 c=1", "shop c=1"]), None);
    }

    #[test]
    fn a_reading_that_is_forgotten_meanwhile_is_no_longer_awaited() {
        let mut coverage = Coverage::default();
        round_of(&mut coverage, &["eu old=1", "eu old=1"]);
        round_of(&mut coverage, &["eu", "eu"]);
        assert_eq!(round_of(&mut coverage, &["eu", "eu"]), None);
    }

    #[test]
    fn metered_stopped_and_closed_gateways_are_not_asked() {
        let mut status = converged_among(&["eu alive", "eu left", "eu dead", "us alive", "winter alive"]);
        status.regions[1].uplink = Some(Default::default());
        assert_eq!(counted(&status).map(|node| &node.id).collect::<Vec<_>>(), ["gw-1"]);
        assert_eq!(behind_metered_uplink(&status), ["gw-4"]);
    }
}
