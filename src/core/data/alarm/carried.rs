//! Alarms that a gateway carries over from its former cluster into one that was restored from a backup. The restored
//! checkpoints do not contain them.
//!
//! The gateway publishes them, sorted by alarm number, as the entries `@carried/0`, `@carried/1` and so on. The region's
//! leader *takes them over*: it merges them into the region's alarms.
//!
//! Invariant: each alarm is taken over once, however many gateways carry it.

use serde::{Deserialize, Serialize};

use crate::data::alarm::state::{Alarm, Alarms};
use crate::data::state::entry::Value;
use sensorctl_values::id::{Channel, ClusterId};
use sensorctl_values::time::Wall;

/// Channel prefix of these entries.
pub const PREFIX: &str = "@carried/";
/// Channel of the id of the cluster that the gateway has left for the restored one.
pub const FORMER_CLUSTER: &str = "@carried/from";
/// Number of alarms that fit into one entry.
const ALARMS_PER_ENTRY: usize = 16;

/// The value of an entry: some alarms, and the former cluster in which they fired.
#[derive(Serialize, Deserialize)]
pub(crate) struct CarriedAlarms {
    cluster: ClusterId,
    alarms: Vec<Alarm>,
}

pub(crate) fn channel(index: usize) -> String {
    format!("{PREFIX}{index}")
}

impl Alarms {
    /// The entries to publish for these alarms of the former `cluster`. Only alarms that have fired have a number, and
    /// only they are carried.
    pub fn to_carry(&self, cluster: ClusterId) -> Vec<(Channel, Value)> {
        let mut fired: Vec<Alarm> = self.alarms.iter().filter(|alarm| alarm.number.is_some()).cloned().collect();
        // `take_over` remembers only the highest number that it has taken, so numbers must ascend.
        fired.sort_by_key(|alarm| alarm.number);

        // Keep what each receiver has been sent, and drop the state of deliveries that were still in progress.
        for delivery in fired.iter_mut().flat_map(|alarm| alarm.deliveries.values_mut()) {
            delivery.postpone();
        }

        let values =
            fired.chunks(ALARMS_PER_ENTRY).map(|part| Value::of(&CarriedAlarms { cluster, alarms: part.to_vec() }));
        values
            .enumerate()
            .map(|(index, value)| (Channel::new(&channel(index)).expect("the name is valid"), value))
            .collect()
    }

    /// Merges the alarms from one gateway's entries. The alarms keep their numbers if those are free.
    ///
    /// With `awaits_rules`, it stops at the first alarm whose rule is not known yet, because that alarm would
    /// end immediately.
    pub(crate) fn take_over(&mut self, entries: impl Iterator<Item = CarriedAlarms>, awaits_rules: bool, now: Wall) {
        for CarriedAlarms { cluster, alarms } in entries {
            for alarm in alarms {
                // Several gateways carry the same alarms, and their entries are read more than once.
                let last_taken = self.carried.get(&cluster).copied().unwrap_or_default();
                let Some(number) = alarm.number.filter(|number| *number > last_taken) else { continue };
                if awaits_rules && !self.rules_by_name().contains_key(alarm.rule.as_str()) {
                    return;
                }

                self.carried.insert(cluster, number);
                // The number is peer input: cap it, so that later increments cannot overflow.
                self.last = self.last.max(number.min(u64::from(u32::MAX)) - 1);
                self.merge(alarm, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::alarm::state::State;
    use sensorctl_values::id::Hash;

    #[test]
    fn carried_alarms_wait_for_their_rules_keep_their_numbers_and_are_taken_once() {
        let ended = |number| Alarm { number: Some(number), state: State::Over, revision: 2, ..Alarm::default() };
        let entries = Alarms { alarms: (5..40).map(ended).collect(), ..Alarms::default() }.to_carry(Hash::of(b"old"));
        let mut alarms = Alarms::default();
        for (awaits_rules, numbers) in [(true, 0..0), (false, 5..40), (false, 5..40)] {
            alarms.take_over(entries.iter().map(|(_, value)| value.read().unwrap()), awaits_rules, Wall::default());
            assert!(alarms.alarms.iter().filter_map(|alarm| alarm.number).eq(numbers));
        }
    }
}
