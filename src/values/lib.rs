//! Names, times and readings: the values that fusion and the protocol share.

pub mod time;
pub mod rng;
pub mod spelling;
pub mod id;
pub mod reading;
pub mod pattern;
pub mod lookup;
pub mod vec_map;
