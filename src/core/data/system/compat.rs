//! Which protocol features another gateway has.
//!
//! A new feature raises [`LEVEL`] and adds no field. Version 0.1.0 has no level: it announces each feature by a field of its own,
//! and reads those fields of newer gateways.
//!
//! Three releases call themselves 0.1.0. The `compat` modules, which hold the fallbacks for them, name them by their order:
//!
//! | release | commit | brought, among other things |
//! |---|---|---|
//! | first 0.1.0 | `e12b3b7` | |
//! | second 0.1.0 | `0da8aeb` | keys, and a checkpoint interval for each gateway |
//! | third 0.1.0 | `c5c4d82` | every [`Feature`] before `Epochs`; agreed rules, signatures and mirrored writes |

use crate::data::system::NodeInfo;

/// The protocol level of this version.
pub(crate) const LEVEL: u32 = 6;

/// A part of the protocol that some released version lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Answers and forwards `QUERY`.
    Queries,
    /// Answers probes, and forwards `PROBE_ANSWER`.
    Probes,
    /// Forwards entries along the shared tree (P17).
    SharedTree,
    /// Has separate timers for links between regions, and knows metered regions.
    Uplinks,
    /// Knows epochs, and sites without a vote that are not metered.
    Epochs,
    /// Opens stores of layout 3.
    CompressedStore,
    /// Recomputes estimates of edition 5.
    FifthEdition,
    /// Fetches rules that documents name by hash, and takes long requests in parts.
    RulesByHash,
    /// Keeps the history of a site's only gateway that is not metered.
    HostsAnySite,
    /// Checks the limits of its own sensors, and lists their episodes (W11).
    Episodes,
    /// Serves uplinks that send at once (M8).
    FilteredUplinks,
    /// Leaves entries to the link between the border gateways of two regions (B1).
    Borders,
    /// Campaigns at once when its leader is gone, or when an operator moves the leadership to it (C12, C13).
    Succession,
    /// Recomputes estimates of edition 6.
    SixthEdition,
    /// Knows the border links of regions that joined later, and the way between two of those (B6).
    JoinedBorders,
    /// Recomputes estimates of edition 7.
    SeventhEdition,
    /// Knows border links between two joined regions, and among more than 16 regions (B1, B2).
    MoreBorders,
}

impl NodeInfo {
    /// Whether the gateway's version has a feature.
    pub fn supports(&self, feature: Feature) -> bool {
        let (level, is_announced) = match feature {
            Feature::Queries => (1, self.queries),
            Feature::Probes => (1, self.probes),
            Feature::SharedTree => (1, self.shares_tree),
            Feature::Uplinks => (1, self.cross_ms.is_some()),
            Feature::Epochs | Feature::CompressedStore => (1, false),
            Feature::FifthEdition | Feature::RulesByHash | Feature::HostsAnySite | Feature::Episodes => (2, false),
            Feature::FilteredUplinks => (3, false),
            Feature::Borders => (4, false),
            Feature::Succession | Feature::SixthEdition | Feature::JoinedBorders => (5, false),
            Feature::SeventhEdition | Feature::MoreBorders => (6, false),
        };
        self.level >= level || is_announced
    }
}

/// What stands for a problem's key up to version 0.1.3: a hash of its words before the first number or explanation.
///
/// Alarms store it beside the key, so that no problem is sent again when gateways of those versions lead or report.
pub(crate) fn text_hash(problem: &str) -> u32 {
    let words = problem.split([':', '(']).next().unwrap_or_default().split(' ');
    let stable: String = words.take_while(|word| !word.starts_with(|c: char| c.is_ascii_digit())).collect();
    xxhash_rust::xxh3::xxh3_64(stable.as_bytes()) as u32
}
