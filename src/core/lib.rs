//! The core logic: pure, seeded, without I/O.
//!
//! Reading order is layer by layer; imports point down only.

// Layer 0: values.
pub mod time;
pub mod rng;
#[doc(hidden)]
pub mod signature;
pub mod spelling;
pub mod base64_bytes;
pub mod id;
pub mod hlc;
pub mod reading;
pub mod pattern;
pub mod lookup;
mod vec_map;
#[doc(hidden)]
pub mod lateness;
// Layer 1: data, no protocol.
pub mod voters;
pub mod roster;
pub mod state;
pub mod fusion;
pub mod alarm;
pub mod ledger;
pub mod system;
pub mod replica;
pub mod series;
// Layer 2: vocabulary.
pub mod message;
pub mod hard_state;
pub mod keeping;
pub mod notice;
pub mod work;
pub mod event;
#[doc(hidden)]
pub mod delivery;
#[doc(hidden)]
pub mod coverage;
pub mod effect;
pub mod params;
pub mod cx;
pub mod view;
pub mod writes;
// Layer 3: state machines, independent of each other.
pub mod consensus;
pub mod archive;
pub mod access;
pub mod session;
pub mod gossip;
pub mod liveness;
pub mod history;
mod alerting;
pub mod queries;
#[doc(hidden)]
pub mod probes;
// Layer 4: what spans regions.
pub mod hierarchy;
// Layer 5: the node.
pub mod node;
// Above all layers: the paths of released versions.
pub mod released;
