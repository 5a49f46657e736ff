//! The states reached so far: a hash table of fingerprints, with 16 bytes for each and at least a quarter of it free.

/// A set of fingerprints. They are random enough that their low bits serve as the slot index.
pub(super) struct FingerprintSet {
    /// Zero means free. The length is a power of two.
    slots: Vec<u128>,
    len: usize,
}

impl FingerprintSet {
    pub(super) fn new() -> Self {
        Self { slots: vec![0; 1 << 12], len: 0 }
    }

    /// Adds a fingerprint. Returns false if it was there already.
    pub(super) fn insert(&mut self, fingerprint: u128) -> bool {
        if 4 * self.len >= 3 * self.slots.len() {
            self.grow();
        }
        // Zero means free, so the fingerprint 0 counts as 1.
        let fingerprint = fingerprint.max(1);
        let slot = self.slot_of(fingerprint);
        let new = self.slots[slot] == 0;
        self.slots[slot] = fingerprint;
        self.len += usize::from(new);
        new
    }

    /// The slot of a fingerprint, or the free slot for it.
    fn slot_of(&self, fingerprint: u128) -> usize {
        let mask = self.slots.len() - 1;
        let mut slot = fingerprint as usize & mask;
        while self.slots[slot] != 0 && self.slots[slot] != fingerprint {
            slot = (slot + 1) & mask;
        }
        slot
    }

    fn grow(&mut self) {
        let double = vec![0; 2 * self.slots.len()];
        let old = std::mem::replace(&mut self.slots, double);
        for fingerprint in old.into_iter().filter(|fingerprint| *fingerprint != 0) {
            let slot = self.slot_of(fingerprint);
            self.slots[slot] = fingerprint;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::rng::Rng;

    #[test]
    fn insert_reports_whether_a_fingerprint_is_new() {
        let (mut seen, mut rng, mut other) = (FingerprintSet::new(), Rng::new(1), Rng::new(1));
        let draw = |rng: &mut Rng| u128::from(rng.bits()) << 64 | u128::from(rng.bits());
        assert!((0..50_000).all(|_| seen.insert(draw(&mut rng))), "through several doublings");
        assert!((0..50_000).all(|_| !seen.insert(draw(&mut other))));
        assert!(seen.insert(draw(&mut rng)));
    }
}
