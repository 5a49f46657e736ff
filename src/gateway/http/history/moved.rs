//! The history of gateways that changed region. It moves with them, but belongs to the region in which it was measured.

use std::sync::Arc;

use crate::history::local::HistoryRequest;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_api::Time;
use sensorctl_api::history_page::{Page, PageRow};
use sensorctl_core::data::roster::FormerRegion;
use sensorctl_values::pattern::Pattern;

/// The former regions that a request is about.
pub(super) fn matching(api: &Api, request: &HistoryRequest) -> Vec<FormerRegion> {
    let mut all = api.keyring.roster().former_regions(&api.node.params().initial_voters);
    all.retain(|former| {
        request.since < former.period.end
            && former.period.start < request.until
            && request.pattern.matches_node(former.region.as_str(), former.node.as_str())
    });
    all
}

/// The request to a gateway's current region for its time in a former region, unless the original request covers it.
pub(super) fn request(requested: &HistoryRequest, former: &FormerRegion) -> Result<Option<HistoryRequest>, Failure> {
    if requested.pattern.matches_region(former.present.as_str()) {
        return Ok(None);
    }
    let pattern = format!("{}/{}", former.present, requested.pattern.for_node(former.node.as_str()));
    let request = HistoryRequest {
        pattern: Pattern::parse(&pattern).map_err(|error| Failure::bad_request(error.to_string()))?,
        since: requested.since.max(former.period.start),
        until: requested.until.min(former.period.end),
        ..requested.clone()
    };
    Ok(Some(request))
}

/// Merges the current region's response into the page. API times sort lexicographically.
pub(super) fn merge(Page { head, rows }: &mut Page, mut other: Page, former: &FormerRegion) {
    for row in &mut other.rows {
        label(row, former);
    }
    rows.splice(..0, other.rows);

    head.next = head.next.take().into_iter().chain(other.head.next).min();
    if let Some(next) = head.next.as_ref().and_then(Time::wall) {
        rows.retain(|row| row.time < next);
    }
    rows.sort_by(|a, b| a.key().cmp(&b.key()));
    rows.dedup_by(|a, b| a.key() == b.key());

    for (name, since) in other.head.missing_since {
        if head.missing_since.get(&name).is_none_or(|known| since < *known) {
            head.missing_since.insert(name, since);
        }
    }
    head.silent = head.missing_since.keys().cloned().collect();
}

/// Labels rows with the region that their gateway was in at the time.
pub(super) fn relabel(page: &mut Page, former: &FormerRegion) {
    for row in &mut page.rows {
        if row.template.node == former.node.as_str() && former.period.contains(&row.time) {
            label(row, former);
        }
    }
}

fn label(row: &mut PageRow, former: &FormerRegion) {
    Arc::make_mut(&mut row.template).region = former.region.to_string();
}
