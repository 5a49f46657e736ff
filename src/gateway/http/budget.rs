//! A budget of memory that many bodies share: those of requests, or those of answers.

use std::sync::Arc;

use axum::body::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::http::error::Failure;

/// Bytes that long bodies may take together, packed and unpacked.
pub(super) const BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bodies up to this size bypass the budget, so that uploads cannot block sensor writes.
pub(super) const SHORT_BYTES_MAX: usize = 64 * 1024;

/// What is left of the budget.
#[derive(Clone)]
pub(super) struct Budget(Arc<Semaphore>);

/// Bytes that count against the budget until they are dropped.
pub(super) struct Buffer {
    bytes: Vec<u8>,
    budget: Budget,
    permit: Option<OwnedSemaphorePermit>,
}

impl Default for Budget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX)))
    }
}

impl Budget {
    pub(super) fn buffer(&self) -> Buffer {
        Buffer { bytes: Vec::new(), budget: self.clone(), permit: None }
    }

    /// A share for a body of this length, if that is free. A body that is longer than the budget takes all of it.
    pub(super) fn claim(&self, length: usize) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(length.min(BYTES_MAX) as u32).ok()
    }
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Makes room for this many bytes in all.
    ///
    /// # Errors
    /// 503 if the budget is used up.
    pub(crate) fn reserve(&mut self, capacity: usize) -> Result<(), Failure> {
        let reserved = self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if capacity > SHORT_BYTES_MAX.max(reserved) {
            let more = u32::try_from(capacity - reserved)
                .ok()
                .and_then(|more| self.budget.0.clone().try_acquire_many_owned(more).ok());
            let mut more = more.ok_or_else(|| {
                let why =
                    format!("other requests fill this gateway's {} MiB buffer for request bodies", BYTES_MAX >> 20);
                Failure::busy(why).hint("send it again in a second, or in smaller parts")
            })?;

            if let Some(reserved) = self.permit.take() {
                more.merge(reserved);
            }
            self.permit = Some(more);
        }

        self.bytes.reserve_exact(capacity.saturating_sub(self.bytes.len()));
        Ok(())
    }

    /// Appends bytes.
    pub(super) fn push(&mut self, part: &[u8]) -> Result<(), Failure> {
        let needed = self.bytes.len() + part.len();
        if needed > self.bytes.capacity() {
            self.reserve(needed.next_power_of_two())?;
        }
        self.bytes.extend_from_slice(part);
        Ok(())
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<Buffer> for Bytes {
    fn from(buffer: Buffer) -> Self {
        Self::from_owner(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_body_holds_its_budget_until_dropped_and_a_short_one_needs_none() {
        let budget = Budget(Arc::new(Semaphore::new(4 * SHORT_BYTES_MAX)));
        let filled = |parts: usize| {
            let mut buffer = budget.buffer();
            (0..parts).try_for_each(|_| buffer.push(&[1; SHORT_BYTES_MAX])).map(|()| Bytes::from(buffer))
        };
        assert!(filled(5).is_err());
        let part = filled(4).unwrap().slice(..1);
        assert!(filled(2).is_err() && filled(1).is_ok());
        drop(part);
        assert_eq!(filled(4).unwrap().len(), 4 * SHORT_BYTES_MAX);
    }
}
