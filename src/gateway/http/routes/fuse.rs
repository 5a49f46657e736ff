//! `GET /v1/fuse` and `/v1/fuse/watch`: estimates of the newest readings, or those of a committed checkpoint.

use std::future::ready;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use futures_util::{Stream, StreamExt as _, stream};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::fusion::{EstimateFilter, EstimateView};
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::remote::regions;
use crate::http::routes::checkpoint_names::Checkpoint;
use crate::http::routes::fuse_changes::Sent;
use crate::http::routes::watch::{KEEP_ALIVE, Live, SILENCE_MAX};
use crate::http::routes::{fuse_regions, snapshot, turns};
use crate::http::state::Api;
use crate::offload::offload;
use crate::status::members;
use sensorctl_api::model::{ContributionRow, EstimateRow, Estimates, FromRow, RejectedRow, SmoothedRow};
use sensorctl_api::request::Call;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::fusion::document::groups_of;
use sensorctl_core::interface::view::PresenceState;
use sensorctl_fusion::estimate::Contribution;
use sensorctl_fusion::partial::Rejected;
use sensorctl_values::id::{GroupId, RegionId};
use sensorctl_values::spelling::written;
use sensorctl_values::time::Wall;

/// Default, minimum and maximum update interval of a watched estimate.
const INTERVAL_MS: u64 = 1000;
const INTERVALS_MS: std::ops::RangeInclusive<u64> = 50..=3_600_000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FuseQuery {
    /// Only the estimates of this quantity.
    quantity: Option<String>,
    /// Only the estimates of this region.
    region: Option<String>,
    /// Only the estimates of this room.
    group: Option<String>,
    /// A committed checkpoint: its index in the region, `top:INDEX`, or its hash.
    at: Option<String>,
    /// Add each sensor's contribution.
    #[serde(default)]
    explain: bool,
}

pub(super) async fn fuse(State(api): State<Api>, Query(query): Query<FuseQuery>) -> Result<Json<Estimates>, Failure> {
    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };
    let Some(at) = &query.at else { return latest(&api, &wanted, query.explain).await.map(Json) };

    let checkpoint = api.checkpoint(at, None).await?;
    if checkpoint.group != GroupId::Top
        && wanted.region.is_some()
        && let Some(other) = regions::others(&api).await?.iter().find(|other| is_wanted(&wanted, &other.id))
    {
        return Err(snapshot::of_other_region(&api, &checkpoint, other.id.as_str()).await);
    }

    let taken_at = checkpoint.document.header().taken_at.time.wall();
    let _turn = api.answers.turn().await;
    let fused = at_checkpoint(&api, &checkpoint, &wanted, query.explain)?;
    Ok(Json(Estimates {
        schema: Estimates::SCHEMA.into(),
        at: Some(checkpoint.index.get()),
        checkpoint: Some(snapshot::describe(&api, &checkpoint, |_| true)),
        time: rfc3339(taken_at),
        estimates: fused.into_iter().map(|fused| labelled(&api, fused, taken_at)).collect(),
        silent: Vec::new(),
        unreachable: Vec::new(),
    }))
}

/// The estimates from the latest readings of all regions.
pub(super) async fn latest(api: &Api, wanted: &EstimateFilter, explain: bool) -> Result<Estimates, Failure> {
    let (now, mut answer) = of_held_readings(api, wanted, explain).await?;

    let mut others = regions::with_own_readings(api, None).await?;
    others.retain(|region| is_wanted(wanted, &region.id));
    if others.is_empty() {
        return Ok(answer);
    }

    let call = |region: &RegionId| of_region(endpoints::FUSE, wanted, region).with("explain", explain);
    let survey = regions::ask(api, others.clone(), regions::PRESENT, regions::TIMEOUT, call).await;
    answer.silent = survey.silent_names();
    for (region, gateway, theirs) in survey.answers {
        // The request for the summary is not to wait for the same silent gateway.
        if let Some(other) = others.iter_mut().find(|other| other.id == region) {
            other.prefer(&gateway);
        }
        answer.estimates.retain(|row| row.region.as_deref() != Some(region.as_str()));
        answer.estimates.extend(theirs.estimates);
        answer.unreachable.extend(theirs.unreachable);
    }
    answer.unreachable.sort();
    answer.unreachable.dedup();

    // The own estimates across regions lack the readings of `others`.
    answer.estimates.retain(|row| row.region.is_some());
    if wanted.region.is_none() {
        match fuse_regions::spanning(api, others, !answer.silent.is_empty(), wanted, now).await {
            Ok(spanning) => answer.estimates.extend(spanning.rows(|estimate| labelled(api, estimate, now))),
            Err(_) => answer.silent.push(GroupId::Top.to_string()),
        }
    }

    answer.estimates.sort_by(|a, b| order(a).cmp(&order(b)));
    Ok(answer)
}

fn order(row: &EstimateRow) -> (&str, Option<&str>, &str, Option<&str>) {
    (&row.quantity, row.unit.as_deref(), &row.group, row.region.as_deref())
}

/// The estimates from the latest readings that this gateway holds, and their time.
async fn of_held_readings(api: &Api, wanted: &EstimateFilter, explain: bool) -> Result<(Wall, Estimates), Failure> {
    let _turn = turns::for_estimates(api, wanted).await?;
    let (now, view) = api.node.inspect(|node, now| (now.wall, members::view(node, now))).await?;
    let down = view.members.iter().filter(|member| view.presence_of(member).is_down());
    let mut gone = Vec::from_iter(down.filter(|member| is_wanted(wanted, &member.region)));

    // Only the contributions tell whether an estimate uses a gateway that is gone.
    let mut estimates = Vec::new();
    for mut fused in api.fuser.estimates(wanted, explain || !gone.is_empty()).await? {
        let used = gone.iter().filter(|member| fused.contributions.iter().any(|part| part.sensor.node == member.node));
        let unreachable = used.map(|member| member.node.to_string()).collect();
        if !explain {
            fused.contributions.clear();
        }
        estimates.push(EstimateRow { unreachable, ..labelled(api, fused, now) });
    }

    gone.retain(|member| {
        view.presence_of(member).state == PresenceState::Dead
            && !regions::was_closed(api, &member.region, regions::PRESENT)
    });
    let answer = Estimates {
        schema: Estimates::SCHEMA.into(),
        at: None,
        checkpoint: None,
        time: rfc3339(now),
        estimates,
        silent: Vec::new(),
        unreachable: gone.iter().map(|member| member.node.to_string()).collect(),
    };
    Ok((now, answer))
}

pub(super) fn is_wanted(wanted: &EstimateFilter, region: &RegionId) -> bool {
    wanted.region.as_deref().is_none_or(|wanted| wanted == region.as_str())
}

/// Narrows a request to the wanted estimates of one region.
pub(super) fn of_region<A>(call: Call<A>, wanted: &EstimateFilter, region: &RegionId) -> Call<A> {
    call.with("region", region)
        .with_some("quantity", wanted.quantity.as_ref())
        .with_some("group", wanted.group.as_ref())
}

/// The estimates in a checkpoint's document. Its readings are fused again to explain them, and for the estimates that
/// did not fit into it.
fn at_checkpoint(
    api: &Api,
    checkpoint: &Checkpoint,
    wanted: &EstimateFilter,
    explain: bool,
) -> Result<Vec<EstimateView>, Failure> {
    let Checkpoint { index, document, .. } = checkpoint;
    let header = document.header();
    let taken_at = header.taken_at.time.wall();
    let no_estimates = || Failure::not_found(format!("checkpoint {} carries no estimates", index.get()));
    let fused = header.fused.as_ref().ok_or_else(no_estimates)?;
    let selected = fused.estimates.iter().filter(|estimate| wanted.takes(&estimate.subject));

    // Without its readings a checkpoint cannot be explained, but still has its listed estimates.
    let region = match &header.group {
        GroupId::Region(region) if explain || fused.omitted > 0 => Some(region),
        _ => None,
    };
    let body = region.map(|_| snapshot::own_body(api, checkpoint)).transpose();
    let body = if explain { body? } else { body.unwrap_or_default() };
    let Some((region, body)) = region.zip(body.flatten()) else {
        let views: Vec<EstimateView> = selected.map(EstimateView::plain).collect();
        if explain && region.is_some() {
            return Err(no_estimates());
        }
        if views.is_empty() && fused.omitted > 0 {
            return Err(Failure::not_found(format!(
                "checkpoint {} lists {} estimates and omits {}; none of those listed matches",
                index.get(),
                fused.estimates.len(),
                fused.omitted
            ))
            .hint("`sensorctl fuse --since 1d` computes past estimates from the history"));
        }
        return Ok(views);
    };

    let entries = body.entries().map_err(|error| snapshot::corrupt(&error))?;
    let entries: Vec<_> = entries.into_iter().map(sensorctl_core::data::state::entry::KeyedEntry::into_parts).collect();
    let rules = api
        .node
        .storage()
        .fusion_rules(document, &entries)?
        .ok_or_else(|| Failure::gone(format!("the rules of checkpoint {} are not kept here", index.get())))?;
    let mut groups = groups_of(entries.iter().map(|(key, entry)| (key.borrowed(), entry)), region, &rules);
    groups.set_stops(fused.stops());
    let subjects = groups.subjects();

    let listed = selected.map(|estimate| {
        let of = subjects.iter().find(|(key, of)| explain && key.is_of(of.as_ref(), &estimate.subject));
        let parts = of.map(|(key, of)| groups.explain(key, of.as_ref(), taken_at).1);
        EstimateView { contributions: parts.unwrap_or_default(), ..EstimateView::plain(estimate) }
    });
    if fused.omitted == 0 {
        return Ok(listed.collect());
    }

    let omitted = subjects.iter().filter_map(|(key, of)| {
        if fused.estimates.iter().any(|estimate| key.is_of(of.as_ref(), &estimate.subject)) {
            return None;
        }
        let (estimate, parts) = groups.explain(key, of.as_ref(), taken_at);
        // Documents have no estimate of a single sensor that is in no group.
        let is_wanted = (key.rule.is_some() || parts.len() > 1) && wanted.takes(&estimate.subject);
        is_wanted.then(|| EstimateView {
            contributions: if explain { parts } else { Vec::new() },
            estimate,
            smoothed: None,
        })
    });
    Ok(listed.chain(omitted).collect())
}

/// The row of an estimate, with its group's current label.
pub(super) fn labelled(api: &Api, fused: EstimateView, now: Wall) -> EstimateRow {
    let label = fused.label(&api.node.rules().get());
    EstimateRow { label, ..row(fused, now) }
}

pub(super) fn row(fused: EstimateView, now: Wall) -> EstimateRow {
    let age = |time: Wall| now.millis_after(time).max(0) as u64;
    let EstimateView { estimate, contributions, smoothed } = fused;
    let contributions = contributions.into_iter().map(|part: Contribution| ContributionRow {
        node: part.sensor.node.to_string(),
        channel: part.sensor.channel.to_string(),
        value: part.value,
        sigma: part.sigma,
        weight: part.weight,
        residual: part.residual,
        diagnosis: None,
        age_ms: age(part.time),
        reason: part.reason,
    });

    EstimateRow {
        quantity: written(&estimate.subject.quantity).into_owned(),
        group: estimate.subject.group,
        label: None,
        kind: estimate.kind.into(),
        region: estimate.subject.region.map(|region| region.to_string()),
        value: estimate.value,
        unit: estimate.subject.unit,
        sigma: estimate.sigma,
        interval: estimate.interval.map(Into::into),
        n: estimate.n,
        used: estimate.used,
        rejected: estimate.rejected.into_iter().map(rejected_row).collect(),
        unreachable: Vec::new(),
        checkpoint: None,
        marked: estimate.marked.into_iter().map(rejected_row).collect(),
        unnamed: estimate.unnamed,
        stale: estimate.stale,
        tolerates: estimate.tolerates,
        status: estimate.status.into(),
        approximate: estimate.approximate,
        inflation: estimate.inflation,
        oldest_age_ms: estimate.oldest.map(age),
        newest_age_ms: estimate.newest.map(age),
        smoothed: smoothed.map(|(value, sigma, fits)| SmoothedRow { value, sigma, fits }),
        from: estimate
            .from
            .map(|sensor| FromRow { node: sensor.node.to_string(), channel: sensor.channel.to_string() }),
        shared_sigma: estimate.shared_sigma,
        reference: estimate.reference,
        stated_sigmas: estimate.stated_sigmas,
        derived: estimate.derived.map(Into::into),
        contributions: contributions.collect(),
    }
}

fn rejected_row(Rejected { node, channel, reason, off, .. }: Rejected) -> RejectedRow {
    RejectedRow { node: node.to_string(), channel: channel.to_string(), reason, off }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WatchQuery {
    /// Only the estimates of this quantity.
    quantity: Option<String>,
    /// Only the estimates of this region.
    region: Option<String>,
    /// Only the estimates of this room.
    group: Option<String>,
    /// How often the estimates are checked for changes: 50 to 3,600,000, and 1,000 by default.
    interval_ms: Option<u64>,
}

/// Events: `estimate` with a row as data, first for all estimates and then for those that have changed; `unreachable` with
/// the name of a region whose estimates are missing.
pub(super) async fn watch(State(api): State<Api>, Query(query): Query<WatchQuery>) -> Result<Live, Failure> {
    let interval = query.interval_ms.unwrap_or(INTERVAL_MS);
    if !INTERVALS_MS.contains(&interval) {
        return Err(Failure::bad_request(format!("interval_ms is {interval}; it must be between 50 and 3600000")));
    }

    let wanted = EstimateFilter { quantity: query.quantity, region: query.region, group: query.group };
    let mut ticks = tokio::time::interval(Duration::from_millis(interval));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let filter = wanted.clone();
    let others = regions::follow(api.clone(), None, move |region, _| {
        is_wanted(&filter, region)
            .then(|| of_region(endpoints::FUSE_WATCH, &filter, region).with("interval_ms", interval))
    });

    // The first answer is made here, so that it counts against the budget. Later ones take no turn: a client that
    // stops reading would keep it.
    let mut sent = Sent::default();
    ticks.tick().await;
    let turn = turns::for_estimates(&api, &wanted).await?;
    let first = changed_estimates(&api, &wanted, &mut sent).await?;
    drop(turn);

    let start = (api, wanted, ticks, sent);
    let updates = stream::unfold(start, |(api, wanted, mut ticks, mut sent)| async move {
        ticks.tick().await;
        let (events, sent) = offload({
            let (api, wanted) = (api.clone(), wanted.clone());
            async move { (changed_estimates(&api, &wanted, &mut sent).await, sent) }
        })
        .await;
        Some((events.ok()?, (api, wanted, ticks, sent)))
    });

    let events = stream::iter([first]).chain(updates).filter(|events| ready(!events.is_empty()));
    Ok(Live::with_others(with_keep_alive(events), others))
}

/// An event for each estimate that differs from what was `sent`.
async fn changed_estimates(api: &Api, wanted: &EstimateFilter, sent: &mut Sent) -> Result<Vec<u8>, Failure> {
    let fused = api.fuser.estimates(wanted, false).await?;
    let now = api.node.inspect(|_, now| now.wall).await?;

    let mut events = Vec::new();
    for one in sent.update(fused, &api.node.rules().get(), now) {
        events.extend_from_slice(b"event: estimate\ndata: ");
        serde_json::to_writer(&mut events, &labelled(api, one, now)).expect("a row is JSON");
        events.extend_from_slice(b"\n\n");
    }
    Ok(events)
}

/// The events, with a comment whenever there has been none for a while.
fn with_keep_alive(events: impl Stream<Item = Vec<u8>> + Send + 'static) -> Body {
    Body::from_stream(stream::unfold(Box::pin(events), async |mut events| {
        let next = tokio::time::timeout(SILENCE_MAX, events.next()).await.unwrap_or_else(|_| Some(KEEP_ALIVE.to_vec()));
        Some((Ok::<_, !>(next?), events))
    }))
}
