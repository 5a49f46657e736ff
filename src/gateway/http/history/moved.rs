//! The history of gateways that changed region. It moves with them, but belongs to the region in which it was measured.

use crate::api::model::HistoryPage;
use crate::history::local::HistoryRequest;
use crate::history::parse_time;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::roster::FormerRegion;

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
pub(super) fn merge(page: &mut HistoryPage, mut other: HistoryPage, former: &FormerRegion) {
    other.rows.iter_mut().for_each(|row| row.region = former.region.to_string());
    page.rows.splice(..0, other.rows);
    page.next = page.next.take().into_iter().chain(other.next).min();
    if let Some(next) = &page.next {
        page.rows.retain(|row| row.time < *next);
    }
    page.rows.sort_by(|a, b| (&a.time, &a.node, &a.channel).cmp(&(&b.time, &b.node, &b.channel)));
    page.rows.dedup_by(|a, b| (&a.time, &a.node, &a.channel) == (&b.time, &b.node, &b.channel));
    for (name, since) in other.missing_since {
        if page.missing_since.get(&name).is_none_or(|known| since < *known) {
            page.missing_since.insert(name, since);
        }
    }
    page.silent = page.missing_since.keys().cloned().collect();
}

/// Labels rows with the region that their gateway was in at the time.
pub(super) fn relabel(page: &mut HistoryPage, former: &FormerRegion) {
    for row in page.rows.iter_mut().filter(|row| row.node == former.node.as_str()) {
        if parse_time(&row.time).is_some_and(|time| former.period.contains(&time)) {
            row.region = former.region.to_string();
        }
    }
}
