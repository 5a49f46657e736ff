//! Compresses JSON and metrics for clients that accept gzip.
//!
//! Only complete responses are compressed: streams go out line by line.

use std::io::Write;

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, VARY};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use sensorctl_runtime::task;

const COMPRESSED_TYPES: [&str; 2] = ["application/json", "application/openmetrics-text"];
/// A shorter answer fits into one packet anyway.
const BYTES_MIN: u64 = 1024;
/// Longer responses are compressed on another thread.
const QUICK_BYTES_MAX: usize = 128 << 10;

/// Compresses a response if worthwhile. One with an `ETag` is left unchanged, since clients verify its bytes.
pub(super) async fn answer(request: Request, next: Next) -> Response {
    let is_wanted = request.method() == Method::GET && takes_gzip(request.headers());
    let (mut head, body) = next.run(request).await.into_parts();

    let kind = head.headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let is_text = COMPRESSED_TYPES.iter().any(|known| kind.starts_with(known.as_bytes()));
    let is_plain = !head.headers.contains_key(CONTENT_ENCODING) && !head.headers.contains_key(ETAG);
    if !is_text || !is_plain {
        return Response::from_parts(head, body);
    }
    let Some(length) = body.size_hint().exact().filter(|bytes| *bytes >= BYTES_MIN) else {
        return Response::from_parts(head, body);
    };

    // Caches need this on the uncompressed variant too.
    head.headers.append(VARY, HeaderValue::from_static("accept-encoding"));
    if !is_wanted {
        return Response::from_parts(head, body);
    }

    let bytes = to_bytes(body, length as usize).await.expect("the body is already in memory");
    let packed = match bytes.len() {
        0..=QUICK_BYTES_MAX => gzip(&bytes, Compression::fast()),
        _ => {
            let work = task::spawn_blocking(move || gzip(&bytes, Compression::fast()));
            work.await.expect("compressing does not panic")
        }
    };

    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Response::from_parts(head, Body::from(packed))
}

/// Whether a client says that it takes gzip.
pub(super) fn takes_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    accepted.flat_map(|value| value.split(',')).any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let is_gzip = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
        let is_refused = |part: &str| part.strip_prefix("q=").is_some_and(|q| q.parse::<f32>().is_ok_and(|q| q == 0.0));
        is_gzip && !parts.any(is_refused)
    })
}

/// These bytes as a gzip file.
pub(super) fn gzip(bytes: &[u8], level: Compression) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), level);
    packed.write_all(bytes).and_then(|()| packed.finish()).expect("writing to a Vec cannot fail")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use axum::Router;
    use axum::middleware::from_fn;
    use axum::response::IntoResponse;
    use axum::routing::get;
    use tokio::net::TcpListener;

    use super::*;

    use crate::tls::by_key;

    async fn long() -> impl IntoResponse {
        axum::Json("ü".repeat(2000))
    }

    async fn short() -> impl IntoResponse {
        axum::Json("ü")
    }

    async fn stream() -> impl IntoResponse {
        let parts = (0..100).map(|_| Ok::<_, std::io::Error>("{\"a\": \"line that is not so short\"}\n"));
        let body = Body::from_stream(futures_util::stream::iter(parts));
        ([(CONTENT_TYPE, "application/json")], body)
    }

    /// The encoding of an answer, and its bytes.
    async fn fetch(path: &str, accept: &str) -> (Option<String>, Vec<u8>) {
        let routes = Router::new().route("/long", get(long)).route("/short", get(short)).route("/stream", get(stream));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let server = task::spawn(async move { axum::serve(listener, routes.layer(from_fn(answer))).await });
        let request = by_key::client(|_| true)
            .build()
            .unwrap()
            .get(format!("http://{addr}{path}"))
            .header(ACCEPT_ENCODING, accept);
        let answer = request.send().await.unwrap();
        let coding = answer.headers().get(CONTENT_ENCODING).map(|value| value.to_str().unwrap().to_owned());
        let bytes = answer.bytes().await.unwrap().to_vec();
        server.abort();
        (coding, bytes)
    }

    #[tokio::test]
    async fn a_long_response_is_compressed_if_the_client_accepts_gzip() {
        let (coding, bytes) = fetch("/long", "br, gzip;q=0.8").await;
        assert_eq!(coding.as_deref(), Some("gzip"));
        let mut text = String::new();
        flate2::read::GzDecoder::new(&*bytes).read_to_string(&mut text).unwrap();
        assert_eq!(text, format!("\"{}\"", "ü".repeat(2000)));
        for (path, accept) in [("/long", "identity"), ("/long", "gzip;q=0"), ("/short", "gzip"), ("/stream", "gzip")] {
            assert_eq!(fetch(path, accept).await.0, None, "{path} {accept}");
        }
    }
}
