//! The row that combines the regions of a room.
//!
//! A rule makes a separate room in each region, and those may rightly differ. So beside their rows, the combined one
//! judges no sensor and decides no exit code. JSON and CSV keep it as it is.

use sensorctl_api::kinds::EstimateStatus;
use sensorctl_api::model::{EstimateRow, RejectedRow};
use sensorctl_fusion::rejection::Rejection;

/// What the column of the region shows.
pub(super) fn region_label(row: &EstimateRow) -> &str {
    row.region.as_deref().unwrap_or("all regions")
}

/// Whether the sensors of a room contradict each other.
pub(super) fn has_contradiction(rows: &[EstimateRow]) -> bool {
    rows.iter().any(|row| row.status == EstimateStatus::Inconsistent && regions_of(row, rows).is_empty())
}

/// Takes the verdicts on sensors out of each combined row that stands beside the rows of its regions.
pub(crate) fn drop_verdicts(rows: &mut [EstimateRow]) {
    for index in 0..rows.len() {
        let regions = regions_of(&rows[index], rows);
        if !regions.is_empty() {
            let rejected: Vec<RejectedRow> = regions.iter().flat_map(|row| row.rejected.clone()).collect();
            drop_verdict(&mut rows[index], &rejected);
        }
    }
}

/// The same for a row of a stream. That has the rows of the regions too, unless the value is derived across them.
pub(super) fn drop_streamed_verdict(row: &mut EstimateRow) {
    if row.region.is_none() && row.derived.is_none() {
        drop_verdict(row, &[]);
    }
}

/// `in_regions` are the sensors that their own regions reject.
fn drop_verdict(row: &mut EstimateRow, in_regions: &[RejectedRow]) {
    let fits_its_region = |sensor: &RejectedRow| {
        let is_rejected_there = in_regions.iter().any(|it| it.node == sensor.node && it.channel == sensor.channel);
        Rejection::parse(&sensor.reason) == Rejection::Outlier && !is_rejected_there
    };
    if row.status == EstimateStatus::Inconsistent || row.rejected.iter().chain(&row.marked).any(fits_its_region) {
        row.status = "values differ".into();
    } else if row.status == EstimateStatus::Insufficient && !row.rejected.is_empty() {
        row.status = "no value".into();
    }

    row.rejected.clear();
    row.marked.clear();
    row.unnamed = 0;
}

/// The rows of the regions that `row` combines.
fn regions_of<'a>(row: &EstimateRow, rows: &'a [EstimateRow]) -> Vec<&'a EstimateRow> {
    if row.region.is_some() {
        return Vec::new();
    }
    rows.iter().filter(|it| it.region.is_some() && it.group == row.group && it.quantity == row.quantity).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::fuse::notes;

    fn fridge(region: Option<&str>, status: EstimateStatus, outliers: &[&str]) -> EstimateRow {
        let outlier = |node: &&str| RejectedRow {
            node: (*node).into(),
            channel: "temp".into(),
            reason: "outlier".into(),
            off: None,
        };
        let rejected = outliers.iter().map(outlier).collect();
        EstimateRow {
            group: "kühl".into(), region: region.map(Into::into), status, rejected, ..EstimateRow::default()
        }
    }

    #[test]
    fn only_a_combined_row_beside_its_regions_leaves_the_exit_code_alone() {
        let combined = || fridge(None, EstimateStatus::Inconsistent, &[]);
        let shop = |status| fridge(Some("shop"), status, &[]);

        assert!(!has_contradiction(&[combined(), shop(EstimateStatus::Ok)]));
        assert!(has_contradiction(&[combined(), shop(EstimateStatus::Inconsistent)]));
        assert!(has_contradiction(&[combined(), EstimateRow { group: "other".into(), ..shop(EstimateStatus::Ok) }]));
    }

    #[test]
    fn only_the_rows_of_regions_call_a_sensor_rejected() {
        let shown = |mut rows: Vec<EstimateRow>| {
            drop_verdicts(&mut rows);
            Vec::from_iter(rows.iter().map(|row| format!("{}: {}", region_label(row), notes(row))))
        };
        let combined = || fridge(None, EstimateStatus::Ok, &["gw-2"]);
        let shop = |outliers| fridge(Some("shop"), EstimateStatus::Ok, outliers);
        let rejected = "1 rejected: gw-2:temp (too far from the others)";

        assert_eq!(shown(vec![combined(), shop(&[])]), ["all regions: values differ", "shop: "]);
        assert_eq!(shown(vec![combined(), shop(&["gw-2"])]), ["all regions: ".to_owned(), format!("shop: {rejected}")]);
        assert_eq!(shown(vec![combined()]), [format!("all regions: {rejected}")]);
    }
}
