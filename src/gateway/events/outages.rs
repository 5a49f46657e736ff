//! Decides which side of a network fault the merged list names.
//!
//! Each side of a cut records the other as lost. A gateway or region that all others had lost is the one that was cut
//! off, so what it has recorded about those that kept in contact is left out. Otherwise both sides are listed. An
//! outage that is listed may still be the view of one side, so it names its witness.
//!
//! Invariant: an outage is left out only if another one names its observer, and that one is listed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::events::conditions::end_of;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_values::time::Wall;

/// The end of an outage that still lasts.
const NEVER: Wall = Wall::from_millis(u64::MAX);
/// After a cut has healed, both sides have noticed that within this time of each other.
const HEALING_SPREAD: Duration = Duration::from_secs(10);

/// A gateway that reports the outages which it has seen.
pub(crate) struct Witness {
    pub gateway: String,
    pub region: String,
    /// True if its region has no vote. Such sites are linked only through their hub.
    pub is_at_site: bool,
    /// When it became a member, if that is known.
    pub joined: Option<Wall>,
    pub events: Vec<Event>,
}

/// A whole region, or one gateway of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Party<'a> {
    region: &'a str,
    gateway: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The witness has lost the subject.
    Lost,
    /// The witness had no leader or no checkpoints.
    Stalled,
    /// The subject was not running, by its own record or its farewell.
    Off,
}

/// An outage in the list of one witness.
struct WitnessedOutage<'a> {
    witness: usize,
    fault: Fault,
    subject: Party<'a>,
    span: RangeInclusive<Wall>,
    /// The positions of its start and end in that list. A list of a period may lack either.
    positions: Vec<usize>,
}

/// Removes what the side that was cut off has recorded about the others, and names the witness of each other loss or
/// stall, unless its subject was off.
pub(crate) fn attribute(witnesses: &mut [Witness]) {
    let outages: Vec<WitnessedOutage<'_>> = witnesses.iter().enumerate().flat_map(outages_of).collect();
    let all = Outages::new(witnesses, outages.iter());
    let (mistaken, kept): (Vec<&WitnessedOutage<'_>>, Vec<&WitnessedOutage<'_>>) =
        outages.iter().partition(|it| all.is_mistaken(it));

    // If the subject was not running, its outage is a fact, whoever saw it.
    let was_off = |outage: &WitnessedOutage<'_>| {
        outage.fault == Fault::Off || all.about(outage.subject, Fault::Off, &outage.span).next().is_some()
    };
    let observed = events_of(kept.into_iter().filter(|outage| !was_off(outage)));
    let mistaken = events_of(mistaken.into_iter());

    for (number, witness) in witnesses.iter_mut().enumerate() {
        for (position, mut event) in std::mem::take(&mut witness.events).into_iter().enumerate() {
            if observed.contains(&(number, position)) {
                event.name_witness(&witness.gateway);
            }
            if !mistaken.contains(&(number, position)) {
                witness.events.push(event);
            }
        }
    }
}

/// The witness and the position of each event of these outages.
fn events_of<'a>(outages: impl Iterator<Item = &'a WitnessedOutage<'a>>) -> BTreeSet<(usize, usize)> {
    outages.flat_map(|outage| outage.positions.iter().map(|position| (outage.witness, *position))).collect()
}

/// Pairs the starts and ends in the list of a witness.
fn outages_of((number, witness): (usize, &Witness)) -> Vec<WitnessedOutage<'_>> {
    let mut events: Vec<(usize, &Event)> = witness.events.iter().enumerate().collect();
    events.sort_by_key(|(_, event)| event.id);

    let mut outages: Vec<WitnessedOutage<'_>> = Vec::new();
    // By subject and the kind of the end, the index of each outage that has not ended.
    let mut open: BTreeMap<(Party<'_>, EventKind), usize> = BTreeMap::new();
    for (position, event) in events {
        let (Some(end), Some(region), None) = (end_of(&event.kind), &event.region, &event.room) else { continue };
        let Some(time) = event.time.wall() else { continue };
        let subject = Party { region, gateway: event.gateway.as_deref() };

        let fault = match end {
            EventKind::GatewayBack | EventKind::RegionBack => Fault::Lost,
            EventKind::LeaderBack | EventKind::Saved => Fault::Stalled,
            EventKind::GatewayStarted => Fault::Off,
            EventKind::Unlisted => {
                for (_, index) in open.extract_if(.., |(party, _), _| *party == subject) {
                    outages[index].span = *outages[index].span.start()..=time;
                }
                continue;
            }
            _ => continue,
        };

        let outage = |span| WitnessedOutage { witness: number, fault, subject, span, positions: vec![position] };
        if event.kind != end {
            open.insert((subject, end), outages.len());
            outages.push(outage(time..=NEVER));
        } else if let Some(index) = open.remove(&(subject, end)) {
            outages[index].span = *outages[index].span.start()..=time;
            outages[index].positions.push(position);
        } else {
            let start = time.as_millis().saturating_sub(event.duration_ms.unwrap_or_default());
            outages.push(outage(Wall::from_millis(start)..=time));
        }
    }
    outages
}

/// The outages of all witnesses, by subject and by witness.
struct Outages<'a> {
    witnesses: &'a [Witness],
    by_subject: BTreeMap<Party<'a>, Vec<&'a WitnessedOutage<'a>>>,
    by_witness: Vec<Vec<&'a WitnessedOutage<'a>>>,
}

impl<'a> Outages<'a> {
    fn new(witnesses: &'a [Witness], outages: impl Iterator<Item = &'a WitnessedOutage<'a>>) -> Self {
        let mut all = Self { witnesses, by_subject: BTreeMap::new(), by_witness: vec![Vec::new(); witnesses.len()] };
        for outage in outages {
            all.by_subject.entry(outage.subject).or_default().push(outage);
            all.by_witness[outage.witness].push(outage);
        }
        all
    }

    /// Whether the witness was cut off, and the subject was well.
    fn is_mistaken(&self, outage: &WitnessedOutage<'a>) -> bool {
        let WitnessedOutage { fault, subject, span, .. } = outage;
        let witness = self.witnesses[outage.witness].party();
        let is_cut_off = |side: Party<'a>, span: &RangeInclusive<Wall>| {
            self.about(side, Fault::Lost, span).next().is_some() && !self.has_contact(side, span)
        };

        match fault {
            Fault::Lost => {
                // An outage that outlasts the cut of its witness has another cause too. If it has no end yet, that may
                // be about to be recorded.
                let last_seconds =
                    if *span.end() == NEVER { span.clone() } else { *span.end() - HEALING_SPREAD..=*span.end() };
                let is_beyond_cut = |side: Party<'a>| {
                    !side.contains(*subject) && is_cut_off(side, span) && is_cut_off(side, &last_seconds)
                };
                (is_beyond_cut(witness) || is_beyond_cut(witness.whole_region())) && self.has_contact(*subject, span)
            }
            // If the region has stalled too, the gateways that kept in contact report that.
            Fault::Stalled => {
                let mut peers = self.witnesses.iter().filter(|peer| subject.contains(peer.party()));
                is_cut_off(witness, span)
                    && peers.any(|peer| self.was_running(peer, span) && self.has_contact(peer.party(), span))
            }
            Fault::Off => false,
        }
    }

    /// Whether there is someone outside the party who has not lost it, and whom it has not lost.
    fn has_contact(&self, party: Party<'a>, span: &RangeInclusive<Wall>) -> bool {
        let that_lost = self.that_lost(party, span);
        let members = self.witnesses.iter().zip(&self.by_witness).filter(|(it, _)| party.contains(it.party()));
        let outages = members.flat_map(|(_, outages)| outages).filter(|outage| outage.is(Fault::Lost, span));
        let lost: BTreeSet<Party<'_>> = outages.map(|outage| outage.subject).collect();
        let is_at_site = self.witnesses.iter().any(|it| it.region == party.region && it.is_at_site);

        let has_kept = |other: Party<'a>| {
            !party.contains(other) && !lost.contains(&other) && !lost.contains(&other.whole_region())
        };

        let reaches_witness = self.witnesses.iter().enumerate().any(|(number, witness)| {
            let is_other_site = is_at_site && witness.is_at_site && witness.region != party.region;
            has_kept(witness.party())
                && !is_other_site
                && !that_lost.contains(&number)
                && self.was_running(witness, span)
        });
        // A site does not see all others, and a party without any loss may not have been recording.
        if reaches_witness || is_at_site || lost.is_empty() {
            return reaches_witness;
        }

        // Those who were removed since, or do not answer, are known from the outages in which others have lost them.
        self.by_subject.keys().any(|other| {
            has_kept(*other)
                && self.about(*other, Fault::Lost, span).next().is_some()
                && !self.witnesses.iter().any(|witness| other.contains(witness.party()))
        })
    }

    /// The witnesses that had lost this party, or its whole region.
    fn that_lost(&self, party: Party<'a>, span: &RangeInclusive<Wall>) -> BTreeSet<usize> {
        let outages = self.about(party, Fault::Lost, span).chain(self.about(party.whole_region(), Fault::Lost, span));
        outages.map(|outage| outage.witness).collect()
    }

    /// Whether the witness was there to see the start of an outage.
    fn was_running(&self, witness: &'a Witness, span: &RangeInclusive<Wall>) -> bool {
        let start = *span.start();
        witness.joined.is_none_or(|joined| joined <= start)
            && self.about(witness.party(), Fault::Off, &(start..=start)).next().is_none()
    }

    fn about(
        &self,
        subject: Party<'a>,
        fault: Fault,
        span: &RangeInclusive<Wall>,
    ) -> impl Iterator<Item = &WitnessedOutage<'a>> {
        self.by_subject.get(&subject).into_iter().flatten().copied().filter(move |outage| outage.is(fault, span))
    }
}

impl WitnessedOutage<'_> {
    /// Whether it is of this fault, and overlaps this time.
    fn is(&self, fault: Fault, span: &RangeInclusive<Wall>) -> bool {
        self.fault == fault && self.span.start() <= span.end() && span.start() <= self.span.end()
    }
}

impl Witness {
    fn party(&self) -> Party<'_> {
        Party { region: &self.region, gateway: Some(&self.gateway) }
    }
}

impl Party<'_> {
    fn whole_region(self) -> Self {
        Self { gateway: None, ..self }
    }

    fn contains(self, other: Self) -> bool {
        self == other || self == other.whole_region()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::rfc3339;

    /// A witness that has lost these subjects from one second to another. A region's name is one letter, which the
    /// names of its gateways begin with; `s` and `t` are sites. `-` stands for the loss of the leader.
    fn witness(gateway: &str, losses: &[(&str, u64, u64)]) -> Witness {
        let mut events = Vec::new();
        for (subjects, from, to) in losses {
            for subject in subjects.split(' ') {
                let (kinds, region) = match subject {
                    "-" => (["no_leader", "leader_back"], gateway),
                    _ if subject.len() == 1 => (["region_lost", "region_back"], subject),
                    _ => (["gateway_lost", "gateway_back"], subject),
                };
                for (kind, second) in kinds.into_iter().zip([from, to]) {
                    events.push(Event {
                        id: events.len() as u64,
                        time: rfc3339(Wall::from_millis(second * 1000)),
                        kind: kind.into(),
                        region: Some(region[..1].into()),
                        gateway: (subject.len() > 1).then(|| subject.into()),
                        text: subject.into(),
                        ..Event::default()
                    });
                }
            }
        }
        let is_at_site = gateway.starts_with(['s', 't']);
        Witness { gateway: gateway.into(), region: gateway[..1].into(), is_at_site, joined: None, events }
    }

    /// The distinct texts that remain, of witnesses that have all lost their subjects at the same time.
    fn after_cut(losses: &[(&str, &str)]) -> String {
        let at_once = |(gateway, lost): &(&str, &str)| {
            if lost.is_empty() { witness(gateway, &[]) } else { witness(gateway, &[(lost, 10, 30)]) }
        };
        listed(losses.iter().map(at_once).collect())
    }

    fn listed(mut witnesses: Vec<Witness>) -> String {
        attribute(&mut witnesses);
        let texts: BTreeSet<&str> = witnesses.iter().flat_map(|it| &it.events).map(|it| it.text.as_str()).collect();
        Vec::from_iter(texts).join(", ")
    }

    /// The distinct subjects in the result of [`listed`].
    fn subjects(listed: &str) -> String {
        let subjects: BTreeSet<&str> = listed.split(", ").filter_map(|text| text.split(' ').next()).collect();
        Vec::from_iter(subjects).join(", ")
    }

    /// A witness that was not running from one second to another.
    fn stopped(gateway: &str, from: u64, to: u64) -> Witness {
        let mut stopped = witness(gateway, &[(gateway, from, to)]);
        stopped.events[0].kind = "gateway_stopped".into();
        stopped.events[1].kind = "gateway_started".into();
        stopped
    }

    #[test]
    fn what_only_one_side_of_a_short_cut_has_recorded_names_its_witness() {
        assert_eq!(after_cut(&[("a1", "-"), ("a2", ""), ("a3", "")]), "- (seen by a1)");
        assert_eq!(after_cut(&[("a1", "a2 b"), ("a2", ""), ("b1", "")]), "a2 (seen by a1), b (seen by a1)");
    }

    #[test]
    fn a_loss_names_no_witness_only_while_its_subject_was_off() {
        let lost = || witness("a1", &[("a2", 10, 30)]);

        assert_eq!(listed(vec![lost(), stopped("a2", 8, 29)]), "a2");
        assert_eq!(listed(vec![lost(), stopped("a2", 40, 50)]), "a2, a2 (seen by a1)");
    }

    #[test]
    fn only_the_side_that_all_others_had_lost_is_named() {
        assert_eq!(
            after_cut(&[("a1", "b c"), ("a2", "b c"), ("b1", "a"), ("c1", "a")]),
            "a (seen by b1), a (seen by c1)"
        );
        assert_eq!(subjects(&after_cut(&[("a1", "b1 c1"), ("b1", "a1"), ("c1", "a1")])), "a1");
        assert_eq!(subjects(&after_cut(&[("a1", "a2 a3 -"), ("a2", "a1"), ("a3", "a1")])), "a1");
        assert_eq!(subjects(&after_cut(&[("a1", "a2 b -"), ("a2", "a1"), ("b1", "a1"), ("b2", "a1")])), "a1");
    }

    #[test]
    fn a_cut_keeps_its_side_when_the_third_witness_is_gone() {
        assert_eq!(subjects(&after_cut(&[("a1", "b c"), ("b1", "a")])), "a");
        assert_eq!(after_cut(&[("a1", "b c"), ("b1", "a c")]).matches("seen by").count(), 4, "c was down");
        assert!(after_cut(&[("a1", "s1 t1"), ("s1", "a1")]).contains("s1 (seen by a1)"), "s1 never saw t1");
    }

    #[test]
    fn otherwise_both_sides_are_named_with_their_witnesses() {
        assert_eq!(after_cut(&[("a1", "b"), ("b1", "a")]), "a (seen by b1), b (seen by a1)");

        let halves = after_cut(&[("a1", "c d"), ("b1", "c d"), ("c1", "a b"), ("d1", "a b")]);
        assert_eq!(halves.matches("seen by").count(), 8, "{halves}");
        let apart = after_cut(&[("a1", "a2 a3 -"), ("a2", "a1 a3 -"), ("a3", "a1 a2 -")]);
        assert_eq!(apart.matches("seen by").count(), 9, "{apart}");
    }

    #[test]
    fn a_hub_that_has_lost_all_its_sites_lists_them() {
        assert_eq!(subjects(&after_cut(&[("a1", "s1 t1")])), "s1, t1", "they are still away");
        assert_eq!(subjects(&after_cut(&[("a1", "s1 t1"), ("s1", ""), ("t1", "")])), "s1, t1", "they had no power");

        let uplink = after_cut(&[("a1", "s1 t1"), ("s1", "a1"), ("t1", "a1")]);
        assert!(uplink.ends_with("s1 (seen by a1), t1 (seen by a1)"), "{uplink}");
        assert_eq!(subjects(&after_cut(&[("a1", "s1"), ("s1", "a1"), ("t1", "")])), "s1", "only one site was cut off");
    }

    #[test]
    fn what_has_failed_besides_the_cut_is_listed() {
        let behind_the_cut = after_cut(&[("a1", "a2 b c -"), ("b1", "a"), ("c1", "a")]);
        assert_eq!(behind_the_cut, "- (seen by a1), a (seen by b1), a (seen by c1), a2 (seen by a1)");
        assert_eq!(subjects(&after_cut(&[("a1", "b c d"), ("b1", "a d"), ("c1", "a d")])), "a, d");
    }

    #[test]
    fn cuts_that_follow_each_other_are_told_apart() {
        let mut witnesses = vec![
            witness("a1", &[("b c", 10, 30), ("b", 35, 50)]),
            witness("b1", &[("a", 14, 31), ("a c", 36, 51)]),
            witness("c1", &[("a", 12, 29), ("b", 38, 52)]),
        ];
        attribute(&mut witnesses);
        let counts: Vec<usize> = witnesses.iter().map(|it| it.events.len()).collect();
        assert_eq!(counts, [2, 2, 4]);
    }

    #[test]
    fn an_outage_that_outlasts_the_cut_of_its_witness_is_listed() {
        let with_end = |end| {
            let cut_off = witness("a1", &[("b", 10, 30), ("c", 10, end)]);
            listed(vec![cut_off, witness("b1", &[("a", 10, 30)]), witness("c1", &[("a", 10, end)])])
        };
        assert_eq!(subjects(&with_end(36)), "a", "one link took longer to come back");
        assert!(with_end(45).contains("c (seen by a1)"), "{}", with_end(45));
    }

    #[test]
    fn a_gateway_that_joins_later_or_was_stopped_is_no_witness_of_a_cut() {
        let cut = || vec![witness("a1", &[("a2 a3", 10, 30)]), witness("a2", &[("a1", 10, 30)])];
        let third = || witness("a3", &[("a1", 10, 30)]);
        let joined = Witness { joined: Some(Wall::from_millis(40_000)), ..witness("a4", &[]) };

        assert_eq!(subjects(&listed(cut().into_iter().chain([third(), joined]).collect())), "a1");
        assert_eq!(subjects(&listed(cut().into_iter().chain([third(), stopped("a4", 5, 40)]).collect())), "a1, a4");
    }
}
