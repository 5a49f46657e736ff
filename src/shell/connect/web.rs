//! Requests to databases that speak HTTP.

use std::time::Duration;

use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url};

use crate::config::credentials::SecretError;
use crate::config::outputs::{OutputConfig, OutputKind};
use crate::connect::http::{self, ClientError};
use crate::connect::login::Login;
use crate::tls::ca_file::explain;

/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Characters of an error response that are quoted.
const EXCERPT_MAX: usize = 300;

/// A database and its credentials.
pub struct Target {
    client: Client,
    /// The address of the database.
    pub url: Url,
    config: OutputConfig,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The database accepted the data.
    Taken,
    /// A temporary failure; a retry may succeed.
    Later(String),
    /// The database will never accept this data.
    Refused(StatusCode, String),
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

    /// An unauthenticated request to the target.
    pub fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.client.request(method, url)
    }

    /// An authenticated request to the target.
    ///
    /// # Errors
    /// If a password cannot be read.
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

/// Sends a request, and classifies the response by its status alone.
pub async fn ask(request: Result<RequestBuilder, String>) -> Answer {
    let sent = async { request?.send().await.map_err(|error| explain(&error.without_url())) };
    match sent.await {
        Ok(answer) => classify(answer).await,
        Err(why) => Answer::Later(why),
    }
}

/// The requested delay: `Retry-After` in seconds or as a date (RFC 9110, section 10.2.3), at most an hour.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until = || Some(jiff::fmt::rfc2822::parse(text).ok()?.timestamp().duration_since(jiff::Timestamp::now()));
    let seconds = text.parse::<f64>().ok().or_else(|| Some(until()?.as_secs_f64()))?;
    Duration::try_from_secs_f64(seconds.clamp(0.0, 3600.0)).ok()
}

async fn classify(mut answer: Response) -> Answer {
    let status = answer.status();
    if status.is_success() {
        return Answer::Taken;
    }
    let mut content = Vec::new();
    while let (true, Ok(Some(part))) = (content.len() < EXCERPT_MAX, answer.chunk().await) {
        content.extend(part);
    }
    let content: String = String::from_utf8_lossy(&content).trim().chars().take(EXCERPT_MAX).collect();
    let why = format!("it answers {status}: {content}");
    match status {
        // The operator may correct a wrong password, so keep the data and retry.
        StatusCode::UNAUTHORIZED
        | StatusCode::FORBIDDEN
        | StatusCode::REQUEST_TIMEOUT
        | StatusCode::TOO_MANY_REQUESTS => Answer::Later(why),
        // A wrong path does not mean that the data is invalid either.
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Answer::Later(why),
        _ if status.is_client_error() => Answer::Refused(status, why),
        _ => Answer::Later(why),
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::Path;
    use tokio::net::TcpListener;

    use super::*;
    use sensorctl_runtime::task;

    /// Responds with the status that its path names, and echoes the client's credentials.
    async fn answer(Path(status): Path<u16>, headers: HeaderMap) -> (StatusCode, String) {
        let credentials = headers.get("authorization").map(|credentials| credentials.to_str().unwrap().to_owned());
        (StatusCode::from_u16(status).unwrap(), credentials.unwrap_or_default())
    }

    async fn target(output: &str) -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes = Router::new().route("/{status}", axum::routing::post(answer));
        task::spawn(async move { axum::serve(listener, routes).await });
        Target::new(toml::from_str(&format!("kind = \"influx\"\nurl = \"{url}\"\n{output}")).unwrap()).unwrap()
    }

    async fn post_to(target: &Target, path: &str) -> Answer {
        ask(target.post(target.url.join(path).unwrap())).await
    }

    #[tokio::test]
    async fn temporary_and_permanent_failures_are_distinguished() {
        let target = target("").await;
        assert_eq!(post_to(&target, "204").await, Answer::Taken);
        for status in ["401", "404", "429", "500", "503"] {
            assert!(matches!(post_to(&target, status).await, Answer::Later(why) if why.contains(status)), "{status}");
        }
        for status in ["400", "413", "422"] {
            assert!(
                matches!(post_to(&target, status).await, Answer::Refused(_, why) if why.contains(status)),
                "{status}"
            );
        }
    }

    #[test]
    fn retry_after_may_be_seconds_or_a_date() {
        let of = |text: &str| retry_after(&HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]));
        let texts = ["7", "86400", "Sun, 06 Nov 1994 08:49:37 GMT", "Fri, 31 Dec 2100 23:59:59 GMT", "soon", "NaN"];
        assert_eq!(
            texts.map(|text| of(text).map(|it| it.as_secs())),
            [Some(7), Some(3600), Some(0), Some(3600), None, None]
        );
    }

    #[tokio::test]
    async fn a_password_is_read_anew_each_time() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        let target = target(&format!("token_file = {file:?}")).await;
        assert!(matches!(post_to(&target, "400").await, Answer::Later(why) if why.contains("cannot be read")));
        for token in ["first", "second"] {
            std::fs::write(&file, format!("{token}\n")).unwrap();
            let Answer::Refused(_, message) = post_to(&target, "400").await else { panic!("it answers 400") };
            assert!(message.ends_with(&format!("Token {token}")), "{message}");
        }
    }
}
