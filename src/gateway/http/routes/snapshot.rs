//! The readings of a checkpoint. Those of a global one are in the checkpoints of the regions that it names (H4).
//!
//! Invariant: every reading comes from a body whose hash leads back to the named document, so all gateways give the
//! same answer, or name the region that they lack.

use axum::http::StatusCode;
use futures_util::{StreamExt as _, stream};

use crate::http::error::Failure;
use crate::http::remote::regions::{self, Region};
use crate::http::remote::{self, AT_ONCE, RemoteError};
use crate::http::routes::checkpoint_names::Checkpoint;
use crate::http::state::Api;
use crate::status::readings::reading_row;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{CheckpointInfo, Forwarded, Omission, ReadingRow, RegionPart};
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::ledger::body::{Body, BodyError};
use sensorctl_core::data::ledger::document::{Document, Header};
use sensorctl_core::data::roster::Roster;
use sensorctl_runtime::storage::{ReadError, Storage};
use sensorctl_values::id::{GroupId, Hash, NodeId, RegionId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// The bodies of a checkpoint, in the order of their regions.
#[derive(Default)]
pub(super) struct Snapshot {
    bodies: Vec<(RegionId, Body)>,
    missing: Vec<(RegionId, MissingBody)>,
}

/// Why a region's part of a global checkpoint was not read.
#[derive(Debug, thiserror::Error)]
enum MissingBody {
    #[error("it no longer keeps the readings of that checkpoint")]
    Pruned,
    #[error("it has been removed since")]
    Removed,
    #[error("what {0} has sent does not match the checkpoint's hash")]
    WrongHash(NodeId),
    #[error(transparent)]
    Unreachable(RemoteError),
}

impl From<RemoteError> for MissingBody {
    fn from(error: RemoteError) -> Self {
        // Documents are pruned too, and are then not found.
        let is_pruned = matches!(error.status, Some(StatusCode::GONE | StatusCode::NOT_FOUND));
        if is_pruned { Self::Pruned } else { Self::Unreachable(error) }
    }
}

impl Snapshot {
    /// Reads the bodies of a checkpoint. Of a global one, only those of the regions that `is_wanted`.
    pub(super) async fn read(
        api: &Api,
        checkpoint: &Checkpoint,
        is_wanted: impl Fn(&RegionId) -> bool,
    ) -> Result<Self, Failure> {
        if let GroupId::Region(region) = &checkpoint.group {
            let body = own_body(api, checkpoint)?;
            return Ok(Self { bodies: Vec::from_iter(body.map(|body| (region.clone(), body))), missing: Vec::new() });
        }

        let known = regions::including_own(api).await?;
        let mut fetches = Vec::new();
        for (region, hash) in regional_documents(&checkpoint.document, &api.keyring.roster()) {
            if is_wanted(&region) {
                let route = known.iter().find(|known| known.id == region).cloned();
                fetches.push(async move { (region, regional_body(api, route, hash).await) });
            }
        }

        let mut snapshot = Self::default();
        let mut outcomes = stream::iter(fetches).buffered(AT_ONCE);
        while let Some((region, outcome)) = outcomes.next().await {
            match outcome {
                Ok(Some(body)) => snapshot.bodies.push((region, body)),
                Ok(None) => {}
                Err(why) => snapshot.missing.push((region, why)),
            }
        }
        Ok(snapshot)
    }

    /// The readings that match, by gateway and channel, with their ages at `taken_at`.
    pub(super) fn rows(&self, pattern: &Pattern, taken_at: Wall) -> Result<Vec<ReadingRow>, Failure> {
        let mut rows = Vec::new();
        for (region, body) in &self.bodies {
            for keyed in body.entries().map_err(|error| corrupt(&error))? {
                let (key, entry) = keyed.into_parts();
                if pattern.matches(region.as_str(), key.origin.as_str(), &key.channel.written()) {
                    rows.extend(reading_row(&key, &entry, region.as_str(), taken_at));
                }
            }
        }

        // The sort is stable, and each body is in the order of its keys.
        rows.sort_by(|a, b| a.node.cmp(&b.node));
        Ok(rows)
    }

    /// The regions that are missing, in the form in which an answer with the latest readings names them.
    pub(super) fn missing(&self) -> Vec<Forwarded> {
        let rows = self.missing.iter().map(|(region, why)| Forwarded {
            region: region.to_string(),
            node: None,
            readings: 0,
            newest_age_ms: None,
            error: Some(why.to_string()),
        });
        rows.collect()
    }

    /// The texts of all bodies, one after another. Fails if one is missing, since a text could not say so.
    pub(super) fn text(&self) -> Result<Vec<u8>, Failure> {
        if !self.missing.is_empty() {
            return Err(self.incomplete());
        }

        let mut text = Vec::new();
        for (_, body) in &self.bodies {
            text.extend(body.text().map_err(|error| corrupt(&error))?);
        }
        Ok(text)
    }

    fn incomplete(&self) -> Failure {
        let is_permanent =
            self.missing.iter().all(|(_, why)| matches!(why, MissingBody::Pruned | MissingBody::Removed));
        let status = if is_permanent { StatusCode::GONE } else { StatusCode::SERVICE_UNAVAILABLE };

        let lines: Vec<String> =
            self.missing.iter().map(|(region, why)| format!("region {region} is missing: {why}")).collect();
        Failure::new(status, ErrorKind::Incomplete, lines.join("\n"))
    }
}

/// Says which checkpoint an answer is of, and for a global one what it has of each region that `is_wanted`.
pub(super) fn describe(api: &Api, checkpoint: &Checkpoint, is_wanted: impl Fn(&RegionId) -> bool) -> CheckpointInfo {
    let header = checkpoint.document.header();
    let mut regions = Vec::new();
    if checkpoint.group == GroupId::Top {
        regions = region_parts(header, &api.keyring.roster(), is_wanted);
    }

    CheckpointInfo {
        group: checkpoint.group.to_string(),
        index: checkpoint.index.get(),
        hash: checkpoint.document.hash().to_string(),
        taken_at: rfc3339(header.taken_at.time.wall()),
        regions,
    }
}

fn region_parts(header: &Header, roster: &Roster, is_wanted: impl Fn(&RegionId) -> bool) -> Vec<RegionPart> {
    // A region's document that founds the top level names no other checkpoint.
    if header.group != GroupId::Top {
        return Vec::new();
    }

    let mut names: Vec<&RegionId> = header.all_regions().map(|(region, _)| region).collect();
    names.extend(header.regions.keys());
    names.sort();
    names.dedup();

    let taken_at = header.taken_at.time.wall();
    let mut parts = Vec::new();
    for region in names.into_iter().filter(|region| is_wanted(region)) {
        let named = header.regions.get(region);
        parts.push(RegionPart {
            region: region.to_string(),
            index: named.map(|named| named.index.get()),
            hash: named.map(|named| named.hash.to_string()),
            age_ms: named.map(|named| taken_at.millis_after(named.taken_at.wall()).max(0) as u64),
            stale: named.is_some_and(|named| named.stale_ms.is_some()),
            omitted: omission(header, roster, region),
        });
    }
    parts
}

/// Why a region adds no readings to a global checkpoint. This does not depend on whether the region answers now.
fn omission(header: &Header, roster: &Roster, region: &RegionId) -> Option<Omission> {
    if !header.has_region(region) {
        Some(Omission::Removed)
    } else if roster.was_closed_at(region, header.taken_at.time.wall()) {
        Some(Omission::Closed)
    } else if !header.regions.contains_key(region) {
        Some(Omission::NoCheckpoint)
    } else {
        None
    }
}

/// The documents that have the readings of a global checkpoint.
pub(super) fn regional_documents(global: &Document, roster: &Roster) -> Vec<(RegionId, Hash)> {
    let header = global.header();
    if let GroupId::Region(founder) = &header.group {
        return vec![(founder.clone(), global.hash())];
    }

    let included = header.regions.iter().filter(|(region, _)| omission(header, roster, region).is_none());
    included.map(|(region, named)| (region.clone(), named.hash)).collect()
}

/// The body of a region's document, from this gateway or one of that region. `None` if the document names no body.
async fn regional_body(api: &Api, region: Option<Region>, hash: Hash) -> Result<Option<Body>, MissingBody> {
    if let Some(body) = stored_body(api.node.storage(), hash) {
        return Ok(Some(body));
    }
    let region = region.ok_or(MissingBody::Removed)?;

    let mut failures = match region.first_answer(true, |gateway| fetch_body(api, gateway, hash)).await {
        Ok((_, body)) => return Ok(body),
        Err(failures) => failures,
    };
    if region.id == api.node.params().region {
        failures.push(MissingBody::Pruned);
    }

    // A gateway that does not answer may have what the others have pruned, or never got.
    failures.sort_by_key(|why| matches!(why, MissingBody::Pruned));
    Err(failures.into_iter().next().unwrap_or_else(|| MissingBody::Unreachable(region.unknown())))
}

/// A damaged copy counts as none, since other gateways have the same body.
fn stored_body(storage: &Storage, document: Hash) -> Option<Body> {
    let body = storage.document(&document).ok()??.header().body?;
    storage.body(&body).ok()?
}

async fn fetch_body(api: &Api, gateway: &NodeId, hash: Hash) -> Result<Option<Body>, MissingBody> {
    let wrong_hash = || MissingBody::WrongHash(gateway.clone());

    let bytes = remote::bytes(api, gateway, &endpoints::DOCUMENT.at(hash), regions::TIMEOUT).await?;
    let document = Document::parse_as(&String::from_utf8_lossy(&bytes), hash).map_err(|_| wrong_hash())?;
    let Some(expected) = document.header().body else { return Ok(None) };

    let text = remote::bytes(api, gateway, &endpoints::CHECKPOINT_BODY.at(hash), regions::TIMEOUT).await?;
    let body = Body::of_text(&text);
    if body.hash() == expected { Ok(Some(body)) } else { Err(wrong_hash()) }
}

/// The readings of a checkpoint of this gateway's region; `None` if it names none, like the first.
pub(super) fn own_body(api: &Api, checkpoint: &Checkpoint) -> Result<Option<Body>, Failure> {
    let Some(hash) = checkpoint.document.header().body else { return Ok(None) };
    if let Some(body) = api.node.storage().body(&hash)? {
        return Ok(Some(body));
    }

    let retained = api.node.params().consensus.bodies_kept;
    let message = format!("the readings of checkpoint {} are no longer kept here", checkpoint.index.get());
    Err(Failure::gone(message)
        .hint(format!("the newest {retained} are, and one an hour for a week; see `checkpoint ls`")))
}

/// The refusal of a question about `other`, to a checkpoint of this gateway's region.
pub(super) async fn of_other_region(api: &Api, checkpoint: &Checkpoint, other: &str) -> Failure {
    let own = &api.node.params().region;
    let message = format!("checkpoint {} is of region {own}, and has nothing of {other}", checkpoint.index.get());

    let newest = api.node.view().await.ok().and_then(|view| view.top?.checkpoint);
    let example = newest.map(|newest| format!(", such as top:{}", newest.position.index.get())).unwrap_or_default();
    Failure::not_found(message)
        .hint(format!("name a global checkpoint as top:N{example}; `sensorctl checkpoint ls --group top` lists them"))
}

pub(super) fn corrupt(error: &BodyError) -> Failure {
    ReadError::Corrupt { what: "body".into(), why: error.to_string() }.into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use axum::response::IntoResponse as _;

    use super::*;
    use sensorctl_core::data::hlc::Hlc;
    use sensorctl_core::data::ledger::document::{Counts, RegionCheckpoint};
    use sensorctl_core::data::roster::{Line, Setting};
    use sensorctl_values::id::{Index, StoreId, Voter};

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    /// A global document of second 100. It names checkpoints of second 10 for `named`, of which `stale` is stale.
    fn global(members: &[&str], named: &[&str], stale: &str) -> Document {
        let mut voters = BTreeMap::new();
        for name in members {
            voters.insert(region(name), vec![Voter { node: NodeId::new(name).unwrap(), store: StoreId(1) }]);
        }

        let mut header = Document::genesis("lab", voters).unwrap().header().clone();
        header.taken_at.time = Hlc::new(Wall::from_millis(100_000), 0);
        for name in named {
            let checkpoint = RegionCheckpoint {
                index: Index(4),
                hash: Hash::of(name.as_bytes()),
                taken_at: Hlc::new(Wall::from_millis(10_000), 0),
                counts: Counts::default(),
                stale_ms: (*name == stale).then_some(90_000),
                observers: None,
            };
            header.regions.insert(region(name), checkpoint);
        }
        Document::seal(header)
    }

    fn set_closed(roster: &mut Roster, name: &str, is_closed: bool, second: u64) {
        let (id, grant) = roster.setting_note(Setting::Closed(&region(name)), is_closed);
        roster.merge([(id, Line::new(grant, &NodeId::new("hub").unwrap(), Wall::from_millis(second * 1000)))]);
    }

    #[test]
    fn regions_that_were_removed_or_closed_by_then_are_noted_and_not_fetched() {
        let document = global(&["cut", "later", "new", "winter"], &["cut", "gone", "later", "winter"], "cut");
        let mut roster = Roster::default();
        set_closed(&mut roster, "winter", true, 50);
        set_closed(&mut roster, "winter", false, 200);
        set_closed(&mut roster, "later", true, 150);

        let parts = region_parts(document.header(), &roster, |_| true);
        let fetched = regional_documents(&document, &roster);

        let notes: Vec<_> = parts.iter().map(|part| (&*part.region, part.omitted, part.stale)).collect();
        let expected = [
            ("cut", None, true),
            ("gone", Some(Omission::Removed), false),
            ("later", None, false),
            ("new", Some(Omission::NoCheckpoint), false),
            ("winter", Some(Omission::Closed), false),
        ];
        assert_eq!(notes, expected);
        assert_eq!(parts[0].age_ms, Some(90_000));
        assert_eq!(fetched, [(region("cut"), Hash::of(b"cut")), (region("later"), Hash::of(b"later"))]);
    }

    #[test]
    fn a_snapshot_that_lacks_a_region_has_no_text() {
        let bodies = vec![(region("eu"), Body::of_text(b"a\n")), (region("us"), Body::of_text(b"b\n"))];
        let mut snapshot = Snapshot { bodies, missing: Vec::new() };
        assert_eq!(snapshot.text().unwrap(), b"a\nb\n");

        snapshot.missing.push((region("ap"), MissingBody::Pruned));
        assert_eq!(snapshot.text().unwrap_err().into_response().status(), StatusCode::GONE);

        snapshot.missing.push((region("sa"), MissingBody::WrongHash(NodeId::new("gw-9").unwrap())));
        assert_eq!(snapshot.text().unwrap_err().into_response().status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(snapshot.missing().len(), 2);
    }
}
