//! Signs own entries, while the cluster has an outpost (G1, G2).
//!
//! Invariant: a batch is replaced only when each entry that it covers is in a newer batch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::data::replica::Share;
use crate::data::signature::{BATCH_MAX, Batch, Digest, SIGNED, Signer, digest, is_batch};
use crate::data::state::entry::{Entry, Key, Scope, Value};
use crate::data::system;
use crate::interface::cx::Cx;
use crate::node::replication::Replication;
use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::time::Mono;

/// Least time between two signatures, unless a client waits for peers.
const INTERVAL: Duration = Duration::from_millis(100);

/// What is signed, and what is still to be.
#[derive(Default)]
pub(super) struct Signing {
    pub signer: Option<Arc<dyn Signer>>,
    is_on: bool,
    is_all_unsigned: bool,
    /// Channels that have changed since the last signature, each once, in the order of their first change.
    unsigned: Vec<Channel>,
    channels: Lookup<Channel, Coverage>,
    /// The batches of global entries, and of those with the scope of the region.
    slots: [Slots; 2],
    /// No signature is made before then.
    next: Mono,
}

#[derive(Default)]
struct Coverage {
    is_unsigned: bool,
    /// For each scope, the batch that covers the channel's entry.
    batches: [Option<u32>; 2],
}

/// Allocates batch numbers. A number is reused once its batch covers no entry.
#[derive(Default)]
struct Slots {
    covered: Vec<u32>,
    free: BTreeSet<u32>,
}

impl Slots {
    fn take(&mut self, entries: usize) -> u32 {
        let number = self.free.pop_first().unwrap_or_else(|| {
            self.covered.push(0);
            self.covered.len() as u32 - 1
        });
        debug_assert_eq!(self.covered[number as usize], 0, "a batch is replaced only when it covers no entry");
        self.covered[number as usize] = entries as u32;
        number
    }

    fn release(&mut self, number: u32) {
        self.covered[number as usize] -= 1;
        if self.covered[number as usize] == 0 {
            self.free.insert(number);
        }
    }
}

impl Signing {
    /// An own entry has changed or is gone.
    pub(super) fn note(&mut self, channel: &Channel) {
        if self.is_on && !is_batch(channel) {
            let was_unsigned = std::mem::replace(&mut self.coverage(channel).is_unsigned, true);
            self.unsigned.extend((!was_unsigned).then(|| channel.clone()));
        }
    }

    fn coverage(&mut self, channel: &Channel) -> &mut Coverage {
        let at = self.channels.position(channel).unwrap_or_else(|| {
            self.channels.insert(channel.clone(), Coverage::default());
            self.channels.count() - 1
        });
        self.channels.value_at(at)
    }

    pub(super) fn deadline(&self) -> Mono {
        if self.unsigned.is_empty() && !self.is_all_unsigned { Mono::NEVER } else { self.next }
    }
}

impl Replication {
    /// Gives this node its key.
    pub(crate) fn set_signer(&mut self, signer: Arc<dyn Signer>) {
        self.signing.signer = Some(signer);
    }

    /// Starts or stops signing. Starting also signs all entries published so far.
    pub(crate) fn set_signing(&mut self, is_needed: bool) {
        if is_needed == self.signing.is_on || self.signing.signer.is_none() {
            return;
        }
        self.signing = Signing { signer: self.signing.signer.take(), is_on: is_needed, ..Signing::default() };
        self.sign_all_again();
    }

    /// True while entries need signatures, which must not arrive long before or after them.
    pub(crate) fn is_signing(&self) -> bool {
        self.signing.is_on
    }

    /// Batches were lost or replaced: all own entries get new ones.
    pub(super) fn sign_all_again(&mut self) {
        self.signing.is_all_unsigned = self.signing.is_on;
    }

    /// Batches for all unsigned entries, if it is time for them or they are wanted `at_once`.
    pub(super) fn sign(&mut self, cx: &mut Cx<'_>, at_once: bool) -> Vec<(Channel, Entry)> {
        let is_due = self.signing.deadline() <= cx.now.mono || (at_once && !self.signing.unsigned.is_empty());
        if !is_due {
            return Vec::new();
        }
        let Some(signer) = self.signing.signer.clone() else { return Vec::new() };
        self.signing.next = cx.now.mono + INTERVAL;

        let digests = self.take_unsigned();
        let mut batches = Vec::new();
        for (scope, letter) in [(Scope::Global, 'g'), (Scope::Region, 'r')] {
            for part in digests[scope as usize].chunks(BATCH_MAX) {
                let Some(stamp) = self.issue(cx) else {
                    for (channel, _) in part {
                        self.signing.note(channel);
                    }
                    continue;
                };

                let number = self.signing.slots[scope as usize].take(part.len());
                for (channel, _) in part {
                    self.signing.coverage(channel).batches[scope as usize] = Some(number);
                }

                let key = Key::new(self.me.node.clone(), system::channel(&format!("{SIGNED}{letter}{number}")));
                let digests: Vec<Digest> = part.iter().map(|(_, digest)| *digest).collect();
                let value = Value::of(&Batch::sign(&*signer, key.borrowed(), stamp, scope, &digests));
                batches.push((key.channel, Entry { value, stamp, scope }));
            }
        }
        batches
    }

    /// Takes the unsigned channels out of their old batches. Returns the digests of their entries, by scope.
    fn take_unsigned(&mut self) -> [Vec<(Channel, Digest)>; 2] {
        if std::mem::take(&mut self.signing.is_all_unsigned) {
            for (key, _) in self.replica.stored_of(&self.me.node) {
                self.signing.note(key.channel);
            }
        }

        let mut digests: [Vec<(Channel, Digest)>; 2] = Default::default();
        for channel in std::mem::take(&mut self.signing.unsigned) {
            let batches = std::mem::take(self.signing.coverage(&channel)).batches;
            for (slots, number) in self.signing.slots.iter_mut().zip(batches) {
                if let Some(number) = number {
                    slots.release(number);
                }
            }

            let key = Key::new(self.me.node.clone(), channel);
            let mut entries = self.replica.shared_entries(&key, Share::All).peekable();
            if entries.peek().is_none() {
                self.signing.channels.remove(&key.channel);
            }
            for entry in entries {
                let digest = digest(key.borrowed(), entry.stamp, entry.scope, &entry.value);
                digests[entry.scope as usize].push((key.channel.clone(), digest));
            }
        }
        digests
    }
}
