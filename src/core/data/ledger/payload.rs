//! The fields of a document that consensus passes on without reading them.

use std::sync::Arc;

use crate::data::alarm::state::Alarms;
use crate::data::fusion::document::Fused;
use crate::data::ledger::document::Chain;
use crate::data::ledger::rules::RuleSet;

/// What the leader's node adds to a checkpoint. Each field becomes the one of the same name in the
/// [`Header`](crate::data::ledger::document::Header).
#[derive(Clone, Debug, Default)]
pub struct Payload {
    /// Estimates of the readings. At the top, they are merged from the summaries of the regions' leaders.
    pub fused: Option<Box<Fused>>,
    /// Only in a region: the chains of sealed readings that the document names.
    pub history: Vec<Chain>,
    /// Only in a region: its alarms.
    pub alarms: Option<Box<Alarms>>,
    /// The agreed rules with which the estimates were made.
    pub rules: Option<Arc<RuleSet>>,
}
