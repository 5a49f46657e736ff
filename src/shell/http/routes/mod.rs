//! The routes of the API with their roles, and a handler file for each topic.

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
        .open("/readyz", status::readyz)
        .read("/metrics", metrics::metrics)
        .read("/v1/openapi.json", openapi)
        .read("/v1/status", status::status)
        .read("/v1/overview", overview::overview)
        .read("/v1/events", events::events)
        .read("/v1/node", status::node)
        .read("/v1/tokens", tokens::list)
        .read("/v1/sensors", status::sensors)
        .read("/v1/outputs", outputs::list)
        .read("/v1/calibrations", calibrations::list)
        .read("/v1/calibrations/{*sensor}", calibrations::of_sensor)
        .read("/v1/baselines", baselines::list)
        .read("/v1/roster", roster::roster)
        .read("/v1/roster/gateways", roster::backup_of_gateways)
        .read("/v1/access", access_mode::show)
        .read("/v1/disk", disk::disk)
        .read("/v1/readings", readings::list)
        .read("/v1/history", history::history)
        .read("/v1/history/tails", blocks::tails)
        .read("/v1/history/blocks", blocks::chains)
        .read("/v1/history/blocks/{node}/{store}", blocks::headers)
        .read("/v1/history/blocks/{node}/{store}/{number}", blocks::payload)
        .watch("/v1/watch", watch::watch)
        .read("/v1/fuse", fuse::fuse)
        .read("/v1/fuse/history", fuse_history::band)
        .watch("/v1/fuse/watch", fuse::watch)
        .read("/v1/checkpoints", checkpoints::list)
        .read("/v1/checkpoints/latest", checkpoints::latest)
        .read("/v1/checkpoints/{index}", checkpoints::document_at)
        .read("/v1/checkpoints/{index}/body", checkpoints::body_at)
        .read("/v1/documents/{hash}", checkpoints::document)
        .read("/v1/rules/sets/{hash}", checkpoints::rules)
        .read("/v1/alarms", alarms::list)
        .read("/v1/rules", rules::show)
        .read("/v1/rules/effective", effective_rules::list)
        .read("/v1/rules/members", effective_rules::members)
        .read("/v1/probes", probes::targets)
        .write("/v1/readings", readings::push)
        .open("/ping", influx::ping)
        .open("/health", influx::health)
        .read("/query", influx::query)
        .write("/query", influx::query)
        .write("/write", influx::write)
        .write("/api/v2/write", influx::write)
        .write("/v1/history/import", import::import)
        .write_stream("/v1/readings/stream", stream::push)
        .admin(Method::PUT, "/v1/access", access_mode::set)
        .admin(Method::PUT, "/v1/access/admin", access_mode::set_admin)
        .enter("/v1/sessions", login::enter)
        .open("/ack/{gateway}/{token}", acknowledge::show)
        .enter("/ack/{gateway}/{token}", acknowledge::confirm)
        .admin(Method::POST, "/v1/invitations", login::make)
        .admin(Method::POST, "/v1/tokens", tokens::make)
        .admin(Method::DELETE, "/v1/tokens/{*name}", tokens::remove)
        .admin(Method::DELETE, "/v1/gateways/{node}", tokens::keep_out)
        .write(ACKNOWLEDGE, alarms::seen)
        .admin(Method::PUT, "/v1/rules", rules::replace)
        .admin(Method::PATCH, "/v1/rules", rules::edit)
        .admin(Method::POST, "/v1/rules/undo", rules::undo)
        .admin(Method::POST, "/v1/silences", silences::begin)
        .admin(Method::DELETE, "/v1/silences/{id}", silences::end)
        .admin(Method::POST, "/v1/receivers/{name}/test", receivers::test)
        .admin(Method::POST, "/v1/outputs/{name}/test", outputs::test)
        .admin(Method::POST, "/v1/outputs/{name}/resend", outputs::resend)
        .admin(Method::DELETE, "/v1/baselines/{*sensor}", baselines::reset)
        .admin(Method::POST, "/v1/forget/{*what}", commands::forget)
        .admin(Method::DELETE, "/v1/voters/{node}", commands::remove_voter)
        .admin(Method::PUT, "/v1/voters/{node}", commands::allow_voter)
        .admin(Method::POST, "/v1/history/corrections", corrections::correct)
        .admin(Method::POST, "/v1/probes", probes::send)
        .admin(Method::POST, "/v1/rekey", rekey::rekey)
        .admin(Method::POST, "/v1/restart", restart::restart)
        .admin(Method::POST, "/v1/turn", restart::turn)
        .admin(Method::POST, "/v1/upgrade/finish", restart::finish_upgrade)
        .admin(Method::POST, "/v1/leave", commands::leave)
        .admin(Method::POST, "/v1/grow", commands::grow)
        .admin(Method::POST, "/v1/regions/{region}", commands::add_region)
        .admin(Method::DELETE, "/v1/regions/{region}", commands::remove_region)
        .admin(Method::PATCH, "/v1/regions/{region}", regions::set)
        .admin(Method::POST, "/v1/regions/{region}/recover", regions::recover)
        .admin(Method::GET, "/v1/roster/backup", roster::backup)
        .admin(Method::GET, "/v1/config", config::show)
        .admin(Method::POST, "/v1/reload", config::reload)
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
