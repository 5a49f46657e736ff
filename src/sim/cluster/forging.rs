//! A stolen outpost that writes in the name of other gateways (G3).

use crate::cluster::state::Cluster;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::signature::{Batch, SimulatedSigner, digest};
use sensorctl_core::data::state::entry::{Entry, Key, KeyedEntry, Scope, Value};
use sensorctl_core::interface::message::GossipMessage;
use sensorctl_core::interface::message::gossip::{SensorUpdate, StateUpdate};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::rng::Rng;

/// No gateway writes these two channels.
const READING: &str = "forged";
const BATCH: &str = "@signed/forged";

impl Cluster {
    /// The outpost `m` sends all its neighbours a reading of another gateway, by push or as a repair. It has no signature, one
    /// by the outpost's own key, or a true signature of something else.
    pub(super) fn forge(&mut self, m: usize, rng: &mut Rng) {
        let forger = &self.members[m];
        let victim = &self.members[rng.below(self.members.len())];
        if victim.id == forger.id {
            return;
        }

        let now = forger.clock.now(self.queue.now()).wall;
        let scope = Scope::Global;
        let [reading_key, batch_key] =
            [READING, BATCH].map(|name| Key::new(victim.id.clone(), Channel::new(name).expect("a valid name")));
        let reading = Entry { value: Value::of(&Reading::new(99.0, now)), stamp: Hlc::new(now, 0), scope };

        let digests = [digest(reading_key.borrowed(), reading.stamp, scope, &reading.value)];
        let stamp = reading.stamp.next();
        let signature = match rng.below(3) {
            0 => None,
            1 => Some((forger.key, stamp)),
            _ => Some((victim.key, reading.stamp)),
        };
        let batch = signature.map(|(signer, signed_stamp)| {
            let batch = Batch::sign(&SimulatedSigner(signer), batch_key.borrowed(), signed_stamp, scope, &digests);
            KeyedEntry::new(&batch_key, &Entry { value: Value::of(&batch), stamp, scope })
        });

        let entries = batch.into_iter().chain([KeyedEntry::new(&reading_key, &reading)]).collect();
        let message = if rng.chance(0.5) {
            GossipMessage::SensorUpdate(SensorUpdate { entries })
        } else {
            GossipMessage::StateUpdate(StateUpdate { session: 0, entries, more: false })
        };
        for link in self.net.links_of(m) {
            self.send(m, link, message.clone().into(), false);
        }
    }

    /// Checks that the entry which gateway `m` has merged is not forged.
    pub(super) fn check_origin(&mut self, m: usize, key: &Key) {
        if [READING, BATCH].contains(&key.channel.as_str()) {
            self.check(
                "G3 signatures",
                Err(format!("{} has merged {key}, which an outpost has forged", self.members[m].id)),
            );
        }
    }
}
