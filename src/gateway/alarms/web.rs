//! Requests to webhooks and chat services.
//!
//! Invariant: a refusal contains no secret, since every gateway shows it.

use std::time::Duration;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Method, Response, StatusCode, Url};
use serde_json::Value;
use tokio::sync::Mutex;

use crate::alarms::incidents::LabelledAlerts;
use crate::alarms::message::{Message, one_line};
use crate::alarms::{Refusal, services};
use crate::connect::http;
use crate::connect::web::retry_after;
use crate::tls::ca_file::explain;
use sensorctl_config::SendConfig;
use sensorctl_config::credentials::{SecretError, SecretFormat};
use sensorctl_config::receivers::{Service, is_web_address};
use sensorctl_formats::{body_template, text};

const TELEGRAM: &str = "https://api.telegram.org";
const PAGERDUTY: &str = "https://events.pagerduty.com";
/// Bytes of a response that are read, and characters that are quoted.
const READ_MAX: usize = 64 * 1024;
const EXCERPT_MAX: usize = 200;
/// The delay after a rate limit response that specifies none.
const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(10);
/// Shorter parts of a URL are not treated as secrets.
const SECRET_BYTES_MIN: usize = 6;
/// How the connectors of Teams begin an error, which they send with the status 200.
const TEAMS_ERRORS: [&str; 2] = ["Webhook message delivery failed", "Microsoft Teams endpoint returned HTTP error"];

/// Makes the requests to one receiver.
#[derive(Default)]
pub(super) struct WebClient {
    /// The HTTP client, and whether it uses TLS. Built lazily, since few gateways ever send a request.
    client: Mutex<Option<(bool, Client)>>,
    alerts: LabelledAlerts,
}

impl WebClient {
    /// Posts messages.
    pub(super) async fn post(&self, send: &SendConfig, messages: &[&Message]) -> Result<(), Refusal> {
        self.request(send, Some(messages)).await
    }

    /// Sends a heartbeat.
    pub(super) async fn get(&self, send: &SendConfig) -> Result<(), Refusal> {
        self.request(send, None).await
    }

    async fn request(&self, send: &SendConfig, messages: Option<&[&Message]>) -> Result<(), Refusal> {
        let token = send.credentials().token().map_err(RequestError::Secret)?;
        let url = address(send, token.as_deref())?;
        let mut secrets: Vec<String> =
            url.as_str().split(['/', '?', '&', '=', '@', ':']).skip(4).map(str::to_owned).collect();

        let method = if messages.is_some() { Method::POST } else { Method::GET };
        let mut request = self.client(send, &url).await?.request(method, url);
        if let Some(body) = messages.map(|messages| services::body(send, messages, token.as_deref(), &self.alerts)) {
            request = request.body(body.text);
            for (name, value) in body.headers {
                request = request.header(name, value);
            }
        }

        if !send.user.is_empty() {
            let password = send.credentials().password().map_err(RequestError::Secret)?;
            request = request.basic_auth(&send.user, Some(&password));
            secrets.push(password);
        }
        let is_token_elsewhere =
            matches!(send.kind, Some(Service::Telegram | Service::PagerDuty)) || body_template::has_token(&send.body);
        if !is_token_elsewhere && let Some(token) = token.as_ref() {
            request = request.bearer_auth(token);
        }
        let headers = headers(send)?;
        secrets.extend(headers.values().filter_map(|value| value.to_str().ok()).map(str::to_owned).chain(token));

        let answer = request.headers(headers).send().await.map_err(|error| explain(&error.without_url()))?;
        let status = answer.status();
        // A plain webhook may answer anything.
        if status.is_success() && send.kind.is_none() {
            return Ok(());
        }

        let in_header = retry_after(answer.headers());
        let body = beginning_of(answer).await;
        if status.is_success() && !shows_failure(&body) {
            Ok(())
        } else {
            Err(refusal(status, in_header, &body, secrets))
        }
    }

    async fn client(&self, send: &SendConfig, url: &Url) -> Result<Client, RequestError> {
        let mut current = self.client.lock().await;
        let is_secure = url.scheme() == "https";
        if let Some((_, client)) = current.as_ref().filter(|(was_secure, _)| *was_secure == is_secure) {
            return Ok(client.clone());
        }
        let client = http::client_through(&send.proxy, url.as_str(), &send.ca_file, send.attempt_timeout())?;
        Ok(current.insert((is_secure, client)).1.clone())
    }
}

/// Why a request cannot be built from the settings.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("{file} holds no address; write https://HOST/PATH into it")]
    InvalidUrl { file: String },
    #[error("the value of the header {name} is not one line of text")]
    InvalidHeader { name: String },
    #[error(transparent)]
    Client(#[from] http::ClientError),
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Self {
        error.to_string().into()
    }
}

fn address(send: &SendConfig, token: Option<&str>) -> Result<Url, RequestError> {
    let given = if send.webhook_file.is_empty() {
        send.webhook.clone()
    } else {
        SecretFormat::NonEmpty.read(&send.webhook_file)?
    };
    let text = match send.kind {
        Some(Service::Telegram) => {
            let server = if given.is_empty() { TELEGRAM } else { given.trim_end_matches('/') };
            format!("{server}/bot{}/sendMessage", token.unwrap_or_default())
        }
        Some(Service::PagerDuty) if given.is_empty() => PAGERDUTY.to_owned(),
        _ => given,
    };

    let url = if is_web_address(&text) { text.parse::<Url>().ok() } else { None };
    let mut url = url.ok_or_else(|| RequestError::InvalidUrl { file: send.webhook_file.clone() })?;

    match send.kind {
        Some(Service::PagerDuty) if url.path() == "/" => url.set_path("/v2/enqueue"),
        Some(Service::Alertmanager) if !url.path().ends_with("/alerts") => {
            url.set_path(&format!("{}/api/v2/alerts", url.path().trim_end_matches('/')));
        }
        Some(Service::Discord) => {
            // Without a version, Discord states its waits in milliseconds.
            url.set_path(&url.path().replacen("/api/webhooks/", "/api/v10/webhooks/", 1));
            // Otherwise Discord responds before it has stored the message, and reports no errors.
            url.query_pairs_mut().append_pair("wait", "true");
        }
        _ => {}
    }
    Ok(url)
}

/// The headers of the settings. They replace those that a service gets by default.
fn headers(send: &SendConfig) -> Result<HeaderMap, RequestError> {
    let given = send.headers.iter().map(|(name, value)| (name, Ok(value.clone())));
    let of_files = send.header_files.iter().map(|(name, file)| (name, SecretFormat::NonEmpty.read(file)));
    given
        .chain(of_files)
        .map(|(name, value)| {
            let both = name.parse::<HeaderName>().ok().zip(value?.parse::<HeaderValue>().ok());
            both.ok_or_else(|| RequestError::InvalidHeader { name: name.to_owned() })
        })
        .collect()
}

async fn beginning_of(mut answer: Response) -> Vec<u8> {
    let mut body = Vec::new();
    while let (true, Ok(Some(part))) = (body.len() < READ_MAX, answer.chunk().await) {
        body.extend(part);
    }
    body
}

/// Whether the body of an answer is a page, as of a sign-in portal, or says that the request has failed. The content type
/// does not tell: Slack labels its `ok` as `text/html`.
fn shows_failure(body: &[u8]) -> bool {
    let decoded = text::decode(body);
    let text = decoded.trim_start();
    text.starts_with('<')
        || TEAMS_ERRORS.iter().any(|error| text.starts_with(error))
        || serde_json::from_str::<Value>(text).is_ok_and(|json| json["ok"] == false)
}

/// `in_header` is the wait that the answer's headers ask for.
fn refusal(status: StatusCode, in_header: Option<Duration>, body: &[u8], mut secrets: Vec<String>) -> Refusal {
    // Discord and Telegram name the wait in the body, in seconds.
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let seconds = json["retry_after"].as_f64().or(json["parameters"]["retry_after"].as_f64());
    let in_body = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let by_default = (status == StatusCode::TOO_MANY_REQUESTS).then_some(RETRY_AFTER_DEFAULT);

    secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let content =
        secrets.iter().fold(String::from_utf8_lossy(body).into_owned(), |content, secret| content.replace(secret, "…"));
    let content: String = one_line(content.trim()).chars().take(EXCERPT_MAX).collect();
    let but = if status.is_success() { ", but has not taken the message" } else { "" };
    let why = format!("the webhook answers {status}{but}{}{content}", if content.is_empty() { "" } else { ": " });

    let stated = in_header.or(in_body);
    let is_permanent = stated.is_none() && status.is_client_error() && status != StatusCode::REQUEST_TIMEOUT;
    Refusal { why, retry_after: stated.or(by_default), is_permanent }
}

#[cfg(test)]
mod tests {
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use sensorctl_runtime::task;
    use std::fs;
    use std::sync::Arc;

    /// A server with a certificate of its own, which takes every message. Returns its address and that certificate.
    async fn serve() -> (String, String) {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(pair.signing_key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(sensorctl_config::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap();
        let config = config.with_no_client_auth().with_single_cert(vec![pair.cert.der().clone()], key).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}/ring", listener.local_addr().unwrap().port());
        task::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                // Clients that do not trust the certificate abort the handshake.
                let Ok(mut stream) = TlsAcceptor::from(Arc::new(config.clone())).accept(stream).await else { continue };
                let mut body = Vec::new();
                while !body.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut body).await.unwrap();
                }
                stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
        (url, pem(pair.cert.der()))
    }

    fn pem(der: &[u8]) -> String {
        use base64::Engine as _;
        let text = base64::prelude::BASE64_STANDARD.encode(der);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    }

    #[tokio::test]
    async fn a_webhook_needs_a_certificate_signed_by_the_ca_file() {
        let (webhook, own) = serve().await;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let send = SendConfig { webhook, ca_file: path.display().to_string(), ..SendConfig::default() };
        let mut other = rcgen::CertificateParams::default();
        other.distinguished_name.push(rcgen::DnType::CommonName, "another authority");
        fs::write(&path, pem(other.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der())).unwrap();
        let client = WebClient::default();
        let refused = client.get(&send).await.unwrap_err().why;
        assert!(refused.contains("certificate in ca_file") && !refused.contains("ring"), "{refused}");
        fs::write(&path, own).unwrap();
        assert_eq!(client.get(&send).await, Ok(()), "the file is read again");
    }
}
