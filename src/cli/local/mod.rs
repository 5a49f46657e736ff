//! Clusters on this machine: their files, keys and processes.

pub(crate) mod address;
pub(crate) mod edit;
pub mod files;
pub mod keys;
pub(crate) mod losses;
pub(crate) mod member;
mod node_file;
pub mod partition;
pub mod process;
pub(crate) mod restore;
