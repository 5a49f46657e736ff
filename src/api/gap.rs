//! The entries of `silent` in an answer about the history.
//!
//! They are text in the API, so all wordings here are released and must stay. No other module searches one.

use std::fmt;

const REGION: &str = "region ";
const REMOVED_REGION: &str = "the removed region ";
const LOST_DISK: &str = "the lost disk of ";
const DELETED_UP_TO: &str = " (deleted by a full history up to ";

/// Whose readings an answer may lack, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap<'a> {
    /// No replica returns the readings of this gateway. Any unknown entry is taken for this.
    Gateway(&'a str),
    /// This region does not answer.
    Region(&'a str),
    /// This region was removed, and has taken its history with it.
    RemovedRegion(&'a str),
    /// The readings were only on a disk that this gateway has lost.
    LostDisk(&'a str),
    /// Full histories have deleted the readings of a gateway up to a time, in RFC 3339.
    Deleted { node: &'a str, until: &'a str },
}

impl<'a> Gap<'a> {
    pub fn parse(entry: &'a str) -> Self {
        if let Some((node, until)) = entry.strip_suffix(')').and_then(|rest| rest.split_once(DELETED_UP_TO)) {
            Self::Deleted { node, until }
        } else if let Some(node) = entry.strip_prefix(LOST_DISK) {
            Self::LostDisk(node)
        } else if let Some(region) = entry.strip_prefix(REMOVED_REGION) {
            Self::RemovedRegion(region)
        } else {
            entry.strip_prefix(REGION).map_or(Self::Gateway(entry), Self::Region)
        }
    }

    /// Whether no later query will return the readings.
    pub fn is_permanent(self) -> bool {
        matches!(self, Self::RemovedRegion(_) | Self::LostDisk(_) | Self::Deleted { .. })
    }
}

impl fmt::Display for Gap<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gateway(node) => f.write_str(node),
            Self::Region(region) => write!(f, "{REGION}{region}"),
            Self::RemovedRegion(region) => write!(f, "{REMOVED_REGION}{region}"),
            Self::LostDisk(node) => write!(f, "{LOST_DISK}{node}"),
            Self::Deleted { node, until } => write!(f, "{node}{DELETED_UP_TO}{until})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_entries_are_read_and_written_alike() {
        let deleted = Gap::Deleted { node: "region", until: "2026-01-31T00:00:00Z" };
        for (entry, gap, is_permanent) in [
            ("gw-1", Gap::Gateway("gw-1"), false),
            ("region eu", Gap::Region("eu"), false),
            ("the removed region eu", Gap::RemovedRegion("eu"), true),
            ("the lost disk of gw-1", Gap::LostDisk("gw-1"), true),
            ("region (deleted by a full history up to 2026-01-31T00:00:00Z)", deleted, true),
        ] {
            assert_eq!((Gap::parse(entry), gap.is_permanent()), (gap, is_permanent));
            assert_eq!(gap.to_string(), entry);
        }
    }
}
