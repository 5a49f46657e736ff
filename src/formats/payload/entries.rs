//! Names the entries of a list.
//!
//! Invariant: an entry that has channels keeps its name, whatever happens to the other entries.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::path;
use crate::profile::ListRule;

/// Default keys that identify list entries, if no profile names one.
const ID_KEYS: &[&str] = &["id", "Id", "ID", "serial", "mac", "address", "gatewayId", "name"];

/// The name of an entry, and the field that has supplied it.
pub(super) type EntryName<'a> = (String, &'a str);

/// The name of each entry that can have one. `None` if the entries are known by their positions.
///
/// The list's key is the one under which `has_channels` knows an entry, or else the first that names all entries. An
/// entry that this key does not name takes the next key that does.
pub(super) fn names<'a>(
    entries: &[Value],
    rule: Option<&'a ListRule>,
    has_channels: impl Fn(&str) -> bool,
) -> Option<Vec<Option<EntryName<'a>>>> {
    let keys = rule.into_iter().flat_map(|rule| &rule.key).map(String::as_str).chain(ID_KEYS.iter().copied());
    let base = rule.and_then(|rule| rule.base.as_deref());
    let by_key: Vec<Vec<Option<EntryName<'a>>>> = keys.map(|key| unique_names(entries, key, base)).collect();
    let in_use = by_key.iter().find(|names| names.iter().flatten().any(|(name, _)| has_channels(name)));
    let of_list =
        in_use.or_else(|| by_key.iter().find(|names| !names.is_empty() && names.iter().all(Option::is_some)))?;

    let candidates = |position: usize| by_key.iter().filter_map(move |names| names[position].as_ref());
    let mut taken = BTreeSet::new();
    let mut names: Vec<_> = (0..entries.len())
        .map(|position| candidates(position).find(|(name, _)| has_channels(name) && taken.insert(name)))
        .collect();
    for (position, name) in names.iter_mut().enumerate().filter(|(_, name)| name.is_none()) {
        *name = of_list[position].iter().chain(candidates(position)).find(|(name, _)| taken.insert(name));
    }
    Some(names.into_iter().map(Option::<&_>::cloned).collect())
}

/// Each entry's value at `key`, prefixed by the latest text at `base`, unless that is empty or occurs twice.
fn unique_names<'a>(entries: &[Value], key: &'a str, base: Option<&str>) -> Vec<Option<EntryName<'a>>> {
    let mut start = "";
    let mut names = Vec::new();
    for entry in entries {
        start = base.and_then(|base| entry.get(base)?.as_str()).unwrap_or(start);
        let own = entry.get(key).and_then(path::name_in).unwrap_or_default();
        names.push(format!("{}{own}", &start[..start.floor_char_boundary(200)]));
    }

    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for name in &names {
        *uses.entry(name).or_default() += 1;
    }
    names.iter().map(|name| (!name.is_empty() && uses[name.as_str()] == 1).then(|| (name.clone(), key))).collect()
}
