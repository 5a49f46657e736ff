//! The HTTP client of all verbs: finds whom to ask, asks, and says in words what came of it.

pub mod credentials;
mod gateways;
pub mod home;
pub mod refusal;
pub mod retry;
pub mod tokens;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use reqwest::header::ACCEPT;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use crate::client::credentials::{Credentials, owner_proof};
use crate::client::home::{Home, SavedToken};
use crate::client::refusal::{RequestError, checked};
use crate::error::{CliError, chain};
use sensorctl_shell::api::OWNER_PROOF;
use sensorctl_shell::api::model::ApiError;
use sensorctl_shell::config::address;
use sensorctl_shell::text::cause;
use sensorctl_shell::tls::by_key;
use sensorctl_shell::tls::by_key::UnknownKey;

/// Where `cluster start` puts the API of its first node.
pub const DEFAULT_API: &str = "127.0.0.1:7501";
/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Addresses that are named when none of them answers.
const FAILURES_LISTED: usize = 5;

/// The gateways to ask.
#[derive(Clone, Debug)]
pub struct Target {
    /// API addresses, tried in order. `HOST:PORT/via/NAME` is the gateway `NAME`, asked through the one at that address.
    pub addrs: Vec<String>,
    /// The local cluster they belong to, if any.
    pub cluster: Option<String>,
}

/// Asks nodes.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    /// The gateways to ask.
    pub target: Target,
    /// The one gateway of a cluster elsewhere that is meant.
    only: Option<Arc<NamedGateway>>,
    /// Lets it into a closed cluster from elsewhere. With it, gateways are asked over TLS.
    credentials: Option<Arc<Credentials>>,
}

/// A gateway whose address the others tell.
struct NamedGateway {
    name: String,
    api: OnceCell<String>,
}

impl Target {
    /// Whom `--node` and `--context` mean: an address, a gateway of a cluster on this machine, or any gateway of a
    /// cluster. Those of clusters elsewhere are found by their names only once one of them has been asked.
    ///
    /// # Errors
    /// If a name means nothing.
    pub fn find(home: &Home, node: Option<&str>, context: Option<&str>) -> Result<Self, CliError> {
        if let Some(addr) = node.filter(|node| node.contains(':')) {
            return Ok(Self { addrs: vec![address::plain(addr).map_err(CliError::usage)?], cluster: None });
        }
        let contexts = home.contexts()?;
        let name = context.map(str::to_owned).or(contexts.current.clone());
        if let Some(addrs) = name.as_ref().and_then(|name| contexts.remote.get(name)) {
            return Ok(Self { addrs: addrs.clone(), cluster: None });
        }
        let Ok(name) = home.meant(name.as_deref()) else {
            return Ok(Self { addrs: vec![DEFAULT_API.to_owned()], cluster: None });
        };
        let cluster = home.cluster(&name)?;
        let addrs = match node {
            // A gateway on another machine is asked through those here.
            Some(node) if !cluster.is_part_of_fleet() || cluster.node(node).is_ok() => {
                vec![cluster.node(node)?.api.clone()]
            }
            _ => cluster.nodes.iter().map(|node| node.api.clone()).collect(),
        };
        Ok(Self { addrs, cluster: Some(name) })
    }
}

impl Client {
    /// A client for these addresses.
    pub fn new(target: Target) -> Self {
        let http = by_key::client(|_| false, None).connect_timeout(CONNECT_TIMEOUT).build();
        Self { http: http.expect("TLS is set up already"), target, only: None, credentials: None }
    }

    /// The same, with the token that is kept for this cluster or stated in the environment.
    ///
    /// # Errors
    /// If a name means nothing, or the token makes no sense.
    pub fn find(home: &Home, node: Option<&str>, context: Option<&str>) -> Result<Self, CliError> {
        let stated = Credentials::stated()?;
        let configured = stated.as_ref().map(Credentials::addrs).filter(|addrs| !addrs.is_empty());
        let target = match configured {
            // A token says itself whom it is for.
            Some(addrs) if context.is_none() && !node.is_some_and(|node| node.contains(':')) => {
                Target { addrs, cluster: None }
            }
            _ => Target::find(home, node, context)?,
        };
        let credentials =
            stated.map_or_else(|| Credentials::kept(home, node, context), |credentials| Ok(Some(credentials)))?;
        Ok(match credentials {
            Some(credentials) => Self::with_credentials(target, credentials),
            None => Self::new(target),
        })
    }

    /// A client of a closed cluster that asks the gateway which made `token`.
    ///
    /// # Errors
    /// If the text is no token for clients.
    pub fn of_token(token: &str) -> Result<Self, CliError> {
        let credentials = Credentials::new(&SavedToken { token: token.to_owned(), keys: Vec::new() })?;
        Ok(Self::with_credentials(Target { addrs: credentials.addrs(), cluster: None }, credentials))
    }

    /// A client that shows a token to gateways that it knows by their keys, and to nobody else.
    fn with_credentials(target: Target, credentials: Credentials) -> Self {
        let http = credentials.http().connect_timeout(CONNECT_TIMEOUT).build().expect("TLS is set up already");
        Self { http, target, only: None, credentials: Some(Arc::new(credentials)) }
    }

    /// The token and the TLS settings, for a caller that makes its own connections to a closed cluster.
    pub fn token_and_tls(&self) -> Option<(String, TlsConnector)> {
        self.credentials.as_ref().map(|credentials| (credentials.token(), credentials.connector()))
    }

    /// The same, asking only the gateway of this name, whose address the target tells.
    pub fn asking_only(self, name: Option<String>) -> Self {
        Self { only: name.map(|name| Arc::new(NamedGateway { name, api: OnceCell::new() })), ..self }
    }

    /// The same client, asking this address alone.
    pub fn at(&self, addr: &str) -> Self {
        let target = Target { addrs: vec![addr.to_owned()], cluster: None };
        Self { target, only: None, ..self.clone() }
    }

    /// The same, asking these addresses instead.
    pub fn asking(&self, addrs: Vec<String>) -> Self {
        let target = Target { addrs, cluster: self.target.cluster.clone() };
        Self { target, only: None, ..self.clone() }
    }

    fn request(&self, addr: &str, method: Method, path: &str) -> RequestBuilder {
        match &self.credentials {
            Some(credentials) => {
                self.http.request(method, format!("https://{addr}{path}")).bearer_auth(credentials.token())
            }
            None => self.http.request(method, format!("http://{addr}{path}")),
        }
    }

    /// Sends a request. If a gateway is not known that others may know, they are asked for its key first. If it
    /// refuses a program of its own machine, the request is sent again with the owner's proof.
    async fn try_at(&self, addr: &str, build: impl Fn(&str) -> RequestBuilder) -> reqwest::Result<Response> {
        match (build(addr).send().await, &self.credentials) {
            (Err(error), Some(credentials)) if UnknownKey::is_why(&error) && credentials.learn(&self.http).await => {
                build(addr).send().await
            }
            (Ok(refusal), None) if refusal.status() == StatusCode::UNAUTHORIZED => match owner_proof(&refusal) {
                Some(proof) => build(addr).header(OWNER_PROOF, proof).send().await,
                None => Ok(refusal),
            },
            (answer, _) => answer,
        }
    }

    /// Sends to the first address that answers.
    ///
    /// # Errors
    /// If none answers (exit code 4), or the answer is an error.
    pub async fn send(&self, build: impl Fn(&str) -> RequestBuilder) -> Result<Response, CliError> {
        Ok(checked(self.reach(build).await?).await?)
    }

    /// The addresses to ask: all, or that of the one gateway that is meant.
    async fn addrs(&self) -> Result<Vec<String>, CliError> {
        let Some(only) = &self.only else { return Ok(self.target.addrs.clone()) };
        Ok(vec![only.api.get_or_try_init(|| self.look_up(&only.name)).await?.clone()])
    }

    /// The answer of the first address that gives one, whatever it says.
    async fn reach(&self, build: impl Fn(&str) -> RequestBuilder) -> Result<Response, CliError> {
        let mut failures = Vec::new();
        let mut offline = None;
        for addr in &self.addrs().await? {
            match self.try_at(addr, &build).await {
                // The gateway behind the one that was reached is offline. The next address may name another.
                Ok(response) if response.status() == StatusCode::BAD_GATEWAY => offline = Some(response),
                Ok(response) => return Ok(response),
                Err(error) => failures.push(unreachable(addr, &error)),
            }
        }
        if let Some(response) = offline {
            return Ok(response);
        }
        if failures.is_empty() {
            return Err(CliError::unreachable("no API address is known for the gateways that are meant"));
        }
        let hint = match &self.target.cluster {
            Some(name) => format!("`sensorctl cluster status --name {name}` shows its processes"),
            None => "is it running? Say --node HOST:PORT to ask another, or `sensorctl cluster start`".to_owned(),
        };
        let more = failures.len().saturating_sub(FAILURES_LISTED);
        failures.truncate(FAILURES_LISTED);
        if more > 0 {
            failures.push(format!("and {more} more that do not answer"));
        }
        Err(CliError::unreachable(failures.join("\n")).hint(hint))
    }

    /// Gets JSON; `None` from a gateway of an older version, which does not know the path.
    ///
    /// # Errors
    /// Like [`Client::get`].
    pub async fn get_if_known<T: DeserializeOwned>(&self, path: &str, time: Duration) -> Result<Option<T>, CliError> {
        let response = self.reach(|addr| self.request(addr, Method::GET, path).timeout(time)).await?;
        if response.status() == StatusCode::NOT_FOUND {
            Ok(None)
        } else {
            read(checked(response).await?).await.map(Some)
        }
    }

    /// Gets JSON.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn get<T: DeserializeOwned>(&self, path: &str, timeout: Duration) -> Result<T, CliError> {
        let response = self.send(|addr| self.request(addr, Method::GET, path).timeout(timeout)).await?;
        read(response).await
    }

    /// Gets JSON from one address.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn get_from<T: DeserializeOwned>(
        &self,
        addr: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<T, CliError> {
        let response = self.try_at(addr, |addr| self.request(addr, Method::GET, path).timeout(timeout)).await;
        read(checked(response.map_err(|error| CliError::unreachable(unreachable(addr, &error)))?).await?).await
    }

    /// Gets bytes.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn get_bytes(&self, path: &str, timeout: Duration) -> Result<Vec<u8>, CliError> {
        let response = self.send(|addr| self.request(addr, Method::GET, path).timeout(timeout)).await?;
        response.bytes().await.map(Vec::from).map_err(|error| CliError::unreachable(chain(&error)))
    }

    /// Gets bytes that the gateway throws away some day; `None` if it has.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn get_if_kept(&self, path: &str, timeout: Duration) -> Result<Option<Vec<u8>>, CliError> {
        let response = self.reach(|addr| self.request(addr, Method::GET, path).timeout(timeout)).await?;
        if response.status() == StatusCode::GONE {
            return Ok(None);
        }
        let bytes = checked(response).await?.bytes().await;
        bytes.map(|bytes| Some(bytes.into())).map_err(|error| CliError::unreachable(chain(&error)))
    }

    /// Sends a command, following the answer that somebody else leads.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn command<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&(impl Serialize + Sync)>,
        timeout: Duration,
    ) -> Result<T, CliError> {
        Ok(self.try_command(method, path, body, timeout).await?)
    }

    /// Like [`Client::command`], for callers that handle some refusals themselves.
    ///
    /// # Errors
    /// The gateway's refusal, or why there is no answer.
    pub async fn try_command<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&(impl Serialize + Sync)>,
        timeout: Duration,
    ) -> Result<T, RequestError> {
        let build = |addr: &str| {
            let request = self.request(addr, method.clone(), path).timeout(timeout);
            match body {
                Some(body) => request.json(body),
                None => request,
            }
        };
        let response = match checked(self.reach(build).await?).await {
            Err(RequestError::Refused(ApiError { api: Some(leader), .. })) => {
                checked(self.at(&leader).reach(build).await?).await
            }
            other => other,
        };
        Ok(read(response?).await?)
    }

    /// What the first gateway that answers says, also if that is an error.
    ///
    /// # Errors
    /// If none answers.
    pub async fn ask(&self, path: &str) -> Result<Response, CliError> {
        self.reach(|addr| self.request(addr, Method::GET, path)).await
    }

    /// Where browsers find the page of the first gateway that answers; nowhere if it wants a token or has no page.
    ///
    /// # Errors
    /// If none answers.
    pub async fn page(&self) -> Result<Option<String>, CliError> {
        let page =
            |addr: &str| self.request(addr, Method::GET, "/").header(ACCEPT, "text/html").timeout(CONNECT_TIMEOUT);
        let answer = self.reach(page).await?;
        let is_free = self.credentials.is_none() && answer.status().is_success();
        Ok(is_free.then(|| answer.url().authority().to_owned()))
    }

    /// Opens the stream of changes at the first address that answers.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn stream(&self, path: &str) -> Result<Response, CliError> {
        self.send(|addr| self.request(addr, Method::GET, path)).await
    }

    /// The same client, asking only the first address that answers now, and that answer.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn settled(&self) -> Result<(Self, Response), CliError> {
        let answer = self.send(|addr| self.request(addr, Method::GET, "/livez").timeout(CONNECT_TIMEOUT)).await?;
        let addr = format!("{}{}", answer.url().authority(), answer.url().path().trim_end_matches("/livez"));
        Ok((self.at(&addr), answer))
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn post(&self, path: &str, body: Vec<u8>, timeout: Duration) -> Result<Response, CliError> {
        Ok(self.try_post(path, body, timeout).await?)
    }

    /// The same for a caller that decides by the kind of a refusal.
    pub(crate) async fn try_post(
        &self,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response, RequestError> {
        let body = Bytes::from(body);
        checked(self.reach(|addr| self.request(addr, Method::POST, path).timeout(timeout).body(body.clone())).await?)
            .await
    }
}

fn unreachable(addr: &str, error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return format!("{addr} did not answer in time");
    }
    if UnknownKey::is_why(error) {
        return format!("{addr}: {UnknownKey}");
    }
    if cause::<io::Error>(error).is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        return format!("nobody listens on {addr}");
    }
    format!("{addr} cannot be asked: {}", error.without_url_text())
}

/// What went wrong, without repeating the address.
trait WithoutUrl {
    fn without_url_text(&self) -> String;
}

impl WithoutUrl for reqwest::Error {
    fn without_url_text(&self) -> String {
        let mut cause: &dyn std::error::Error = self;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        cause.to_string()
    }
}

async fn read<T: DeserializeOwned>(response: Response) -> Result<T, CliError> {
    let bytes = response.bytes().await.map_err(|error| {
        if error.is_timeout() {
            CliError::unreachable("the answer did not come in time")
        } else {
            CliError::unreachable(chain(&error))
        }
    })?;
    serde_json::from_slice(&bytes)
        .map_err(|error| CliError::because("the answer makes no sense to this version of sensorctl", &error))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use sensorctl_runtime::task;

    /// Asks a gateway that answers with `answer` for bytes that it may have thrown away.
    async fn ask(answer: &'static str) -> Result<Option<Vec<u8>>, CliError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let server = task::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
        });
        let client = Client::new(Target { addrs: vec![addr], cluster: None });
        let got = client.get_if_kept("/v1/checkpoints/7/body", Duration::from_secs(10)).await;
        server.await.unwrap();
        got
    }

    #[tokio::test]
    async fn what_a_gateway_has_thrown_away_is_no_error() {
        assert_eq!(ask("HTTP/1.1 410 Gone\r\ncontent-length: 0\r\n\r\n").await.unwrap(), None);
        assert_eq!(ask("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap(), Some(b"ok".to_vec()));
        let failed = ask("HTTP/1.1 500 Internal Server Error\r\ncontent-length: 5\r\n\r\nwrong").await.unwrap_err();
        assert!(failed.message.contains("wrong"), "{}", failed.message);
    }
}
