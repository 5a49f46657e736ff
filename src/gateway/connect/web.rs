//! Requests to databases that speak HTTP.

use std::time::Duration;

use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Url};

use crate::connect::http::{self, ClientError};
use crate::connect::login::Login;
use sensorctl_config::credentials::SecretError;
use sensorctl_config::outputs::{OutputConfig, OutputKind};

/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A database and its credentials.
pub(crate) struct Target {
    client: Client,
    /// The address of the database.
    pub url: Url,
    config: OutputConfig,
}

/// Why the settings of an output yield no [`Target`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error("the url is invalid")]
    InvalidUrl,
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Target {
    /// Does not connect yet.
    ///
    /// # Errors
    /// If the CA certificates cannot be loaded.
    pub(crate) fn from_config(config: OutputConfig) -> Result<Self, TargetError> {
        let url: Url = config.url.parse().map_err(|_| TargetError::InvalidUrl)?;
        let client = http::client_through(&config.proxy, url.as_str(), &config.ca_file, TIMEOUT)?;
        Ok(Self { client, url, config })
    }

    /// An authenticated request to the target.
    pub(crate) fn authenticated_post(&self, url: Url) -> Result<RequestBuilder, SecretError> {
        let request = self.client.post(url);
        Ok(match Login::from_config(&self.config)? {
            Login::Nobody => request,
            Login::User(user, password) => request.basic_auth(user, Some(password)),
            Login::Token(token) => {
                let scheme = if self.config.kind == OutputKind::Influx { "Token" } else { "Bearer" };
                request.header("authorization", format!("{scheme} {token}"))
            }
        })
    }
}

/// The requested delay: `Retry-After` in seconds or as a date (RFC 9110, section 10.2.3), at most an hour.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let seconds: f64 = match text.parse() {
        Ok(seconds) => seconds,
        Err(_) => {
            let date = jiff::fmt::rfc2822::parse(text).ok()?;
            date.timestamp().duration_since(jiff::Timestamp::now()).as_secs_f64()
        }
    };
    Duration::try_from_secs_f64(seconds.clamp(0.0, 3600.0)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_may_be_seconds_or_a_date() {
        let of = |text: &str| retry_after(&HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]));
        let texts = ["7", "86400", "Sun, 06 Nov 1994 08:49:37 GMT", "Fri, 31 Dec 2100 23:59:59 GMT", "soon", "NaN"];
        assert_eq!(
            texts.map(|text| of(text).map(|it| it.as_secs())),
            [Some(7), Some(3600), Some(0), Some(3600), None, None]
        );
    }

    #[test]
    fn a_token_is_read_for_each_request() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        let settings = format!("kind = 'influx'\nurl = 'http://127.0.0.1:1'\ntoken_file = {file:?}");
        let target = Target::from_config(toml::from_str(&settings).unwrap()).unwrap();
        assert!(target.authenticated_post(target.url.clone()).is_err());

        for token in ["first", "second"] {
            std::fs::write(&file, format!("{token}\n")).unwrap();
            let request = target.authenticated_post(target.url.clone()).unwrap().build().unwrap();
            assert_eq!(request.headers()["authorization"], format!("Token {token}"));
        }
    }
}
