//! Shared by all changes of the agreed rules: identifying the actor, and forwarding to the leader.

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::auth::access::Caller;
use crate::http::error::{Failure, NO_LEADER, NOT_BEGUN};
use crate::http::remote::{self, SendError};
use crate::http::routes::rule_trial;
use crate::http::state::Api;
use crate::status::members;
use crate::status::regions::is_answering;
use sensorctl_api::request::Call;
use sensorctl_api::rules::{RuleDifference, RulesApplied};
use sensorctl_api::text::first_few;
use sensorctl_config::rules;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::ledger::rules::{RuleSet, Table};
use sensorctl_core::interface::event::{Command, RefusedCommand, Reply};
use sensorctl_core::interface::view::View;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout and polling interval for this gateway to apply the new rules before it responds.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const ACTOR_CHARS_MAX: usize = 150;
/// Regions that a warning names.
const NAMED_MAX: usize = 5;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ActorQuery {
    /// The original caller of a forwarded request. Trusted only from gateways.
    by: Option<String>,
}

impl ActorQuery {
    /// Who has made the request, and on which gateway.
    pub(super) fn actor(self, api: &Api, caller: &Caller) -> String {
        self.forwarded(caller).unwrap_or_else(|| {
            format!("{} on {}", caller.actor(), api.node.params().node).replace(char::is_control, " ")
        })
    }

    /// Like `actor`, if another gateway has forwarded the request in its caller's name.
    pub(super) fn forwarded(&self, caller: &Caller) -> Option<String> {
        let by: String = self.by.as_ref()?.chars().take(ACTOR_CHARS_MAX).collect();
        Some(format!("{by} on {}", caller.requester.as_ref()?).replace(char::is_control, " "))
    }
}

/// A change that is being made.
pub(super) struct Change<'a> {
    api: &'a Api,
    /// Whether another gateway has passed it on.
    is_forwarded: bool,
    /// Who has made the request here; `None` if another gateway has forwarded it in the name of its caller.
    actor: Option<String>,
    pub base: Arc<RuleSet>,
    pub at: Wall,
    pub by: String,
}

impl<'a> Change<'a> {
    /// Begins with the newest rules that this gateway knows.
    pub(super) async fn begin(api: &'a Api, caller: &Caller, query: ActorQuery) -> Result<Self, Failure> {
        let (base, at) = api.node.inspect(|node, now| (node.newest_rules().clone(), now.wall)).await?;
        let actor = query.forwarded(caller).is_none().then(|| caller.actor());
        Ok(Self { api, is_forwarded: caller.requester.is_some(), actor, base, at, by: query.actor(api, caller) })
    }

    /// The dry-run response for a change that results in these tables.
    pub(super) fn compare(&self, tables: &[Table]) -> RulesApplied {
        let differences = rules::differences(&self.base.tables, tables).into_iter().map(|difference| {
            let (change, table) = difference.describe();
            let [before, after] = [difference.before, difference.after]
                .map(|table| table.map(|table| rules::render(std::slice::from_ref(table))));
            RuleDifference { change, table: table.kind.clone(), name: table.name().into(), before, after }
        });

        RulesApplied {
            schema: RulesApplied::SCHEMA.into(),
            number: self.base.number,
            changed: self.base.tables != tables,
            differences: differences.collect(),
            warnings: Vec::new(),
            kept: Vec::new(),
            muted_by: Vec::new(),
        }
    }

    /// Whether this gateway decides on rules, so that `base` is the newest for sure.
    pub(super) async fn decides(&self) -> Result<bool, Failure> {
        Ok(self.api.node.inspect(|node, _| node.top().or(node.group()).is_some_and(|group| group.is_leader())).await?)
    }

    /// Commits `next` by consensus. If another gateway decides on rules, sends it `forward` instead.
    pub(super) async fn commit(&self, next: RuleSet, forward: Call<RulesApplied>) -> Result<RulesApplied, Failure> {
        rule_trial::evaluate(self.api, &next).await?;

        let set = Arc::new(if rules::are_large(&next.tables) { next.with_body() } else { next });
        let applied = match self.api.node.ask(Command::ApplyRules { set: set.clone() }, TIMEOUT).await? {
            Reply::Redirect { .. } => self.forward(forward).await?,
            Reply::Refused { why: RefusedCommand::NoLeader } => return Err(self.without_leader().await),
            Reply::Refused { why } => return Err(why.into()),
            _ => RulesApplied { number: set.number, changed: true, ..self.compare(&set.tables) },
        };
        self.wait_until_in_use(applied.number).await;

        let view = self.api.node.inspect(members::view).await?;
        let mut waiting = unreached(&view, &self.base, &set);
        waiting.retain(|region| !self.api.keyring.roster().is_region_closed(region));
        let warnings = (!waiting.is_empty()).then(|| {
            format!(
                "no answer from {}: the change arrives there when the region is back",
                first_few(waiting, NAMED_MAX)
            )
        });
        Ok(RulesApplied { warnings: warnings.into_iter().collect(), ..applied })
    }

    /// Why nobody decides on rules. An election ends within seconds, and a cut does not.
    async fn without_leader(&self) -> Failure {
        let failure = Failure::from(RefusedCommand::NoLeader);
        let is_cut_off = self.api.node.inspect(|node, now| node.view(now).is_cut_off(node.params()));
        if !is_cut_off.await.unwrap_or(false) {
            return failure;
        }

        failure
            .with_message(format!("region {} is cut off from the others", self.api.node.params().region))
            .hint("make the change at a gateway of another region, or when the link is back")
    }

    /// Forwards the request to the deciding gateway, with the caller's name.
    pub(super) async fn forward(&self, call: Call<RulesApplied>) -> Result<RulesApplied, Failure> {
        let api = self.api;
        let leader = self.other_leader().await?;

        // Forward only once: two gateways may each take the other for the leader.
        let call = call.with("by", self.actor.as_deref().ok_or(RefusedCommand::NoLeader)?);
        let response =
            remote::send(api, &leader, &call.request, TIMEOUT).await.map_err(SendError::into_leader_failure)?;

        // A leader that has just stepped down has not begun the request either.
        if response.headers().get(NO_LEADER).is_some_and(|progress| progress == NOT_BEGUN) {
            return Err(RefusedCommand::NoLeader.into());
        }

        if !response.status().is_success() {
            return Err(remote::failure_of(&leader, response).await);
        }

        let body = to_bytes(response.into_body(), remote::ANSWER_BYTES_MAX).await.unwrap_or_default();
        serde_json::from_slice(&body).map_err(|_| {
            Failure::busy(format!("no answer came from {leader}; `sensorctl rules history` shows what was done"))
        })
    }

    /// The deciding gateway. Fails if there is none, or if it is this one.
    async fn other_leader(&self) -> Result<NodeId, Failure> {
        let me = &self.api.node.params().node;
        let view = self.api.node.view().await?;
        let leader = view.top.unwrap_or(view.group).leader.filter(|leader| leader != me);
        match leader {
            Some(leader) => Ok(leader),
            None => Err(self.without_leader().await),
        }
    }

    /// Waits until the new rules are in effect, so that the client's next request sees its change.
    async fn wait_until_in_use(&self, number: u64) {
        let in_use = async {
            while self.api.node.inspect(move |node, _| node.rules_in_use().number < number).await.unwrap_or(false) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if !self.is_forwarded {
            let _ = tokio::time::timeout(IN_USE_TIMEOUT, in_use).await;
        }
    }
}

/// The regions that a change is for, and in which no gateway answers.
fn unreached<'a>(view: &'a View, before: &RuleSet, after: &RuleSet) -> Vec<&'a RegionId> {
    let differences = rules::differences(&before.tables, &after.tables);
    let tables: Vec<&Table> = differences.iter().flat_map(|it| [it.before, it.after]).flatten().collect();

    // Each change drops the silences that are over.
    let now = after.history.last().map(|change| change.at).unwrap_or_default();
    let begun = after.silences.iter().filter(|silence| !before.silences.contains(silence));
    let ended = before.silences.iter().filter(|silence| now < silence.until && !after.silences.contains(silence));
    let silences: Vec<&Silence> = begun.chain(ended).collect();

    let is_meant = |id: &RegionId| {
        tables.iter().any(|table| table.applies_in(id))
            || silences.iter().any(|silence| silence.region.as_ref().is_none_or(|region| region == id))
    };
    view.regions.iter().map(|region| &region.id).filter(|id| !is_answering(view, id) && is_meant(id)).collect()
}
