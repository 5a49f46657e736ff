//! Columns of `-o csv`: one for each field in the schema of a row, also if no row has a value for it.
//!
//! Scripts may select a column by position, so the header of the last release comes first. Fields that it lacks follow
//! by name; a release adds them to its header here.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

pub(crate) const READING: &str = "node,region,channel,value,unit,sigma,quality,stamp,time,age_ms,liveness,note";
pub(crate) const GATEWAY: &str = "\
    id,region,liveness,last_heard_ms,clock_offset_ms,voter,addr,api,version,role,leads_top,term,entries,\
    checkpoint_index,checkpoint_age_ms,lag_ms,pid,neighbours,reasons,faults,config_note,last_comparison_age_ms,\
    last_comparison_entries,last_comparison_with,last_repair_age_ms,last_repair_entries,last_repair_with,\
    border_links,history_copy_blocks,history_copy_blocks_total,history_copy_filling,internal_error_note,problems,\
    slow_flush_ms,unreachable";
pub(crate) const REGION: &str = "\
    id,leader,term,checkpoint_index,checkpoint_hash,checkpoint_age_ms,alive,voters,voters_alive,observers_alive,\
    lag_ms,label,non_voting,closed,\
    copy_at_hub,uplink_bytes_per_day,uplink_counted_ms,uplink_gateway,uplink_hub,uplink_filtered";
pub(crate) const CHECKPOINT: &str = "group,index,hash,parent,taken_at,proposer,readings,body_held";
pub(crate) const EVENT: &str = "id,time,level,kind,region,room,gateway,channel,text,alarm,quantity,recorded_by,term";
pub(crate) const WATCHED_READING: &str = "time,node,region,channel,value,unit,sigma,quality,note,stamp,age_ms";
pub(crate) const WATCHED_ESTIMATE: &str = "\
    quantity,group,region,value,unit,sigma,interval,n,used,rejected,stale,tolerates,status,smoothed_value,\
    smoothed_sigma,approximate,contributions,derived,from_channel,from_node,inflation,kind,label,marked,newest_age_ms,\
    oldest_age_ms,reference,shared_sigma,smoothed_fits,unnamed,unreachable";
pub(crate) const SOURCE: &str = "name,kind,ok,error,readings,failures,channels,last_reading_ms";

/// The interval has one column, and each of its bounds has another.
pub(crate) const ESTIMATE: &str = "\
    quantity,group,kind,region,value,unit,sigma,interval,n,used,rejected,unnamed,stale,tolerates,status,inflation,\
    oldest_age_ms,newest_age_ms,contributions,interval_low,interval_high,approximate,smoothed_value,smoothed_sigma,\
    smoothed_fits,from_node,from_channel,label";

/// What `fuse` adds to the header of an estimate.
pub(crate) const LATEST_ESTIMATE: &str = "derived,marked,reference,shared_sigma,unreachable";

/// What `fuse --since` adds to the header of an estimate.
pub(crate) const PAST_ESTIMATE: &str = "derived,marked,reference,shared_sigma,unreachable,sensors_max,sensors_min";

/// What `fuse --explain` adds to the header of an estimate.
pub(crate) const SENSOR_OF_ESTIMATE: &str = "\
    sensor_node,sensor_channel,sensor_value,sensor_sigma,sensor_weight,sensor_residual,sensor_age_ms,sensor_reason,\
    derived,marked,reference,sensor_diagnosis_baseline_distance,sensor_diagnosis_baseline_learning,\
    sensor_diagnosis_baseline_levels,sensor_diagnosis_baseline_limit,sensor_diagnosis_baseline_offset,\
    sensor_diagnosis_channel,sensor_diagnosis_mark,sensor_diagnosis_unit,shared_sigma,unreachable";

/// The columns for rows of type `T`: those of the `released` header, then its other fields.
pub(crate) fn of<T: JsonSchema>(released: &str) -> Vec<String> {
    let settings = SchemaSettings::default().for_serialize().with(|settings| settings.inline_subschemas = true);
    let mut columns: Vec<String> = released.split_terminator(',').map(str::to_owned).collect();
    add_fields("", settings.into_generator().into_root_schema_for::<T>().as_value(), &mut columns);
    columns
}

/// Names the fields of nested objects as [`flat`](super::flat) does.
fn add_fields(name: &str, schema: &Value, columns: &mut Vec<String>) {
    // The schema of an optional object may have the object and null as alternatives.
    let mut alternatives = [schema].into_iter().chain(schema["anyOf"].as_array().into_iter().flatten());
    if let Some(fields) = alternatives.find_map(|schema| schema["properties"].as_object()) {
        for (field, schema) in fields {
            add_fields(&if name.is_empty() { field.clone() } else { format!("{name}_{field}") }, schema, columns);
        }
    } else if !columns.iter().any(|column| column == name) {
        columns.push(name.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::print::flat;
    use sensorctl_api::events::Event;
    use sensorctl_api::model::{CheckpointRow, EstimateRow, NodeStatus, ReadingRow, RegionStatus, SourceStatus};

    /// A value of this schema in which nothing is null, false or empty, so that no field is skipped.
    fn full(schema: &Value) -> Value {
        if let Some(first) = schema["anyOf"].get(0) {
            return full(first);
        }
        match schema["type"].get(0).unwrap_or(&schema["type"]).as_str().unwrap() {
            "object" => match schema["properties"].as_object() {
                Some(fields) => fields.iter().map(|(name, schema)| (name.clone(), full(schema))).collect(),
                None => serde_json::json!({ "key": full(&schema["additionalProperties"]) }),
            },
            "array" => match schema["prefixItems"].as_array() {
                Some(items) => items.iter().map(full).collect(),
                None => vec![full(&schema["items"]); schema["minItems"].as_u64().unwrap_or(1) as usize].into(),
            },
            "string" => schema["enum"].get(0).cloned().unwrap_or("a".into()),
            "boolean" => true.into(),
            _ => 1.into(),
        }
    }

    /// The columns that stay empty for a full row. Fails if one of the row's fields has no column.
    fn empty_columns<T: JsonSchema + Serialize + DeserializeOwned>(released: &str) -> Vec<String> {
        let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let row: T =
            serde_json::from_value(full(settings.into_generator().into_root_schema_for::<T>().as_value())).unwrap();
        let columns = of::<T>(released);
        assert!(columns.join(",").starts_with(released), "released columns keep their places");
        let mut csv = Vec::new();
        flat::write_csv(&mut csv, &[&row]).unwrap();
        for field in csv::Reader::from_reader(&*csv).headers().unwrap() {
            assert!(columns.iter().any(|column| column == field.trim_end_matches("_key")), "{field} has no column");
        }
        columns
            .into_iter()
            .filter(|column| flat::csv_row(&[column], &row).trim_matches(['"', '\n']).is_empty())
            .collect()
    }

    #[test]
    fn every_field_has_its_column() {
        let empty = [
            empty_columns::<ReadingRow>(READING),
            empty_columns::<ReadingRow>(WATCHED_READING),
            empty_columns::<NodeStatus>(GATEWAY),
            empty_columns::<RegionStatus>(REGION),
            empty_columns::<SourceStatus>(SOURCE),
            empty_columns::<CheckpointRow>(CHECKPOINT),
            empty_columns::<Event>(EVENT),
            empty_columns::<EstimateRow>(WATCHED_ESTIMATE),
            empty_columns::<EstimateRow>(ESTIMATE),
        ];
        assert_eq!(empty.concat(), ["interval_low", "interval_high"], "`fuse` fills these itself");
    }

    #[test]
    fn fields_that_are_skipped_when_empty_follow_the_released_columns() {
        assert_eq!(of::<RegionStatus>(REGION).join(","), REGION.to_owned() + ",connecting");
        assert_eq!(
            of::<EstimateRow>(&[ESTIMATE, LATEST_ESTIMATE].join(",")).join(","),
            ESTIMATE.to_owned()
                + ",derived,marked,reference,shared_sigma,unreachable,checkpoint_age_ms,checkpoint_hash,checkpoint_index"
                + ",stated_sigmas"
        );
    }
}
