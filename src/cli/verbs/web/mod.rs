//! `sensorctl web`: the page for browsers.
//!
//! A browser has neither a closed cluster's token nor its gateways' keys. Where these are needed, this command serves
//! the page on loopback and proxies its requests through the normal client.

mod qr_code;

use std::io::{self, IsTerminal as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use axum::{Json, Router};
use clap::Args;
use tokio::net::TcpListener;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::print::time;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{ApiError, ApiErrorBody};
use sensorctl_api::{endpoints, request};
use sensorctl_gateway::http::auth::origin::OriginCheck;
use sensorctl_gateway::http::page;
use sensorctl_gateway::machine::socket_owner::SocketOwner;

/// How long a gateway may take to make a link.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct WebArgs {
    /// Local port for the page, if the gateway's own cannot be used [default: any free port]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Print a link that shows the page on a phone or another computer. It is single use, and expires after five minutes
    #[arg(long, conflicts_with = "port")]
    share: bool,
    /// Let the browser that opens the link acknowledge alarms too
    #[arg(long, visible_alias = "ack", requires = "share")]
    acknowledge: bool,
}

/// State of the local web server.
#[derive(Clone)]
struct Web {
    client: Client,
    origin_check: Arc<OriginCheck>,
    /// The gateway that has answered last.
    found: Arc<Mutex<Option<String>>>,
}

/// The other end of a connection to the local web server.
#[derive(Clone, Copy)]
struct Visitor {
    addr: SocketAddr,
    user: SocketOwner,
}

impl Connected<IncomingStream<'_, TcpListener>> for Visitor {
    fn connect_info(stream: IncomingStream<'_, TcpListener>) -> Self {
        let addr = *stream.remote_addr();
        Self { addr, user: stream.io().local_addr().map(|own| SocketOwner::of(addr, own)).unwrap_or_default() }
    }
}

pub(crate) async fn run(cx: &Context, args: WebArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    if args.share {
        return share(&client, args.acknowledge).await;
    }
    if let Some(addr) = client.page().await? {
        println!("http://{addr}/");
        return Ok(());
    }
    if !SocketOwner::can_be_known() {
        return Err(CliError::failed("the proxy of `web` needs Linux with sock_diag, to keep other users out")
            .hint("open the gateway's own page; `sensorctl web --share` prints a link"));
    }

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await.map_err(|error| {
        CliError::failed(format!("port {} cannot be used: {error}", args.port))
            .hint("leave --port out to get one that is free")
    })?;
    println!("http://{}/", listener.local_addr()?);
    print_note("the page is served until you press Ctrl-C, for your own programs on this machine");

    let web = Web { client, origin_check: Arc::new(OriginCheck::new(Vec::new(), Vec::new())), found: Arc::default() };
    let service = Router::new().fallback(answer).with_state(web);
    Ok(axum::serve(listener, service.into_make_service_with_connect_info::<Visitor>()).await?)
}

/// Prints a link for a browser on another machine.
async fn share(client: &Client, acknowledge: bool) -> Result<(), CliError> {
    let issued = client.command(&endpoints::INVITE.with("acknowledge", acknowledge), TIMEOUT).await?;
    let api = issued.api.ok_or_else(|| {
        CliError::failed("this gateway has no API address that other machines can reach")
            .hint("set `api` in [node] of its configuration")
    })?;
    if api.parse().is_ok_and(|api: SocketAddr| api.ip().is_loopback()) {
        print_note(&format!(
            "only this machine reaches {api}: for others set `api` in [node] of the gateway's configuration"
        ));
    }

    let Some(until) = issued.until_ms else {
        println!("http://{api}{}", issued.path);
        return Ok(());
    };
    let link = format!("https://{api}{}", issued.path);
    if io::stderr().is_terminal() {
        qr_code::show(&link);
    }
    println!("{link}");

    print_note(&format!(
        "it works once, until {}. The browser warns of the gateway's own certificate",
        time::minute_at(until)
    ));
    let may = if acknowledge { "read and acknowledge alarms" } else { "read" };
    print_note(&format!(
        "it may then {may} for 30 days; `sensorctl token ls` lists such browsers, and `token rm` removes one"
    ));
    Ok(())
}

/// Room for the one rule with which the page tries a limit.
const TRIAL_BYTES_MAX: usize = 4096;

async fn answer(State(web): State<Web>, ConnectInfo(visitor): ConnectInfo<Visitor>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    if let Some(refusal) = web.origin_check.refusal(&head, visitor.addr.ip()) {
        return refusal;
    }
    if !visitor.user.is_root_or_own() {
        let why = "this page is for the user who runs `sensorctl web`";
        return refuse(
            StatusCode::FORBIDDEN,
            ErrorKind::Forbidden,
            why,
            Some("run it yourself, with a token of your own".to_owned()),
        );
    }

    if let Some(file) = page::file(&head.method, head.uri.path(), &head.headers) {
        return file;
    }

    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let request = if head.method == Method::GET {
        request::Request::get(path)
    } else if path == endpoints::TRY_ALARMS.request.path
        && let Ok(body) = axum::body::to_bytes(body, TRIAL_BYTES_MAX).await
    {
        request::Request { body, ..endpoints::TRY_ALARMS.request }
    } else {
        return refuse(StatusCode::METHOD_NOT_ALLOWED, ErrorKind::BadRequest, "`sensorctl web` only reads", None);
    };

    match web.ask(request).await {
        Ok(answer) => forward(answer),
        Err(error) => refuse(StatusCode::BAD_GATEWAY, ErrorKind::Unreachable, &error.message, error.hint),
    }
}

impl Web {
    /// Queries the gateway that responded last, and falls back to the others.
    async fn ask(&self, request: request::Request) -> Result<reqwest::Response, CliError> {
        let known = self.found.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(addr) = known
            && let Ok(answer) = self.client.at(&addr).ask(&request).await
        {
            return Ok(answer);
        }
        let answer = self.client.ask(&request).await?;
        *self.found.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer.url().authority().to_owned());
        Ok(answer)
    }
}

/// Streams the gateway's response, since some never end.
fn forward(answer: reqwest::Response) -> Response {
    let status = answer.status();
    let kind = answer.headers().get(CONTENT_TYPE).cloned();
    let mut passed = (status, Body::from_stream(answer.bytes_stream())).into_response();
    passed.headers_mut().extend(kind.map(|kind| (CONTENT_TYPE, kind)));
    passed
}

fn refuse(status: StatusCode, kind: ErrorKind, message: &str, hint: Option<String>) -> Response {
    let error = ApiError { kind, message: message.to_owned(), hint, api: None, cause: None };
    (status, Json(ApiErrorBody { error })).into_response()
}
