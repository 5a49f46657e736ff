//! Flattens JSON objects into CSV rows with the same names and values, without display formatting.
//!
//! Nested names are joined: `latency` {`p50_us`} becomes `latency_p50_us`. A list of scalars is joined by spaces; any
//! other list stays JSON, as does a map that has one column. Null is empty.
//! Strings are escaped against terminal controls and spreadsheet formulas.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write;

use serde::Serialize;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::print::escape;
use sensorctl_values::vec_map::VecMap;

/// Writes only these `fields` of the items. The header is written even without items.
///
/// # Errors
/// If an item is no JSON object, or `out` cannot be written.
pub(crate) fn write_rows<T: Serialize>(mut out: impl Write, fields: &[&str], items: &[T]) -> Result<(), csv::Error> {
    write_cells(&mut out, fields, &mut items.iter().map(|item| cells(item, &|name| fields.contains(&name))))
}

/// The non-generic part of the writers, so that it is compiled only once.
fn write_cells(
    out: &mut dyn Write,
    fields: &[&str],
    rows: &mut dyn Iterator<Item = Result<Cells, serde_json::Error>>,
) -> Result<(), csv::Error> {
    let mut csv = csv::Writer::from_writer(out);
    csv.write_record(fields)?;
    for row in rows {
        let row: VecMap<String, Option<String>> = row.map_err(std::io::Error::from)?.into_iter().collect();
        csv.write_record(fields.iter().map(|field| row.get(*field).and_then(Option::as_deref).unwrap_or_default()))?;
    }
    Ok(csv.flush()?)
}

/// Writes all fields of the items, with columns in order of first appearance.
///
/// # Errors
/// If an item is no JSON object, or `out` cannot be written.
pub(crate) fn write_csv<T: Serialize>(mut out: impl Write, items: &[T]) -> Result<(), csv::Error> {
    write_all_columns(&mut out, &mut items.iter().map(|item| cells(item, &|_| false)))
}

fn write_all_columns(
    out: &mut dyn Write,
    rows: &mut dyn Iterator<Item = Result<Cells, serde_json::Error>>,
) -> Result<(), csv::Error> {
    let rows = rows.collect::<Result<Vec<_>, _>>().map_err(std::io::Error::from)?;
    let columns = columns(&rows);
    if columns.is_empty() {
        return Ok(());
    }
    write_cells(out, &columns.iter().map(String::as_str).collect::<Vec<_>>(), &mut rows.into_iter().map(Ok))
}

/// One newline-terminated row with exactly `columns`, for a stream whose header is already written.
pub(crate) fn csv_row<T: Serialize>(columns: &[impl AsRef<str>], item: &T) -> String {
    let row =
        cells(item, &|name| columns.iter().any(|column| column.as_ref() == name)).expect("a row serializes to JSON");
    let row: VecMap<String, Option<String>> = row.into_iter().collect();
    let mut csv = csv::Writer::from_writer(Vec::new());
    let record = columns.iter().map(|column| row.get(column.as_ref()).and_then(Option::as_deref).unwrap_or_default());
    csv.write_record(record).expect("writing to a Vec does not fail");
    String::from_utf8(csv.into_inner().expect("writing to a Vec does not fail")).expect("cells are text")
}

/// Column names and values of one row. `None` is a JSON null; other rows may have an object in that field.
type Cells = Vec<(String, Option<String>)>;

fn columns(rows: &[Cells]) -> Vec<String> {
    let objects = rows.iter().flatten().filter(|(_, value)| value.is_some());
    let filled: BTreeSet<&str> = objects.map(|(name, _)| name.as_str()).collect();
    let is_object = |name: &str| {
        let within = format!("{name}_");
        !filled.contains(name) && filled.range(within.as_str()..).next().is_some_and(|next| next.starts_with(&within))
    };

    let mut seen = BTreeSet::new();
    let names = rows.iter().flatten().map(|(name, _)| name);
    names.filter(|name| seen.insert(name.as_str()) && !is_object(name)).cloned().collect()
}

fn cells<T: Serialize>(item: &T, is_column: &dyn Fn(&str) -> bool) -> Result<Cells, serde_json::Error> {
    let json = serde_json::value::to_raw_value(item)?;
    let mut cells = Vec::new();
    flatten("", &json, is_column, &mut cells)?;
    Ok(cells)
}

fn flatten(
    name: &str,
    json: &RawValue,
    is_column: &dyn Fn(&str) -> bool,
    cells: &mut Cells,
) -> Result<(), serde_json::Error> {
    let value = match json.get().as_bytes()[0] {
        b'{' if is_column(name) => Some(escape::json(json.get())),
        b'{' => {
            for (field, json) in serde_json::from_str::<Fields>(json.get())?.0 {
                let field = if name.is_empty() { field } else { format!("{name}_{field}") };
                flatten(&field, &json, is_column, cells)?;
            }
            return Ok(());
        }
        b'[' => Some(list(json)?),
        b'n' => None,
        b'"' => Some(escape::cell(plain(json)?)),
        _ => Some(plain(json)?),
    };
    cells.push((name.to_owned(), value));
    Ok(())
}

fn list(json: &RawValue) -> Result<String, serde_json::Error> {
    let items: Vec<Box<RawValue>> = serde_json::from_str(json.get())?;
    if items.iter().any(|item| item.get().starts_with(['{', '['])) {
        return Ok(escape::json(json.get()));
    }
    let joined = items.iter().map(|item| plain(item)).collect::<Result<Vec<_>, _>>()?.join(" ");
    Ok(if json.get().starts_with("[\"") { escape::cell(joined) } else { joined })
}

/// A JSON scalar as text, without the quotes of a string.
fn plain(json: &RawValue) -> Result<String, serde_json::Error> {
    if json.get().starts_with('"') { serde_json::from_str(json.get()) } else { Ok(json.get().to_owned()) }
}

/// The fields of an object in their order.
struct Fields(Vec<(String, Box<RawValue>)>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;
        impl<'de> Visitor<'de> for InOrder {
            type Value = Fields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }
        deserializer.deserialize_map(InOrder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::value::RawValue;

    fn written(items: &[&str]) -> String {
        let items: Vec<&RawValue> = items.iter().map(|item| serde_json::from_str(item).unwrap()).collect();
        let mut out = Vec::new();
        write_csv(&mut out, &items).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn fields_keep_their_order_names_and_values() {
        let rows = written(&[
            r#"{"node":"gw-1","value":21.50,"unit":"°C","age_ms":1500,"at":{"index":7,"hash":"ab"}}"#,
            r#"{"node":"a,\"b\"","value":null,"unit":null,"age_ms":2,"at":null,"note":"stuck"}"#,
        ]);
        let expected = "node,value,unit,age_ms,at_index,at_hash,note\n\
             gw-1,21.50,°C,1500,7,ab,\n\
             \"a,\"\"b\"\"\",,,2,,,stuck\n";
        assert_eq!(rows, expected);
    }

    #[test]
    fn lists_are_joined_and_lists_of_objects_stay_json() {
        assert_eq!(
            written(&[r#"{"interval":[1.5,2],"names":["a","b"],"none":[],"faults":[{"kind":"stuck"}],"ok":true}"#]),
            "interval,names,none,faults,ok\n1.5 2,a b,,\"[{\"\"kind\"\":\"\"stuck\"\"}]\",true\n"
        );
    }

    #[test]
    fn null_fields_give_empty_columns_and_no_rows_give_no_output() {
        assert_eq!(written(&[r#"{"a":null}"#, r#"{"a":null}"#]), "a\n\"\"\n\"\"\n");
        assert_eq!(written(&[]), "");
    }

    #[test]
    fn a_list_of_fields_is_the_header_whatever_the_rows_hold() {
        let row: &RawValue =
            serde_json::from_str(r#"{"node":"gw-1","value":-1.5,"note":"=1+1","range":[-2,3]}"#).unwrap();
        let written = |items: &[&RawValue]| {
            let mut out = Vec::new();
            write_rows(&mut out, &["value", "range", "unit", "note"], items).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(written(&[]), "value,range,unit,note\n");
        assert_eq!(written(&[row]), "value,range,unit,note\n-1.5,-2 3,,'=1+1\n");
    }

    #[test]
    fn a_streamed_row_has_the_columns_of_the_header() {
        let item: &RawValue = serde_json::from_str(r#"{"b":1,"c":2}"#).unwrap();
        assert_eq!(csv_row(&["a", "b"], &item), ",1\n");
    }
}
