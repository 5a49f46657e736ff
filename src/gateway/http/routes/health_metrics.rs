//! The part of `/metrics` that tells the health of the whole cluster. It asks no other gateway.

use std::time::Duration;

use crate::http::error::Failure;
use crate::http::routes::status::{LocalStatus, local_status};
use crate::http::state::Api;
use sensorctl_api::problem::Problem;
use sensorctl_core::interface::view::GroupView;
use sensorctl_runtime::telemetry::health::{self, ClusterHealth, ProblemLabels, RingingAlarms};

/// The metrics, without `# EOF`.
pub(super) async fn text(api: &Api) -> Result<String, Failure> {
    let LocalStatus { status, view, firing } = local_status(api).await?;
    let now = api.node.clock().now().wall;
    let checkpoint_age = |group: &GroupView| {
        let age_ms = now.millis_after(group.checkpoint.as_ref()?.taken_at);
        Some(Duration::from_millis(age_ms.max(0).unsigned_abs()))
    };

    let ringing = firing.rules.into_iter().filter(|rule| rule.ringing > 0).map(|rule| RingingAlarms {
        region: rule.region.to_string(),
        rule: rule.rule,
        severity: rule.severity,
        count: rule.ringing,
    });

    let params = api.node.params();
    Ok(health::text(&ClusterHealth {
        version: params.software.clone(),
        region: params.region.to_string(),
        region_checkpoint_age: checkpoint_age(&view.group),
        global_checkpoint_age: view.top.as_ref().and_then(checkpoint_age),
        problems: status.problems.iter().map(labels).collect(),
        warnings: status.warnings.iter().map(labels).collect(),
        ringing: ringing.collect(),
        regions_with_unknown_alarms: firing.unknown.iter().map(ToString::to_string).collect(),
    }))
}

fn labels(problem: &Problem) -> ProblemLabels {
    ProblemLabels {
        gateway: problem.gateway().cloned().unwrap_or_default(),
        region: problem.region.clone().unwrap_or_default(),
        code: problem.code.to_string(),
    }
}
