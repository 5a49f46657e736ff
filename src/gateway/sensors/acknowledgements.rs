//! The acknowledgements of one MQTT connection that wait for the node, so that the connection can go on reading.
//!
//! Invariant: they leave in the order in which their messages came, as section 4.6 of MQTT 3.1.1 demands.

use std::collections::VecDeque;

use tokio::sync::oneshot;

use crate::sensors::feed::Feed;
use sensorctl_core::interface::event::Unconfirmed;

/// A connection stops reading while this many wait.
const WAITING_MAX: usize = 1024;

/// Each `T` acknowledges one or more messages.
pub(super) struct Acknowledgements<T>(VecDeque<(oneshot::Receiver<()>, T)>);

impl<T> Acknowledgements<T> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Holds an acknowledgement back until the node has confirmed the readings that `feed` has sent for it.
    pub(super) async fn push(&mut self, feed: &Feed, unconfirmed: Unconfirmed, acknowledgement: T) {
        self.0.push_back((feed.request_confirmation(unconfirmed).await, acknowledgement));
    }

    /// The oldest acknowledgement once it is due, or `None` if the node stops first. Never ends while there is none.
    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<T> {
        let Some((confirmed, _)) = self.0.front_mut() else { return std::future::pending().await };
        let outcome = confirmed.await;
        let (_, acknowledgement) = self.0.pop_front()?;
        outcome.is_ok().then_some(acknowledgement)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= WAITING_MAX
    }
}
