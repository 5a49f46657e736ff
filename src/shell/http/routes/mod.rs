//! The routes of the API with their roles and summaries, and a handler file for each topic.

mod access_mode;
mod acknowledge;
mod alarm_subjects;
mod alarms;
mod blocks;
mod baselines;
mod calibrations;
mod checkpoints;
mod commands;
mod compat;
mod config;
mod corrections;
mod disk;
mod effective_rules;
mod events;
mod fuse;
mod fuse_history;
mod history;
mod import;
pub(super) mod influx;
mod login;
mod metrics;
mod outputs;
mod overview;
mod probes;
pub(super) mod readings;
mod receivers;
mod regions;
mod rekey;
mod restart;
mod roster;
mod rows;
mod rule_changes;
mod sensor_edits;
mod rules;
mod silences;
mod status;
mod stream;
mod tokens;
mod watch;

use axum::Json;
use axum::http::Method;
use serde_json::Value;

use crate::http::router::{ACKNOWLEDGE, Routes};

/// The API's routes.
pub(super) fn all() -> Routes {
    Routes::default()
        .open("/livez", status::livez)
        .summary("the liveness check, for supervisors")
        .open("/readyz", status::readyz)
        .summary("the readiness check, for supervisors")
        .read("/metrics", metrics::metrics)
        .summary(
            "for Prometheus (OpenMetrics), with the gateway's own readings; `readings=all` includes the readings of \
             all gateways, and `readings=none` omits readings",
        )
        .read("/v1/openapi.json", openapi)
        .summary("this API as OpenAPI 3.1, from which clients can be generated")
        .read("/v1/status", status::status)
        .summary("what `sensorctl status` shows: the whole cluster")
        .read("/v1/overview", overview::overview)
        .summary(
            "all that the first screen of the page shows: regions, gateways, events, and estimates with their \
             sensors and 90 points of the last `span` (15m); with `at`, everything as it was then",
        )
        .read("/v1/events", events::events)
        .summary(
            "what happened, as the gateway saw it, newest first. If `since` is an event's `id`, it returns the \
             later events, oldest first. `room=` and `channel=` filter them; `access=false`, here and in the \
             overview, leaves out keys and tokens",
        )
        .read("/v1/node", status::node)
        .summary("the status of this gateway alone, with the traffic of a metered `uplink`")
        .read("/v1/tokens", tokens::list)
        .summary("all valid tokens, without their secrets, and when each was last used at this gateway")
        .read("/v1/sensors", status::sensors)
        .summary("what `sensorctl sensors` shows: the sources of this gateway")
        .read("/v1/outputs", outputs::list)
        .summary("the outputs of this gateway, with lag, counts and last error")
        .read("/v1/calibrations", calibrations::list)
        .summary("the calibration record of each sensor, and whether it still holds")
        .read("/v1/calibrations/{*sensor}", calibrations::of_sensor)
        .summary("all records that `GATEWAY:CHANNEL` has had, oldest first, and the other rules that name it")
        .read("/v1/baselines", baselines::list)
        .summary("the learned offset of each sensor of one gateway, and the reason for its mark")
        .read("/v1/roster", roster::roster)
        .summary("the gateways of a closed cluster, with their keys")
        .read("/v1/roster/gateways", roster::backup_of_gateways)
        .summary("the roster without its tokens, as a backup stores it")
        .read("/v1/access", access_mode::show)
        .summary(
            "which kinds of access are closed, the gateways' keys, and who used the open API of this gateway \
             without a token",
        )
        .read("/v1/disk", disk::disk)
        .summary("what the gateway writes to its disk, and how large its ledger will become")
        .read("/v1/readings", readings::list)
        .summary("the latest readings, or those of a checkpoint")
        .read("/v1/history", history::history)
        .summary(
            "past readings, or their summaries. With `struck=true`, struck readings have their values. Days are \
             counted in the time zone `tz`, by default UTC. For the next page, pass the answer's `next` as `since`. \
             `format=csv` streams all pages, and breaks off if a part is missing",
        )
        .read("/v1/history/tails", blocks::tails)
        .summary("this gateway's copies of readings that are not yet sealed into a block, in packed form; for backups")
        .read("/v1/history/blocks", blocks::chains)
        .summary(
            "the chains of sealed readings in this region, each with its newest block, and the blocks that this \
             gateway's disk has lost",
        )
        .read("/v1/history/blocks/{node}/{store}", blocks::headers)
        .summary(
            "the block headers of a chain, ordered by number. A block's id is the SHA-256 of its header as compact \
             JSON",
        )
        .read("/v1/history/blocks/{node}/{store}/{number}", blocks::payload)
        .summary("the readings of a block, in the exact bytes whose hash its header names")
        .watch("/v1/watch", watch::watch)
        .summary(
            "server-sent events: `reading`, `missed` (with the number of missed changes), or `unreachable` (with \
             the region's name). Gateways share only the newest reading of a channel, so some readings of a batch \
             or a fast series are skipped without a `missed` event; `/v1/history` has all",
        )
        .read("/v1/fuse", fuse::fuse)
        .summary("estimates from the latest readings, or from a checkpoint's")
        .read("/v1/fuse/history", fuse_history::band)
        .summary("estimates over time, from the means over each interval of length `every`")
        .watch("/v1/fuse/watch", fuse::watch)
        .summary(
            "server-sent events: `estimate`, first for every estimate and then for each change; or `unreachable` \
             (with the region's name)",
        )
        .read("/v1/checkpoints", checkpoints::list)
        .summary("the ledger, newest first; `group=top` for global checkpoints")
        .read("/v1/checkpoints/latest", checkpoints::latest)
        .summary("the newest checkpoint")
        .read("/v1/checkpoints/{index}", checkpoints::document_at)
        .summary("a checkpoint's document (its metadata), byte for byte as hashed")
        .read("/v1/checkpoints/{index}/body", checkpoints::body_at)
        .summary("a checkpoint's body (its readings), byte for byte as hashed")
        .read("/v1/documents/{hash}", checkpoints::document)
        .summary("the document with this hash, byte for byte")
        .read("/v1/rules/sets/{hash}", checkpoints::rules)
        .summary("a set of agreed rules that checkpoints name by this hash, byte for byte")
        .read("/v1/alarms", alarms::list)
        .summary("the pending and ringing alarms of all regions, and their notifications")
        .read("/v1/rules", rules::show)
        .summary(
            "the agreed rules as TOML (not with `brief=true`), their last changes, and the gateways that are behind",
        )
        .read("/v1/rules/effective", effective_rules::list)
        .summary(
            "the alarms and groups in effect, agreed or from files, and the state of each receiver. `watches=true` \
             adds what each alarm watches",
        )
        .read("/v1/rules/members", effective_rules::members)
        .summary(
            "the groups of each sensor; with `channels`, the sensors that a group with these patterns would contain",
        )
        .read("/v1/probes", probes::targets)
        .summary(
            "the gateways that a probe of this one should reach, and whether each can answer; with `local=true` \
             those of its region",
        )
        .write("/v1/readings", readings::push)
        .summary("writes one reading or an array of up to 10,000, all of them or none")
        .open("/ping", influx::ping)
        .summary("answers the connection checks of InfluxDB clients")
        .open("/health", influx::health)
        .summary("answers the connection checks of InfluxDB clients")
        .read("/query", influx::query)
        .summary("answers the connection checks of InfluxDB clients")
        .write("/query", influx::query)
        .summary("answers the connection checks of InfluxDB clients")
        .write("/write", influx::write)
        .summary("writes readings in InfluxDB's line protocol, plain or as gzip, like InfluxDB 1")
        .write("/api/v2/write", influx::write)
        .summary("writes readings in InfluxDB's line protocol, plain or as gzip, like InfluxDB 2")
        .write("/v1/history/import", import::import)
        .summary(
            "writes up to 10,000 readings of the past as with `ack=mirrored`: `{\"templates\": [READING], \
             \"readings\": [[INDEX, MILLISECONDS, VALUE]]}`. `\"declared\": [{\"interval_s\": 900, \"kind\": \
             \"sum\"}]` describes the sensor of each template. Only the newest reading of each channel is published \
             as a live reading",
        )
        .write_stream("/v1/readings/stream", stream::push)
        .summary("takes one JSON object per line and writes each as it arrives, for as long as the request stays open")
        .admin(Method::PUT, "/v1/access", access_mode::set)
        .summary(r#"closes or opens the cluster: `{"links_closed": true, "api_closed": false}`"#)
        .admin(Method::PUT, "/v1/access/admin", access_mode::set_admin)
        .summary(r#"limits administration without a token to the owner: `{"admin_closed": true}`"#)
        .enter("/v1/sessions", login::enter)
        .summary("takes the `secret` of a link from `POST /v1/invitations`, and gives the cookie of a session")
        .open("/ack/{gateway}/{token}", acknowledge::show)
        .summary("the signed link in a notification: shows its alarm as HTML")
        .enter("/ack/{gateway}/{token}", acknowledge::confirm)
        .summary("acknowledges the alarm of a signed link")
        .admin(Method::POST, "/v1/invitations", login::make)
        .summary("makes a link that lets one browser in; with `?acknowledge=true` it may also acknowledge alarms")
        .admin(Method::POST, "/v1/tokens", tokens::make)
        .summary("makes a token, as `sensorctl token` does")
        .admin(Method::DELETE, "/v1/tokens/{*name}", tokens::remove)
        .summary("revokes a token")
        .admin(Method::DELETE, "/v1/gateways/{node}", tokens::keep_out)
        .summary("takes a gateway off the roster of a closed cluster")
        .write(ACKNOWLEDGE, alarms::seen)
        .summary("acknowledges an alarm, which ends its repetitions; `id` is that of `GET /v1/alarms`")
        .admin(Method::PUT, "/v1/rules", rules::replace)
        .summary(
            "replaces the agreed rules by `{\"text\": TOML}`. With `base`, the change is refused unless the current \
             rules have that version number. `dry_run` only compares, and `\"mode\": \"keep\"` keeps the rules that \
             were never in a file",
        )
        .admin(Method::PATCH, "/v1/rules", rules::edit)
        .summary(
            "sets keys of one agreed rule: `{\"table\": \"alarm\", \"keys\": {\"name\": \"too warm\", \"above\": \
             5}}`; `\"more\"` lists the keys of further rules to set. A calibration record with a new `date` is \
             added to the earlier ones. `\"remove\": true` removes an alarm or group",
        )
        .admin(Method::POST, "/v1/rules/undo", rules::undo)
        .summary("takes back the last change of the agreed rules")
        .admin(Method::POST, "/v1/silences", silences::begin)
        .summary(
            "holds back notifications: `{\"alarm\": \"*\", \"for_ms\": 3600000}`, with `about`, `region`, `from` \
             and `comment`",
        )
        .admin(Method::DELETE, "/v1/silences/{id}", silences::end)
        .summary("ends a silence")
        .admin(Method::POST, "/v1/receivers/{name}/test", receivers::test)
        .summary("sends a test message from the gateways that have this `[[send]]`")
        .admin(Method::POST, "/v1/outputs/{name}/test", outputs::test)
        .summary("tests the address and the credentials of an output")
        .admin(Method::POST, "/v1/outputs/{name}/resend", outputs::resend)
        .summary("begins to send the span from `from_ms` to `to_ms` again; the list of outputs shows its progress")
        .admin(Method::DELETE, "/v1/baselines/{*sensor}", baselines::reset)
        .summary("clears the fault marks of the sensor `GATEWAY:CHANNEL`, which then learns a new baseline")
        .admin(Method::POST, "/v1/forget/{*what}", commands::forget)
        .summary(
            "drops the readings of a gateway that is gone; with `GATEWAY:CHANNEL`, drops one channel until the \
             gateway writes it again",
        )
        .admin(Method::DELETE, "/v1/voters/{node}", commands::remove_voter)
        .summary("takes a gateway's vote away for good")
        .admin(Method::PUT, "/v1/voters/{node}", commands::allow_voter)
        .summary("lets a gateway whose vote was taken away vote again")
        .admin(Method::POST, "/v1/history/corrections", corrections::correct)
        .summary(
            "strikes out readings of this gateway, or of a departed gateway named in `gone`. It can also write \
             readings to the history without publishing them. The author is recorded",
        )
        .admin(Method::POST, "/v1/probes", probes::send)
        .summary(
            "writes a probe: `{\"wait_for\": [\"gw-2\"], \"timeout_ms\": 5000}`; the answer says when the probe \
             reached each gateway, and lists those that did not respond in `silent`. 503 beyond 50 probes a second \
             or 256 at a time",
        )
        .admin(Method::POST, "/v1/rekey", rekey::rekey)
        .summary("makes a second key for this gateway, which uses it from its next start")
        .admin(Method::POST, "/v1/restart", restart::restart)
        .summary(
            "restarts this gateway with the installed program; with `in_turn=true`, it first waits until its region \
             can work without it",
        )
        .admin(Method::POST, "/v1/turn", restart::turn)
        .summary("waits until the region can briefly work without this gateway, then answers")
        .admin(Method::POST, "/v1/upgrade/finish", restart::finish_upgrade)
        .summary("finishes an upgrade, which rules out a downgrade: all stores change to the newest layout")
        .admin(Method::POST, "/v1/leave", commands::leave)
        .summary("the gateway notifies the others and stops taking part")
        .admin(Method::POST, "/v1/grow", commands::grow)
        .summary("prepares a cluster without regions for adding regions")
        .admin(Method::POST, "/v1/regions/{region}", commands::add_region)
        .summary(r#"adds a region: `{"voters": [...]}`"#)
        .admin(Method::DELETE, "/v1/regions/{region}", commands::remove_region)
        .summary("removes a region")
        .admin(Method::PATCH, "/v1/regions/{region}", regions::set)
        .summary("sets `votes`, `closed` or `copy` (of its history, at the hub) of a region")
        .admin(Method::POST, "/v1/regions/{region}/recover", regions::recover)
        .summary("gives new voters to a region that has lost its majority")
        .admin(Method::GET, "/v1/roster/backup", roster::backup)
        .summary("the roster with the hashes of its tokens; with `key=true`, a hub's gateway adds its private key")
        .admin(Method::GET, "/v1/config", config::show)
        .summary("the settings in effect")
        .admin(Method::POST, "/v1/reload", config::reload)
        .summary(
            "applies changed sources, receivers and outputs of the gateway's file; 409 `config` if the file has a \
             mistake",
        )
}

async fn openapi() -> Json<Value> {
    Json(crate::http::openapi::describe(&all().into_listed()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::openapi::Route;
    use sensorctl_core::roster::Role;

    const LINK: &str = "/ack/{gateway}/{token}";

    #[test]
    fn readers_change_nothing_and_writers_only_write_readings_and_acknowledge_alarms() {
        let routes = all().into_listed();
        let open: Vec<&str> = routes.iter().filter(|route| route.role.is_none()).map(|route| route.path).collect();
        assert_eq!(open, ["/livez", "/readyz", "/ping", "/health", "/v1/sessions", LINK, LINK]);
        for Route { method, path, role, .. } in routes {
            let expected = match (method.as_str(), path) {
                (_, "/livez" | "/readyz" | "/ping" | "/health" | "/v1/sessions" | LINK) => None,
                ("GET", "/v1/config" | "/v1/roster/backup") => Some(Role::Admin),
                ("GET", _) => Some(Role::Read),
                (
                    "POST",
                    "/v1/readings"
                    | "/v1/readings/stream"
                    | "/v1/history/import"
                    | "/write"
                    | "/api/v2/write"
                    | "/query"
                    | "/v1/alarms/{id}/seen",
                ) => Some(Role::Write),
                _ => Some(Role::Admin),
            };
            assert_eq!(role, expected, "{method} {path}");
        }
    }
}
