//! Asks other regions for the page, which polls all day. An answer that has crossed a site's uplink is reused until gossip
//! shows a change on the other side.
//!
//! Invariant: no answer is reused after its region has failed to answer, lost its uplink, or missed a keepalive.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;

use crate::http::region_cache::{Cached, RegionCache};
use crate::http::remote::regions::{self, Region, Survey};
use crate::http::remote::{self, AT_ONCE, RemoteError};
use crate::http::state::Api;
use sensorctl_api::request::Call;
use sensorctl_core::data::ledger::rules_report;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::data::system;
use sensorctl_core::interface::view::{MemberView, View};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Now;

/// A site sends these at once. They change when an alarm fires, ends or is acknowledged, also without a leader.
const CHANNELS: [&str; 4] = [system::NODE, system::LEADER, system::DELEGATIONS, rules_report::CHANNEL];
/// A site that has been silent for longer has missed the keepalive of a metered uplink (M3).
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Time for the next gateway of a region, after the first has timed out.
const SECOND_TRY: Duration = Duration::from_secs(1);

/// A question about the present, and the answers to it that may be reused.
pub(crate) struct Poll<'a, T> {
    pub call: Call<T>,
    pub timeout: Duration,
    pub cache: &'a RegionCache<T>,
    /// For how long an answer is reused, by whether the uplink that it has crossed is paid by the byte.
    pub lifetime: fn(bool, &T) -> Duration,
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

    /// Asks the gateway at the other end of this site's uplink.
    pub(crate) async fn ask_hub(&self, api: &Api, view: &View, hub: &NodeId) -> Result<T, RemoteError> {
        let own = &api.node.params().region;
        let pays_for_traffic = view.regions.iter().any(|region| region.id == *own && region.pays_for_traffic());
        let asked = hub.clone();
        let revision = api.node.inspect(move |node, now| revision_beyond(node, now, &asked)).await.unwrap_or_default();

        let request = async { Ok((hub.clone(), remote::json(api, hub, &self.call, self.timeout).await?)) };
        let (_, answer) = self.reuse_or_await(api, (own, pays_for_traffic), revision, request).await?;
        Ok(answer)
    }

    async fn ask_one(&self, api: &Api, region: &Region, revision: Option<u64>) -> Result<(NodeId, T), RemoteError> {
        let request = async {
            let asked = tokio::time::timeout(self.timeout + SECOND_TRY, region.json(api, &self.call, self.timeout));
            let why = format!("no gateway of {} answers in time", region.id);
            asked.await.map_err(|_| RemoteError { why, status: None })?
        };
        self.reuse_or_await(api, (&region.id, region.pays_for_traffic), revision, request).await
    }

    /// The last answer that has crossed the uplink of `site`, if it still counts. Otherwise that of `request`, which is
    /// kept if there is a revision.
    async fn reuse_or_await(
        &self,
        api: &Api,
        (site, pays_for_traffic): (&RegionId, bool),
        revision: Option<u64>,
        request: impl Future<Output = Result<(NodeId, T), RemoteError>>,
    ) -> Result<(NodeId, T), RemoteError> {
        let key = (site.clone(), self.call.request.path.to_string());
        let now = api.node.clock().now().mono;
        if let Some(revision) = revision
            && let Some(answer) = self.cache.get(&key, revision, now)
        {
            return Ok(answer);
        }

        self.cache.set(key.clone(), None, now);
        let (gateway, answer) = request.await?;

        if let Some(revision) = revision {
            let expires = now + (self.lifetime)(pays_for_traffic, &answer);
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

/// For each region behind a working uplink, its own or ours, a digest of what gossip says of its gateways.
fn revisions(node: &Node, now: Now) -> BTreeMap<RegionId, u64> {
    let view = node.view(now);
    let params = node.params();
    // A site knows only its own uplink, which all its requests cross.
    let has_own_uplink = view.regions.iter().any(|region| region.id == params.region && region.uplink.is_some());
    let linked = view.regions.iter().filter(|region| has_own_uplink || (region.metered && region.uplink.is_some()));
    let mut digests: BTreeMap<RegionId, DefaultHasher> =
        linked.map(|region| (region.id.clone(), DefaultHasher::new())).collect();

    for member in &view.members {
        if has_missed_keepalive(member) {
            digests.remove(&member.region);
        }
        if let Some(digest) = digests.get_mut(&member.region) {
            add_to_digest(digest, node, member);
        }
    }
    digests.into_iter().map(|(region, digest)| (region, digest.finish())).collect()
}

/// At a site: a digest of what gossip says of the gateways of all other regions. `None` unless the uplink to `hub` works.
fn revision_beyond(node: &Node, now: Now, hub: &NodeId) -> Option<u64> {
    let view = node.view(now);
    let mut digest = DefaultHasher::new();
    for member in view.members.iter().filter(|member| member.region != node.params().region) {
        if member.node == *hub && has_missed_keepalive(member) {
            return None;
        }
        add_to_digest(&mut digest, node, member);
    }
    Some(digest.finish())
}

fn has_missed_keepalive(member: &MemberView) -> bool {
    member.last_heard.is_some_and(|silence| silence > SILENCE_MAX)
}

fn add_to_digest(digest: &mut DefaultHasher, node: &Node, member: &MemberView) {
    member.liveness.hash(digest);
    for channel in CHANNELS {
        let entry = node.replica().get(&Key::new(member.node.clone(), system::channel(channel)));
        entry.map(|entry| entry.value.as_str()).hash(digest);
    }
}
