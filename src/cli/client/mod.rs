//! The HTTP client of all commands: selects a gateway, sends requests and describes failures.

pub(crate) mod credentials;
pub(crate) mod event_stream;
mod failover;
pub(crate) mod gateways;
pub mod home;
pub(crate) mod identity;
pub(crate) mod local_address;
pub(crate) mod refusal;
pub(crate) mod retry;
pub(crate) mod tokens;

use std::io;
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;

use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use crate::client::credentials::{Credentials, owner_proof};
use crate::client::failover::Unresponsive;
use crate::client::home::{Home, LocalCluster, LocalNode, SavedToken};
use crate::client::identity::Expected;
use crate::client::refusal::{RequestError, checked};
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_api::model::ApiError;
use sensorctl_api::request::{Call, Raw, Request};
use sensorctl_api::text::{cause, chain};
use sensorctl_api::{OWNER_PROOF, endpoints};
use sensorctl_config::address;
use sensorctl_gateway::tls::by_key;
use sensorctl_gateway::tls::by_key::UnknownKey;

/// Where `cluster start` puts the API of its first node.
pub(crate) const DEFAULT_API: &str = "127.0.0.1:7501";
/// The file of the gateway that `setup` makes.
const SERVICE_FILE: &str = "/etc/sensorctl/gateway.toml";
/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a gateway may take to name its cluster, before a request that has no timeout of its own.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// The gateways to ask.
#[derive(Clone, Debug)]
pub struct Target {
    /// API addresses, tried in order. `HOST:PORT/via/NAME` is the gateway `NAME`, asked through the one at that address.
    pub addrs: Vec<String>,
    /// The local cluster they belong to, if any.
    pub cluster: Option<String>,
}

/// A client of the gateways' HTTP API.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    /// The gateways to ask.
    pub target: Target,
    /// The selected gateway of a remote cluster.
    only: Option<Arc<NamedGateway>>,
    /// Credentials for a remote closed cluster. If set, requests use TLS.
    credentials: Option<Arc<Credentials>>,
    /// The cluster's name, if it is to be printed before the first change.
    announced: Option<Arc<str>>,
    expected: Option<Arc<Expected>>,
    /// Shared by the copies of this client.
    unresponsive: Arc<Unresponsive>,
}

/// Why an address has given no answer to a request.
#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    /// The request was not sent.
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    /// The request was not sent.
    #[error("belongs to another cluster, called {0}")]
    OtherCluster(String),
    /// The request may have arrived.
    #[error(transparent)]
    Unanswered(reqwest::Error),
    /// The request may have arrived, and the head of its answer is overdue.
    #[error("did not answer in time")]
    NoHead,
}

impl NoAnswer {
    fn is_timeout(&self) -> bool {
        matches!(self, Self::Http(error) | Self::Unanswered(error) if error.is_timeout())
    }

    /// Whether the gateway has accepted the request, and then closed the connection.
    fn is_dropped(&self) -> bool {
        matches!(self, Self::Unanswered(error) if !error.is_timeout())
    }
}

/// Prints which cluster this command acts on, once.
pub(crate) fn announce(cluster: &str) {
    static PRINTED: Once = Once::new();
    PRINTED.call_once(|| print_note(&format!("using the cluster {cluster}")));
}

/// A gateway whose address is looked up through the others.
struct NamedGateway {
    name: String,
    api: OnceCell<String>,
}

impl Target {
    /// Resolves `--node` and `--context` to an address, a gateway of a local cluster, or any gateway of a cluster.
    /// Gateway names in a remote cluster can be resolved only after a request to that cluster.
    ///
    /// # Errors
    /// If a name is unknown, or there are several clusters and none is current.
    pub(crate) fn find(home: &Home, node: Option<&str>, context: Option<&str>) -> Result<Self, CliError> {
        if let Some(addr) = node.filter(|node| node.contains(':')) {
            return Ok(Self { addrs: vec![address::plain(addr).map_err(CliError::usage)?], cluster: None });
        }
        let contexts = home.contexts()?;
        let name = context.map(str::to_owned).or(contexts.current.clone());
        if let Some(addrs) = name.as_ref().and_then(|name| contexts.remote.get(name)) {
            return Ok(Self { addrs: addrs.clone(), cluster: None });
        }

        // A request may be meant for a remote cluster as well as for a local one.
        let known: Vec<String> = home.clusters().into_iter().chain(contexts.remote.into_keys()).collect();
        if name.is_none() && known.len() > 1 {
            return Err(home::which_cluster(&known));
        }

        let Some(name) = home.selected_if_any(name.as_deref())? else {
            let api = local_address::of(Path::new(SERVICE_FILE)).map(local_address::dialed);
            let api = api.unwrap_or_else(|| DEFAULT_API.to_owned());
            return Ok(Self { addrs: vec![api], cluster: None });
        };
        let cluster = home.cluster(&name)?;
        let addrs = match node {
            // A remote gateway is reached through the local ones.
            Some(node) if !cluster.is_part_of_fleet() || cluster.node(node).is_ok() => {
                vec![cluster.node(node)?.api.clone()]
            }
            _ => cluster.nodes.iter().map(|node| node.api.clone()).collect(),
        };
        Ok(Self { addrs, cluster: Some(name) })
    }
}

impl LocalCluster {
    /// A client that tries these gateways of the cluster, in this order.
    pub fn client<'a>(&self, nodes: impl IntoIterator<Item = &'a LocalNode>) -> Client {
        let addrs = nodes.into_iter().map(|node| node.api.clone()).collect();
        Client::new(Target { addrs, cluster: Some(self.name.clone()) }).expecting(Some(self.identity()))
    }
}

impl Client {
    /// A client for these addresses.
    pub fn new(target: Target) -> Self {
        Self::over(by_key::client(|_| false), target)
    }

    fn over(http: reqwest::ClientBuilder, target: Target) -> Self {
        let http = http.connect_timeout(CONNECT_TIMEOUT).build();
        Self {
            http: http.expect("TLS is set up already"),
            target,
            only: None,
            credentials: None,
            announced: None,
            expected: None,
            unresponsive: Arc::default(),
        }
    }

    /// A client for `node` and `context`, with the cluster's saved token or the one in the environment.
    ///
    /// # Errors
    /// If a name is unknown, or the token is malformed.
    pub(crate) fn find(home: &Home, node: Option<&str>, context: Option<&str>) -> Result<Self, CliError> {
        let stated = Credentials::from_env()?;
        let configured = stated.as_ref().map(Credentials::addrs).filter(|addrs| !addrs.is_empty());
        let has_address = node.is_some_and(|node| node.contains(':'));
        let (target, expected) = match configured {
            // A token contains the addresses of its issuer.
            Some(addrs) if context.is_none() && !has_address => (Target { addrs, cluster: None }, None),
            _ if has_address => (Target::find(home, node, context)?, None),
            _ => (Target::find(home, node, context)?, home.identity(context)),
        };

        let credentials =
            stated.map_or_else(|| Credentials::saved(home, node, context), |credentials| Ok(Some(credentials)))?;
        let client = match credentials {
            Some(credentials) => Self::with_credentials(target, credentials),
            None => Self::new(target),
        };
        Ok(client.expecting(expected))
    }

    /// A client of a closed cluster that asks the gateway which made `token`.
    ///
    /// # Errors
    /// If the text is not a client token.
    pub fn of_token(token: &str) -> Result<Self, CliError> {
        let credentials = Credentials::new(&SavedToken { token: token.to_owned(), keys: Vec::new() })?;
        Ok(Self::with_credentials(Target { addrs: credentials.addrs(), cluster: None }, credentials))
    }

    /// A client that sends its token only to gateways with known keys.
    fn with_credentials(target: Target, credentials: Credentials) -> Self {
        let client = Self::over(credentials.http(), target);
        Self { credentials: Some(Arc::new(credentials)), ..client }
    }

    /// The token and the TLS settings, for a caller that makes its own connections to a closed cluster.
    pub fn token_and_tls(&self) -> Option<(String, TlsConnector)> {
        self.credentials.as_ref().map(|credentials| (credentials.token(), credentials.connector()))
    }

    /// Restricts the client to the named gateway, whose address is looked up at the target.
    pub(crate) fn restricted_to(self, name: Option<String>) -> Self {
        Self { only: name.map(|name| Arc::new(NamedGateway { name, api: OnceCell::new() })), ..self }
    }

    /// Makes the client print this name of its cluster before it changes anything.
    pub(crate) fn announcing(self, cluster: Option<String>) -> Self {
        Self { announced: cluster.map(Arc::from), ..self }
    }

    /// A copy of this client for a single address.
    pub fn at(&self, addr: &str) -> Self {
        let target = Target { addrs: vec![addr.to_owned()], cluster: None };
        Self { target, only: None, ..self.clone() }
    }

    /// A copy of this client for other addresses.
    pub(crate) fn with_addrs(&self, addrs: Vec<String>) -> Self {
        let target = Target { addrs, cluster: self.target.cluster.clone() };
        Self { target, only: None, ..self.clone() }
    }

    fn request(&self, addr: &str, Request { method, path, body, .. }: &Request) -> RequestBuilder {
        let request = match &self.credentials {
            Some(credentials) => {
                self.http.request(method.clone(), format!("https://{addr}{path}")).bearer_auth(credentials.token())
            }
            None => self.http.request(method.clone(), format!("http://{addr}{path}")),
        };
        if body.is_empty() { request } else { request.header(CONTENT_TYPE, "application/json").body(body.clone()) }
    }

    /// Sends a request if the expected cluster answers at `addr`. Every request passes through here.
    async fn try_at(&self, addr: &str, build: impl Fn(&str) -> RequestBuilder) -> Result<Response, NoAnswer> {
        let request = build(addr).build()?;
        Box::pin(self.check_cluster(addr, check_timeout(&request))).await?;

        if let Some(cluster) = &self.announced
            && request.method() != Method::GET
        {
            announce(cluster);
        }

        match retry::while_busy(request.method(), || self.authenticated(|| build(addr))).await {
            Ok(response) => Ok(response),
            Err(error) if error.is_connect() => Err(NoAnswer::Http(error)),
            Err(error) => Err(NoAnswer::Unanswered(error)),
        }
    }

    /// Sends a request. If the gateway's key is unknown, first fetches it from the other gateways. If the gateway
    /// refuses a local program, retries with the owner's proof.
    async fn authenticated(&self, build: impl Fn() -> RequestBuilder) -> reqwest::Result<Response> {
        match (build().send().await, &self.credentials) {
            (Err(error), Some(credentials)) if UnknownKey::is_why(&error) && credentials.learn(&self.http).await => {
                build().send().await
            }
            (Ok(refusal), None) if refusal.status() == StatusCode::UNAUTHORIZED => match owner_proof(&refusal) {
                Some(proof) => build().header(OWNER_PROOF, proof).send().await,
                None => Ok(refusal),
            },
            (answer, _) => answer,
        }
    }

    /// The addresses to try: all, or that of the selected gateway.
    async fn addrs(&self) -> Result<Vec<String>, CliError> {
        let Some(only) = &self.only else { return Ok(self.target.addrs.clone()) };
        Ok(vec![only.api.get_or_try_init(|| self.look_up(&only.name)).await?.clone()])
    }

    async fn respond(&self, request: &Request, timeout: Duration) -> Result<Response, CliError> {
        self.reach(|addr| self.request(addr, request).timeout(timeout)).await
    }

    /// Sends to the first address that answers. The methods below fail in the same way.
    ///
    /// # Errors
    /// If none answers (exit code 4), or the answer is an error.
    pub(crate) async fn send(&self, request: &Request, timeout: Duration) -> Result<Response, RequestError> {
        checked(self.respond(request, timeout).await?).await
    }

    /// Gets JSON.
    pub async fn get<A: DeserializeOwned>(&self, call: &Call<A>, timeout: Duration) -> Result<A, CliError> {
        read(self.send(&call.request, timeout).await?).await
    }

    /// Gets JSON; `None` if the gateway answers 404, as one without a history does.
    pub(crate) async fn get_if_known<A: DeserializeOwned>(
        &self,
        call: &Call<A>,
        timeout: Duration,
    ) -> Result<Option<A>, CliError> {
        let response = self.respond(&call.request, timeout).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        read(checked(response).await?).await.map(Some)
    }

    /// Gets JSON from one address.
    pub async fn get_from<A: DeserializeOwned>(
        &self,
        addr: &str,
        call: &Call<A>,
        timeout: Duration,
    ) -> Result<A, CliError> {
        let response = self.try_at(addr, |addr| self.request(addr, &call.request).timeout(timeout)).await;
        read(checked(response.map_err(|error| CliError::unreachable(unreachable(addr, &error)))?).await?).await
    }

    /// Gets bytes.
    pub(crate) async fn get_bytes(&self, call: &Call<Raw>, timeout: Duration) -> Result<Vec<u8>, CliError> {
        read_bytes(self.send(&call.request, timeout).await?).await
    }

    /// Gets bytes that are subject to retention; `None` if the gateway has deleted them.
    pub(crate) async fn get_unless_pruned(
        &self,
        call: &Call<Raw>,
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, CliError> {
        let response = self.respond(&call.request, timeout).await?;
        if response.status() == StatusCode::GONE {
            return Ok(None);
        }
        read_bytes(checked(response).await?).await.map(Some)
    }

    /// Sends a command, following redirects to the leader.
    pub async fn command<A: DeserializeOwned>(&self, call: &Call<A>, timeout: Duration) -> Result<A, CliError> {
        Ok(self.try_command(call, timeout).await?)
    }

    /// Like [`Client::command`], for callers that handle some refusals themselves.
    pub(crate) async fn try_command<A: DeserializeOwned>(
        &self,
        call: &Call<A>,
        timeout: Duration,
    ) -> Result<A, RequestError> {
        let response = match self.send(&call.request, timeout).await {
            Err(RequestError::Refused(ApiError { api: Some(leader), .. })) => {
                self.at(&leader).send(&call.request, timeout).await
            }
            other => other,
        };
        Ok(read(response?).await?)
    }

    /// The first response from any gateway, even if it is an error.
    pub async fn ask(&self, request: &Request) -> Result<Response, CliError> {
        self.reach(|addr| self.request(addr, request)).await
    }

    /// The web page URL of the first gateway that responds; `None` if it requires a token or has no page.
    pub(crate) async fn page(&self) -> Result<Option<String>, CliError> {
        let page = Request::get("/");
        let answer =
            self.reach(|addr| self.request(addr, &page).header(ACCEPT, "text/html").timeout(CONNECT_TIMEOUT)).await?;
        let is_free = self.credentials.is_none() && answer.status().is_success();
        Ok(is_free.then(|| answer.url().authority().to_owned()))
    }

    /// Opens a stream of changes.
    pub async fn stream(&self, call: &Call<Raw>) -> Result<Response, CliError> {
        Ok(checked(self.ask(&call.request).await?).await?)
    }

    /// Begins an answer that may take long to read, so that `timeout` applies only to its head, at each gateway.
    pub(crate) async fn begin(&self, request: &Request, timeout: Duration) -> Result<Response, CliError> {
        Ok(checked(self.reach_within(Some(timeout), |addr| self.request(addr, request)).await?).await?)
    }

    /// A client pinned to the first address that responds, and that response.
    pub async fn pinned(&self) -> Result<(Self, Response), CliError> {
        let livez = endpoints::LIVEZ.request;
        let answer = self.send(&livez, CONNECT_TIMEOUT).await?;
        let addr = format!("{}{}", answer.url().authority(), answer.url().path().trim_end_matches(&*livez.path));
        Ok((self.at(&addr), answer))
    }
}

/// How long the check of a gateway may take before this request.
fn check_timeout(request: &reqwest::Request) -> Duration {
    request.timeout().copied().unwrap_or(IDENTIFY_TIMEOUT)
}

/// The address to connect to, without the `/via/NAME` of a request that is passed on.
fn gateway_of(addr: &str) -> &str {
    addr.split_once('/').map_or(addr, |(proxy, _)| proxy)
}

fn unreachable(addr: &str, error: &NoAnswer) -> String {
    let (NoAnswer::Http(error) | NoAnswer::Unanswered(error)) = error else { return format!("{addr} {error}") };
    if error.is_timeout() {
        return format!("{addr} did not answer in time");
    }
    if UnknownKey::is_why(error) {
        return format!("{addr}: {UnknownKey}");
    }
    if cause::<io::Error>(error).is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        return format!("nobody listens on {addr}");
    }

    // The innermost cause does not repeat the address.
    let mut cause: &dyn std::error::Error = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    format!("cannot query {addr}: {cause}")
}

async fn read_bytes(response: Response) -> Result<Vec<u8>, CliError> {
    response.bytes().await.map(Vec::from).map_err(|error| CliError::unreachable(chain(&error)))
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
        .map_err(|error| CliError::because("this version of sensorctl cannot parse the response", &error))
}

#[cfg(test)]
impl Client {
    /// A client of a mock gateway that serves these routes.
    pub(crate) async fn of_mock(routes: axum::Router) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target { addrs: vec![listener.local_addr().unwrap().to_string()], cluster: None };
        tokio::spawn(axum::serve(listener, routes).into_future());
        Self::new(target)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use sensorctl_runtime::task;

    /// Requests possibly pruned bytes from a mock gateway that responds with `answer`.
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
        let got = client.get_unless_pruned(&endpoints::CHECKPOINT_BODY.at(7), Duration::from_secs(10)).await;
        server.await.unwrap();
        got
    }

    #[tokio::test]
    async fn pruned_content_is_not_an_error() {
        assert_eq!(ask("HTTP/1.1 410 Gone\r\ncontent-length: 0\r\n\r\n").await.unwrap(), None);
        assert_eq!(ask("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap(), Some(b"ok".to_vec()));
        let failed = ask("HTTP/1.1 500 Internal Server Error\r\ncontent-length: 5\r\n\r\nwrong").await.unwrap_err();
        assert!(failed.message.contains("wrong"), "{}", failed.message);
    }
}
