//! The losses of gateways that a region's alarms remember, so that they outlast a new leader and a power cut (W17).
//!
//! Invariant: a reading from before a loss neither fires nor ends an alarm until its gateway has been back for
//! [`RESTART_MAX`], and outvotes no live sensor of a group whose alarm began before then.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data::alarm::losses::{Loss, LossState, Losses, RESTART_MAX};
use crate::data::alarm::state::{Alarm, Alarms};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// The time of a loss is derived from a monotonic clock, so it varies by less than this without a change.
const JITTER: Duration = Duration::from_secs(1);

/// The time in which a gateway's readings had stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    stopped: Wall,
    /// Since when the gateway has run again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    back: Option<Wall>,
}

/// What the evaluator knows of a gateway that has readings.
pub(crate) struct GatewayState<'a> {
    pub node: &'a NodeId,
    pub loss: Option<Loss>,
    /// Whether the gateway has shown that it runs.
    pub is_present: bool,
}

impl Outage {
    /// When the old readings count again.
    fn end(self) -> Option<Wall> {
        Some(self.back? + RESTART_MAX)
    }

    fn is_over(self, now: Wall) -> bool {
        self.end().is_some_and(|end| end <= now)
    }

    /// Whether an active alarm of a group began before the end of this outage.
    fn concerns(self, alarm: &Alarm) -> bool {
        let began = alarm.rang.map_or(alarm.since, |rang| rang.min(alarm.since));
        alarm.is_on() && alarm.about.group.is_some() && self.end().is_some_and(|end| began <= end)
    }
}

impl Alarms {
    /// Brings the outages up to date, and returns the losses by which readings are selected. `newest_of` gives the time of
    /// a gateway's newest entry.
    pub(crate) fn follow_outages(
        &mut self,
        gateways: Vec<GatewayState<'_>>,
        newest_of: impl Fn(&NodeId) -> Wall,
        now: Wall,
    ) -> Losses {
        let former = std::mem::take(&mut self.outages);
        let mut losses = Losses::default();
        for GatewayState { node, loss, is_present } in gateways {
            // The clock may have been set back.
            let known =
                former.get(node).map(|it| Outage { stopped: it.stopped.min(now), back: it.back.min(Some(now)) });

            let (outage, state) = match (loss, known) {
                (None, None) => continue,
                (Some(loss), known) => {
                    // After its own restart, this gateway has seen only the rest of the outage.
                    let is_same = |stopped: &Wall| newest_of(node) < *stopped || loss.stopped < *stopped + JITTER;
                    let stopped = known.map(|known| known.stopped).filter(is_same).unwrap_or(loss.stopped);
                    (Outage { stopped, back: None }, loss.state)
                }
                (None, Some(known)) if known.is_over(now) => (known, LossState::Back),
                (None, Some(known)) => {
                    (Outage { back: is_present.then(|| known.back.unwrap_or(now)), ..known }, LossState::Returning)
                }
            };

            if state == LossState::Back {
                let mut concerned = self.alarms.iter().filter(|alarm| outage.concerns(alarm)).peekable();
                if concerned.peek().is_none() {
                    continue;
                }
                for alarm in concerned {
                    losses.withheld.entry(alarm.about.group_of_member()).or_default().insert(node.clone());
                }
            }
            self.outages.insert(node.clone(), outage);
            losses.gateways.insert(node.clone(), Loss { stopped: outage.stopped, state });
        }
        losses
    }
}
