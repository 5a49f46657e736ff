//! Which settings differ between two configurations.

use std::collections::BTreeSet;

use toml::{Table, Value};

use sensorctl_config::RawNode;

/// The names of the changed settings: `section.key`, or a list's name such as `sources`.
pub(super) fn between(old: &RawNode, new: &RawNode) -> Vec<String> {
    let [old, new] = [old, new].map(|raw| Table::try_from(raw).expect("the value serializes to TOML"));
    let mut names = Vec::new();
    for section in differing(&old, &new) {
        match (old.get(section), new.get(section)) {
            (Some(Value::Table(old)), Some(Value::Table(new))) => {
                names.extend(differing(old, new).into_iter().map(|key| format!("{section}.{key}")));
            }
            _ => names.push(section.clone()),
        }
    }
    names
}

fn differing<'a>(old: &'a Table, new: &'a Table) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect()
}
