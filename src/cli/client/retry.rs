//! Retries that let commands survive a gateway that is busy, or restarts.

use std::cell::Cell;
use std::time::Duration;

use reqwest::header::RETRY_AFTER;
use reqwest::{Method, Response, StatusCode};

use crate::error::{CliError, Kind};
use crate::poll::until_every;
use crate::print::output::print_note;

/// How long a gateway may be unavailable.
const DOWNTIME_MAX: Duration = Duration::from_secs(60);
/// Time between attempts.
const INTERVAL: Duration = Duration::from_millis(200);

/// How long a read waits for a busy gateway, which disconnects stalled clients after 30 s.
const BUSY_MAX: Duration = Duration::from_secs(45);

/// Sends a read again while the gateway answers 503 with `Retry-After`. Returns the last answer.
pub(super) async fn while_busy<F: Future<Output = reqwest::Result<Response>>>(
    method: &Method,
    send: impl Fn() -> F,
) -> reqwest::Result<Response> {
    let mut waited = Duration::ZERO;
    loop {
        let response = send().await?;
        let Some(wait) = retry_after(&response).filter(|wait| method == Method::GET && waited + *wait <= BUSY_MAX)
        else {
            return Ok(response);
        };

        if waited.is_zero() {
            print_note(&format!("the gateway is busy; trying again for up to {} s", BUSY_MAX.as_secs()));
        }
        tokio::time::sleep(wait).await;
        waited += wait;
    }
}

fn retry_after(response: &Response) -> Option<Duration> {
    if response.status() != StatusCode::SERVICE_UNAVAILABLE {
        return None;
    }
    let seconds: u32 = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds.max(1).into()))
}

/// Whether a retry can succeed once the gateway is back.
pub(crate) fn is_transient(error: &CliError) -> bool {
    error.kind == Kind::Unreachable && !error.is_harmful
}

/// Waits for an unavailable gateway.
pub(crate) struct Reconnect {
    limit: Duration,
    /// Number of waiting requests.
    waiting: Cell<usize>,
}

impl Default for Reconnect {
    fn default() -> Self {
        Self { limit: DOWNTIME_MAX, waiting: Cell::new(0) }
    }
}

impl Reconnect {
    /// Retries until the gateway responds. `why` is the reason the last connection ended. The user is notified once,
    /// however many requests wait.
    ///
    /// # Errors
    /// The gateway's refusal, or the last attempt's error if the gateway stays offline.
    pub(crate) async fn retry<T>(
        &self,
        why: &CliError,
        mut attempt: impl AsyncFnMut() -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let seconds = self.limit.as_secs_f64();
        if self.waiting.replace(self.waiting.get() + 1) == 0 {
            print_note(&format!("{}; waiting up to {seconds} s for it to come back", why.message));
        }

        let mut last = None;
        let done = until_every(INTERVAL, self.limit, async || match attempt().await {
            Err(error) if is_transient(&error) => {
                last = Some(error);
                None
            }
            done => Some(done),
        })
        .await;

        self.waiting.set(self.waiting.get() - 1);
        done.unwrap_or_else(|| {
            let last = last.unwrap_or_else(|| CliError::unreachable("it does not answer"));
            let message = format!("the gateway has not come back within {seconds} s: {}", last.message);
            Err(CliError { message, ..last })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_gateway_is_waited_for_until_it_answers_refuses_or_stays_away() {
        let gone = CliError::unreachable("it has stopped");
        let reconnect = Reconnect::default();
        let mut attempts = 0;
        let back = reconnect.retry(&gone, async || {
            attempts += 1;
            if attempts < 3 { Err(CliError::unreachable("nobody listens")) } else { Ok(attempts) }
        });
        assert_eq!(back.await.unwrap(), 3);
        let refused =
            reconnect.retry(&gone, async || Err::<(), _>(CliError::usage("no such pattern"))).await.unwrap_err();
        assert_eq!((refused.kind, &*refused.message), (Kind::Usage, "no such pattern"));
        let reconnect = Reconnect { limit: Duration::from_millis(500), ..reconnect };
        let away = reconnect.retry(&gone, async || Err::<(), _>(CliError::unreachable("nobody listens"))).await;
        let away = away.unwrap_err();
        assert_eq!(away.kind, Kind::Unreachable);
        assert_eq!(away.message, "the gateway has not come back within 0.5 s: nobody listens");
    }
}
