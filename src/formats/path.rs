//! Paths into JSON: keys with dots between them. An entry of a list is `FIELD=VALUE`, or its position from 0.

use serde_json::Value;

/// The value at a path.
pub(super) fn find<'a>(within: &'a Value, path: &'a str) -> Option<&'a Value> {
    Some(steps(within, path)?.last().map_or(within, |(_, found)| found))
}

/// Each key of a path, with what it leads to. A key may have dots of its own, as `PM2.5` has.
pub(super) fn steps<'a>(within: &'a Value, path: &'a str) -> Option<Vec<(&'a str, &'a Value)>> {
    if path.is_empty() {
        return Some(Vec::new());
    }
    path.match_indices('.').map(|(at, _)| at).chain([path.len()]).find_map(|end| {
        let key = &path[..end];
        let inner = match within {
            Value::Array(list) => entry(list, key)?,
            other => other.get(key)?,
        };
        let mut steps = steps(inner, path.get(end + 1..).unwrap_or_default())?;
        steps.insert(0, (key, inner));
        Some(steps)
    })
}

/// Whether a path names a position in a list that is too short for it.
pub(super) fn is_beyond_list(within: &Value, path: &str) -> bool {
    let keys: Vec<&str> = path.split('.').collect();
    keys.iter().enumerate().any(|(depth, key)| {
        let length = find(within, &keys[..depth].join(".")).and_then(Value::as_array).map(Vec::len);
        length.is_some_and(|length| key.parse().is_ok_and(|position: usize| position >= length))
    })
}

/// A name that matches two entries matches neither.
fn entry<'a>(list: &'a [Value], key: &str) -> Option<&'a Value> {
    let Some((field, wanted)) = key.split_once('=') else { return list.get(key.parse::<usize>().ok()?) };
    let mut matching =
        list.iter().filter(|entry| entry.get(field).and_then(name_in).is_some_and(|name| name == wanted));
    let first = matching.next()?;
    matching.next().is_none().then_some(first)
}

/// A number or a text as a name.
pub(super) fn name_in(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        other => other.as_number().map(ToString::to_string),
    }
}
