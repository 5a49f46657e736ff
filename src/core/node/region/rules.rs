//! What a document records of the rules that it was made with.

use std::sync::Arc;

use crate::cluster::archive::Archive;
use crate::data::fusion::document::Fused;
use crate::data::ledger::rules::RuleSet;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::NodeId;

/// The rules of a document that is being made.
#[derive(Clone, Debug)]
pub(crate) struct DocumentRules {
    pub set: Option<Arc<RuleSet>>,
    pub fusion: Arc<Rules>,
    pub recorded: Recorded,
}

/// What a document records of the fusion rules of its estimates.
#[derive(Clone, Debug)]
pub(crate) enum Recorded {
    All,
    /// The rules of the file and the region's gateways, since it names the agreed rules by hash.
    File(Vec<NodeId>),
    /// It has no estimates: they were made with a large set other than its own.
    Nothing,
}

impl DocumentRules {
    /// The `rules` and `fused` of the document.
    pub(crate) fn into_fields(
        self,
        archive: &mut Archive,
        fused: Option<Box<Fused>>,
    ) -> (Option<Arc<RuleSet>>, Option<Box<Fused>>) {
        if let Some(set) = &self.set {
            archive.cache_rules(set);
        }

        let fused = match self.recorded {
            Recorded::All => fused,
            Recorded::File(members) => fused.map(|fused| Box::new(Fused { members: Some(members), ..*fused })),
            Recorded::Nothing => None,
        };
        (self.set.map(|set| set.in_document()), fused)
    }
}
