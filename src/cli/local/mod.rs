//! Clusters on this machine: their files, keys and processes.

pub(crate) mod edit;
pub mod files;
pub mod keys;
mod node_file;
pub mod process;
pub(crate) mod restore;
