//! Weather stations that upload to a "customized" server, in Ecowitt's protocol or in Weather Underground's. Any path is taken.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{ORIGIN, REFERER};
use axum::http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use reqwest::Url;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::config::sources::WeatherSource;
use crate::formats::weather;
use crate::sensors::channels::{Channels, Sender, StateFile};
use crate::sensors::feed::Feed;
use crate::sensors::file::positions::Positions;
use crate::sensors::listener::{self, Admission, Connection, Peer, PendingAdmission};

/// Longest head of an upload, and longest body, in bytes.
const UPLOAD_BYTES_MAX: usize = 16 << 10;
/// How long an upload may take.
const TIMEOUT: Duration = Duration::from_secs(30);

pub async fn run(config: WeatherSource, feed: Arc<Feed>, positions: &Positions, admission: PendingAdmission) {
    let channels = Mutex::new(Channels::open(StateFile::of(positions, &config.name, "channels"), feed.now()));
    let prefix = if config.prefix.is_empty() { config.name } else { config.prefix };
    let stations = Arc::new(Stations { prefix, feed: feed.clone(), channels });
    listener::run(&config.listen, admission, &feed, move |connection| serve(stations.clone(), connection)).await;
}

struct Stations {
    prefix: String,
    feed: Arc<Feed>,
    channels: Mutex<Channels>,
}

/// Answers one upload.
async fn serve(stations: Arc<Stations>, connection: Connection) {
    let Connection { stream, peer, admission } = connection;
    let client = format!("the client at {}", peer.addr.ip());
    let service = service_fn(|request| async {
        let (status, text) = match stations.take(request, peer, &*admission).await {
            Ok(()) => (StatusCode::OK, "success".to_owned()),
            Err((status, why)) => {
                stations.feed.skip(&client, &why);
                (status, why)
            }
        };
        let mut answer = Response::new(Body::from(text + "\n"));
        *answer.status_mut() = status;
        Ok::<_, Infallible>(answer)
    });
    let mut http = http1::Builder::new();
    // Stations close their side as soon as they have sent.
    http.keep_alive(false).half_close(true).max_buf_size(UPLOAD_BYTES_MAX);
    match timeout(TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await {
        Ok(Err(error)) if error.is_parse() => stations.feed.skip(&client, &format!("its request is no HTTP: {error}")),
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
        // A web page can make a browser send the same, from inside the network.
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
        let appended = ["PASSKEY=", "ID="].iter().find_map(|first| path.get(path.find(first)?..));
        let in_address = head.uri.query().or(appended).unwrap_or_default();
        let fields = fields(&format!("{in_address}&{}", String::from_utf8_lossy(&body).trim()));
        if let Some((_, password)) = fields.iter().find(|(key, _)| key == "PASSWORD") {
            listener::add_password(&mut head.headers, password.as_bytes());
        }
        admission.check(peer, &head.headers).await.map_err(|why| (StatusCode::UNAUTHORIZED, why))?;
        let mut channels = self.channels.lock().await;
        let now = self.feed.now();
        let decoded = weather::read(&self.prefix, &fields, now).map_err(|why| (StatusCode::BAD_REQUEST, why))?;
        channels.send(decoded, Sender::default(), now, &self.feed).await;
        let stops = || (StatusCode::SERVICE_UNAVAILABLE, "the gateway stops".to_owned());
        self.feed.confirm().await.then_some(()).ok_or_else(stops)
    }
}

/// The fields of a form.
fn fields(form: &str) -> Vec<(String, String)> {
    let mut url = Url::parse("http://form/").expect("it is an address");
    url.set_query(Some(form));
    url.query_pairs().into_owned().collect()
}
