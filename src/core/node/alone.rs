//! Alarms of a region that nobody leads: no document says what rings, and people are told all the same.
//!
//! Each gateway that can tell somebody judges by itself, and the first of them that lives sends (W7). What it begins has no
//! number, since the next leader knows nothing of it.

use std::time::Duration;

use crate::alarm::judge::Alarms;
use crate::alarm::post::Notification;
use crate::alarm::rule::{Checked, Rule};
use crate::consensus::Group;
use crate::cx::Cx;
use crate::node::Node;
use crate::time::Mono;
use crate::view::Liveness;
use crate::work::Looked;

/// An election is over sooner.
const ALONE_AFTER: Duration = Duration::from_secs(10);

/// What a gateway thinks of alarms while nobody leads.
#[derive(Debug)]
pub(super) struct Alone {
    since: Mono,
    /// The alarms with numbers of its own behind those that documents know.
    alarms: Option<Alarms>,
    /// The same without these numbers, to be shown.
    pub shown: Option<Alarms>,
}

impl Node {
    fn agreed_alarms(&self) -> Option<Alarms> {
        let committed = self.region.group().and_then(Group::committed)?;
        Some(committed.header().alarms.as_deref().cloned().unwrap_or_default())
    }

    /// Looks at everything if nobody has led the region for a while.
    pub(super) fn mind_alarms_alone(&mut self, cx: &mut Cx<'_>) {
        let lives = |node| self.sharing.life_of(node) != Some(Liveness::Dead);
        let is_led = self.region.is_leader() || self.region.leader().is_some_and(lives);
        let agreed = self.agreed_alarms().filter(|_| !is_led && !self.params.alarms.sends.is_empty());
        let Some(agreed) = agreed else {
            if self.alarming.alone.take().is_some() {
                self.alarming.stop_following();
            }
            return;
        };
        let now = cx.now.mono;
        let alone = self.alarming.alone.take();
        let mut alone = alone.unwrap_or(Alone { since: now, alarms: None, shown: None });
        if now >= alone.since + ALONE_AFTER && now >= self.alarming.look_due {
            let mut alarms = alone.alarms.take().unwrap_or(agreed);
            self.gather_said(&mut alarms);
            // Whoever is back soon tells more surely.
            let patient = |rule: Checked| {
                let rule = rule.rule().clone();
                Rule { for_ms: rule.for_ms.saturating_mul(2), ..rule }.check().ok()
            };
            let rules: Vec<Checked> = alarms.rules().into_iter().filter_map(patient).collect();
            alone.alarms = Some(alarms);
            self.look(cx, rules.into());
        }
        self.alarming.alone = Some(alone);
    }

    /// Judges what was found, and tells people if no other gateway does.
    pub(super) fn on_looked_alone(&mut self, cx: &mut Cx<'_>, looked: Looked) {
        let (Some(mut alone), Some(agreed)) = (self.alarming.alone.take(), self.agreed_alarms()) else { return };
        if let Some(alarms) = &mut alone.alarms {
            self.note_told(alarms, agreed.last);
            let there = self.near(cx);
            self.judge(alarms, looked, &there);
            let before = self.before_number();
            // Those that a document wants of a gateway that lives are sent as always.
            let known: Vec<Notification> =
                agreed.letters(&before).filter(|letter| there.contains(&letter.by)).collect();
            let is_known = |letter: &Notification| {
                known.iter().any(|known| known.is_like(letter) && known.alarm.news >= letter.alarm.news)
            };
            let own = alarms.letters(&before).filter(|letter| letter.by == self.me.node && !is_known(letter));
            let is_numbered = |letter: &Notification| letter.alarm.number <= Some(agreed.last);
            let letters: Vec<Notification> = own
                .map(|letter| {
                    let id = if is_numbered(&letter) { letter.id.clone() } else { String::new() };
                    Notification { id, unconfirmed: true, ..letter }
                })
                .collect();
            let mut shown = alarms.clone();
            for alarm in &mut shown.alarms {
                alarm.number = alarm.number.filter(|number| *number <= agreed.last);
            }
            alone.shown = Some(shown);
            self.send_due(cx, letters);
        }
        self.alarming.alone = Some(alone);
    }

    /// A message was sent of which documents know nothing.
    pub(super) fn on_told_alone(&mut self, cx: &Cx<'_>, letter: &Notification, outcome: Result<(), String>) {
        if let Some(alarms) = self.alarming.alone.as_mut().and_then(|alone| alone.alarms.as_mut()) {
            alarms.mark(&letter.mark(cx.now.wall, outcome));
        }
    }
}
