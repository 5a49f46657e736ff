//! Waits for a condition in tests. It is compiled without `cfg(test)`, like `testing`.

use std::time::Duration;

use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls with a pause until there is a value.
pub(crate) async fn until<T>(poll: impl AsyncFn() -> Option<T>) -> T {
    let polling = async {
        loop {
            match poll().await {
                Some(found) => return found,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    timeout(TIMEOUT, polling).await.expect("the condition holds before the timeout")
}
