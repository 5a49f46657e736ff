//! The core decides: pure, seeded, without I/O.
//!
//! Reading order is floor by floor; imports point down only.

// Floor 0: values.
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
// Floor 1: data, no protocol.
pub mod voters;
pub mod roster;
pub mod state;
pub mod fusion;
pub mod alarm;
pub mod ledger;
pub mod system;
pub mod replica;
pub mod series;
// Floor 2: vocabulary.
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
// Floor 3: machines, which never know each other.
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
// Floor 4: what spans regions.
pub mod hierarchy;
// Floor 5: the whole.
pub mod node;
// Above all floors: the paths of released versions.
pub mod released;
