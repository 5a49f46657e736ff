//! Real processes over loopback, as a user runs them.

mod access;
mod alarms;
mod single_gateway;
mod attacks;
#[cfg(feature = "lab")]
mod benches;
mod browsers;
mod capacity;
mod causes;
mod channel_limit;
mod closed;
mod closed_pipes;
mod commands;
mod corrections;
mod crashes;
mod device_clocks;
mod desk;
mod devices;
mod disk_states;
mod unattended_join;
mod uploads;
mod walkthrough;
mod wire_peer;
mod events;
mod everyday;
mod extreme_settings;
mod failover;
#[cfg(target_os = "linux")]
mod faulty_disk;
mod first_hour;
#[cfg(target_os = "linux")]
mod flushes;
mod fusion;
mod grown;
mod guide;
mod harness;
mod history;
mod hung;
mod imports;
mod json_output;
mod large_sites;
mod library;
mod healthy_cluster;
#[cfg(feature = "lab")]
mod load;
mod local_clusters;
mod lost_stores;
mod long_answers;
mod maintenance;
mod metrics;
mod monitor;
mod moved_api;
mod mqtt_peer;
mod outcomes;
mod pages;
mod partitions;
mod poll;
mod processor_wait;
mod readme;
#[cfg(feature = "lab")]
mod records;
mod reference;
mod regions;
mod reload;
mod request_limits;
mod restarts;
mod rooms;
mod service;
mod service_accounts;
#[cfg(target_os = "linux")]
mod setup;
mod shared_receivers;
mod shops;
mod skipped;
#[cfg(target_os = "linux")]
mod slow_disks;
mod snapshots;
mod stores;
mod streams;
mod turns;
