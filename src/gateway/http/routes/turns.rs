//! Decides which reads wait for a turn: those whose answer may be long.

use tokio::sync::SemaphorePermit;

use crate::candidates::has_more_candidates;
use crate::fusion::EstimateFilter;
use crate::http::budget::SHORT_BYTES_MAX;
use crate::http::error::Failure;
use crate::http::state::Api;
use crate::status::readings::ROW_BYTES_MIN;
use sensorctl_fusion::groups::Groups;
use sensorctl_values::pattern::Pattern;

/// The usual length of an estimate in JSON, and what each of its sensors may add.
const ESTIMATE_BYTES: usize = 400;
const SENSOR_BYTES: usize = 150;

/// Waits for a turn, unless the readings that a pattern matches make a short answer.
pub(in crate::http) async fn for_readings<'a>(
    api: &'a Api,
    pattern: &Pattern,
) -> Result<Option<SemaphorePermit<'a>>, Failure> {
    let pattern = pattern.clone();
    let is_long = api.node.inspect(move |node, _| has_more_candidates(node, &pattern, SHORT_BYTES_MAX / ROW_BYTES_MIN));
    Ok(if is_long.await? { Some(api.answers.turn().await) } else { None })
}

/// Waits for a turn, unless the wanted estimates make a short answer.
pub(in crate::http) async fn for_estimates<'a>(
    api: &'a Api,
    wanted: &EstimateFilter,
) -> Result<Option<SemaphorePermit<'a>>, Failure> {
    let is_long = api.fuser.with_groups(|groups, _| may_be_long(groups, wanted));
    Ok(if is_long.await? { Some(api.answers.turn().await) } else { None })
}

fn may_be_long(groups: &Groups, wanted: &EstimateFilter) -> bool {
    let mut lengths =
        wanted.subjects(groups).map(|(key, region)| ESTIMATE_BYTES + groups.len_of(key, region) * SENSOR_BYTES);
    lengths.try_fold(SHORT_BYTES_MAX, usize::checked_sub).is_none()
}
