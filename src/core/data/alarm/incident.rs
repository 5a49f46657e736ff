//! Incidents: the last notification that a receiver got about a rule and subject. A region that has no record of an
//! incident resumes its alarm (W13).

use serde::{Deserialize, Serialize};

use crate::alarm::judge::{Alarm, Alarms, Delivery, State};
use crate::id::{NodeId, RegionId};
use crate::time::Wall;

/// The last notification that a gateway has sent to one receiver about one rule and subject.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Incident {
    pub region: RegionId,
    pub receiver: String,
    pub alarm: Alarm,
    /// The epoch of the region whose documents record the incident. `None` if it was unconfirmed, or may be superseded.
    pub epoch: Option<u64>,
    /// Whether the receiver may have got newer notifications from another sender.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_overtaken: bool,
    /// Whether the sender stopped before the receiver answered. The notification may or may not have arrived.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unanswered: bool,
    /// The id of the pending request to the region to resume this incident. Ids increase per sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
}

impl Incident {
    pub(crate) fn is_about(&self, alarm: &Alarm) -> bool {
        self.alarm.rule == alarm.rule && self.alarm.about == alarm.about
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
    /// Ensures that the incident's receiver is notified of the alarm's next change. There must be no pending alarm
    /// about the same subject.
    pub(crate) fn resume(&mut self, sender: NodeId, incident: Incident, now: Wall) {
        self.resumed.insert(sender.clone(), incident.request.unwrap_or_default());
        let receiver = incident.receiver.clone();
        let has_ended = incident.alarm.state != State::Ringing;
        let delivered_at = if incident.is_unanswered { None } else { incident.alarm.rang };
        if let Some(firing) = self.alarms.iter_mut().find(|alarm| incident.is_about(alarm) && alarm.is_on()) {
            if has_ended && firing.silenced && !firing.told.contains_key(&receiver) {
                return;
            }
            // An alarm that was acknowledged without a majority is not sent once more.
            let is_seen = !has_ended && firing.seen >= incident.alarm.rang && firing.seen.is_some();
            let news = if is_seen { firing.news } else { 0 };
            let delivery = firing.told.entry(receiver).or_insert(Delivery { news, ..Delivery::default() });
            if !has_ended {
                delivery.at = delivery.at.or(delivered_at);
                // While cut off, a minority of the region resolved this alarm and fired a new one. The earlier
                // acknowledgement does not apply to the new alarm.
                if firing.rang < incident.alarm.rang
                    && firing.seen.take_if(|seen| Some(*seen) < incident.alarm.rang).is_some()
                {
                    firing.notify(now);
                }
            } else if firing.rang == incident.alarm.rang {
                if firing.episode > incident.alarm.episode && firing.news > incident.alarm.news {
                    // It has been sent again for the next episode.
                    return;
                }
                // A minority resolved this alarm, so it now stands for a new excursion. Receivers drop a message whose
                // revision they have.
                firing.seen.take_if(|seen| incident.alarm.evidence.is_none_or(|resolved| *seen < resolved));
                firing.news = firing.news.max(incident.alarm.news);
                firing.notify(now);
            } else if delivery.news == firing.news {
                firing.notify(now);
            }
            return;
        }
        if has_ended {
            return;
        }
        // The end of an earlier alarm may have been sent before the incident, although its receipt is not here yet.
        let ends_incident = |alarm: &Alarm| alarm.last_wrong.is_some() && alarm.over >= Some(incident.alarm.since);
        for alarm in self.alarms.iter_mut().rev().filter(|alarm| incident.is_about(alarm) && ends_incident(alarm)) {
            if let Some(delivery) = alarm.told.get_mut(&receiver).filter(|delivery| delivery.news < alarm.news) {
                delivery.at = delivery.at.or(delivered_at);
                return;
            }
        }
        // An unanswered notification is sent again.
        let news = if incident.is_unanswered { 0 } else { 1 };
        self.last += 1;
        self.alarms.push(Alarm {
            number: Some(self.last),
            news: 1,
            news_at: Some(now),
            told: [(receiver, Delivery { news, by: Some(sender), at: delivered_at, ..Delivery::default() })].into(),
            rang: if incident.may_be_overtaken { None } else { incident.alarm.rang },
            ..incident.alarm
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarm::about::Sight;

    #[test]
    fn only_an_end_after_the_start_of_an_incident_closes_it() {
        let at = Wall::from_millis;
        for (over, alarms_after) in [(at(1000), 2), (at(3000), 1)] {
            let ended = Alarm {
                number: Some(1),
                state: State::Over,
                over: Some(over),
                last_wrong: Some(Sight::default()),
                news: 2,
                told: [("duty".to_owned(), Delivery { news: 1, ..Delivery::default() })].into(),
                ..Alarm::default()
            };
            let mut alarms = Alarms { alarms: vec![ended], last: 1, ..Alarms::default() };
            let incident = Incident {
                region: RegionId::new("main").unwrap(),
                receiver: "duty".to_owned(),
                alarm: Alarm { state: State::Ringing, since: at(2000), rang: Some(at(2000)), ..Alarm::default() },
                epoch: None,
                may_be_overtaken: false,
                is_unanswered: false,
                request: Some(1),
            };
            alarms.resume(NodeId::new("gw-1").unwrap(), incident, at(4000));
            assert_eq!(alarms.alarms.len(), alarms_after, "{over:?}");
        }
    }
}
