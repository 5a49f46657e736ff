//! Fetches the page of a device or an exporter again and again, and logs in as it asks: by a bearer token, or by a password in the
//! Basic scheme (RFC 7617) or the Digest scheme (RFC 7616).
//!
//! Invariant: a device that has asked for Digest is not sent the password itself until its source restarts.

use std::time::Duration;

use http_auth::{ChallengeParser, DigestClient, PasswordParams};
use reqwest::header::{ACCEPT, AUTHORIZATION, LOCATION, WWW_AUTHENTICATE};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};

use crate::connect::http;
use sensorctl_api::text::{cause, chain};
use sensorctl_config::credentials::SecretError;
use sensorctl_config::sources::WebSettings;

/// Longest page, in bytes.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// A page and its authentication state.
pub(crate) struct Page<'a> {
    settings: WebSettings<'a>,
    /// What errors call the server.
    server_label: &'static str,
    accept: &'static str,
    timeout: Duration,
    client: Option<Client>,
    scheme: Option<Scheme>,
    has_asked_for_digest: bool,
}

/// The authentication scheme that the server requires.
enum Scheme {
    Basic,
    Digest(DigestClient),
}

/// Why a page cannot be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Client(#[from] http::ClientError),
    #[error("the url is invalid")]
    InvalidUrl,
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("{server_label} does not answer: {}{hint}", chain(.error))]
    Unreachable { server_label: &'static str, error: reqwest::Error, hint: &'static str },
    #[error("{server_label} asks for a kind of Digest login that is not supported; set it to SHA-256, MD5 or Basic")]
    UnsupportedDigest { server_label: &'static str },
    #[error(
        "{server_label} answers {status} without asking for Digest, as it did before, so the password is not sent in \
         clear; if you have set it to Basic, restart the gateway"
    )]
    DigestWithdrawn { server_label: &'static str, status: StatusCode },
    #[error("{0}")]
    Digest(String),
    #[error("{server_label} answers {status}{advice}")]
    Status { server_label: &'static str, status: StatusCode, advice: String },
    #[error("{server_label} sends more than {} MiB", PAGE_BYTES_MAX >> 20)]
    TooLarge { server_label: &'static str },
}

impl<'a> Page<'a> {
    pub(crate) fn new(
        settings: WebSettings<'a>,
        server_label: &'static str,
        accept: &'static str,
        timeout: Duration,
    ) -> Self {
        Self { settings, server_label, accept, timeout, client: None, scheme: None, has_asked_for_digest: false }
    }

    /// # Errors
    /// Why there is no page. The address is not repeated, since it may hold a key.
    pub(crate) async fn fetch(&mut self) -> Result<Vec<u8>, FetchError> {
        // Rebuild the client after a failure: the server's certificate may have a new CA by then.
        let client = match self.client.take() {
            Some(client) => client,
            None => http::device_client(self.settings.url, self.settings.credentials.ca_file, self.timeout)?,
        };

        let mut response = self.send(&client).await?;
        if is_refusal(response.status()) && !self.settings.credentials.user.is_empty() {
            self.choose_scheme(&response)?;
            response = self.send(&client).await?;
        }
        if !response.status().is_success() {
            return Err(FetchError::Status {
                server_label: self.server_label,
                status: response.status(),
                advice: self.advice(&response),
            });
        }

        let mut page = Vec::new();
        while let Some(part) = response.chunk().await.map_err(|error| self.failed(error))? {
            page.extend(part);
            if page.len() > PAGE_BYTES_MAX {
                return Err(FetchError::TooLarge { server_label: self.server_label });
            }
        }

        self.client = Some(client);
        Ok(page)
    }

    /// Takes the scheme that a refusal asks for. After an error, the next request has no login, and so gets a new challenge.
    fn choose_scheme(&mut self, refusal: &Response) -> Result<(), FetchError> {
        let server_label = self.server_label;
        let asked = scheme(refusal);
        let is_basic = matches!(asked, Some(Scheme::Basic));
        self.has_asked_for_digest |= !is_basic;

        self.scheme = None;
        if is_basic && self.has_asked_for_digest {
            return Err(FetchError::DigestWithdrawn { server_label, status: refusal.status() });
        }
        self.scheme = Some(asked.ok_or(FetchError::UnsupportedDigest { server_label })?);
        Ok(())
    }

    async fn send(&mut self, client: &Client) -> Result<Response, FetchError> {
        let mut response = self.request(client)?.send().await;
        // A server may close a kept connection just as it is used again: RFC 9112, section 9.3.1.
        if response.as_ref().is_err_and(|error| !error.is_connect() && !error.is_timeout()) {
            response = self.request(client)?.send().await;
        }
        response.map_err(|error| self.failed(error))
    }

    fn request(&mut self, client: &Client) -> Result<RequestBuilder, FetchError> {
        let WebSettings { url, credentials } = self.settings;
        let password = credentials.password()?;
        let url: Url = url.parse().map_err(|_| FetchError::InvalidUrl)?;
        let request = client.get(url.clone()).header(ACCEPT, self.accept);
        let request = match &mut self.scheme {
            None => match credentials.token()? {
                Some(token) => request.bearer_auth(token),
                None => request,
            },
            Some(Scheme::Basic) => request.basic_auth(credentials.user, Some(password)),
            Some(Scheme::Digest(digest)) => {
                let uri = url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
                let params = PasswordParams {
                    username: credentials.user,
                    password: &password,
                    uri: &uri,
                    method: "GET",
                    body: None,
                };
                request.header(AUTHORIZATION, digest.respond(&params).map_err(FetchError::Digest)?)
            }
        };
        Ok(request)
    }

    fn failed(&self, error: reqwest::Error) -> FetchError {
        let hint = match cause(&error) {
            Some(rustls::Error::InvalidCertificate(_)) => {
                "; put its certificate, or the authority that has signed it, into ca_file"
            }
            _ => "",
        };
        FetchError::Unreachable { server_label: self.server_label, error: error.without_url(), hint }
    }

    fn advice(&self, response: &Response) -> String {
        let moved =
            response.headers().get(LOCATION).and_then(|location| response.url().join(location.to_str().ok()?).ok());
        match moved {
            Some(to) if response.status().is_redirection() => {
                format!(
                    "; redirects are not followed, so write {}{} as url",
                    to.origin().ascii_serialization(),
                    to.path()
                )
            }
            _ if !is_refusal(response.status()) => String::new(),
            _ if self.settings.credentials.user.is_empty() && self.settings.credentials.token_file.is_empty() => {
                "; log in by user and password_file, or by token_file".to_owned()
            }
            _ => "; it does not accept this login".to_owned(),
        }
    }
}

fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// The scheme that a refusal asks for, which is Basic if it names none; `None` if it is an unsupported kind of Digest.
fn scheme(refusal: &Response) -> Option<Scheme> {
    let mut scheme = Some(Scheme::Basic);
    for header in refusal.headers().get_all(WWW_AUTHENTICATE) {
        let text = String::from_utf8_lossy(header.as_bytes());
        let mut challenges = ChallengeParser::new(&text).map_while(Result::ok);
        if let Some(digest) = challenges.find_map(|challenge| DigestClient::try_from(&challenge).ok()) {
            return Some(Scheme::Digest(digest));
        }
        if text.split(',').any(|part| part.trim_start().to_ascii_lowercase().starts_with("digest ")) {
            scheme = None;
        }
    }
    scheme
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::extract::Path;
    use axum::http::HeaderMap;
    use axum::response::IntoResponse as _;
    use parking_lot::Mutex;
    use tokio::net::TcpListener;

    use super::*;
    use sensorctl_config::credentials::Credentials;
    use sensorctl_runtime::task;

    #[tokio::test]
    async fn a_request_on_a_connection_that_closes_is_sent_again() {
        use tokio::io::AsyncReadExt as _;

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        task::spawn(async {
            listener.accept().await.unwrap().0.read_u8().await.unwrap();
            axum::serve(listener, Router::new().fallback(async || "1")).await
        });
        let mut page =
            Page::new(WebSettings { url: &url, ..WebSettings::default() }, "it", "*/*", Duration::from_secs(30));
        assert_eq!(page.fetch().await.unwrap(), b"1");
    }

    /// A mock device that demands the authentication scheme named in the path, and echoes the `Authorization` header.
    async fn device(Path(kind): Path<String>, headers: HeaderMap) -> axum::response::Response {
        let challenge = match (kind.as_str(), headers.get(AUTHORIZATION)) {
            ("moved", _) => return (StatusCode::FOUND, [(LOCATION, "/new?key=secret")]).into_response(),
            (_, Some(login)) => return login.to_str().unwrap().to_owned().into_response(),
            ("sha", _) => r#"Digest qop="auth", realm="r", nonce="1", algorithm=SHA-256"#,
            ("md5", _) => r#"Digest qop="auth", realm="r", nonce="1""#,
            _ => "Basic",
        };
        (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)]).into_response()
    }

    #[tokio::test]
    async fn a_device_gets_the_login_that_it_asks_for_and_a_refusal_says_what_to_do() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        task::spawn(async { axum::serve(listener, Router::new().route("/{kind}", axum::routing::get(device))).await });

        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret").display().to_string();
        std::fs::write(&file, "pw\r\n").unwrap();
        let nobody = Credentials::default();
        let (user, token) =
            (Credentials { user: "me", password_file: &file, ..nobody }, Credentials { token_file: &file, ..nobody });

        for (path, login, part) in [
            ("basic", user, "Basic bWU6cHc="),
            ("basic", token, "Bearer pw"),
            ("sha", user, "nc=00000002"),
            ("md5", user, "Digest username"),
            ("basic", nobody, "401 Unauthorized; log in by"),
            ("moved", nobody, "/new as url"),
        ] {
            let url = format!("{base}/{path}?key=secret");
            let mut page =
                Page::new(WebSettings { url: &url, credentials: login }, "it", "*/*", Duration::from_secs(30));
            let _ = page.fetch().await;
            let outcome =
                page.fetch().await.map_or_else(|error| error.to_string(), |page| String::from_utf8(page).unwrap());
            assert!(
                outcome.contains(part) && (outcome.starts_with("Digest") || !outcome.contains("secret")),
                "{path}: {outcome}"
            );
        }
    }

    const DIGEST: &str = r#"Digest qop="auth", realm="r", nonce="1""#;

    /// Polls a device until it has given these statuses and challenges. Returns the scheme of each request's login, and
    /// whether the last poll has succeeded.
    async fn logins(answers: &'static [(u16, &'static str)]) -> (Vec<String>, bool) {
        let logins = Arc::new(Mutex::new(Vec::new()));
        let received = logins.clone();
        let answer = async move |headers: HeaderMap| {
            let login = headers.get(AUTHORIZATION).map_or("none", |login| login.to_str().unwrap());
            let mut received = received.lock();
            let (status, challenge) = answers[received.len()];
            received.push(login.split(' ').next().unwrap().to_owned());
            let challenge = (!challenge.is_empty()).then_some([(WWW_AUTHENTICATE, challenge)]);
            (StatusCode::from_u16(status).unwrap(), challenge, "")
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        task::spawn(async { axum::serve(listener, Router::new().fallback(answer)).await });

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "geheim-ä").unwrap();
        let password_file = file.path().to_str().unwrap();
        let credentials = Credentials { user: "me", password_file, ..Credentials::default() };
        let mut page = Page::new(WebSettings { url: &url, credentials }, "it", "*/*", Duration::from_secs(30));
        let mut is_read = false;
        while logins.lock().len() < answers.len() {
            is_read = page.fetch().await.is_ok();
        }
        (logins.lock().clone(), is_read)
    }

    #[tokio::test]
    async fn a_device_that_has_asked_for_digest_gets_no_basic_and_is_read_again_after_a_lockout() {
        let (sent, is_read) =
            logins(&[(401, DIGEST), (200, ""), (403, ""), (401, "Basic"), (401, DIGEST), (200, "")]).await;
        assert_eq!(sent, ["none", "Digest", "Digest", "none", "none", "Digest"]);
        assert!(is_read);

        const UNSUPPORTED: &str = r#"Digest realm="r", nonce="1", algorithm=other"#;
        let (sent, is_read) = logins(&[(401, "Basic"), (200, ""), (401, UNSUPPORTED), (403, ""), (403, "")]).await;
        assert_eq!(sent, ["none", "Basic", "Basic", "none", "none"]);
        assert!(!is_read);
    }

    #[tokio::test]
    async fn a_device_with_basic_and_no_challenge_is_read_also_after_a_refusal() {
        let (sent, is_read) = logins(&[(403, ""), (200, ""), (403, ""), (403, ""), (200, "")]).await;
        assert_eq!(sent, ["none", "Basic", "Basic", "Basic", "Basic"]);
        assert!(is_read);
    }
}
