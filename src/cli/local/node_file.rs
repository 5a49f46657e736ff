//! Lays out a generated configuration file for the person who will edit it.

use toml::{Table, Value};
use toml_edit::{DocumentMut, Item};

use sensorctl_config::SourceConfig;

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

    let mut document: DocumentMut = table.to_string().parse().expect("a table is printed as TOML");
    lay_out(&mut document, "");
    format!("{HEADER}{document}")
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

/// Sorts the settings and sections of a table, and adds their comments.
fn lay_out(table: &mut toml_edit::Table, prefix: &str) {
    let rank = |key: &str| (key == "sources", FIRST.iter().position(|first| *first == key).unwrap_or(FIRST.len()));
    table.sort_values_by(|one, _, other, _| rank(one).cmp(&rank(other)));

    for (mut key, item) in table.iter_mut() {
        let path = format!("{prefix}{}", key.get());
        let mut comment = comment(&path);
        let sections = match item {
            Item::Table(section) => vec![section],
            Item::ArrayOfTables(sections) => sections.iter_mut().collect(),
            Item::Value(_) | Item::None => {
                key.leaf_decor_mut().set_prefix(comment);
                continue;
            }
        };

        for section in sections {
            // Sections without a position are printed in the order of their keys.
            section.set_position(None);
            section.decor_mut().set_prefix(format!("\n{}", std::mem::take(&mut comment)));
            lay_out(section, &format!("{path}."));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use sensorctl_config::{ClusterConfig, RawNode};

    #[test]
    fn the_short_file_has_the_same_settings() {
        let demo = ClusterConfig::parse(include_str!("../configs/demo.toml"), "demo").unwrap();
        let long = demo.node_toml(2, Path::new("data"));
        let short = readable(&long);
        let settings = |text: &str| toml::from_str::<RawNode>(text).unwrap().to_toml();
        assert_eq!(settings(&short), settings(&long));
        assert!(short.contains("drift = 150.0") && !short.contains("spike_rate"), "{short}");

        let sections = Vec::from_iter(short.lines().filter(|line| line.starts_with('[')));
        assert_eq!((sections[0], sections[1]), ("[node]", "[cluster]"), "{short}");
        assert!(sections.last().unwrap().contains("[sources"), "{short}");
        assert!(short.contains("\n# Address for other gateways.\nlisten = "), "{short}");
    }

    #[test]
    fn nested_tables_and_unusual_keys_survive() {
        let text = r#"a = [{ "x.y" = { "é \"" = "1\n2" }, z = [] }, { e = {}, m = [1, { n = 2 }] }]"#;
        assert_eq!(readable(text).parse::<Table>(), text.parse());
    }
}
