//! Alarm rules, and the alarm states that result over time.
//!
//! All functions are pure. A region's leader, `sensorctl alarms try` and tests share them.
//!
//! - [`about`]: the subject of an alarm.
//! - [`rule`]: rules and their validation.
//! - `site_lost`: the built-in rule for lost regions.
//! - [`config`]: a gateway's alarm configuration.
//! - [`scene`]: what rules are evaluated against.
//! - [`finding`]: the results of an evaluation.
//! - [`evaluation`]: evaluates the rules at one instant.
//! - [`selection`]: which findings an evaluation keeps.
//! - [`pairs`]: how many sensors the rules may watch together.
//! - `index`: finds the rules that watch a sensor or a group.
//! - `cache`: what one evaluation keeps for the next.
//! - [`state`]: the state machine of pending, firing and resolved alarms, and the hold of those that flap.
//! - `episode`: cuts a series of readings into excursions.
//! - `replay`: the episodes of groups that a new evaluator finds in recent readings.
//! - `adoption`: turns episodes into alarms.
//! - [`notification`]: notifications and their senders.
//! - [`receipt`]: the record that a notification was sent or given up.
//! - `routing`: which receivers an alarm goes to, with their hours and escalation.
//! - `backlog`: the notifications that wait for a receiver, and which one it gets next.
//! - `carried`: alarms that continue in a restored cluster.
//! - `incident`: what a gateway knows about an alarm and documents may lack.
//! - `merge`: merges the alarms of incidents and of restored clusters into a table.
//! - `limit_units`: the unit in which a limit counts.
//! - `contradiction`: distinguishes a lasting contradiction from a single wrong reading.
//! - `gap`: why a value is missing, and how long a rule waits for the next.
//! - [`losses`]: the gateways whose readings have stopped.
//! - `problems`: which problems of an unhealthy gateway were sent.
//! - `queued`: values that have waited at a broker.
//! - `readers`: gateways that read the same device.
//! - `conflicts`: probes that share a device by mistake.
//! - [`silence`]: times in which nobody is notified.

pub mod about;
pub mod rule;
mod site_lost;
pub mod config;
pub mod scene;
pub mod finding;
pub mod evaluation;
pub mod selection;
pub mod pairs;
mod index;
pub(crate) mod cache;
pub(crate) mod incident;
pub(crate) mod merge;
pub mod state;
pub(crate) mod episode;
pub(crate) mod replay;
pub(crate) mod adoption;
pub mod notification;
pub mod receipt;
mod routing;
mod backlog;
pub mod carried;
mod limit_units;
mod contradiction;
pub(crate) mod gap;
pub mod losses;
pub(crate) mod problems;
pub(crate) mod queued;
mod readers;
mod conflicts;
pub mod silence;

pub use conflicts::device_conflicts;
pub use contradiction::SEEN_WITHIN;
pub use gap::RETRY_MAX;
pub use index::Watchers;
pub use readers::replaced_sensors;
