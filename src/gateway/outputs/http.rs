//! One HTTP exchange with a database, and the classification that its status code alone allows (RFC 9110).

use std::time::Duration;

use reqwest::{RequestBuilder, StatusCode};

use crate::connect::web::retry_after;
use crate::outputs::output::{Down, Outcome, Refusal};
use crate::tls::ca_file::explain;
use sensorctl_config::credentials::SecretError;

/// Maximum bytes read from a write's response, and maximum characters shown.
pub(super) const ANSWER_BYTES_MAX: usize = 16 << 10;
const EXCERPT_MAX: usize = 300;

/// An answer.
pub(super) struct Reply {
    pub status: StatusCode,
    pub body: String,
    retry_after: Option<Duration>,
}

/// Sends a request, and reads about `bytes_max` of its answer.
pub(super) async fn exchange(request: Result<RequestBuilder, SecretError>, bytes_max: usize) -> Result<Reply, Down> {
    let failed = |error: reqwest::Error| Down { timed_out: error.is_timeout(), ..explain(&error.without_url()).into() };
    let request = request.map_err(|error| Down::from(error.to_string()))?;
    let mut response = request.send().await.map_err(failed)?;

    let mut body = Vec::new();
    while body.len() < bytes_max
        && let Some(part) = response.chunk().await.map_err(failed)?
    {
        body.extend(part);
    }

    let body = String::from_utf8_lossy(&body).trim().to_owned();
    Ok(Reply { status: response.status(), body, retry_after: retry_after(response.headers()) })
}

impl Reply {
    #[cfg(test)]
    pub(super) fn example(status: u16, body: &str) -> Self {
        Self { status: StatusCode::from_u16(status).unwrap(), body: body.to_owned(), retry_after: None }
    }

    /// Whether the target rejected the data itself, with one of these phrases in the body.
    pub(super) fn objects(&self, phrases: &[&str]) -> bool {
        matches!(self.status.as_u16(), 400 | 409 | 422 | 500) && phrases.iter().any(|it| self.body.contains(it))
    }

    /// The answer in one line.
    pub(super) fn summary(&self) -> String {
        let body = self.body.split_whitespace().collect::<Vec<_>>().join(" ");
        let summary = format!("it answers {}: {}", self.status, body.chars().take(EXCERPT_MAX).collect::<String>());
        summary.trim_end_matches([':', ' ']).to_owned()
    }

    /// Classifies an answer to which the specification of `service` gives no meaning of its own.
    pub(crate) fn classify_by_status(&self, service: &str) -> Outcome {
        let status = self.status;
        let later =
            |timed_out| Outcome::RetryLater(Down { why: self.summary(), retry_after: self.retry_after, timed_out });
        match status.as_u16() {
            ..400 => Outcome::WrongService(format!(
                "it answers {status}, but not as {service} does; check the url, and whether a login page is in the way"
            )),
            408 | 504 => later(true),
            _ if self.retry_after.is_some() => later(false),
            413 => Outcome::Refused(Refusal::TooLarge, self.summary()),
            400 | 409 | 415 | 422 => Outcome::Refused(Refusal::Invalid, self.summary()),
            500 => Outcome::Refused(Refusal::ServerError, self.summary()),
            // The operator may correct the password or path, so keep the data and retry.
            _ => later(false),
        }
    }
}
