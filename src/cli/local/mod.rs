//! Clusters on this machine: their files, keys and processes.

pub(crate) mod edit;
pub(crate) mod files;
pub(crate) mod keys;
pub(crate) mod losses;
pub(crate) mod member;
mod node_file;
pub mod partition;
pub mod process;
pub(crate) mod restore;
pub(crate) mod restored_address;
