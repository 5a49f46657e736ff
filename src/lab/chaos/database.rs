//! A database for the cluster's outputs: accepts InfluxDB line protocol, stores the clients' values, and can be down.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use flate2::read::GzDecoder;
use tokio::net::TcpListener;

use sensorctl_cli::error::CliError;
use sensorctl_runtime::task;

/// The database. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Database {
    pub addr: String,
    /// Gateway, channel and value of each reading.
    values: Arc<Mutex<BTreeSet<(String, String, u64)>>>,
    is_down: Arc<AtomicBool>,
}

impl Database {
    /// Serves at this address until the program ends.
    pub(super) async fn serve(addr: &str) -> Result<Self, CliError> {
        let listener = TcpListener::bind(addr)
            .await
            .map_err(|error| CliError::because(format!("cannot listen on {addr}"), &error))?;
        let database = Self { addr: addr.to_owned(), ..Self::default() };
        let served = database.clone();
        let routes = Router::new().fallback(async move |body: Bytes| served.write(&decompressed(&body)));
        task::spawn(async { axum::serve(listener, routes).await });
        Ok(database)
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    pub(super) fn values(&self) -> Vec<(String, String, u64)> {
        self.values.lock().expect("the lock is not poisoned").iter().cloned().collect()
    }

    fn write(&self, lines: &str) -> StatusCode {
        if self.is_down.load(Ordering::Relaxed) {
            return StatusCode::SERVICE_UNAVAILABLE;
        }

        self.values.lock().expect("the lock is not poisoned").extend(lines.lines().filter_map(parse_reading));
        StatusCode::NO_CONTENT
    }
}

/// Gateway, channel and value of a line.
fn parse_reading(line: &str) -> Option<(String, String, u64)> {
    let field = |name| line.split([',', ' ']).find_map(|part| part.strip_prefix(name));
    Some((field("node=")?.to_owned(), field("channel=")?.to_owned(), field("value=")?.parse::<f64>().ok()? as u64))
}

/// The text of a body, with or without gzip.
fn decompressed(body: &[u8]) -> String {
    std::io::read_to_string(GzDecoder::new(body)).unwrap_or_else(|_| String::from_utf8_lossy(body).into_owned())
}
