//! A gateway's place in its cluster: regions, and its key.

pub(crate) mod new_regions;
pub mod regions;
pub mod removal_turn;
pub mod rekey;
