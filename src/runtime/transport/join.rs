//! The join protocol of a closed cluster: one request with a token and one response, each a JSON frame.
//!
//! The joining gateway sends its secret only to the token's issuer, after authenticating it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use crate::access::{ClusterIdentity, Identity, Secret, Token};
use crate::transport::{DIAL_TIMEOUT, HELLO_TIMEOUT, Sink, reach, tls};
use sensorctl_core::data::roster::{Grant, Newcomer, NotAdmitted, Welcome};
use sensorctl_core::data::system::Addr;
use sensorctl_values::id::{NodeId, RegionId};

/// Maximum request size.
const REQUEST_BYTES_MAX: usize = 4 * 1024;
/// Maximum response size: the largest possible roster, with room to spare.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The response timeout, sized for a large roster on a slow network.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a gateway has not joined. It may try again with the same token.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The address no longer belongs to the token's issuer.
    #[error(
        "{0} is not the gateway this token names; no secret was sent to it. `sensorctl token gateway` on a gateway of the cluster \
             prints a new line to paste here"
    )]
    Other(Addr),
    /// No gateway was reached.
    #[error("the gateway that made this token does not answer: {}; check that it runs, and that no firewall blocks that port", if .0.is_empty() { "the token names no address" } else { .0 })]
    Silent(String),
    /// A gateway was reached, but the connection broke.
    #[error("{0} did not answer: {1}; try again in a minute")]
    Broken(Addr, String),
    /// The cluster refuses this gateway.
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
}

/// What a newcomer asks for.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Request {
    Join {
        secret: Secret,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<NodeId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<RegionId>,
    },
    /// Answered by a [`ClusterIdentity`].
    Identify { identify: Secret },
}

/// A join response.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Welcome(Welcome),
    NotAdmitted(NotAdmitted),
}

/// Asks the issuer of `token` to admit `identity`, under the name `node` if given. Returns the response, the responding
/// address, and the local address as seen from there.
pub async fn join(
    token: &Token,
    node: Option<NodeId>,
    region: Option<RegionId>,
    identity: &Identity,
) -> Result<(Welcome, Addr, SocketAddr), JoinError> {
    match call(token, &Request::Join { secret: token.secret(), node, region }, identity).await? {
        (Answer::Welcome(welcome), addr, local) => Ok((welcome, addr, local)),
        (Answer::NotAdmitted(why), ..) => Err(why.into()),
    }
}

/// Asks the issuer of `token` for its cluster, which leaves the token unused. `None` if the issuer does not know the token.
pub async fn identify(token: &Token, identity: &Identity) -> Result<Option<ClusterIdentity>, JoinError> {
    Ok(call(token, &Request::Identify { identify: token.secret() }, identity).await?.0)
}

async fn call<A: DeserializeOwned>(
    token: &Token,
    request: &Request,
    identity: &Identity,
) -> Result<(A, Addr, SocketAddr), JoinError> {
    let mut failures = Vec::new();
    let mut wrong_gateway = None;
    for addr in token.addrs() {
        let call = async {
            let stream = reach::connect(addr).await?;
            let local = stream.local_addr()?;
            let expected = token.clone();
            let verifier =
                Box::new(move |key: &_| if expected.is_of(key) { Ok(()) } else { Err(tls::KeyRefusal::Unknown) });
            Ok::<_, io::Error>((tls::call(stream, identity, tls::NEWCOMERS, verifier).await?, local))
        };

        match timeout(DIAL_TIMEOUT, call).await {
            Ok(Ok((stream, local))) => {
                let answer = timeout(ANSWER_TIMEOUT, ask(stream, request)).await;
                let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
                let answer = answer.map_err(|error| JoinError::Broken(addr.clone(), error.to_string()))?;
                return Ok((answer, addr.clone(), local));
            }
            Ok(Err(error)) if tls::why(&error).is_some() => wrong_gateway = wrong_gateway.or(Some(addr.clone())),
            Ok(Err(error)) => failures.push(format!("{addr}: {error}")),
            Err(_) => failures.push(format!("{addr}: no answer within {} s", DIAL_TIMEOUT.as_secs())),
        }
    }

    Err(wrong_gateway.map_or_else(|| JoinError::Silent(failures.join(", ")), JoinError::Other))
}

async fn ask<A: DeserializeOwned>(stream: impl AsyncRead + AsyncWrite + Unpin, request: &Request) -> io::Result<A> {
    let mut frames = Framed::new(stream, codec(ANSWER_BYTES_MAX));
    frames.send(serde_json::to_vec(request)?.as_slice()).await?;
    let answer = frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)??;
    Ok(serde_json::from_slice(&answer)?)
}

/// Reads a join request.
pub(super) async fn request(stream: &mut server::TlsStream<TcpStream>) -> io::Result<Request> {
    let mut frames = Framed::new(stream, codec(REQUEST_BYTES_MAX));
    let request = frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)??;
    Ok(serde_json::from_slice(&request)?)
}

/// Admits or refuses the joining gateway; false if its token is invalid.
pub(super) async fn answer<S: Sink>(stream: server::TlsStream<TcpStream>, request: Request, sink: &S) -> bool {
    let Some(key) = tls::key_of(stream.get_ref().1) else { return false };
    let (is_valid, text) = match request {
        Request::Join { secret, node, region } => {
            let answered = sink.knock(Newcomer { key, token: secret.id(), node, region }).await;
            let is_valid = !matches!(answered, Err(NotAdmitted::Unknown));
            (is_valid, serde_json::to_vec(&answered.map_or_else(Answer::NotAdmitted, Answer::Welcome)))
        }
        Request::Identify { identify } => {
            let identity = identity_for(identify, sink);
            (identity.is_some(), serde_json::to_vec(&identity))
        }
    };
    let text = text.expect("answers are JSON");

    let exchange = async {
        let mut frames = Framed::new(stream, codec(ANSWER_BYTES_MAX));
        frames.send(text.as_slice()).await?;
        frames.into_inner().shutdown().await
    };
    // A newcomer that misses the answer asks again, and gets the same answer.
    let _ = timeout(if is_valid { ANSWER_TIMEOUT } else { HELLO_TIMEOUT }, exchange).await;
    is_valid
}

/// The identity of this gateway's cluster, if the secret is that of a token for newcomers.
fn identity_for(secret: Secret, sink: &impl Sink) -> Option<ClusterIdentity> {
    let roster = sink.keyring()?.roster();
    roster.line(&secret.id()).filter(|line| line.holds() && matches!(line.grant, Grant::Newcomers { .. }))?;
    Some(ClusterIdentity::new(sink.cluster_name()?, &roster))
}

fn codec(bytes_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(bytes_max).new_codec()
}
