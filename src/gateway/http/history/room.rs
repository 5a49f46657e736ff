//! Selects the rows of a room in the history, by its rule: also those of sensors that are offline or gone.

use std::sync::Arc;

use crate::http::error::Failure;
use crate::names::covering_pattern;
use sensorctl_api::history_page::PageRow;
use sensorctl_fusion::params::Rules;
use sensorctl_series::Quantity;
use sensorctl_values::id::{Channel, NodeId};

#[derive(Clone)]
pub(in crate::http) struct RoomRows {
    name: String,
    rules: Arc<Rules>,
    /// A pattern that matches all sensors of the room, and maybe others.
    pub pattern: String,
}

impl RoomRows {
    /// The room with this name: in one region, or in all.
    pub(in crate::http) fn new(name: String, region: Option<&str>, rules: Arc<Rules>) -> Result<Self, Failure> {
        if rules.is_derived(&name) {
            let why = format!("{name:?} is a derived value, and has no readings of its own");
            return Err(Failure::bad_request(why).hint("ask for the rooms that it is computed from"));
        }

        let mut globs: Vec<String> = rules.channel_globs(Some(&name)).into_iter().map(|(_, glob)| glob).collect();
        globs.dedup();
        if globs.is_empty() {
            return Err(Failure::not_found(format!("there is no room {name:?}")).hint("`sensorctl fuse` lists them"));
        }

        let region = region.map(|region| format!("{region}/")).unwrap_or_default();
        Ok(Self { pattern: format!("{region}*:{}", covering_pattern(&globs)), name, rules })
    }

    pub(in crate::http) fn has(&self, PageRow { template: row, .. }: &PageRow) -> bool {
        let (Ok(node), Ok(channel)) = (NodeId::new(&row.node), Channel::new(&row.channel)) else { return false };
        let quantity = row.quantity.map(Quantity::name);
        self.rules
            .groups_of(&node, &channel)
            .any(|(group, rule)| *group == *self.name && rule.selects(&channel.written(), quantity.as_deref()))
    }
}
