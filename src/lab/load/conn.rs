//! One HTTP connection that stays open. It does as little as possible, so that the measured times are those of the
//! gateway.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use futures_util::StreamExt;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use sensorctl_runtime::task;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

/// How long a gateway may take to open a stream that is watched.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request failed. Failures are counted by these kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RequestError {
    /// The gateway does not accept connections, or the connection broke.
    Connection,
    /// There was no answer in time.
    Timeout,
    /// The gateway cannot answer now: it has no leader or no quorum.
    NotReady,
    /// The gateway is not the leader, and names another one.
    Redirect,
    /// Any other status than 2xx, or an acknowledgement without the stamps of its readings.
    Refused,
    /// The run reached its planned end while the request still waited for a connection.
    NotSent,
    /// The run was interrupted before the request was sent.
    Interrupted,
}

impl RequestError {
    /// Name in results.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Timeout => "timeout",
            Self::NotReady => "not_ready",
            Self::Redirect => "redirect",
            Self::Refused => "refused",
            Self::NotSent | Self::Interrupted => "not_sent",
        }
    }

    fn of(status: StatusCode) -> Self {
        match status {
            StatusCode::SERVICE_UNAVAILABLE => Self::NotReady,
            StatusCode::CONFLICT => Self::Redirect,
            StatusCode::GATEWAY_TIMEOUT => Self::Timeout,
            _ => Self::Refused,
        }
    }
}

/// A connection to one gateway. It is opened when it is needed, and again after it broke.
pub(super) struct Conn {
    addr: String,
    login: Option<Login>,
    sender: Option<SendRequest<Body>>,
}

/// The token for a closed cluster, and the TLS over which it is sent.
pub(super) type Login = (String, TlsConnector);

impl Conn {
    /// Does not connect yet.
    pub(super) fn new(addr: String, login: Option<Login>) -> Self {
        Self { addr, login, sender: None }
    }

    /// The open connection, or a new one.
    async fn sender(&mut self) -> Result<&mut SendRequest<Body>, RequestError> {
        let is_open = match &mut self.sender {
            Some(sender) => sender.ready().await.is_ok(),
            None => false,
        };
        if !is_open {
            self.sender = Some(self.connect().await?);
        }
        Ok(self.sender.as_mut().expect("the connection was just opened"))
    }

    /// Opens a connection, with TLS if the cluster is closed.
    async fn connect(&self) -> Result<SendRequest<Body>, RequestError> {
        let stream = TcpStream::connect(&self.addr).await.map_err(|_| RequestError::Connection)?;
        let _ = stream.set_nodelay(true);

        let stream = match &self.login {
            Some((_, tls)) => {
                // Gateways are identified by key, so the server name does not matter.
                let name = "gateway".try_into().expect("a name");
                Either::Right(tls.connect(name, stream).await.map_err(|_| RequestError::Connection)?)
            }
            None => Either::Left(stream),
        };

        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|_| RequestError::Connection)?;
        task::spawn(connection);
        Ok(sender)
    }

    /// Sends a request. Returns the status of the answer, and its body as it arrives.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Body,
    ) -> Result<(StatusCode, BodyDataStream), RequestError> {
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, &self.addr);
        if let Some((token, _)) = &self.login {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body).expect("method, path and host are well formed");

        let answer = self.sender().await?.send_request(request).await.map_err(|_| RequestError::Connection)?;
        Ok((answer.status(), Body::new(answer.into_body()).into_data_stream()))
    }

    /// Sends a request, and hands each part of the answer's body to `on_part`.
    pub(super) async fn ask(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        limit: Duration,
        mut on_part: impl FnMut(&[u8]),
    ) -> Result<(), RequestError> {
        let response = async {
            let (status, mut body) = self.send(method, path, Body::from(body)).await?;
            while let Some(bytes) = body.next().await {
                on_part(&bytes.map_err(|_| RequestError::Connection)?);
            }
            if status.is_success() { Ok(()) } else { Err(RequestError::of(status)) }
        };

        let outcome = timeout(limit, response).await.unwrap_or(Err(RequestError::Timeout));
        if matches!(outcome, Err(RequestError::Timeout | RequestError::Connection)) {
            // The late answer must not be taken for the answer to the next request.
            self.sender = None;
        }
        outcome
    }

    /// Opens a stream of server-sent events.
    pub(super) async fn events(&mut self, path: &str) -> Result<Events, RequestError> {
        timeout(OPEN_TIMEOUT, self.open_events(path)).await.unwrap_or(Err(RequestError::Timeout))
    }

    async fn open_events(&mut self, path: &str) -> Result<Events, RequestError> {
        let (status, stream) = self.send(Method::GET, path, Body::empty()).await?;
        if status.is_success() {
            Ok(Events { stream, buffer: Vec::new(), read: 0 })
        } else {
            Err(RequestError::of(status))
        }
    }

    /// Opens a stream of events, waits for the first one, and closes the stream.
    pub(crate) async fn first_event(&mut self, path: &str, limit: Duration) -> Result<(), RequestError> {
        let first = async { Ok(self.open_events(path).await?.next(|_| {}).await) };
        let received = timeout(limit, first).await.unwrap_or(Err(RequestError::Timeout));
        self.sender = None;
        if received? { Ok(()) } else { Err(RequestError::Connection) }
    }
}

/// Server-sent events, one at a time.
pub(super) struct Events {
    stream: BodyDataStream,
    buffer: Vec<u8>,
    /// Number of bytes at the start of the buffer that were handed out already.
    read: usize,
}

impl Events {
    /// Waits for the next part of the stream, and hands every complete event to `each`. Returns false at the end.
    pub(super) async fn next(&mut self, mut each: impl FnMut(&str)) -> bool {
        let Some(Ok(bytes)) = self.stream.next().await else { return false };
        self.take(&bytes, &mut each);
        true
    }

    fn take(&mut self, bytes: &Bytes, each: &mut impl FnMut(&str)) {
        self.buffer.extend_from_slice(bytes);
        while let Some(end) = self.buffer[self.read..].windows(2).position(|pair| pair == b"\n\n") {
            if let Ok(event) = std::str::from_utf8(&self.buffer[self.read..self.read + end]) {
                each(event);
            }
            self.read += end + 2;
        }
        self.buffer.drain(..self.read);
        self.read = 0;
    }
}
