//! Fetches the page of a device or an exporter again and again, and logs in as it asks: by a bearer token, or by a password in the
//! Basic scheme (RFC 7617) or the Digest scheme with SHA-256 (RFC 7616), as Shelly's devices have it.
//!
//! Invariant: a device that asks for Digest is never sent the password itself.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::HEXLOWER;
use reqwest::header::{ACCEPT, AUTHORIZATION, LOCATION, WWW_AUTHENTICATE};
use reqwest::{Client, Response, StatusCode, Url};
use ring::digest::{SHA256, digest};

use crate::config::sources::WebSettings;
use crate::connect::http;
use crate::tls::ca_file::explain;
use sensorctl_runtime::entropy;

/// Longest page, in bytes.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// A page, and what is known of the way in.
pub(crate) struct Page<'a> {
    settings: WebSettings<'a>,
    /// What errors call the server.
    who: &'static str,
    accept: &'static str,
    timeout: Duration,
    client: Option<Client>,
    scheme: Option<Scheme>,
}

/// How the server wants a password.
enum Scheme {
    Basic,
    /// The parameters of its challenge, and how often that was answered.
    Digest(BTreeMap<String, String>, u32),
}

impl<'a> Page<'a> {
    pub fn new(settings: WebSettings<'a>, who: &'static str, accept: &'static str, timeout: Duration) -> Self {
        Self { settings, who, accept, timeout, client: None, scheme: None }
    }

    /// # Errors
    /// Why there is no page. The address is not repeated, since it may hold a key.
    pub async fn fetch(&mut self) -> Result<Vec<u8>, String> {
        // Made anew after a failure: another authority may have signed the server's certificate by then.
        let new = || http::client(self.settings.url, self.settings.ca_file, self.timeout);
        let client = self.client.take().map_or_else(new, Ok)?;
        let mut answer = self.ask(&client).await?;
        if is_refusal(answer.status()) && !self.settings.user.is_empty() {
            self.scheme = Some(scheme(&answer).map_err(|why| format!("{} {why}", self.who))?);
            answer = self.ask(&client).await?;
        }
        if !answer.status().is_success() {
            return Err(format!("{} answers {}{}", self.who, answer.status(), self.advice(&answer)));
        }
        let mut page = Vec::new();
        while let Some(part) = answer.chunk().await.map_err(|error| self.failed(error))? {
            page.extend(part);
            if page.len() > PAGE_BYTES_MAX {
                return Err(format!("{} sends more than {} MiB", self.who, PAGE_BYTES_MAX >> 20));
            }
        }
        self.client = Some(client);
        Ok(page)
    }

    async fn ask(&mut self, client: &Client) -> Result<Response, String> {
        let WebSettings { url, user, password_file, token_file, .. } = self.settings;
        let url: Url = url.parse().map_err(|_| "the address is none".to_owned())?;
        let request = client.get(url.clone()).header(ACCEPT, self.accept);
        let request = match &mut self.scheme {
            None if token_file.is_empty() => request,
            None => request.bearer_auth(secret(token_file)?.trim()),
            Some(Scheme::Basic) => request.basic_auth(user, Some(secret(password_file)?)),
            Some(Scheme::Digest(challenge, count)) => {
                *count = count.wrapping_add(1);
                let uri = url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
                let (password, own) = (secret(password_file)?, format!("{:016x}", entropy::seed()));
                request.header(AUTHORIZATION, digest_answer(challenge, (user, &password), &uri, *count, &own))
            }
        };
        request.send().await.map_err(|error| self.failed(error))
    }

    fn failed(&self, error: reqwest::Error) -> String {
        format!("{} does not answer: {}", self.who, explain(&error.without_url()))
    }

    fn advice(&self, answer: &Response) -> String {
        let moved = answer.headers().get(LOCATION).and_then(|place| answer.url().join(place.to_str().ok()?).ok());
        match moved {
            Some(to) if answer.status().is_redirection() => {
                format!(
                    "; redirects are not followed, so write {}{} as url",
                    to.origin().ascii_serialization(),
                    to.path()
                )
            }
            _ if !is_refusal(answer.status()) => String::new(),
            _ if self.settings.user.is_empty() && self.settings.token_file.is_empty() => {
                "; log in by user and password_file, or by token_file".to_owned()
            }
            _ => "; it does not accept this login".to_owned(),
        }
    }
}

fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Read for each request, so that the file can be replaced.
fn secret(file: &str) -> Result<String, String> {
    let text = std::fs::read_to_string(file).map_err(|error| format!("{file} cannot be read: {error}"))?;
    Ok(text.trim_start_matches('\u{FEFF}').trim_end_matches(['\r', '\n']).to_owned())
}

/// The scheme that a refusal asks for.
fn scheme(refusal: &Response) -> Result<Scheme, &'static str> {
    let challenges = refusal.headers().get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
    let digests =
        challenges.filter_map(|text| text.split_once(' ').filter(|(name, _)| name.eq_ignore_ascii_case("digest")));
    let digests: Vec<_> = digests.map(|(_, text)| parameters(text)).collect();
    let is_known = |challenge: &&BTreeMap<String, String>| {
        challenge.get("algorithm").is_some_and(|name| name.eq_ignore_ascii_case("SHA-256"))
    };
    match digests.iter().find(is_known) {
        Some(challenge) => Ok(Scheme::Digest(challenge.clone(), 0)),
        None if digests.is_empty() => Ok(Scheme::Basic),
        None => Err(
            "asks for a Digest login without SHA-256, which is not supported; set it to Basic, or use curl --digest in an exec source",
        ),
    }
}

/// Reads `name=value, name="value"`.
fn parameters(text: &str) -> BTreeMap<String, String> {
    let mut is_quoted = false;
    let pairs = text.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim().trim_matches('"').to_owned())).collect()
}

/// The header that answers a challenge for the `count`th time. `own` is the client's nonce.
fn digest_answer(
    challenge: &BTreeMap<String, String>,
    login: (&str, &str),
    uri: &str,
    count: u32,
    own: &str,
) -> String {
    let hash = |text: String| HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref());
    let [realm, nonce] = ["realm", "nonce"].map(|name| challenge.get(name).map_or("", String::as_str));
    let (user, password) = login;
    let (secret, request) = (hash(format!("{user}:{realm}:{password}")), hash(format!("GET:{uri}")));
    let response = hash(format!("{secret}:{nonce}:{count:08x}:{own}:auth:{request}"));
    let opaque = challenge.get("opaque").map(|opaque| format!(", opaque=\"{opaque}\"")).unwrap_or_default();
    format!(
        "Digest username=\"{user}\", realm=\"{realm}\", nonce=\"{nonce}\", uri=\"{uri}\", algorithm=SHA-256, qop=auth, \
         nc={count:08x}, cnonce=\"{own}\", response=\"{response}\"{opaque}"
    )
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::Path;
    use axum::http::HeaderMap;
    use axum::response::IntoResponse as _;
    use tokio::net::TcpListener;

    use super::*;
    use sensorctl_runtime::task;

    #[test]
    fn a_challenge_is_answered_as_in_the_example_of_rfc_7616() {
        let challenge = parameters(
            r#"realm="http-auth@example.org", qop="auth, auth-int", algorithm=SHA-256,
               nonce="7ypf/xlj9XXwfDPEoM4URrv/xwf94BcCAzFZH4GiTo0v""#,
        );
        let own = "f2/wE4q74E6zIJEtWaHKaf5wv/H5QzzpXusqGemxURZJ";
        let answer = digest_answer(&challenge, ("Mufasa", "Circle of Life"), "/dir/index.html", 1, own);
        assert!(answer.contains("753927fa0e85d155564e2e272a28d1802ca10daf4496794697cf8db5856cb6c1"), "{answer}");
    }

    /// Asks for the login that its path names, and repeats the one that it gets.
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
        let nobody = WebSettings::default();
        let (user, token) =
            (WebSettings { user: "me", password_file: &file, ..nobody }, WebSettings { token_file: &file, ..nobody });
        for (path, login, part) in [
            ("basic", user, "Basic bWU6cHc="),
            ("basic", token, "Bearer pw"),
            ("sha", user, "nc=00000002"),
            ("md5", user, "without SHA-256"),
            ("basic", nobody, "401 Unauthorized; log in by"),
            ("moved", nobody, "/new as url"),
        ] {
            let url = format!("{base}/{path}?key=secret");
            let mut page = Page::new(WebSettings { url: &url, ..login }, "it", "*/*", Duration::from_secs(30));
            let _ = page.fetch().await;
            let said = page.fetch().await.map_or_else(|why| why, |page| String::from_utf8(page).unwrap());
            assert!(said.contains(part) && (path == "sha" || !said.contains("secret")), "{path}: {said}");
        }
    }
}
