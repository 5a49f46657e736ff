//! Asks other regions for the page, which polls all day. A site's answer is reused until gossip shows a change there.
//!
//! Invariant: no answer is reused after its region has failed to answer, lost its uplink, or missed a keepalive.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;

use crate::api::request::Call;
use crate::http::region_cache::{Cached, RegionCache};
use crate::http::remote::regions::{self, Region, Survey};
use crate::http::remote::{AT_ONCE, RemoteError};
use crate::http::state::Api;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::ledger::rules_report;
use sensorctl_core::node::Node;
use sensorctl_core::state::entry::Key;
use sensorctl_core::system;
use sensorctl_core::time::Now;
use sensorctl_core::view::View;

/// A site sends these at once. They change when an alarm fires, ends or is acknowledged, also without a leader.
const CHANNELS: [&str; 4] = [system::NODE, system::LEADER, system::TELL, rules_report::CHANNEL];
/// A site that has been silent for longer has missed the keepalive of a metered uplink (M3).
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Time for the next gateway of a region, after the first has timed out.
const SECOND_TRY: Duration = Duration::from_secs(1);

/// A question about the present, and the answers to it that may be reused.
pub(crate) struct Poll<'a, T> {
    pub call: Call<T>,
    pub timeout: Duration,
    pub cache: &'a RegionCache<T>,
    /// For how long an answer of a region is reused.
    pub lifetime: fn(&Region, &T) -> Duration,
}

impl<T: Clone + DeserializeOwned> Poll<'_, T> {
    /// Like [`regions::ask`]. No region takes much longer than the timeout, since a site may be waiting for the result.
    pub(crate) async fn ask(&self, api: &Api, others: Vec<Region>) -> Survey<T> {
        let mut survey = Survey { answers: Vec::new(), silent: Vec::new() };
        if others.is_empty() {
            return survey;
        }

        let revisions = api.node.inspect(revisions).await.unwrap_or_default();
        let revisions = &revisions;
        let outcomes = stream::iter(others).map(|region: Region| async move {
            let outcome = self.ask_one(api, &region, revisions.get(&region.id).copied()).await;
            (region.id, outcome)
        });
        let mut outcomes = outcomes.buffered(AT_ONCE);

        while let Some((region, outcome)) = outcomes.next().await {
            match outcome {
                Ok((gateway, answer)) => survey.answers.push((region, gateway, answer)),
                Err(_) if regions::was_closed(api, &region, regions::PRESENT) => {}
                Err(error) => survey.silent.push((region, error)),
            }
        }
        survey
    }

    async fn ask_one(&self, api: &Api, region: &Region, revision: Option<u64>) -> Result<(NodeId, T), RemoteError> {
        let key = (region.id.clone(), self.call.request.path.to_string());
        let now = api.node.clock().now().mono;
        if let Some(revision) = revision
            && let Some(answer) = self.cache.get(&key, revision, now)
        {
            return Ok(answer);
        }

        self.cache.set(key.clone(), None, now);
        let asked = tokio::time::timeout(self.timeout + SECOND_TRY, region.json(api, &self.call, self.timeout));
        let (gateway, answer) = asked
            .await
            .map_err(|_| RemoteError { why: format!("no gateway of {} answers in time", region.id), status: None })??;

        if let Some(revision) = revision {
            let expires = now + (self.lifetime)(region, &answer);
            let cached = Cached { gateway: gateway.clone(), answer: answer.clone(), revision, expires };
            self.cache.set(key, Some(cached), now);
        }
        Ok((gateway, answer))
    }
}

/// The gateway at the other end of the own region's uplink, if it has one.
pub(crate) fn hub_of(api: &Api, view: &View) -> Option<NodeId> {
    if !view.metered {
        return None;
    }

    let own = view.regions.iter().find(|region| region.id == api.node.params().region)?;
    let (_, report) = own.uplink.as_ref()?;
    report.hub.as_ref().map(|(hub, _)| hub.clone())
}

/// For each site whose uplink works, a digest of what gossip says of its gateways.
fn revisions(node: &Node, now: Now) -> BTreeMap<RegionId, u64> {
    let view = node.view(now);
    let params = node.params();
    // A site knows only its own uplink.
    let has_own_uplink = view.regions.iter().any(|region| region.id == params.region && region.uplink.is_some());
    let linked = view.regions.iter().filter(|region| region.metered && (region.uplink.is_some() || has_own_uplink));
    let mut digests: BTreeMap<RegionId, DefaultHasher> =
        linked.map(|region| (region.id.clone(), DefaultHasher::new())).collect();

    for member in &view.members {
        if member.last_heard.is_some_and(|silence| silence > SILENCE_MAX) {
            digests.remove(&member.region);
        }
        let Some(digest) = digests.get_mut(&member.region) else { continue };

        member.liveness.hash(digest);
        for channel in CHANNELS {
            let entry = node.replica().get(&Key::new(member.node.clone(), system::channel(channel)));
            entry.map(|entry| entry.value.as_str()).hash(digest);
        }
    }
    digests.into_iter().map(|(region, digest)| (region, digest.finish())).collect()
}
