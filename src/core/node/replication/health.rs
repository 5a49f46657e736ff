//! Each node's self-reported problems and warnings (`@health`), so that `status` can show them on any node.

use std::time::Duration;

use crate::data::replica::Replica;
use crate::data::state::entry::{Key, Value};
use crate::data::system;
use crate::data::system::{Health, Problem, ProblemDetails};
use crate::interface::cx::Cx;
use crate::node::replication::Replication;
use sensorctl_values::id::NodeId;

/// Maximum number of published reasons or warnings, and of characters in each reason.
const REASONS_MAX: usize = 16;
const REASON_LENGTH_MAX: usize = 400;
/// If only numbers have changed, such as how long a disk has been silent, they are published again after this time.
const NUMBERS_REFRESH: Duration = Duration::from_secs(60);

impl Replica {
    /// The problems that a node has reported since its last start.
    pub(crate) fn health_of(&self, node: &NodeId) -> Health {
        let start = self.member(node).map(|info| info.start);
        let entry = self.get(&Key::new(node.clone(), system::channel(system::HEALTH)));
        let current = entry.filter(|entry| start.is_none_or(|start| entry.stamp >= start));
        current.and_then(|entry| entry.value.read().ok()).unwrap_or_default()
    }

    /// The codes of the warnings that a node has reported since its last start.
    pub fn warnings_of(&self, node: &NodeId) -> Vec<String> {
        self.health_of(node).warnings.into_iter().take(REASONS_MAX).collect()
    }
}

impl Replication {
    /// Publishes the codes of this node's warnings, if they have changed.
    pub(crate) fn publish_warnings(&mut self, cx: &mut Cx<'_>, codes: Vec<String>) {
        let published = self.replica.health_of(&self.me.node);
        let warnings = codes.into_iter().collect();
        if published.warnings != warnings {
            self.publish(cx, system::channel(system::HEALTH), Value::of(&Health { warnings, ..published }));
        }
    }

    /// Publishes this node's problems, if they have changed.
    pub(crate) fn publish_health(&mut self, cx: &mut Cx<'_>, problems: Vec<Problem>) {
        let shortened = |text: &str| text.chars().take(REASON_LENGTH_MAX).collect::<String>();
        let mut health = Health { warnings: self.replica.health_of(&self.me.node).warnings, ..Health::default() };
        for Problem { key, text, details } in problems.into_iter().take(REASONS_MAX) {
            health.reasons.push(shortened(&text));
            health.keys.push(key);
            health.details.push(ProblemDetails { subject: shortened(&details.subject), ..details });
        }

        // Peers may have sent back the entry of an earlier incarnation.
        let key = Key::new(self.me.node.clone(), system::channel(system::HEALTH));
        let stored = self.replica.get(&key);
        let published = stored.and_then(|entry| entry.value.read::<Health>().ok()).unwrap_or_default();
        let is_fresh =
            stored.is_some_and(|entry| cx.now.wall.millis_after(entry.stamp.wall()) < as_millis(NUMBERS_REFRESH));
        let has_same_text = published.reasons == health.reasons
            || (is_fresh && without_numbers(&published.reasons) == without_numbers(&health.reasons));
        let has_same_problems = published.keys == health.keys && published.details == health.details;
        if has_same_text && has_same_problems && self.replica.health_of(&self.me.node) == published {
            return;
        }

        self.publish(cx, key.channel, Value::of(&health));
    }
}

fn as_millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn without_numbers(reasons: &[String]) -> Vec<String> {
    reasons.iter().map(|reason| reason.chars().filter(|c| !c.is_ascii_digit()).collect()).collect()
}
