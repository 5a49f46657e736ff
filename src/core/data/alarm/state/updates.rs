//! How an alarm follows what `alerting` learns beside the findings of an evaluation.

use std::time::Duration;

use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::Alarm;
use crate::data::alarm::state::transition::repeat;
use sensorctl_values::time::Wall;

/// Reports of the gateways that read an alarm's sensors.
impl Alarm {
    /// The condition is known to have begun at this time.
    pub(crate) fn on_start_known(&mut self, since: Wall) {
        self.since = since;
    }

    /// The condition is known to have held at this time already.
    pub(crate) fn on_earlier_violation(&mut self, time: Wall) {
        self.since = self.since.min(time);
    }

    /// Readings that came late were good until this time. A later violation is a new excursion.
    pub(crate) fn on_interrupted(&mut self, until: Wall) {
        self.interrupted = Some(until);
    }

    /// The gateway that the alarm is about has restarted at this time, if that is known.
    pub(crate) fn on_subject_restarted(&mut self, time: Option<Wall>) {
        self.ended_at = self.ended_at.or(time);
    }
}

/// Alarms in a minority, which documents do not record.
impl Alarm {
    /// The members that a minority sees are within the limit, which does not resolve the alarm.
    pub(crate) fn on_partial_group_within(&mut self) {
        if self.observation.is_beyond_limit()
            && let Some(basis) = &mut self.basis
        {
            basis.note_within();
        }
    }

    /// The alarm is shown or recorded outside its minority, where a number that is not agreed means nothing.
    pub(crate) fn on_reported_unconfirmed(&mut self) {
        self.number = None;
    }

    /// Another gateway may have sent the end of an earlier alarm about the subject after this one.
    pub(crate) fn on_overtaken_by_end(&mut self, now: Wall) {
        self.notify(now);
    }

    /// Somebody has acknowledged the alarm.
    pub(crate) fn on_acknowledged(&mut self, by: Option<String>, now: Wall) {
        self.seen = Some(now);
        self.seen_by = by;
    }
}

/// Alarms that gateways outside their region send or list.
impl Alarm {
    /// The alarm's region has reported, at the time `written`, whether the alarm is acknowledged.
    pub(crate) fn on_region_report(&mut self, is_acknowledged: bool, written: Wall, now: Wall) {
        self.seen = if is_acknowledged {
            self.seen.or(Some(now))
        } else {
            // A report from before the acknowledgement, such as that of a former leader, does not take it back.
            self.seen.filter(|seen| written < *seen)
        };
    }

    /// An outpost has listed the alarm. Its acknowledgements do not count.
    pub(crate) fn on_listed_by_outpost(&mut self) {
        self.seen = None;
    }

    /// The alarm's region is closed, which silences it.
    pub(crate) fn on_region_closed(&mut self) {
        self.silenced = true;
    }

    /// The alarm's region is lost (W15). If the alarm was never agreed, its handle serves as its number.
    pub(crate) fn on_region_lost(&mut self) {
        self.number = self.number.or(Some(self.handle()));
    }

    /// A further sender has listed the alarm of a lost region. The deliveries that are known already stay.
    pub(crate) fn on_listed_again(&mut self, mut theirs: Self) {
        theirs.deliveries.append(&mut self.deliveries);
        self.deliveries = theirs.deliveries;
        self.seen = self.seen.max(theirs.seen);
    }

    /// Time has passed for the alarm of a lost region: it repeats as its rule says. `seen` is the latest acknowledgement
    /// that a gateway lists.
    pub(crate) fn on_tick_without_region(&mut self, rule: &CheckedRule, seen: Option<Wall>, now: Wall) {
        self.seen = self.seen.max(seen);

        // A message after the expiry of an acknowledgement shows that the acknowledgement no longer applies.
        if let (Some(valid_ms), Some(last_message)) = (rule.rule().seen_for_ms, self.revision_at) {
            self.seen.take_if(|seen| *seen + Duration::from_millis(valid_ms) <= last_message);
        }
        repeat(self, rule, now);
        if self.seen.is_some() {
            self.drop_repetitions();
        }
    }
}
