//! The audit trail: an event for each change of the roster and of the agreed rules, with who made it and when.
//!
//! It follows from the roster and the history of the rules, so every gateway has the same trail, also of the time before it joined or while it was off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::{info, warn};

use crate::events::Events;
use crate::events::log::EVENTS_MAX;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel, TokenRight};
use sensorctl_api::{Time, rfc3339};
use sensorctl_core::data::ledger::rules::RuleSet;
use sensorctl_core::data::roster::{Action, Closed, Grant, Line, Role, Roster, RosterNote, Setting};
use sensorctl_values::id::{Hash, NodeId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

/// How long to wait for the actor who closed or opened the cluster, which is recorded after the change itself.
const ACTOR_TIMEOUT: Duration = Duration::from_secs(2);

/// Notes each change once.
pub(crate) struct Audit {
    events: Events,
    state: Mutex<State>,
}

struct State {
    /// The last roster whose changes are all logged.
    done: Option<Arc<Roster>>,
    noted: BTreeSet<ChangeId>,
    /// Changes before this time are skipped: they may have been logged already, and then evicted from the full log.
    since: Time,
}

/// What identifies a logged change. Its event has the actor too, and is stored as one text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ChangeId {
    time: Time,
    what: String,
}

/// Separates an event's description from its actor.
const ACTOR_SEPARATOR: &str = ", by ";

/// An event's text without its actor, whom a gateway may not know yet when it logs the change.
pub(super) fn without_actor(text: &str) -> &str {
    text.split_once(ACTOR_SEPARATOR).map_or(text, |(what, _)| what)
}

impl ChangeId {
    fn new(at: Wall, what: &str) -> Self {
        // A token's name must not be mistaken for the end of the event's description.
        Self { time: rfc3339(at), what: what.replace(ACTOR_SEPARATOR, " by ") }
    }

    /// Reads a stored event. `None` if it is not about a change.
    fn parse(event: &Event) -> Option<Self> {
        let (what, _) = event.text.split_once(ACTOR_SEPARATOR)?;
        Some(Self { time: event.time.clone(), what: what.to_owned() })
    }

    /// The text of its event.
    fn text(&self, actor: &str) -> String {
        format!("{}{ACTOR_SEPARATOR}{actor}", self.what)
    }
}

impl State {
    /// Remembers a change. Returns true if it is yet to be logged.
    fn insert(&mut self, id: &ChangeId) -> bool {
        id.time >= self.since && self.noted.insert(id.clone())
    }
}

/// One change, in words.
struct Change<'a> {
    kind: EventKind,
    what: String,
    at: Wall,
    /// The gateway that wrote it.
    on: &'a NodeId,
    actor: Option<String>,
    /// The gateway that it is about.
    gateway: Option<&'a NodeId>,
}

impl Audit {
    pub(crate) fn new(events: Events) -> Self {
        let before = events.list(|_| true);
        let since = if before.len() >= EVENTS_MAX { before.first().map(|first| first.time.clone()) } else { None };
        let noted = before.iter().filter_map(ChangeId::parse).collect();
        let state = State { done: None, noted, since: since.unwrap_or_default() };
        Self { events, state: Mutex::new(state) }
    }

    /// Notes the changes that are new in this roster.
    pub(crate) fn catch_up(&self, roster: &Arc<Roster>, now: Wall) {
        let mut state = self.state.lock();
        if state.done.as_ref().is_some_and(|done| Arc::ptr_eq(done, roster)) {
            return;
        }
        state.done = Some(roster.clone());

        let mut changes = changes(roster);
        changes.sort_by_key(|change| change.at);
        for Change { kind, what, at, on, actor, gateway } in changes {
            if kind == EventKind::Access && actor.is_none() && (at..at + ACTOR_TIMEOUT).contains(&now) {
                state.done = None;
                continue;
            }

            let id = ChangeId::new(at, &what);
            if state.insert(&id) {
                let actor = actor.map_or_else(|| on.to_string(), |actor| format!("{actor} on {on}"));
                self.log(kind, gateway, id.text(&actor), at);
            }
        }
    }

    /// Warns of keys and tokens that a restore has made valid again, once their earlier removal is known. `before` is
    /// the roster of the last call.
    pub(crate) fn note_late_removals(&self, before: &Roster, roster: &Roster, now: Wall) {
        let Some(restore) = roster.last_restore() else { return };
        for (id, line) in roster.lines().filter(|(id, _)| before.line(id).is_some()) {
            let Some((removed, _)) = line.removed.as_ref().filter(|(at, _)| *at < restore.at) else { continue };
            let gateway = line.assignment().map(|assignment| assignment.node.to_string());
            let key = gateway.as_ref().map(|node| format!("the key {} of {node}", id.short()));
            let Some(what) = key.or_else(|| Some(format!("token {}", token_name(id, line)?))) else { continue };

            let text = format!(
                "{what} was removed at {}, but was valid here from the restore at {} until now; check the events since then",
                rfc3339(*removed),
                rfc3339(restore.at)
            );
            warn!("{text}");
            let kind = EventKind::Access;
            self.events.note(Event { level: EventLevel::Warn, kind, gateway, text, ..Event::default() }, now);
        }
    }

    /// Notes that this gateway gives out its private key. Only its own trail has that: the roster never shrinks, and
    /// frequent backups would fill it.
    pub(crate) fn note_key_backup(&self, node: &NodeId, actor: &str, now: Wall) {
        let id = ChangeId { time: rfc3339(now), what: format!("a backup with the private key of {node} was made") };
        self.log(EventKind::Access, Some(node), id.text(&format!("{actor} on {node}")), now);
    }

    /// Notes the changes that are new in the history of these rules.
    pub(crate) fn note_rules(&self, rules: &RuleSet) {
        let mut state = self.state.lock();
        for change in &rules.history {
            let id = ChangeId::new(change.at, &format!("rules {}: {}", change.number, change.what));
            if state.insert(&id) {
                self.log(EventKind::RulesChanged, None, id.text(&change.by), change.at);
            }
        }
    }

    fn log(&self, kind: EventKind, gateway: Option<&NodeId>, text: String, at: Wall) {
        info!(kind = kind.as_str(), "{text}");
        let gateway = gateway.map(ToString::to_string);
        self.events.note(Event { level: EventLevel::Info, kind, gateway, text, ..Event::default() }, at);
    }
}

/// The name under which a token is listed. Join tokens have no name of their own.
pub(crate) fn token_name(id: &Hash, line: &Line) -> Option<String> {
    match &line.grant {
        Grant::Client { name, .. } if line.note().is_none() => Some(name.clone()),
        Grant::Newcomers { .. } => Some(format!("join-{}", id.short())),
        _ => None,
    }
}

/// What the holder of a token may do: `read`, `write`, `admin` or `join`.
pub(crate) fn token_role(line: &Line) -> TokenRight {
    match &line.grant {
        Grant::Client { role: Role::Read, .. } => TokenRight::Read,
        Grant::Client { role: Role::Write, .. } => TokenRight::Write,
        Grant::Client { role: Role::Admin, .. } => TokenRight::Admin,
        _ => TokenRight::Join,
    }
}

fn changes(roster: &Roster) -> Vec<Change<'_>> {
    let actor = |action| roster.actor(action).map(str::to_owned);
    let tokens = roster.lines().flat_map(|(id, line)| line.used.keys().map(move |key| (key, (id, line))));
    let joined_with: VecMap<&Hash, (&Hash, &Line)> = tokens.collect();

    let mut changes = Vec::new();
    for (id, line) in roster.lines() {
        let gateway = line.assignment().map(|assignment| &assignment.node);
        let token = joined_with.get(id).and_then(|(id, line)| token_name(id, line)).map(|name| format!("token {name}"));
        let (created, removed) = match (token_name(id, line), gateway, line.note()) {
            (Some(name), ..) => (
                (EventKind::TokenMade, format!("token {name} ({}) was made", token_role(line))),
                Some((EventKind::TokenRemoved, format!("token {name} was removed"))),
            ),
            (_, Some(node), _) => {
                let verb = if token.is_some() { "joined" } else { "was put on the roster" };
                let key = id.short();
                (
                    (EventKind::GatewayJoined, format!("{node} {verb} with key {key}")),
                    Some((EventKind::GatewayRemoved, format!("{node} with key {key} was removed"))),
                )
            }
            (.., Some(RosterNote::Admin { is_for_owner: true, .. })) => {
                ((EventKind::Admin, "administration without a token was limited to the owner".to_owned()), None)
            }
            (.., Some(RosterNote::Admin { is_for_owner: false, .. })) => {
                ((EventKind::Admin, "administration was opened to all local programs".to_owned()), None)
            }
            _ => continue,
        };

        let by = token.or_else(|| actor(Action::Added(*id)));
        changes.push(Change { kind: created.0, what: created.1, at: line.at, on: &line.by, actor: by, gateway });
        if let Some(((kind, what), (at, on))) = removed.zip(line.removed.as_ref()) {
            changes.push(Change { kind, what, at: *at, on, actor: actor(Action::Removed(*id)), gateway });
        }
    }

    for (cluster, line) in roster.lines().filter(|(id, _)| roster.restore_of(**id).is_some()) {
        let what = format!("the cluster was restored with the id {}", cluster.short());
        changes.push(Change { kind: EventKind::Restored, what, at: line.at, on: &line.by, actor: None, gateway: None });
    }

    for (id, line, is_on) in roster.setting_changes(Setting::ServicesNeedToken) {
        let what =
            format!("access without a token was {} to service accounts", if is_on { "closed" } else { "opened" });
        let actor = actor(Action::Added(id));
        changes.push(Change { kind: EventKind::Admin, what, at: line.at, on: &line.by, actor, gateway: None });
    }

    for (before, line) in roster.closings().into_iter().enumerate() {
        let Grant::Closed(Closed { links, api }) = line.grant else { continue };
        let [links, api] = [links, api].map(|is_closed| if is_closed { "closed" } else { "open" });
        let what = format!("links were set to {links} and the API to {api}");
        let actor = actor(Action::Closing(before));
        changes.push(Change { kind: EventKind::Access, what, at: line.at, on: &line.by, actor, gateway: None });
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_rules_is_noted_once_also_after_a_restart() {
        let next =
            |set: &RuleSet, ms| set.next(Vec::new(), Wall::from_millis(ms), "token a on gw-1".into(), "added x".into());
        let (first, events) = (next(&RuleSet::default(), 1000), Events::default());
        Audit::new(events.clone()).note_rules(&first);
        Audit::new(events.clone()).note_rules(&next(&first, 2000));
        let noted: Vec<String> =
            events.list(|_| true).iter().map(|event| format!("{} {}", &event.time[17..], event.text)).collect();
        assert_eq!(
            noted,
            ["01.000Z rules 1: added x, by token a on gw-1", "02.000Z rules 2: added x, by token a on gw-1"]
        );
    }

    #[test]
    fn each_change_is_noted_once_with_who_and_when_also_after_a_restart() {
        let (node, id, at) = (NodeId::new("gw-1").unwrap(), Hash::of(b"token"), Wall::from_millis);
        let line = |(id, grant), ms| (id, Line::new(grant, &node, at(ms)));
        let grant = Grant::Client { name: "a, by b".to_owned(), role: Role::Admin, until: None };
        let mut roster: Roster =
            [line((id, grant), 1000), line(Action::Added(id).note("the owner"), 999)].into_iter().collect();
        let dir = tempfile::tempdir().unwrap();
        Audit::new(Events::open(Some(dir.path()))).catch_up(&Arc::new(roster.clone()), at(5000));
        roster.merge(roster.removing([id], &NodeId::new("gw-2").unwrap(), at(2000)));
        let events = Events::open(Some(dir.path()));
        Audit::new(events.clone()).catch_up(&Arc::new(roster), at(5000));
        let noted: Vec<String> =
            events.list(|_| true).iter().map(|event| format!("{} {}", &event.time[17..], event.text)).collect();
        assert_eq!(
            noted,
            [
                "01.000Z token a by b (admin) was made, by the owner on gw-1",
                "02.000Z token a by b was removed, by gw-2"
            ]
        );
    }
}
