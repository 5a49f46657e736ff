//! Chooses among the addresses of a cluster, so that a gateway that hangs does not delay every request.
//!
//! While other addresses remain, a gateway gets little time for the check that precedes a request. The request itself
//! always gets its whole timeout.
//!
//! Invariants: a write that may have arrived is not sent to a second gateway. A request that may have ended two gateways
//! is not sent to a third.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::select_ok;
use reqwest::{Method, RequestBuilder, Response, StatusCode};

use crate::client::{Client, NoAnswer, check_timeout, gateway_of, unreachable};
use crate::error::CliError;
use sensorctl_values::vec_map::VecSet;

/// How long a gateway may take for the check, while other addresses remain.
const QUICK_CHECK_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long an address has to itself when several are checked at once.
const HEAD_START: Duration = Duration::from_millis(300);
/// After this many gateways have accepted a request and closed the connection, no other gets it.
const DROPS_MAX: usize = 2;
/// Maximum addresses listed in the error when none responds.
const FAILURES_LISTED: usize = 5;

/// The addresses whose last check has timed out. They are tried last.
#[derive(Default)]
pub(super) struct Unresponsive(Mutex<VecSet<String>>);

impl Unresponsive {
    fn addrs(&self) -> MutexGuard<'_, VecSet<String>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

impl Client {
    /// This client, with the address first that answers first. For a request that any gateway answers alike, and that
    /// itself waits for gateways that hang.
    pub(crate) async fn quickest_first(mut self) -> Self {
        if self.only.is_some() || self.target.addrs.len() < 2 {
            return self;
        }

        let client = &self;
        let checks = client.target.addrs.iter().enumerate().map(|(position, addr)| {
            Box::pin(async move {
                tokio::time::sleep(HEAD_START * position as u32).await;
                client.check_quickly(addr, QUICK_CHECK_TIMEOUT).await.map(|()| position)
            })
        });
        let quickest = async { select_ok(checks).await.ok().map(|(position, _)| position) };
        if let Ok(Some(position)) = tokio::time::timeout(QUICK_CHECK_TIMEOUT, quickest).await {
            self.target.addrs.rotate_left(position);
        }
        self
    }

    /// The first response from any address, regardless of its status.
    pub(super) async fn reach(&self, build: impl Fn(&str) -> RequestBuilder) -> Result<Response, CliError> {
        self.reach_within(None, build).await
    }

    /// Like [`Client::reach`]. Each address has `head_timeout` to begin its response, which may then take any time.
    pub(super) async fn reach_within(
        &self,
        head_timeout: Option<Duration>,
        build: impl Fn(&str) -> RequestBuilder,
    ) -> Result<Response, CliError> {
        let mut addrs = self.addrs().await?;
        addrs.sort_by_key(|addr| self.unresponsive.addrs().contains(gateway_of(addr)));

        let mut untried = VecDeque::from(addrs);
        let mut slow = VecDeque::new();
        let mut failures = Vec::new();
        let mut offline = None;
        let mut dropped_by = Vec::new();

        while let Some(addr) = untried.pop_front().or_else(|| slow.pop_front()) {
            let (method, timeout) = match build(&addr).build() {
                Ok(request) => (request.method().clone(), check_timeout(&request)),
                Err(error) => {
                    failures.push((addr, error.into()));
                    continue;
                }
            };

            if !untried.is_empty()
                && let Err(error) = self.check_quickly(&addr, timeout).await
            {
                // If no other gateway answers, this one still gets its whole time.
                if error.is_timeout() && timeout > QUICK_CHECK_TIMEOUT {
                    slow.push_back(addr);
                } else {
                    failures.push((addr, error));
                }
                continue;
            }

            let attempt = Box::pin(self.try_at(&addr, &build));
            let outcome = match head_timeout {
                Some(timeout) => tokio::time::timeout(timeout, attempt).await.unwrap_or(Err(NoAnswer::NoHead)),
                None => attempt.await,
            };
            match outcome {
                // The gateway behind the proxy is offline. The next address may lead to another.
                Ok(response) if response.status() == StatusCode::BAD_GATEWAY => offline = Some(response),
                Ok(response) => return Ok(response),
                Err(error @ (NoAnswer::Unanswered(_) | NoAnswer::NoHead)) if method != Method::GET => {
                    return Err(CliError::unreachable(unreachable(&addr, &error))
                        .hint("the request may have been carried out, so it was not sent to another gateway"));
                }
                Err(error) => {
                    if error.is_dropped() {
                        dropped_by.push(addr.clone());
                    }
                    failures.push((addr, error));
                }
            }
            if dropped_by.len() == DROPS_MAX {
                return Err(dropped(&dropped_by));
            }
        }

        offline.ok_or_else(|| self.nobody_answers(&failures))
    }

    /// Fails unless a gateway of the expected cluster answers soon, and remembers one that does not.
    async fn check_quickly(&self, addr: &str, timeout: Duration) -> Result<(), NoAnswer> {
        let timeout = timeout.min(QUICK_CHECK_TIMEOUT);
        let checked = if self.expected.is_some() {
            Box::pin(self.check_cluster(addr, timeout)).await
        } else {
            Box::pin(self.check_alive(addr, timeout)).await
        };

        let gateway = gateway_of(addr);
        if checked.as_ref().is_err_and(NoAnswer::is_timeout) {
            self.unresponsive.addrs().insert(gateway.to_owned());
        } else {
            self.unresponsive.addrs().remove(gateway);
        }
        checked
    }

    fn nobody_answers(&self, failures: &[(String, NoAnswer)]) -> CliError {
        if failures.is_empty() {
            return CliError::unreachable("no API address is known for the selected gateways");
        }

        let mut lines: Vec<String> =
            failures.iter().take(FAILURES_LISTED).map(|(addr, error)| unreachable(addr, error)).collect();
        if failures.len() > FAILURES_LISTED {
            lines.push(format!("and {} more that do not answer", failures.len() - FAILURES_LISTED));
        }

        let is_replaced = failures.iter().any(|(_, error)| matches!(error, NoAnswer::OtherCluster(_)));
        let hint = match &self.target.cluster {
            Some(name) => format!("if {name} is stopped, `sensorctl cluster start --detach --context {name}` starts it"),
            None if self.credentials.is_some() => {
                "is it running? If its key has changed, make a new token there: `sensorctl context add NAME TOKEN` saves it".to_owned()
            }
            None if is_replaced => {
                "if you mean that cluster, `sensorctl context add NAME HOST:PORT` saves it".to_owned()
            }
            None => "is it running? Pass --node HOST:PORT to ask another, or `sensorctl cluster start`".to_owned(),
        };
        CliError::unreachable(lines.join("\n")).hint(hint)
    }
}

fn dropped(addrs: &[String]) -> CliError {
    let message = format!("{} accepted the request, and closed the connection without an answer", addrs.join(" and "));
    CliError { is_harmful: true, ..CliError::unreachable(message) }.hint(
        "the request may have ended these gateways, so it was sent to no other. Check their logs and `sensorctl status`",
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Router;
    use axum::routing::any;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::client::Target;
    use sensorctl_api::endpoints;

    const PATIENT: Duration = Duration::from_secs(60);
    const NEVER: Duration = Duration::from_secs(3600);

    /// A mock gateway, and the counts of the checks and of the other requests that it has got.
    struct Mock {
        addr: String,
        checks: Arc<AtomicUsize>,
        requests: Arc<AtomicUsize>,
    }

    async fn mock(check_delay: Duration, request_delay: Duration) -> Mock {
        let [checks, requests] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        let counting = |count: Arc<AtomicUsize>, delay| {
            any(move || {
                count.fetch_add(1, Ordering::SeqCst);
                tokio::time::sleep(delay)
            })
        };
        let routes = Router::new()
            .route("/livez", counting(checks.clone(), check_delay))
            .fallback(counting(requests.clone(), request_delay));
        Mock { addr: Client::of_mock(routes).await.target.addrs.remove(0), checks, requests }
    }

    fn client(addrs: &[&str]) -> Client {
        Client::new(Target { addrs: addrs.iter().map(|addr| (*addr).to_owned()).collect(), cluster: None })
    }

    #[tokio::test]
    async fn a_gateway_that_hangs_is_skipped_and_then_tried_last() {
        let (hung, well) = (mock(NEVER, NEVER).await, mock(Duration::ZERO, Duration::ZERO).await);
        let client = client(&[&hung.addr, &well.addr]);

        for _ in 0..3 {
            client.send(&endpoints::STATUS.request, NEVER).await.unwrap();
        }

        assert_eq!((hung.checks.load(Ordering::SeqCst), hung.requests.load(Ordering::SeqCst)), (1, 0));
        assert_eq!(well.requests.load(Ordering::SeqCst), 3);
    }

    #[tokio::test]
    async fn a_slow_query_and_the_only_gateway_that_runs_are_waited_for() {
        let delay = QUICK_CHECK_TIMEOUT + Duration::from_millis(500);
        let (busy, spare) = (mock(Duration::ZERO, delay).await, mock(Duration::ZERO, Duration::ZERO).await);
        let (sole, last) = (mock(delay, delay).await, mock(delay, delay).await);
        let clients = [client(&[&busy.addr, &spare.addr]), client(&[&sole.addr]), client(&[&last.addr, "127.0.0.1:1"])];

        let request = endpoints::STATUS.request;
        let answers = futures_util::future::join_all(clients.iter().map(|client| client.send(&request, PATIENT))).await;

        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        assert_eq!(spare.requests.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn a_long_answer_that_does_not_begin_is_asked_of_the_next_gateway() {
        let (first, second) = (mock(Duration::ZERO, NEVER).await, mock(Duration::ZERO, NEVER).await);
        let spare = mock(Duration::ZERO, Duration::ZERO).await;
        let (request, timeout) = (endpoints::STATUS.request, Duration::from_secs(2));

        client(&[&first.addr, &second.addr, &spare.addr]).begin(&request, timeout).await.unwrap();
        assert_eq!(spare.requests.load(Ordering::SeqCst), 1);

        let failure = client(&[&first.addr]).begin(&request, timeout / 10).await.unwrap_err();
        assert_eq!(failure.message, format!("{} did not answer in time", first.addr));
    }

    #[tokio::test]
    async fn a_long_answer_that_has_begun_may_outlast_the_timeout() {
        let timeout = Duration::from_secs(2);
        let slow = async move || {
            axum::body::Body::from_stream(futures_util::stream::once(async move {
                tokio::time::sleep(timeout + timeout / 4).await;
                Ok::<_, std::io::Error>("°C")
            }))
        };
        let client = Client::of_mock(Router::new().fallback(slow)).await;

        let response = client.begin(&endpoints::STATUS.request, timeout).await.unwrap();
        assert_eq!(response.text().await.unwrap(), "°C");
    }

    /// A mock gateway that closes the connection of each request, and of each check unless it `passes_checks`.
    async fn dropping(passes_checks: bool) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                if passes_checks && head.starts_with(b"GET /livez") {
                    stream
                        .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
                        .await
                        .unwrap();
                }
            }
        });
        addr
    }

    #[tokio::test]
    async fn a_request_that_two_gateways_have_dropped_goes_to_no_third() {
        let (first, second) = (dropping(true).await, dropping(true).await);
        let spare = mock(Duration::ZERO, Duration::ZERO).await;

        let client = client(&[&first, "127.0.0.1:1", &second, &spare.addr]);
        let failure = CliError::from(client.send(&endpoints::STATUS.request, PATIENT).await.unwrap_err());

        assert!(failure.message.starts_with(&format!("{first} and {second} accepted the request")), "{failure:?}");
        assert!(!crate::client::retry::is_transient(&failure));
        assert_eq!(spare.requests.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn gateways_that_are_off_hang_or_restart_do_not_count_as_dropping_a_request() {
        let (ending, restarting) = (dropping(true).await, dropping(false).await);
        let (stuck, spare) = (mock(Duration::ZERO, NEVER).await, mock(Duration::ZERO, Duration::ZERO).await);

        let client = client(&[&ending, "127.0.0.1:1", &restarting, &restarting, &stuck.addr, &spare.addr]);
        client.send(&endpoints::STATUS.request, Duration::from_secs(2)).await.unwrap();

        assert_eq!(spare.requests.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn only_a_write_that_has_not_arrived_goes_to_the_next_gateway() {
        let (stuck, spare) = (mock(Duration::ZERO, NEVER).await, mock(Duration::ZERO, Duration::ZERO).await);
        let (write, timeout) = (endpoints::WRITE.bytes("[]").request, Duration::from_secs(2));

        let failure = CliError::from(client(&[&stuck.addr, &spare.addr]).send(&write, timeout).await.unwrap_err());
        assert!(failure.hint.unwrap().contains("may have been carried out"));
        assert_eq!(spare.requests.load(Ordering::SeqCst), 0);

        client(&["127.0.0.1:1", &spare.addr]).send(&write, PATIENT).await.unwrap();
        client(&[&stuck.addr, &spare.addr]).send(&endpoints::STATUS.request, timeout).await.unwrap();
        assert_eq!(spare.requests.load(Ordering::SeqCst), 2);
    }
}
