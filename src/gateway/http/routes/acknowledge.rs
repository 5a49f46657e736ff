//! `/ack/{gateway}/{token}`: the signed link in a notification. `GET` shows its alarm and a button, and `POST` acknowledges.
//!
//! Invariants: a `GET` changes nothing, since chats and mail filters open links. A link shows nothing but its own alarm,
//! or the next one about its subject while the end of its own is held back.

use std::time::Duration;

use axum::body::{Bytes, to_bytes};
use axum::extract::{Extension, Path, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;

use crate::alarms::links::{LinkSigner, LinkedAlarm};
use crate::alarms::{Names, sentence};
use crate::http::auth::access::Caller;
use crate::http::routes::alarms;
use crate::http::state::Api;
use crate::http::{leader_requests, remote};
use sensorctl_api::alarms::{AlarmRow, id_of};
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::alarm::state::{Alarm, State as AlarmState};
use sensorctl_formats::body_template::escaped;
use sensorctl_values::id::NodeId;

const HTML: &str = "text/html; charset=utf-8";
const POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
const STYLE: &str = ":root{color-scheme:light dark}body{font:1.1rem/1.5 system-ui;max-width:30rem;margin:2rem auto;\
                     padding:0 1rem;overflow-wrap:anywhere}button{font:inherit;width:100%;padding:1rem}";
const BUTTON: &str = "<form method=\"post\"><button>Acknowledge</button></form>";
const TIMEOUT: Duration = Duration::from_secs(20);
const PAGE_BYTES_MAX: usize = 16 * 1024;

pub(super) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path((gateway, token)): Path<(String, String)>,
) -> Response {
    answer(&api, &caller, Method::GET, &gateway, &token).await
}

pub(super) async fn confirm(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path((gateway, token)): Path<(String, String)>,
) -> Response {
    answer(&api, &caller, Method::POST, &gateway, &token).await
}

async fn answer(api: &Api, caller: &Caller, method: Method, gateway: &str, token: &str) -> Response {
    if gateway != api.node.params().node.as_str() {
        return forward_to_signer(api, caller, method, gateway, token).await.unwrap_or_else(invalid);
    }
    let Some(mut linked) = LinkSigner::new(api.keyring.identity()).verify(token) else { return invalid() };

    let rows = match alarms::of_lost_region(api, &linked.region).await {
        Some((rows, _)) => rows,
        None => match alarms::of_region(api, &linked.region).await {
            Some(list) => list.alarms,
            None => return unavailable(),
        },
    };

    let fired = rfc3339(linked.fired);
    let is_linked = |row: &AlarmRow| row.number == Some(linked.number) && row.rang.as_ref() == Some(&fired);
    // An alarm that is over stays listed until its all-clear is sent. For its receivers, the next one continues it.
    let held = rows.iter().find(|row| is_linked(row) && row.state == AlarmState::Over && row.ended.is_none()).cloned();

    let ringing = rows.into_iter().filter(|row| row.state == AlarmState::Ringing);
    let mut ringing = ringing.map(|row| (alarm_of(&row), row));
    // An unconfirmed alarm fires at another time on each gateway, and again when it gets a number.
    let Some((alarm, row)) = ringing.find(|(alarm, row)| {
        let is_successor = held.as_ref().is_some_and(|held| held.name == row.name && held.about == row.about);
        is_linked(row) || is_successor || (alarm.handle() == linked.number && row.since <= fired)
    }) else {
        return page(StatusCode::GONE, "This alarm no longer rings", "There is nothing to acknowledge.", "");
    };

    if held.is_some() {
        linked.number = row.number.unwrap_or_else(|| alarm.handle());
    }

    let names = Names::of(api.node.params()).with_rules(api.node.rules().get());
    let text = sentence(&row.id.unwrap_or_default(), &row.region, &alarm, &names);
    if row.seen.is_none() || row.changed_since_seen {
        if method == Method::GET {
            return page(StatusCode::OK, &alarm.rule, &text, BUTTON);
        }
        if !acknowledge(api, &linked).await {
            return unavailable();
        }
    }
    page(StatusCode::OK, "Acknowledged", &text, "")
}

fn alarm_of(row: &AlarmRow) -> Alarm {
    let AlarmRow { name, about, observation, state, .. } = row.clone();
    Alarm { rule: name, about, observation, state, ..Alarm::default() }
}

async fn acknowledge(api: &Api, alarm: &LinkedAlarm) -> bool {
    let id = format!("{}:{}", alarm.region, id_of(alarm.number));
    let by = "the link in a notification";
    let request = endpoints::ACKNOWLEDGE.at(&id).with("by", by).request;
    let here = || alarms::acknowledge(api, &id, by.to_owned()).map(IntoResponse::into_response).boxed();
    leader_requests::answer(api, &request, true, &here).await.status().is_success()
}

/// The answer of the gateway that has signed a link: several gateways may share one public address.
async fn forward_to_signer(api: &Api, caller: &Caller, method: Method, gateway: &str, token: &str) -> Option<Response> {
    let signer = NodeId::new(gateway).ok()?;
    LinkedAlarm::claimed_by(token)?;
    // The link is not verified yet, so it counts as an attempt. Otherwise anybody could fill a metered uplink.
    if caller.requester.is_some() || !caller.may_try_again() {
        return Some(unavailable());
    }

    let link = if method == Method::GET { endpoints::SHOW_LINK } else { endpoints::CONFIRM_LINK };
    let response = remote::send(api, &signer, &link.at(&signer).at(token).request, TIMEOUT).await.ok()?;
    let status = response.status();
    let body = to_bytes(response.into_body(), PAGE_BYTES_MAX).await.ok()?;
    (status != StatusCode::NOT_FOUND).then(|| html(status, body))
}

fn invalid() -> Response {
    let text = "It is incomplete, or the gateway that sent it does not answer. Use the page, or `sensorctl alarms acknowledge NUMBER`.";
    page(StatusCode::NOT_FOUND, "This link does not work", text, "")
}

fn unavailable() -> Response {
    page(
        StatusCode::SERVICE_UNAVAILABLE,
        "Not acknowledged",
        "The alarm's region cannot be reached now. Try again in a minute.",
        BUTTON,
    )
}

fn page(status: StatusCode, title: &str, text: &str, form: &str) -> Response {
    let [title, text] = [title, text].map(|text| escaped(text, HTML));
    let page = format!(
        "<!doctype html><html lang=\"en\"><meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\
         <style>{STYLE}</style><h1>{title}</h1><p>{text}</p>{form}</html>"
    );
    html(status, page.into())
}

fn html(status: StatusCode, body: Bytes) -> Response {
    // With `no-referrer` the form would be sent with `Origin: null`, which is refused.
    let headers = [
        (CONTENT_TYPE, HTML),
        (CONTENT_SECURITY_POLICY, POLICY),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    (status, headers, body).into_response()
}
