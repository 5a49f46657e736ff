//! The InfluxDB write API: `POST /write` of version 1, `POST /api/v2/write` of version 2, `POST /api/v3/write_lp` of
//! version 3, and the requests that clients send first.
//!
//! [`translate`] accepts InfluxDB-style credentials and returns InfluxDB-style errors. Otherwise the same rules apply
//! as to all writes.

use std::io::Read;
use std::time::Duration;

use axum::Json;
use axum::body::{Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::read::MultiGzDecoder;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::ask::written;
use crate::http::budget::Budget;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::readings::{partial_write, unconfirmed};
use crate::http::state::Api;
use crate::intake::Submitted;
use crate::intake::channel_limit::TooManyChannels;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::ApiErrorBody;
use sensorctl_core::interface::event::Ack;
use sensorctl_formats::json::BATCH_MAX;
use sensorctl_formats::line_protocol::{Lines, Precision};
use sensorctl_formats::text::decode;
use sensorctl_runtime::runner::answer;

/// The emulated InfluxDB version, which clients query.
const VERSION: &str = "1.8.10";
const VERSION_HEADER: HeaderName = HeaderName::from_static("x-influxdb-version");
const ERROR_HEADER: HeaderName = HeaderName::from_static("x-influxdb-error");
/// Longest body after unpacking, in bytes.
const UNPACKED_MAX: u64 = 32 << 20;
/// Longest answer with an error.
const ERROR_BYTES_MAX: usize = 64 << 10;
/// How long the node may take for a part of the readings.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The query parameters of a write. Clients of all versions send others, which are ignored.
#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct WriteQuery {
    /// The database, as InfluxDB 1 and 3 name it.
    db: Option<String>,
    /// The bucket, as InfluxDB 2 names it.
    bucket: Option<String>,
    /// The unit of the times, such as `ms` or `s`.
    #[serde(default)]
    precision: String,
}

pub(crate) async fn write(
    State(api): State<Api>,
    Query(query): Query<WriteQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Failure> {
    let precision = Precision::read(&query.precision).map_err(Failure::bad_request)?;
    write_lines(&api, query, precision, &headers, body).await
}

pub(crate) async fn write_v3(
    State(api): State<Api>,
    Query(query): Query<WriteQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Failure> {
    let precision = Precision::read_v3(&query.precision).map_err(Failure::bad_request)?;
    write_lines(&api, query, precision, &headers, body).await
}

async fn write_lines(
    api: &Api,
    query: WriteQuery,
    precision: Precision,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Failure> {
    let database = query.db.or(query.bucket).filter(|name| !name.is_empty());
    let database = database.ok_or_else(|| Failure::bad_request("database is required: name it by db= or bucket="))?;
    let (body, has_stray_bytes) = as_utf_8(&api.budget, unpacked(&api.budget, headers, body)?)?;
    let text = decode(&body);

    let mut lines = Lines::new(&text, &database, precision);
    lines.has_stray_bytes = has_stray_bytes;
    let mut is_any_accepted = false;
    let mut too_many: Option<TooManyChannels> = None;
    loop {
        let now = api.node.clock().now().wall;
        let mut readings = lines.next(BATCH_MAX, now);
        if readings.is_empty() {
            break;
        }

        api.intake.assign_times(&mut readings, now).await;
        let Submitted { reply, refused } = api.intake.put(readings, Ack::Default).await?;
        let reply = answer(reply, TIMEOUT).await;
        written(reply.map_err(|error| unconfirmed(error, &api.node.params().node, "the lines", Ack::Default))?)?;
        is_any_accepted = true;
        match (&mut too_many, refused) {
            (Some(first), Some(more)) => first.positions.extend(more.positions),
            (first, refused) => *first = first.take().or(refused),
        }
    }

    if let Some(refused) = too_many {
        let unparsed: String = lines.refused.iter().map(|why| format!("\n{why}")).collect();
        return Err(partial_write(&refused).adding(&unparsed));
    }
    match lines.refused_count {
        0 => Ok(StatusCode::NO_CONTENT),
        count => {
            let listed = lines.refused.join("\n");
            // This prefix tells clients that the other lines were stored, so that they do not resend everything.
            let why = if is_any_accepted { format!("partial write: {listed} dropped={count}") } else { listed };
            Err(Failure::bad_request(why))
        }
    }
}

/// A body as valid UTF-8, and whether it had stray bytes. Replacing those makes it longer, so the copy counts in the budget.
fn as_utf_8(budget: &Budget, body: Bytes) -> Result<(Bytes, bool), Failure> {
    if std::str::from_utf8(&body).is_ok() {
        return Ok((body, false));
    }
    let text = decode(&body);
    let mut copy = budget.buffer();
    copy.push(text.as_bytes())?;
    Ok((copy.into(), text.has_stray_bytes))
}

/// The text of a body, which may be packed.
fn unpacked(budget: &Budget, headers: &HeaderMap, body: Bytes) -> Result<Bytes, Failure> {
    match headers.get(CONTENT_ENCODING).map_or(&b"identity"[..], HeaderValue::as_bytes) {
        b"identity" | b"" => return Ok(body),
        b"gzip" => {}
        _ => {
            let why = "the body may only be compressed with gzip";
            return Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, ErrorKind::BadRequest, why));
        }
    }

    let mut decoder = MultiGzDecoder::new(&*body);
    let mut text = budget.buffer();
    let mut part = [0; 8192];
    loop {
        match decoder.read(&mut part) {
            Ok(0) => return Ok(text.into()),
            Ok(length) if (text.len() + length) as u64 > UNPACKED_MAX => {
                let why = format!("an unpacked body has at most {UNPACKED_MAX} bytes; send several");
                return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorKind::TooLarge, why));
            }
            Ok(length) => text.push(&part[..length])?,
            Err(error) => return Err(Failure::bad_request(format!("the body is not valid gzip: {error}"))),
        }
    }
}

/// What a client asks of its database.
#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Statements {
    /// InfluxQL statements, as clients send them to check their connection.
    #[serde(default)]
    q: String,
}

/// Answers clients that check whether their database exists. Every name is reported to exist.
pub(crate) async fn query(Query(query): Query<Statements>, body: Bytes) -> Result<Json<Value>, Failure> {
    let given = if query.q.is_empty() { form_value(&body, "q") } else { query.q };
    let statements = given.split(';').map(str::trim).filter(|statement| !statement.is_empty());
    let results = statements.enumerate().map(|(id, statement)| {
        let words: Vec<String> = statement.split_whitespace().take(2).map(str::to_uppercase).collect();
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["CREATE", "DATABASE" | "RETENTION"] => Ok(json!({"statement_id": id})),
            ["SHOW", "DATABASES"] => {
                Ok(json!({"statement_id": id, "series": [{"name": "databases", "columns": ["name"], "values": []}]}))
            }
            _ => Err(Failure::bad_request("readings are written here as to InfluxDB, and read by GET /v1/history")),
        }
    });
    match results.collect::<Result<Vec<_>, _>>()? {
        none if none.is_empty() => Err(Failure::bad_request("missing required parameter \"q\"")),
        results => Ok(Json(json!({"results": results}))),
    }
}

/// One value of a form.
fn form_value(form: &[u8], name: &str) -> String {
    let form_url = format!("http://form/?{}", String::from_utf8_lossy(form));
    let pairs = reqwest::Url::parse(&form_url).ok();
    let found = pairs.as_ref().and_then(|url| url.query_pairs().find(|(key, _)| key == name));
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}

pub(crate) async fn ping() -> Response {
    (StatusCode::NO_CONTENT, [(VERSION_HEADER, VERSION)]).into_response()
}

pub(crate) async fn health() -> Json<Value> {
    let message = "ready to be written to";
    Json(json!({"name": "sensorctl", "message": message, "status": "pass", "checks": [], "version": VERSION}))
}

/// Takes a token where InfluxDB's clients put it, and answers in the form that they read.
pub(crate) async fn translate(mut request: Request, next: Next) -> Response {
    let is_v2 = match request.uri().path() {
        "/write" | "/query" | "/api/v3/write_lp" => false,
        "/api/v2/write" => true,
        _ => return next.run(request).await,
    };

    let bearer = token_of(&request).and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok());
    if let Some(bearer) = bearer {
        request.headers_mut().insert(AUTHORIZATION, bearer);
    }
    let answer = next.run(request).await;
    if answer.status().is_success() {
        return answer;
    }

    let (mut head, body) = answer.into_parts();
    let given = to_bytes(body, ERROR_BYTES_MAX).await.unwrap_or_default();
    let why = match serde_json::from_slice::<ApiErrorBody>(&given) {
        Ok(ApiErrorBody { error }) => error.hint.iter().fold(error.message, |why, hint| format!("{why}; {hint}")),
        Err(_) => String::from_utf8_lossy(&given).into_owned(),
    };
    let error = if is_v2 { json!({"code": code(head.status), "message": why}) } else { json!({"error": why}) };

    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    // A header has one line.
    let line = why.replace(|c: char| c.is_control(), " ");
    head.headers.extend(HeaderValue::from_str(&line).map(|line| (ERROR_HEADER, line)));
    Response::from_parts(head, error.to_string().into())
}

/// InfluxDB 2's error code for a status.
fn code(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED => "unauthorized",
        StatusCode::FORBIDDEN => "forbidden",
        StatusCode::METHOD_NOT_ALLOWED => "method not allowed",
        StatusCode::PAYLOAD_TOO_LARGE => "request too large",
        StatusCode::TOO_MANY_REQUESTS => "too many requests",
        status if status.is_client_error() => "invalid",
        StatusCode::SERVICE_UNAVAILABLE => "unavailable",
        _ => "internal error",
    }
}

/// The token sent as a password or as an InfluxDB token. Other passwords are meant for another party.
fn token_of(request: &Request) -> Option<String> {
    let in_head = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()).and_then(|value| {
        let (scheme, text) = value.trim().split_once(' ')?;
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => String::from_utf8(BASE64_STANDARD.decode(text.trim()).ok()?).ok(),
            "token" => Some(text.trim().to_owned()),
            _ => None,
        }
    });
    let in_address = request.uri().query().map(|query| form_value(query.as_bytes(), "p"));

    // InfluxDB 1 credentials have the form `user:password`.
    let given = [in_head, in_address];
    let mut parts = given.iter().flatten().flat_map(|given| given.split(':'));
    parts.find(|part| part.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("sctl_"))).map(str::to_owned)
}

#[cfg(test)]
mod tests;
