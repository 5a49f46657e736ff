//! The bodies of large rule sets (N5). The newest stay in memory: gateways use them, and they are the bases of deltas.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::archive::Archive;
use crate::data::ledger::document::Document;
use crate::data::ledger::rules::RuleSet;
use crate::interface::cx::Cx;
use crate::interface::hard_state::Record;
use crate::interface::message::content::Content;
use sensorctl_values::id::{Hash, NodeId};

/// The first timeout for a chunk of rules, which may have to cross a slow uplink. Each failure doubles it.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

impl Archive {
    /// Gets the body of a set into memory: from the disk if it is there, and else from a peer.
    pub(crate) fn fetch_rules(&mut self, cx: &mut Cx<'_>, hash: Hash, from: NodeId) {
        self.body_or_load(cx, &hash);
        let base = self.cache.newest_rules();
        self.begin_fetch(cx, (Content::Body, hash), base, from, Some(FETCH_TIMEOUT));
    }

    /// Asks `source` for a set that may not have reached it yet, and falls back to `holder`.
    pub(crate) fn fetch_rules_through(&mut self, cx: &mut Cx<'_>, hash: Hash, source: NodeId, holder: NodeId) {
        let key = (Content::Body, hash);
        if !self.fetches.contains_key(&key) {
            self.fetch_rules(cx, hash, source);
            self.set_fallback(key, holder);
        }
    }

    /// Puts the body of a set that this node is about to propose into memory.
    pub(crate) fn cache_rules(&mut self, set: &RuleSet) {
        if let Some(body) = &set.body {
            self.cache.add_rules(body.clone());
        }
    }

    /// Keeps the rules of these accepted documents on disk, even if a newer set is committed (C4).
    pub(crate) fn retain_rules_of(&mut self, accepted: [Option<&Document>; 2]) {
        self.retention.accepted_rules = accepted.map(|document| document?.rules_body());
    }

    /// The rules of a document, with their tables. `None` if it has none, or their body is not in memory.
    pub(crate) fn rules_of(&self, document: &Document) -> Option<Arc<RuleSet>> {
        let set = document.header().rules.as_ref()?;
        match set.named_body() {
            Some(hash) => set.resolve(self.cache.body(&hash)?),
            None => Some(set.clone()),
        }
    }

    /// Keeps the body of a document's rules. Returns its record, unless it is on disk already.
    pub(super) fn adopt_rules(&mut self, document: &Document) -> Option<Record> {
        let set = document.header().rules.as_ref()?;
        let body = self.cache.body(&set.named_body()?)?.clone();
        let is_written = self.retention.is_written(&body.hash());
        self.retention.write(body.hash());
        self.retention.want_rules(body.hash(), set.number);
        self.cache.add_rules(body.clone());
        (!is_written).then_some(Record::Body(body))
    }
}
