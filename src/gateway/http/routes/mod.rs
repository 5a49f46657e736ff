//! The handlers of the [`endpoints`], with a file for each topic.

mod access_mode;
mod acknowledge;
mod alarm_preview;
mod alarm_subjects;
mod alarms;
mod backtest;
mod blocks;
mod baselines;
mod calibrations;
mod checkpoint_names;
mod checkpoints;
mod cluster_events;
mod commands;
mod config;
mod corrections;
mod devices;
mod disk;
mod effective_rules;
mod events;
mod fuse;
mod fuse_changes;
mod fuse_history;
mod fuse_regions;
mod health_metrics;
mod history;
mod import;
pub(super) mod influx;
mod leader;
mod links;
mod login;
mod metrics;
mod monitor;
mod monitor_sensors;
mod outputs;
mod overview;
mod test_entries;
pub(super) mod readings;
mod receivers;
mod regions;
mod rekey;
mod restart;
mod roster;
mod rows;
mod rule_changes;
mod rule_trial;
mod sensor_edits;
mod rules;
mod silences;
mod snapshot;
mod stamps;
mod status;
mod stream;
mod tokens;
pub(super) mod turns;
mod watch;

use axum::Json;
use serde_json::Value;

use crate::http::router::{Routes, Streaming};
use sensorctl_api::endpoints;

/// The handler of each endpoint.
pub(super) fn all() -> Routes {
    Routes::default()
        .route(endpoints::LIVEZ, status::livez)
        .route(endpoints::READYZ, status::readyz)
        .route(endpoints::METRICS, metrics::metrics)
        .route(endpoints::OPENAPI, openapi)
        .route(endpoints::STATUS, status::status)
        .route(endpoints::OVERVIEW, overview::overview)
        .route(endpoints::PAST_READINGS, overview::readings)
        .route(endpoints::STOPS, overview::stops::list)
        .route(endpoints::EVENTS, events::events)
        .route(endpoints::NODE, status::node)
        .route(endpoints::LINKS, links::list)
        .route(endpoints::TOKENS, tokens::list)
        .route(endpoints::SENSORS, status::sensors)
        .route(endpoints::DEVICE_CONFLICTS, devices::conflicts)
        .route(endpoints::DEVICES, devices::list)
        .route(endpoints::OUTPUTS, outputs::list)
        .route(endpoints::CALIBRATIONS, calibrations::list)
        .route(endpoints::SENSOR_RECORDS, calibrations::of_sensor)
        .route(endpoints::BASELINES, baselines::list)
        .route(endpoints::ROSTER, roster::roster)
        .route(endpoints::ROSTER_GATEWAYS, roster::backup_of_gateways)
        .route(endpoints::ACCESS, access_mode::show)
        .route(endpoints::DISK, disk::disk)
        .route(endpoints::READINGS, readings::list)
        .route(endpoints::STAMPS, stamps::stamps)
        .route(endpoints::HISTORY, history::history)
        .route(endpoints::TAILS, blocks::tails)
        .route(endpoints::CHAINS, blocks::chains)
        .route(endpoints::BLOCK_HEADERS, blocks::headers)
        .route(endpoints::BLOCK, blocks::payload)
        .route(endpoints::WATCH, watch::watch)
        .streaming(Streaming::Response)
        .route(endpoints::MONITOR, monitor::monitor)
        .streaming(Streaming::Response)
        .route(endpoints::FUSE, fuse::fuse)
        .route(endpoints::FUSE_HISTORY, fuse_history::band)
        .route(endpoints::FUSE_SUMMARY, fuse_regions::summary)
        .route(endpoints::FUSE_WATCH, fuse::watch)
        .streaming(Streaming::Response)
        .route(endpoints::CHECKPOINTS, checkpoints::list)
        .route(endpoints::LATEST_CHECKPOINT, checkpoints::latest)
        .route(endpoints::CHECKPOINT, checkpoints::document_at)
        .route(endpoints::CHECKPOINT_INFO, checkpoints::info_at)
        .route(endpoints::CHECKPOINT_BODY, checkpoints::body_at)
        .route(endpoints::DOCUMENT, checkpoints::document)
        .route(endpoints::RULE_SET, checkpoints::rules)
        .route(endpoints::ALARMS, alarms::list)
        .route(endpoints::TRY_ALARMS, backtest::run)
        .route(endpoints::RULES, rules::show)
        .route(endpoints::EFFECTIVE_RULES, effective_rules::list)
        .route(endpoints::RECEIVERS, receivers::list)
        .route(endpoints::ALARM_PREVIEW, alarm_preview::preview)
        .route(endpoints::GROUP_MEMBERS, effective_rules::members)
        .route(endpoints::TEST_ENTRY_TARGETS, test_entries::targets)
        .route(endpoints::WRITE, readings::push)
        .route(endpoints::INFLUX_PING, influx::ping)
        .route(endpoints::INFLUX_HEALTH, influx::health)
        .route(endpoints::INFLUX_QUERY, influx::query)
        .route(endpoints::INFLUX_QUERY_FORM, influx::query)
        .route(endpoints::INFLUX_1_WRITE, influx::write)
        .route(endpoints::INFLUX_2_WRITE, influx::write)
        .route(endpoints::INFLUX_3_WRITE, influx::write_v3)
        .route(endpoints::IMPORT, import::import)
        .route(endpoints::WRITE_STREAM, stream::push)
        .streaming(Streaming::Request)
        .route(endpoints::SET_ACCESS, access_mode::set)
        .route(endpoints::SET_ADMIN, access_mode::set_admin)
        .route(endpoints::SET_SERVICES, access_mode::set_services)
        .route(endpoints::LOG_IN, login::enter)
        .route(endpoints::SHOW_LINK, acknowledge::show)
        .route(endpoints::CONFIRM_LINK, acknowledge::confirm)
        .route(endpoints::INVITE, login::make)
        .route(endpoints::MAKE_TOKEN, tokens::make)
        .route(endpoints::REVOKE_TOKEN, tokens::remove)
        .route(endpoints::REVOKE_GATEWAY, tokens::keep_out)
        .route(endpoints::ACKNOWLEDGE, alarms::seen)
        .route(endpoints::REPLACE_RULES, rules::replace)
        .route(endpoints::EDIT_RULE, rules::edit)
        .route(endpoints::UNDO_RULES, rules::undo)
        .route(endpoints::BEGIN_SILENCE, silences::begin)
        .route(endpoints::END_SILENCE, silences::end)
        .route(endpoints::TEST_RECEIVER, receivers::test)
        .route(endpoints::TEST_OUTPUT, outputs::test)
        .route(endpoints::RESEND, outputs::resend)
        .route(endpoints::RESET_BASELINE, baselines::reset)
        .route(endpoints::RESET_BASELINES, baselines::reset_many)
        .route(endpoints::FORGET, commands::forget)
        .route(endpoints::FORGET_CHANNELS, commands::forget_channels)
        .route(endpoints::REMOVE_VOTER, commands::remove_voter)
        .route(endpoints::ALLOW_VOTER, commands::allow_voter)
        .route(endpoints::MOVE_LEADER, leader::move_to)
        .route(endpoints::CORRECT, corrections::correct)
        .route(endpoints::ACCEPT_LOSS, blocks::accept_loss)
        .route(endpoints::TEST_ENTRY, test_entries::send)
        .route(endpoints::REKEY, rekey::rekey)
        .route(endpoints::RESTART, restart::restart)
        .route(endpoints::TAKE_TURN, restart::turn)
        .route(endpoints::TAKE_REMOVAL_TURN, commands::take_removal_turn)
        .route(endpoints::END_REMOVAL_TURN, commands::end_removal_turn)
        .route(endpoints::FINISH_UPGRADE, restart::finish_upgrade)
        .route(endpoints::LEAVE, commands::leave)
        .route(endpoints::GROW, commands::grow)
        .route(endpoints::ADD_REGION, commands::add_region)
        .route(endpoints::REMOVE_REGION, commands::remove_region)
        .route(endpoints::SET_REGION, regions::set)
        .route(endpoints::RECOVER_REGION, regions::recover)
        .route(endpoints::ROSTER_BACKUP, roster::backup)
        .route(endpoints::GIVE_UP_SOURCE, config::give_up_source)
        .route(endpoints::CONFIG, config::show)
        .route(endpoints::RELOAD, config::reload)
}

async fn openapi() -> Json<Value> {
    Json(crate::http::openapi::describe(&all().into_listed()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::openapi::Route;
    use sensorctl_core::data::roster::Role;

    const LINK: &str = "/ack/{gateway}/{token}";

    #[test]
    fn readers_change_nothing_and_writers_only_write_readings_and_acknowledge_alarms() {
        let routes = all().into_listed();
        let open: Vec<&str> = routes.iter().filter(|route| route.role.is_none()).map(|route| &*route.path).collect();
        assert_eq!(open, ["/livez", "/readyz", "/ping", "/health", "/v1/sessions", LINK, LINK]);
        for Route { method, path, role, .. } in routes {
            let expected = match (method.as_str(), &*path) {
                (_, "/livez" | "/readyz" | "/ping" | "/health" | "/v1/sessions" | LINK) => None,
                ("GET", "/v1/config" | "/v1/roster/backup" | "/v1/monitor") => Some(Role::Admin),
                ("GET", _) | ("POST", "/v1/alarms/try") => Some(Role::Read),
                (
                    "POST",
                    "/v1/readings"
                    | "/v1/readings/stream"
                    | "/v1/history/import"
                    | "/write"
                    | "/api/v2/write"
                    | "/api/v3/write_lp"
                    | "/query"
                    | "/v1/alarms/{id}/seen",
                ) => Some(Role::Write),
                _ => Some(Role::Admin),
            };
            assert_eq!(role, expected, "{method} {path}");
        }
    }
}
