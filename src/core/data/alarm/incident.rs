//! Incidents: what a gateway knows about an alarm and its region's documents may lack (W13).

use serde::{Deserialize, Serialize};

use crate::data::alarm::state::{Alarm, Alarms, Delivery, Ending, State};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// The last notification that a gateway has sent to one receiver about one rule and subject, or one that is unsent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Incident {
    pub region: RegionId,
    /// Empty for an acknowledgement, and for a pending alarm.
    pub receiver: String,
    /// The alarm. If it is unsent and has ended, it is listed as firing, with `ended_at` set. [`Incident::to_alarm`]
    /// turns that into a message about the past.
    pub alarm: Alarm,
    /// The epoch of the region whose documents record the incident. `None` if it was unconfirmed, or may be superseded.
    pub epoch: Option<u64>,
    /// Whether the receiver may have got newer notifications from another sender.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_overtaken: bool,
    /// Whether no receiver is known to have got the alarm.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unanswered: bool,
    /// Whether a broken link can explain the alarm. It is not merged until that is ruled out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_evidence: bool,
    /// Whether the alarm's region no longer lists it as firing. Another gateway may have sent the end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ended: bool,
    /// Whether the alarm fires, and no gateway of its region runs (W15).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_region_lost: bool,
    /// The id of the pending request to the region to merge this incident. Ids increase per writer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
}

impl Incident {
    /// An incident that no document records. It has only the fields of `alarm` that a merge needs.
    pub(crate) fn new(region: &RegionId, receiver: &str, alarm: &Alarm) -> Self {
        let alarm = Alarm { deliveries: [].into(), last_wrong: None, ended_at: None, missing: None, ..alarm.clone() };
        Self {
            region: region.clone(),
            receiver: receiver.to_owned(),
            alarm: Alarm { lost_value: None, silenced: false, is_unverified: false, basis: None, ..alarm },
            epoch: None,
            may_be_overtaken: false,
            is_unanswered: false,
            lacks_evidence: false,
            has_ended: false,
            is_region_lost: false,
            request: None,
        }
    }

    /// An alarm that `receiver` has not got. Without a receiver, the alarm is pending or acknowledged.
    pub(crate) fn unsent(region: &RegionId, receiver: &str, alarm: &Alarm) -> Self {
        let mut incident = Self { is_unanswered: true, ..Self::new(region, receiver, alarm) };
        if !alarm.is_on() {
            let observation = alarm.violation().clone();
            incident.alarm =
                Alarm { state: State::Ringing, observation, ended_at: alarm.ended_at, ended: None, ..incident.alarm };
        }
        incident
    }

    pub(crate) fn is_about(&self, alarm: &Alarm) -> bool {
        self.alarm.has_subject_of(alarm)
    }

    /// Whether its receiver regards the alarm as firing.
    pub(crate) fn is_open(&self) -> bool {
        self.alarm.state == State::Ringing && !self.is_unanswered
    }

    /// The alarm as the incident's `writer` knows it, with the delivery to its receiver.
    pub(crate) fn to_alarm(&self, writer: &NodeId) -> Alarm {
        // An incident that 0.1.1 has stored has no revision if its alarm fires.
        let mut alarm = Alarm { revision: self.alarm.revision.max(1), ..self.alarm.clone() };
        if self.is_unanswered && alarm.ended_at.is_some() {
            alarm = Alarm { state: State::Over, ended: Some(Ending::Past), revision: 1, ..alarm };
        }
        let (revision, at) =
            if self.is_unanswered { (0, None) } else { (alarm.revision, alarm.revision_at.or(alarm.rang)) };
        if !self.receiver.is_empty() {
            let by = (!self.is_unanswered).then(|| writer.clone());
            alarm.deliveries.insert(self.receiver.clone(), Delivery { revision, at, by, ..Delivery::default() });
        }
        alarm
    }
}

impl Alarm {
    /// Whether the alarm had ended, and is resumed only because a receiver may have got its start after its end. Unless
    /// its condition recurs, it represents no excursion and goes to no other receiver.
    pub(crate) fn is_provisional(&self) -> bool {
        self.number.is_some() && self.rang.is_none()
    }
}

impl Alarms {
    /// Merges an incident that `writer` has listed, and records the id of its request.
    pub(crate) fn merge_incident(&mut self, writer: &NodeId, incident: &Incident, now: Wall) {
        self.resumed.insert(writer.clone(), incident.request.unwrap_or_default());
        match self.merge(incident.to_alarm(writer), now) {
            Some(adopted) if incident.may_be_overtaken => adopted.rang = None,
            Some(adopted) => adopted.is_unverified = incident.epoch.is_none(),
            None => {}
        }
    }
}
