//! Serves the API on a limited number of connections, and closes those that are too slow.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt as _;
use futures_util::task::AtomicWaker;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::http::answers::Disconnect;
use crate::http::auth::access::Connection;
use crate::http::responder;
use crate::http::service::ApiService;
use crate::http::shutdown::Shutdown;
use crate::http::state::Api;
use crate::http::tls::Tls;
use crate::machine::socket_owner::SocketOwner;
use sensorctl_runtime::task;
use sensorctl_runtime::waiting::PollOnWake;

/// Connections at a time; the next waits until one ends.
const CONNECTIONS_MAX: usize = 512;
/// How long a TLS handshake may take, and after it the head of a connection's first request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may wait for its next request. Many clients post every 10 or 60 seconds, and do not expect it to
/// be closed in between.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// With fewer free slots than this, connections close after their response instead of being kept alive.
const FREE_SLOTS_MIN: usize = CONNECTIONS_MAX / 4;
/// Longest request head, in bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Serves until `stop` is cancelled; open connections end with it. If the API shuts down before that, it takes no new
/// connections, and returns when those that it has are done.
pub(crate) async fn serve(listener: TcpListener, api: Api, stop: CancellationToken) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let shutdown = api.shutdown.clone();

    task::spawn(stop.clone().run_until_cancelled_owned(api.clone().keep_records()).map(drop));
    task::spawn(stop.clone().run_until_cancelled_owned(super::history::withdraw_own_losses(api.clone())).map(drop));
    let follow_checkpoints = super::history::shortfalls::follow_checkpoints(api.clone());
    task::spawn(stop.clone().run_until_cancelled_owned(follow_checkpoints).map(drop));
    task::spawn(stop.clone().run_until_cancelled_owned(super::removals::complete_removals(api.clone())).map(drop));

    let tls = api.tls.clone();
    let node = api.node.clone();
    let api_service = Arc::new(ApiService::new(api));
    // The task outlives this function: the response to a forwarded restart request is sent after the shutdown.
    task::spawn(stop.clone().run_until_cancelled_owned(responder::run(node, api_service.clone())).map(drop));

    loop {
        let permit = tokio::select! {
            permit = slots.clone().acquire_owned() => permit.expect("the semaphore is never closed"),
            () = stop.cancelled() => return,
        };
        let accepted = tokio::select! {
            biased;
            () = shutdown.closed() => break,
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(err = %error, "a connection could not be accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let _ = stream.set_nodelay(true);

        let tls = tls.clone();
        let api_service = api_service.clone();
        let slots = slots.clone();
        let stop = stop.clone();
        let shutdown = shutdown.clone();
        task::spawn(async move {
            let addresses = stream.local_addr().ok().map(|own| (own, peer));
            let disconnect = Disconnect { token: stop.child_token(), addresses };
            tokio::select! {
                biased;
                () = serve_connection(stream, peer, &tls, api_service, slots, &shutdown, disconnect.clone()) => {}
                () = PollOnWake::new(disconnect.token.cancelled()) => {}
            }
            drop(permit);
        });
    }

    // All slots are free once the last connection has ended.
    tokio::select! {
        _ = slots.acquire_many(CONNECTIONS_MAX as u32) => {}
        () = stop.cancelled() => {}
    }
}

/// Answers the requests of one connection until it ends or is too slow.
async fn serve_connection(
    stream: TcpStream,
    peer: SocketAddr,
    tls: &Tls,
    api_service: Arc<ApiService>,
    slots: Arc<Semaphore>,
    shutdown: &Shutdown,
    disconnect: Disconnect,
) {
    let own = disconnect.addresses.map(|(own, _)| own);
    let user = own.map(|own| SocketOwner::of(peer, own)).unwrap_or_default();
    let (stream, has_tls) = match tokio::time::timeout(HEAD_TIMEOUT, tls.open(stream)).await {
        Ok(Ok(opened)) => opened,
        Ok(Err(error)) => return debug!(%peer, err = %error, "a connection to the API did not open"),
        Err(_) => return,
    };

    // Cancelled by the first request.
    let first_request = CancellationToken::new();
    let on_request = first_request.clone();
    let connection = Connection { peer: Some(peer.ip()), own, user, has_tls, forwarded: None };
    let first = Once::new();
    let service = service_fn(move |mut request: Request<Incoming>| {
        first.call_once(|| on_request.cancel());
        // Only reads have long answers.
        if request.method() == Method::GET {
            request.extensions_mut().insert(disconnect.clone());
        }
        let answer = api_service.clone().answer(connection, request.map(Body::new));
        let slots = slots.clone();
        async move {
            let mut answer = answer.await?;
            if slots.available_permits() < FREE_SLOTS_MIN {
                answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, !>(answer)
        }
    });

    // A client that connects just before the shutdown is still answered.
    let closes = async {
        let has_request = tokio::time::timeout(HEAD_TIMEOUT, first_request.cancelled()).await.is_ok();
        if has_request {
            shutdown.closed().await;
        }
        has_request
    };

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = Eager::new(connection);
    // An error ends this connection alone.
    tokio::select! {
        biased;
        _ = &mut connection => return,
        has_request = PollOnWake::new(closes) => if !has_request { return },
    }

    // The request at hand is answered, and no other follows it.
    connection.connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

/// A connection that is polled again immediately when it wakes itself.
///
/// A request body passes through a channel inside its connection, so the connection wakes itself while being polled.
/// Each time, the runtime would requeue it at the back and wake another worker thread.
struct Eager<F> {
    connection: Pin<Box<F>>,
    flag: Arc<WakeFlag>,
    waker: Waker,
}

/// Consecutive polls of a connection before it yields.
const POLLS_MAX: usize = 8;

impl<F> Eager<F> {
    fn new(connection: F) -> Self {
        let flag = Arc::new(WakeFlag::default());
        Self { connection: Box::pin(connection), waker: flag.clone().into(), flag }
    }
}

impl<F: Future> Future for Eager<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        this.flag.task.register(cx.waker());
        this.flag.running.store(true, Ordering::SeqCst);

        for _ in 0..POLLS_MAX {
            this.flag.woken.store(false, Ordering::SeqCst);
            if let Poll::Ready(output) = this.connection.as_mut().poll(&mut Context::from_waker(&this.waker)) {
                return Poll::Ready(output);
            }
            if !this.flag.woken.load(Ordering::SeqCst) {
                break;
            }
        }

        this.flag.running.store(false, Ordering::SeqCst);
        // Reschedule if the connection was woken after the last check, or reached the limit of consecutive polls.
        if this.flag.woken.load(Ordering::SeqCst) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// Flags a connection for another poll, and wakes its task unless it is already running.
#[derive(Default)]
struct WakeFlag {
    running: AtomicBool,
    woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::SeqCst);
        if !self.running.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Polls once a future that wakes itself this many times in a row: whether it is done, how often it ran, and how
    /// often its task was woken.
    fn poll_once(wakes_itself: usize) -> (bool, usize, usize) {
        let mut runs = 0;
        let wakes = Arc::new(Wakes::default());
        let ready = {
            let mut eager = Eager::new(poll_fn(|cx| {
                runs += 1;
                if runs > wakes_itself {
                    return Poll::Ready(());
                }
                cx.waker().wake_by_ref();
                Poll::Pending
            }));
            Pin::new(&mut eager).poll(&mut Context::from_waker(&wakes.clone().into())).is_ready()
        };
        (ready, runs, wakes.0.load(Ordering::SeqCst))
    }

    #[test]
    fn a_self_waking_connection_is_polled_inline_up_to_a_limit() {
        assert_eq!(poll_once(3), (true, 4, 0));
        assert_eq!(poll_once(1000), (false, POLLS_MAX, 1));
    }

    #[test]
    fn a_connection_that_others_wake_is_run_again() {
        let wakes = Arc::new(Wakes::default());
        let (sender, receiver) = tokio::sync::oneshot::channel::<()>();
        let mut eager = Eager::new(receiver);
        let waker = wakes.clone().into();
        assert!(Pin::new(&mut eager).poll(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(wakes.0.load(Ordering::SeqCst), 0);
        sender.send(()).unwrap();
        assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
        assert!(Pin::new(&mut eager).poll(&mut Context::from_waker(&waker)).is_ready());
    }
}
