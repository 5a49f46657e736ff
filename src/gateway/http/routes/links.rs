//! `GET /v1/links`: the connections of this gateway, with what the kernel has measured on them.

use axum::Json;
use axum::extract::State;

use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_api::model::{LinkRow, Links};
use sensorctl_runtime::transport::TcpInfo;

pub(super) async fn list(State(api): State<Api>) -> Result<Json<Links>, Failure> {
    let links = api.node.links().await?;
    let rows = links.iter().map(|(peer, link)| LinkRow {
        peer: peer.to_string(),
        age_ms: Some(link.age().as_millis() as u64),
        ..link.tcp_info().map(measured).unwrap_or_default()
    });
    Ok(Json(Links { schema: Links::SCHEMA.into(), links: worst_first(rows.collect()) }))
}

/// A kernel that does not count gives zero, which must not look like a perfect link.
fn measured(TcpInfo { round_trip, segments, retransmitted }: TcpInfo) -> LinkRow {
    LinkRow {
        round_trip_us: (!round_trip.is_zero()).then_some(round_trip.as_micros() as u64),
        retransmitted: (segments > 0).then(|| (f64::from(retransmitted) / f64::from(segments)).min(1.0)),
        ..LinkRow::default()
    }
}

fn worst_first(mut rows: Vec<LinkRow>) -> Vec<LinkRow> {
    let share = |row: &LinkRow| row.retransmitted.unwrap_or_default();
    rows.sort_by(|a, b| share(b).total_cmp(&share(a)).then(b.round_trip_us.cmp(&a.round_trip_us)));
    rows
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn loss_is_worse_than_delay_and_a_kernel_that_does_not_count_gives_no_figures() {
        let link = |(us, segments, retransmitted)| {
            measured(TcpInfo { round_trip: Duration::from_micros(us), segments, retransmitted })
        };
        let rows = worst_first([(0, 0, 0), (50, 10, 0), (9000, 10, 0), (70, 10, 2)].map(link).into());
        assert_eq!(
            Vec::from_iter(rows.iter().map(|row| (row.round_trip_us, row.retransmitted))),
            [(Some(70), Some(0.2)), (Some(9000), Some(0.0)), (Some(50), Some(0.0)), (None, None)]
        );
    }
}
