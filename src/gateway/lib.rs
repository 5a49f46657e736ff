//! A gateway around the runtime: sensors, outputs and the HTTP API.
//!
//! The modules are listed by layer, from the bottom. A module imports only lower layers; `tests/layers.rs` checks that.

// Helpers.
pub(crate) mod offload;
mod candidates;
mod file_times;
#[cfg(test)]
mod test_poll;
// The machine and the cluster.
pub mod tls;
pub mod machine;
pub mod membership;
// Live estimates.
pub mod fusion;
// Clients of external systems, and the intake of readings.
pub mod connect;
pub mod intake;
// What names stand for, and this machine's address.
pub mod names;
pub mod own_address;
// Checks before a restart.
pub mod preflight;
// What is reported to people.
pub mod alarms;
pub mod sharing;
pub mod spans;
pub mod history;
pub mod status;
// Tasks of a gateway.
pub mod events;
pub mod systemd;
pub mod outputs;
pub mod sensors;
// Runs those tasks according to the current configuration.
mod reload;
mod source_names;
mod store_loss;

// The API.
pub mod http;
// The assembled gateway.
pub mod gateway;
// Above all layers.
pub mod testing;

#[cfg(test)]
mod tests {
    /// JSON logs show the target, and the runtime rewrites the filter `sensorctl::shell` to it.
    #[test]
    fn the_log_targets_of_this_crate_begin_with_sensorctl_gateway() {
        assert_eq!(module_path!(), "sensorctl_gateway::tests");
    }
}
