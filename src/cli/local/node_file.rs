//! Lays out a generated configuration file for the person who will edit it.

use toml::{Table, Value};

use sensorctl_gateway::config::SourceConfig;

const HEADER: &str = "\
# Settings of one gateway. After a change, run `sensorctl reload`.
# `sensorctl config example node` prints every setting with its default.
";

/// Keys that come before all others, in this order.
const FIRST: &[&str] =
    &["node", "cluster", "kind", "id", "name", "label", "region", "listen", "channel", "group", "unit"];

/// The comment above a section or a setting.
fn comment(path: &str) -> &'static str {
    match path {
        "node.listen" => "# Address for other gateways.\n",
        "node.api" => "# Address for sensorctl, other programs and browsers.\n",
        "cluster.bootstrap" => "# Gateways to contact first.\n",
        "cluster.voters" => "# The founders of each region. Leave this as it is when gateways are added.\n",
        "fusion.group" => "# Rooms: sensors that measure the same thing. Agreed rules of the same name replace them.\n",
        "alarm" => "# Alarms. Agreed rules of the same name replace them.\n",
        "send" => "# Receivers of alarms.\n",
        "outputs" => "# Databases that readings and estimates are sent to.\n",
        "sources" => "# Sensors. Add yours at the end; `sensorctl source try FILE` reads them once.\n",
        _ => "",
    }
}

/// The same settings with comments, without the defaults of sources, and with the sources last.
pub(super) fn readable(text: &str) -> String {
    let mut table: Table = text.parse().expect("generated settings are TOML");
    let sources = table.get_mut("sources").and_then(Value::as_array_mut).into_iter().flatten();
    for source in sources.filter_map(Value::as_table_mut) {
        remove_defaults(source);
    }

    let mut text = HEADER.to_owned();
    write_table(&mut text, "", &table);
    text
}

fn remove_defaults(source: &mut Table) {
    let parse = |table: &Table| table.clone().try_into::<SourceConfig>().ok();
    let Some(complete) = parse(source) else { return };
    for key in source.clone().keys() {
        let mut shorter = source.clone();
        shorter.remove(key);
        if parse(&shorter).as_ref() == Some(&complete) {
            *source = shorter;
        }
    }
}

fn is_section(value: &Value) -> bool {
    value.is_table() || value.as_array().is_some_and(|items| !items.is_empty() && items.iter().all(Value::is_table))
}

fn write_table(text: &mut String, prefix: &str, table: &Table) {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, value)| {
        (is_section(value), *key == "sources", FIRST.iter().position(|first| first == key).unwrap_or(FIRST.len()))
    });

    for (key, value) in entries {
        let is_bare = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        let key = if is_bare { key.clone() } else { serde_json::Value::from(key.as_str()).to_string() };
        let path = format!("{prefix}{key}");
        let mut comment = comment(&path);

        match value {
            Value::Table(section) => {
                if section.is_empty() || !section.values().all(is_section) {
                    text.push_str(&format!("\n{comment}[{path}]\n"));
                }
                write_table(text, &format!("{path}."), section);
            }
            Value::Array(items) if is_section(value) => {
                for item in items.iter().filter_map(Value::as_table) {
                    text.push_str(&format!("\n{}[[{path}]]\n", std::mem::take(&mut comment)));
                    write_table(text, &format!("{path}."), item);
                }
            }
            _ => text.push_str(&format!("{comment}{key} = {value}\n")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use sensorctl_gateway::config::{ClusterConfig, RawNode};

    #[test]
    fn the_short_file_has_the_same_settings() {
        let demo = ClusterConfig::parse(include_str!("../configs/demo.toml"), "demo").unwrap();
        let long = demo.node_toml(2, Path::new("data"));
        let short = readable(&long);
        let settings = |text: &str| toml::from_str::<RawNode>(text).unwrap().to_toml();
        assert_eq!(settings(&short), settings(&long));
        assert!(short.contains("drift = 150.0") && !short.contains("spike_rate"), "{short}");
    }

    #[test]
    fn nested_tables_and_unusual_keys_survive() {
        let text = r#"a = [{ "x.y" = { "é \"" = "1\n2" }, z = [] }, { e = {}, m = [1, { n = 2 }] }]"#;
        assert_eq!(readable(text).parse::<Table>(), text.parse());
    }
}
