//! Names, times and readings: the values that fusion and the protocol share.

pub mod time;
pub mod rng;
pub mod spelling;
pub mod id;
pub mod reading;
pub mod pattern;
#[doc(hidden)]
pub mod lookup;
#[doc(hidden)]
pub mod vec_map;
