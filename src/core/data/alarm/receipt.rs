//! Receipts for notifications, and how an alarm records them.

use serde::{Deserialize, Serialize};

use crate::data::alarm::state::{Alarm, Delivery};
use crate::data::state::entry::{VALUE_BYTES_MAX, Value};
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// `@told`: receipts for the notifications that a gateway has sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipts {
    /// Receipts that documents may not have yet.
    pub marks: Vec<Receipt>,
    /// Receipts for other regions that have no leader. They are apart from `marks`, since no document has their
    /// notifications.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<Receipt>,
}

impl Receipts {
    /// The longest prefix of `receipts` that fits into a value.
    pub(crate) fn first(receipts: &[Receipt]) -> Self {
        let mut bytes = r#"{"marks":[],"unconfirmed":[]}"#.len();
        let fitting = receipts.iter().take_while(|receipt| {
            bytes += Value::of(receipt).as_str().len() + 1;
            bytes <= VALUE_BYTES_MAX
        });
        Self { marks: fitting.cloned().collect(), unconfirmed: Vec::new() }
    }
}

/// A receipt for a notification that was sent or given up.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    /// The alarm's region, if that is not the sender's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    /// The alarm's number.
    pub number: u64,
    /// The revision of the notification: its sequence number within the alarm.
    #[serde(rename = "news")]
    pub revision: u64,
    /// The receiver.
    pub to: String,
    /// When the notification was sent or given up.
    pub at: Wall,
    /// Why the notification could not be sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// When the alarm fired. Needed because alarm numbers that no document records are reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired: Option<Wall>,
    /// For a message about the past: the start of the first alarm that the message covers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Wall>,
}

impl Receipt {
    pub(super) fn is_of(&self, alarm: &Alarm) -> bool {
        alarm.number == Some(self.number) && (self.fired.is_none() || self.fired == alarm.rang)
    }

    /// Returns true if the receipt is new to the alarm.
    pub(super) fn apply(&self, alarm: &mut Alarm) -> bool {
        if !self.is_of(alarm) || !self.is_new_to(alarm) {
            return false;
        }

        let delivery =
            Delivery { revision: self.revision, at: Some(self.at), failed: self.failed.clone(), ..Delivery::default() };
        match alarm.deliveries.get_mut(&self.to) {
            Some(due) => *due = Delivery { by: due.by.take(), ..delivery },
            None => {
                alarm.deliveries.insert(self.to.clone(), delivery);
                alarm.drop_repetitions();
            }
        }
        true
    }

    /// Whether the alarm has yet to record this receipt.
    pub(crate) fn is_new_to(&self, alarm: &Alarm) -> bool {
        match alarm.deliveries.get(&self.to) {
            Some(delivery) => delivery.revision < self.revision,
            // An acknowledgement has withdrawn an escalation that was under way. Its receiver is owed the end.
            None => alarm.seen.is_some(),
        }
    }
}
