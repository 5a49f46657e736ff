//! Waits for a condition that no event announces.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

const INTERVAL: Duration = Duration::from_millis(100);

/// Tries `condition` until it gives a value; `None` once `limit` has passed, even in the middle of an attempt.
pub async fn until<T>(limit: Duration, condition: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    until_every(INTERVAL, limit, condition).await
}

/// Like [`until`], with this time between the starts of two attempts.
pub(crate) async fn until_every<T>(
    period: Duration,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> Option<T> {
    let attempts = async {
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if let Some(value) = condition().await {
                return value;
            }
        }
    };
    timeout(limit, attempts).await.ok()
}
