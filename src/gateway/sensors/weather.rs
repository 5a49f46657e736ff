//! Weather stations that upload to a "customized" server, in a protocol that a profile knows. Any path is taken.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{ORIGIN, REFERER};
use axum::http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::time::timeout;

use crate::sensors::feed::Feed;
use crate::sensors::listener::{self, Admission, Connection, Peer, PendingAdmission, Stream};
use sensorctl_config::sources::WeatherSource;
use sensorctl_formats::profile::Profiles;
use sensorctl_formats::weather;

/// Longest head of an upload, and longest body, in bytes.
const UPLOAD_BYTES_MAX: usize = 16 << 10;
/// How long an upload may take.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(config: WeatherSource, feed: Arc<Feed>, admission: PendingAdmission) {
    let prefix = if config.prefix.is_empty() { config.name } else { config.prefix };
    let stations = Arc::new(Stations { prefix, feed: feed.clone(), profiles: config.profiles.loaded });
    listener::run(&config.listen, config.anyone, admission, &feed, move |connection| {
        serve(stations.clone(), connection)
    })
    .await;
}

struct Stations {
    prefix: String,
    feed: Arc<Feed>,
    profiles: Profiles,
}

/// Answers one upload.
async fn serve(stations: Arc<Stations>, connection: Connection) {
    let Connection { stream, peer, admission } = connection;
    let client = format!("the client at {}", peer.addr.ip());
    let service = service_fn(|request| async {
        let taken =
            stations.feed.decode_async(stations.take(request, peer, &*admission)).await.unwrap_or_else(|error| {
                stations.feed.complain(error.to_string());
                Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
            });
        let (status, text) = match taken {
            Ok(()) => (StatusCode::OK, "success".to_owned()),
            Err((status, why)) => {
                stations.feed.skip(&client, &why);
                (status, why)
            }
        };
        let mut answer = Response::new(Body::from(text + "\n"));
        *answer.status_mut() = status;
        Ok::<_, !>(answer)
    });

    let Ok(Ok(stream)) = timeout(TIMEOUT, with_valid_path(stream)).await else {
        return stations.feed.skip(&client, "it has sent no request");
    };

    let mut http = http1::Builder::new();
    // Stations close their side as soon as they have sent.
    http.keep_alive(false).half_close(true).max_buf_size(UPLOAD_BYTES_MAX);
    match timeout(TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await {
        Ok(Err(error)) if error.is_parse() => stations.feed.skip(&client, &format!("its request is not HTTP: {error}")),
        Ok(_) => {}
        Err(_) => stations.feed.skip(&client, &format!("its upload has not ended in {} s", TIMEOUT.as_secs())),
    }
}

impl Stations {
    async fn take(
        &self,
        request: Request<Incoming>,
        peer: Peer,
        admission: &dyn Admission,
    ) -> Result<(), (StatusCode, String)> {
        let (mut head, body) = request.into_parts();
        // A web page could make a browser send such an upload from inside the network.
        if [ORIGIN.as_str(), REFERER.as_str(), "sec-fetch-site"].iter().any(|name| head.headers.contains_key(*name)) {
            return Err((
                StatusCode::FORBIDDEN,
                "this port takes uploads of weather stations, not of browsers".to_owned(),
            ));
        }

        let too_long = format!("the upload broke off, or has more than {UPLOAD_BYTES_MAX} bytes");
        let body =
            to_bytes(Body::new(body), UPLOAD_BYTES_MAX).await.map_err(|_| (StatusCode::BAD_REQUEST, too_long))?;
        // Stations append their fields to the path that they were given, even if that does not end in `?`.
        let path = head.uri.path();
        let appended = ["PASSKEY=", "ID=", "wsid=", "id="].iter().find_map(|first| path.get(path.find(first)?..));
        let in_address = head.uri.query().or(appended).unwrap_or_default();
        let body = self.feed.text(&body);
        let fields = weather::fields(&format!("{in_address}&{}", body.trim()));

        if let Some((_, password)) = fields.iter().find(|(key, _)| key == "PASSWORD" || key == "wspw") {
            listener::add_password(&mut head.headers, password.as_bytes());
        }
        admission.check(peer, &head.headers).await.map_err(|why| (StatusCode::UNAUTHORIZED, why))?;

        let now = self.feed.now();
        let decoded = weather::read(&self.profiles, &self.prefix, &fields, body.has_stray_bytes, now)
            .map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
        self.feed.send_message(decoded, now).await;

        if self.feed.confirm().await {
            Ok(())
        } else {
            Err((StatusCode::SERVICE_UNAVAILABLE, "the gateway stops".to_owned()))
        }
    }
}

/// Stations send the path as it was typed: without its first slash, with spaces, or not at all.
async fn with_valid_path(stream: Box<dyn Stream>) -> std::io::Result<impl Stream> {
    let (input, output) = tokio::io::split(stream);
    let mut input = BufReader::new(input);
    let mut line = Vec::new();
    (&mut input).take(UPLOAD_BYTES_MAX as u64).read_until(b'\n', &mut line).await?;
    if let [method, path @ .., version] = &String::from_utf8_lossy(&line).split_whitespace().collect::<Vec<_>>()[..] {
        line = format!("{method} /{} {version}\r\n", path.join("%20").trim_start_matches('/')).into_bytes();
    }
    Ok(tokio::io::join(std::io::Cursor::new(line).chain(input), output))
}
