//! Collects the events of other gateways for `GET /v1/events?cluster=true`.
//!
//! Each gateway records most of what happens, so whole lists would grow with the square of the cluster's size. A few
//! gateways of each region report for it, and the others only for themselves.
//!
//! Invariant: every list that is not merged is named in the answer.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::events::{Witness, attribute, merge};
use crate::http::error::Failure;
use crate::http::remote;
use crate::http::state::Api;
use crate::offload::offload;
use crate::status::members;
use sensorctl_api::events::{Event, EventList};
use sensorctl_api::text::first_few;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::roster::Setting;
use sensorctl_core::interface::view::{Liveness, MemberView, View};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// Time for all gateways together. One that hangs counts as alive for some seconds.
const TIMEOUT: Duration = Duration::from_millis(1800);
/// Time for the gateways of a region that the client has selected, whose uplink may be slow.
const SELECTED_TIMEOUT: Duration = Duration::from_secs(8);
/// All events that a gateway keeps.
pub(super) const LIMIT_MAX: usize = 5000;
/// Concurrent requests. A link queues twice as many.
const AT_ONCE: usize = 256;
/// Gateways that report for their region.
const WITNESSES: usize = 5;
/// Maximum names in a note.
const LISTED_MAX: usize = 8;

/// Which events a client wants.
pub(super) struct Filter {
    pub from: Option<Wall>,
    pub to: Option<Wall>,
    pub region: Option<SelectedRegion>,
    pub room: Option<String>,
    pub channel: Option<String>,
    pub has_access: bool,
    pub limit: usize,
}

/// The region whose events a client wants.
pub(super) struct SelectedRegion {
    id: RegionId,
    /// For the events that name only a gateway.
    gateways: BTreeSet<String>,
}

impl SelectedRegion {
    pub(super) async fn find(api: &Api, name: &str) -> Result<Self, Failure> {
        let id = RegionId::new(name).map_err(Failure::bad_request)?;
        let view = api.node.inspect(members::view).await?;
        let members = view.members.iter().filter(|member| member.region == id);
        Ok(Self { gateways: members.map(|member| member.node.to_string()).collect(), id })
    }

    fn has(&self, event: &Event) -> bool {
        match &event.region {
            Some(region) => region == self.id.as_str(),
            None => event.gateway.as_ref().is_some_and(|gateway| self.gateways.contains(gateway)),
        }
    }
}

impl Filter {
    fn selected_region(&self) -> Option<&RegionId> {
        self.region.as_ref().map(|region| &region.id)
    }

    pub(super) fn selects(&self, event: &Event) -> bool {
        let at = event.time.wall();
        self.region.as_ref().is_none_or(|region| region.has(event))
            && (self.room.is_none() || self.room == event.room)
            && (self.channel.is_none() || self.channel == event.channel)
            && (self.has_access || !event.is_about_access())
            && self.from.is_none_or(|from| at.is_some_and(|at| at >= from))
            && self.to.zip(at).is_none_or(|(to, at)| at < to)
    }
}

/// A part of a gateway's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Part {
    Region,
    // `Region`, and the losses that it has seen in other regions. A doc comment would make the schema a `oneOf`.
    Witness,
    Gateway,
}

/// The gateway whose list is divided into parts.
pub(super) struct Recorder<'a> {
    pub gateway: &'a NodeId,
    pub region: &'a RegionId,
    pub sites: &'a Sites,
}

/// The regions without a vote.
#[derive(Default)]
pub(super) struct Sites(BTreeSet<String>);

impl Sites {
    pub(super) fn known_to(node: &Node) -> Self {
        let sites = node.top().into_iter().flat_map(|top| top.newest().header().metered.keys());
        Self(sites.map(ToString::to_string).collect())
    }

    fn has(&self, region: &str) -> bool {
        self.0.contains(region)
    }
}

impl Part {
    /// Whether it has this event of a gateway's list.
    pub(super) fn has(self, event: &Event, recorder: &Recorder<'_>) -> bool {
        let Recorder { gateway, region, sites } = recorder;
        let subject = event.region.as_deref().unwrap_or(region.as_str());
        match self {
            Self::Region => (subject == region.as_str() || event.alarm.is_some()) && !event.is_from_roster(),
            Self::Witness => {
                // A site hears of the other sites only from the hub, which reports them itself.
                let is_hearsay = sites.has(region.as_str()) && sites.has(subject);
                Self::Region.has(event, recorder) || (event.is_about_loss() && !is_hearsay)
            }
            Self::Gateway => event.is_first_hand() && event.gateway.as_deref() == Some(gateway.as_str()),
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Region => "region",
            Self::Witness => "witness",
            Self::Gateway => "gateway",
        }
    }
}

/// A gateway, and the part that it reports for the whole cluster.
#[derive(Clone, Debug)]
struct Source {
    gateway: NodeId,
    region: RegionId,
    part: Part,
}

impl Source {
    fn has(&self, event: &Event, sites: &Sites) -> bool {
        self.part.has(event, &Recorder { gateway: &self.gateway, region: &self.region, sites })
    }
}

/// Whom to ask, and whom not.
#[derive(Default)]
struct Plan {
    sources: Vec<Source>,
    /// True if the other gateways take this one for a witness.
    is_witness: bool,
    is_home_metered: bool,
    metered: Vec<String>,
    /// Regions of which no gateway is known here.
    unknown: Vec<RegionId>,
    /// Regions with observers that only they know.
    partly_known: Vec<String>,
}

/// Merges the events of the other gateways into this one's answer.
pub(super) async fn add_others(api: &Api, own: EventList, filter: &Filter) -> Result<EventList, Failure> {
    let params = api.node.params();
    let known = api.node.inspect(|node, now| (members::view(node, now), node.absent_regions(), Sites::known_to(node)));
    let (view, absent, sites) = known.await?;
    let roster = api.keyring.roster();
    let outposts: Vec<NodeId> = roster.outposts().cloned().collect();
    let selected = filter.selected_region();
    let mut plan = Plan::new(&view, &params.node, &params.region, &outposts, selected);
    plan.unknown.extend(absent.into_keys());
    // A metered site would not be asked, whether or not one of its gateways is known.
    let metered = plan
        .unknown
        .extract_if(.., |region| Some(&*region) != selected && roster.setting(Setting::Metered(region)) == Some(true));
    plan.metered.extend(metered.map(|region| region.to_string()));

    let sites = &sites;
    let requests = stream::iter(plan.sources.clone()).map(|source: Source| async move {
        let list = ask(api, &source, filter, sites).await?;
        Some((source, list))
    });
    let timeout = if selected.is_some() { SELECTED_TIMEOUT } else { TIMEOUT };
    let answers = requests.buffer_unordered(AT_ONCE).take_until(tokio::time::sleep(timeout));
    let answers: Vec<(Source, EventList)> = answers.collect::<Vec<_>>().await.into_iter().flatten().collect();
    let is_truncated = |region: &RegionId, list: &EventList| {
        list.truncated && (selected.is_none_or(|selected| selected == region) || list.events.len() >= filter.limit)
    };
    let is_any_truncated =
        is_truncated(&params.region, &own) || answers.iter().any(|(source, list)| is_truncated(&source.region, list));
    let mut lists: Vec<(Source, Vec<Event>)> =
        answers.into_iter().map(|(source, list)| (source, list.events)).collect();

    let answered: BTreeSet<&NodeId> = lists.iter().map(|(source, _)| &source.gateway).collect();
    let have_all_answered = answered.len() == plan.sources.len() && plan.unknown.is_empty();
    if let Some(region) = selected {
        plan.keep_only(region);
    }
    let (silent, notes) = plan.gaps(&params.region, |source| answered.contains(&source.gateway));
    let mut silent_regions = plan.silent_regions(&params.region, |source| answered.contains(&source.gateway));
    silent_regions.retain(|region| !roster.is_region_closed(region));
    let silent_regions = silent_regions.iter().map(RegionId::to_string).collect();

    // All gateways list the same outages if each takes them from the same witnesses. While some are missing, this one
    // adds all that it has seen.
    let is_whole = have_all_answered && !plan.is_home_metered;
    let part = if plan.is_witness || !is_whole { Part::Witness } else { Part::Gateway };
    let me = Source { gateway: params.node.clone(), region: params.region.clone(), part };
    lists.push((me, own.events));
    if is_whole {
        for (source, events) in &mut lists {
            events.retain(|event| !event.is_about_outage() || source.has(event, sites));
        }
    }

    let mut witnesses = Vec::new();
    let mut others = Vec::new();
    for (Source { gateway, region, part }, events) in lists {
        if part == Part::Witness {
            let joined = roster.keys_of(&gateway).filter_map(|key| Some(roster.line(&key)?.at)).min();
            let is_at_site = sites.has(region.as_str());
            let region = region.to_string();
            witnesses.push(Witness { gateway: gateway.to_string(), region, is_at_site, joined, events });
        } else {
            others.push((gateway.to_string(), events));
        }
    }

    let answered_by = own.answered_by.clone();
    let merged = offload(async move {
        attribute(&mut witnesses);
        others.extend(witnesses.into_iter().map(|witness| (witness.gateway, witness.events)));
        merge(&answered_by, &others)
    });
    let merged = merged.await;
    let truncated = is_any_truncated || merged.len() > filter.limit;
    let events = merged.into_iter().rev().take(filter.limit).collect();
    Ok(EventList { events, silent, silent_regions, truncated, metered: plan.metered, notes, ..own })
}

impl Plan {
    fn new(view: &View, me: &NodeId, home: &RegionId, outposts: &[NodeId], selected: Option<&RegionId>) -> Self {
        let is_home_metered = view.regions.iter().any(|region| region.id == *home && region.pays_for_traffic());
        let mut plan = Self { is_home_metered, ..Self::default() };

        for region in &view.regions {
            let is_home = region.id == *home;
            let mut members: Vec<&MemberView> =
                view.members.iter().filter(|member| member.region == region.id).collect();
            if !is_home && Some(&region.id) != selected && (is_home_metered || region.pays_for_traffic()) {
                // Only the entries of its gateways tell a metered site from a filtered one.
                if is_home_metered || members.iter().any(|member| member.entries > 0) {
                    plan.metered.push(region.id.to_string());
                } else {
                    plan.unknown.push(region.id.clone());
                }
                continue;
            }

            members.sort_by_key(|member| (member.liveness != Liveness::Alive, !member.voter));
            let observers = members.iter().filter(|member| !member.voter).count() as u64;
            if members.is_empty() && !is_home {
                plan.unknown.push(region.id.clone());
            } else if region.observers.is_some_and(|reported| reported > observers) {
                plan.partly_known.push(region.id.to_string());
            }

            for (rank, member) in members.into_iter().enumerate() {
                // An outpost may be stolen, and so speaks only for itself.
                let is_witness = rank < WITNESSES && !outposts.contains(&member.node);
                if member.node == *me {
                    plan.is_witness = is_witness;
                    continue;
                }
                let part = if is_witness { Part::Witness } else { Part::Gateway };
                plan.sources.push(Source { gateway: member.node.clone(), region: region.id.clone(), part });
            }
        }

        // Witnesses go first, in case the time runs out.
        plan.sources.sort_by_key(|source| (Some(&source.region) != selected, source.part == Part::Gateway));
        plan
    }

    /// Forgets the other regions, so that their lists do not count as missing.
    fn keep_only(&mut self, region: &RegionId) {
        self.sources.retain(|source| source.region == *region);
        self.unknown.retain(|unknown| unknown == region);
        self.partly_known.retain(|name| name == region.as_str());
        self.metered.clear();
    }

    /// The names of what has not answered, and notes on all that is missing.
    fn gaps(&self, home: &RegionId, has_answered: impl Fn(&Source) -> bool) -> (Vec<String>, Vec<String>) {
        let (answered, silent): (Vec<&Source>, Vec<&Source>) =
            self.sources.iter().partition(|source| has_answered(source));
        let is_covered = |region: &RegionId| {
            region == home || answered.iter().any(|source| source.region == *region && source.part == Part::Witness)
        };
        let (of_covered, of_lost): (Vec<&Source>, Vec<&Source>) =
            silent.iter().partition(|source| is_covered(&source.region));

        let mut lost: Vec<String> = of_lost.iter().map(|source| source.region.to_string()).collect();
        lost.extend(self.unknown.iter().map(RegionId::to_string));
        lost.sort();
        lost.dedup();
        let gateways: Vec<String> = of_covered.iter().map(|source| source.gateway.to_string()).collect();

        let notes = [
            ("no answer from", &lost, "alarms and other events there may be missing"),
            ("no answer from", &gateways, "events that no other gateway has recorded are missing"),
            ("not asked across a metered uplink:", &self.metered, "alarms and other events there may be missing"),
            ("not asked: the observers of", &self.partly_known, "what they record about themselves is missing"),
        ];
        let notes = notes.into_iter().filter(|(_, names, _)| !names.is_empty());
        let notes = notes.map(|(cause, names, effect)| format!("{cause} {}; {effect}", first_few(names, LISTED_MAX)));

        let silent = silent.iter().map(|source| source.gateway.to_string());
        (silent.chain(self.unknown.iter().map(RegionId::to_string)).collect(), notes.collect())
    }

    /// The regions that were to be asked, and of which no gateway has answered.
    fn silent_regions(&self, home: &RegionId, has_answered: impl Fn(&Source) -> bool) -> BTreeSet<RegionId> {
        let answered = self.sources.iter().filter(|source| has_answered(source));
        let answered: BTreeSet<&RegionId> = answered.map(|source| &source.region).chain([home]).collect();
        let all = self.sources.iter().map(|source| &source.region).chain(&self.unknown);
        all.filter(|region| !answered.contains(region)).cloned().collect()
    }
}

/// The events of one gateway; `None` if it does not answer.
async fn ask(api: &Api, source: &Source, filter: &Filter, sites: &Sites) -> Option<EventList> {
    // The peers of the own region have seen what this gateway would have, had it been running.
    let is_whole_list = source.part == Part::Witness && source.region == api.node.params().region;

    // A gateway of 0.3.0 refuses `region`, so that is selected here, and the limit must not apply before.
    let limit = if filter.region.is_some() { LIMIT_MAX } else { filter.limit };
    let timeout = if filter.selected_region() == Some(&source.region) { SELECTED_TIMEOUT } else { TIMEOUT };

    let call = endpoints::EVENTS
        .with_some("from", filter.from.map(rfc3339))
        .with_some("to", filter.to.map(rfc3339))
        .with("limit", limit)
        .with_some("room", filter.room.as_ref())
        .with_some("channel", filter.channel.as_ref())
        .with_some("access", (!filter.has_access).then_some(false))
        .with_some("part", (!is_whole_list).then(|| source.part.as_str()));

    let bytes = remote::bytes(api, &source.gateway, &call, timeout).await.ok()?;
    let mut list = offload(async move { serde_json::from_slice::<EventList>(&bytes) }).await.ok()?;
    list.events.retain(|event| filter.selects(event) && (is_whole_list || source.has(event, sites)));
    Some(list)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::interface::view::RegionView;

    /// The view of gw-1 in `main`, with further gateways in these regions. `paid` is metered, and `shop` filtered.
    async fn view_with(regions: &[(&str, usize)]) -> View {
        let mut view = crate::testing::closed("").await.view_as_member().await;
        for (name, count) in regions {
            let id: RegionId = name.parse().unwrap();
            for number in 1..=*count {
                let node = format!("{name}-{number}").parse().unwrap();
                view.members.push(MemberView { node, region: id.clone(), entries: 1, ..view.members[0].clone() });
            }
            if *name != "main" {
                let metered = ["paid", "shop"].contains(name);
                view.regions.push(RegionView { id, metered, filtered: *name == "shop", ..view.regions[0].clone() });
            }
        }
        view
    }

    fn plan_at(view: &View, gateway: &str, region: &str) -> Plan {
        Plan::new(view, &gateway.parse().unwrap(), &region.parse().unwrap(), &["yard-1".parse().unwrap()], None)
    }

    #[tokio::test]
    async fn no_request_crosses_a_metered_uplink() {
        let view = view_with(&[("paid", 2), ("shop", 1)]).await;
        let asked = |plan: &Plan| plan.sources.iter().map(|it| it.gateway.to_string()).collect::<Vec<_>>().join(" ");

        let at_hub = plan_at(&view, "gw-1", "main");
        assert_eq!((asked(&at_hub), at_hub.metered.join(" ")), ("shop-1".into(), "paid".into()));
        let at_site = plan_at(&view, "paid-1", "paid");
        assert_eq!((asked(&at_site), at_site.metered.join(" ")), ("paid-2".into(), "main shop".into()));
    }

    #[tokio::test]
    async fn a_selected_region_is_asked_even_if_it_is_metered_and_only_its_silence_counts() {
        let view = view_with(&[("paid", 1), ("shop", 1)]).await;
        let [home, paid]: [RegionId; 2] = ["main", "paid"].map(|name| name.parse().unwrap());
        let mut plan = Plan::new(&view, &"gw-1".parse().unwrap(), &home, &[], Some(&paid));
        assert_eq!(Vec::from_iter(plan.sources.iter().map(|it| it.gateway.as_str())), ["paid-1", "shop-1"]);

        plan.keep_only(&paid);
        assert!(plan.silent_regions(&home, |source| source.region == paid).is_empty());
        assert_eq!(plan.silent_regions(&home, |source| source.region != paid), [paid].into());
    }

    #[tokio::test]
    async fn of_500_gateways_only_a_few_send_more_than_their_own_records() {
        let plan = plan_at(&view_with(&[("main", 249), ("us", 250)]).await, "gw-1", "main");
        let count = |part| plan.sources.iter().filter(|source| source.part == part).count();
        assert_eq!([Part::Witness, Part::Gateway].map(count), [9, 490]);
    }

    #[tokio::test]
    async fn every_gateway_chooses_the_same_witnesses() {
        let view = view_with(&[("main", 8), ("us", 8)]).await;
        let witnesses_at = |gateway: &str, region: &str| {
            let plan = plan_at(&view, gateway, region);
            let asked = plan.sources.iter().filter(|it| it.part == Part::Witness).map(|it| it.gateway.to_string());
            asked.chain(plan.is_witness.then(|| gateway.to_owned())).collect::<BTreeSet<_>>()
        };
        for (gateway, region) in [("main-8", "main"), ("us-1", "us"), ("us-7", "us")] {
            assert_eq!(witnesses_at(gateway, region), witnesses_at("gw-1", "main"), "{gateway}");
        }
    }

    #[tokio::test]
    async fn an_outpost_reports_only_about_itself() {
        let plan = plan_at(&view_with(&[("yard", 2)]).await, "gw-1", "main");
        let parts: Vec<_> = plan.sources.iter().map(|source| (source.gateway.as_str(), source.part)).collect();
        assert_eq!(parts, [("yard-2", Part::Witness), ("yard-1", Part::Gateway)]);
    }

    #[tokio::test]
    async fn what_is_missing_is_named_and_nothing_else() {
        let plan = plan_at(&view_with(&[("eu", 2), ("us", 2)]).await, "gw-1", "main");
        let home = "main".parse().unwrap();
        assert_eq!(plan.gaps(&home, |_| true), (Vec::new(), Vec::new()));

        let (silent, notes) = plan.gaps(&home, |source| source.gateway.as_str() == "eu-1");
        assert_eq!(silent, ["eu-2", "us-1", "us-2"]);
        assert!(notes[0].starts_with("no answer from us; alarms") && notes[1].starts_with("no answer from eu-2;"));
    }

    #[tokio::test]
    async fn a_region_is_silent_only_if_none_of_its_gateways_answers() {
        let mut view = view_with(&[("main", 2), ("us", 2), ("yard", 2), ("paid", 1), ("shop", 1)]).await;
        let silent = |view: &View, answering: &[&str]| {
            let has_answered = |source: &Source| answering.contains(&source.gateway.as_str());
            let regions = plan_at(view, "gw-1", "main").silent_regions(&"main".parse().unwrap(), has_answered);
            Vec::from_iter(regions.iter().map(RegionId::to_string))
        };
        assert_eq!(silent(&view, &["us-2", "yard-1", "shop-1"]), [""; 0]);
        assert_eq!(silent(&view, &["yard-2"]), ["shop", "us"]);

        // After a restart of the hub, a filtered site that is off looks like a metered one.
        view.regions.last_mut().unwrap().filtered = false;
        view.members.last_mut().unwrap().entries = 0;
        assert_eq!(silent(&view, &["us-2", "yard-1"]), ["shop"]);
    }

    #[test]
    fn a_witness_reports_its_alarms_and_the_losses_that_it_sees_itself() {
        let sites = Sites(["shop", "yard"].map(str::to_owned).into());
        let has = |home: &str, kind: &str, region: &str, alarm: Option<&str>| {
            let alarm = alarm.map(str::to_owned);
            let event = Event { kind: kind.into(), region: Some(region.into()), alarm, ..Event::default() };
            let source = Source { gateway: "gw".parse().unwrap(), region: home.parse().unwrap(), part: Part::Witness };
            source.has(&event, &sites)
        };
        assert!(has("us", "alarm_rings", "eu", Some("us:1")) && !has("us", "leader", "eu", None));
        assert!(has("us", "region_lost", "shop", None) && has("shop", "region_lost", "us", None));
        assert!(has("shop", "gateway_lost", "shop", None) && !has("shop", "gateway_lost", "yard", None));
    }
}
