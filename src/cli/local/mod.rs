//! Clusters on this machine: their files, keys and processes.

pub mod files;
pub mod keys;
pub mod process;
