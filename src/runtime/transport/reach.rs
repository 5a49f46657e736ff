//! Connects to a name that may have several addresses, some of them silent.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};

/// The next address is tried if the one before has not answered after this time (RFC 8305, section 5).
const NEXT_AFTER: Duration = Duration::from_millis(250);

/// Connects to the first address of `name` that answers.
///
/// # Errors
/// If no address accepts. Only if all refuse is the error [`io::ErrorKind::ConnectionRefused`].
pub(super) async fn connect(name: &str) -> io::Result<TcpStream> {
    first_of(lookup_host(name).await?.collect()).await
}

async fn first_of(addrs: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut rest = addrs.into_iter();
    let mut tries = FuturesUnordered::new();
    let mut failed: Option<io::Error> = None;
    loop {
        let more = rest.next();
        let is_last = more.is_none();
        tries.extend(more.map(TcpStream::connect));
        let wait = async { if is_last { std::future::pending().await } else { tokio::time::sleep(NEXT_AFTER).await } };
        tokio::select! {
            tried = tries.next() => match tried {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => {
                    // A refusal from one address says nothing about the other addresses.
                    if failed.as_ref().is_none_or(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
                        failed = Some(error);
                    }
                }
                None => {
                    return Err(failed.unwrap_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address")));
                }
            },
            () = wait => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// A port that never answers because its backlog is full. The caller must keep the result alive.
    async fn silent() -> (SocketAddr, TcpListener, Vec<TcpStream>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let addr = listener.local_addr().unwrap();
        let mut waiting = Vec::new();
        while let Ok(Ok(stream)) = tokio::time::timeout(Duration::from_millis(100), TcpStream::connect(addr)).await {
            waiting.push(stream);
        }
        (addr, listener, waiting)
    }

    async fn refusing() -> SocketAddr {
        TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
    }

    #[tokio::test]
    async fn a_silent_or_refusing_address_does_not_hide_the_one_that_answers() {
        let (mute, _listener, _waiting) = silent().await;
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = (good.local_addr().unwrap(), good);
        for addrs in [vec![mute, good.0], vec![refusing().await, mute, good.0], vec![good.0, mute]] {
            assert_eq!(first_of(addrs).await.unwrap().peer_addr().unwrap(), good.0);
        }
    }

    #[tokio::test]
    async fn only_if_all_addresses_refuse_is_a_name_refused() {
        let both = vec![refusing().await, refusing().await];
        assert_eq!(first_of(both).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(first_of(Vec::new()).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
