//! Changes one setting in a user-edited file.

use toml_edit::{DocumentMut, Item, Value};

/// The text with only this setting changed. `None` if it is not TOML, or lacks the section.
pub(crate) fn with_setting(text: &str, section: &str, key: &str, value: &toml::Value) -> Option<String> {
    let mut document: DocumentMut = text.parse().ok()?;
    let setting = document.get_mut(section)?.as_table_like_mut()?.entry(key).or_insert(Item::None);

    let mut value: Value = value.to_string().parse().ok()?;
    *value.decor_mut() = setting.as_value().map(|old| old.decor().clone()).unwrap_or_default();
    *setting = Item::Value(value);
    Some(document.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_several_lines_is_replaced_and_comments_stay() {
        let text = "[cluster] # ours\n# first\nbootstrap = [\n  \"a:1\",\n] # peers\n# the name\nname = \"x\"\n";
        let changed = with_setting(text, "cluster", "bootstrap", &vec!["b:1"].into());
        assert_eq!(changed.unwrap(), text.replace("[\n  \"a:1\",\n]", "[\"b:1\"]"));
    }

    #[test]
    fn a_setting_is_changed_or_added_however_its_section_is_written() {
        for text in ["node = { id = 'ä' }\n", "node.id = 'ä'\n", "[node]\n\"id\" = 'ä'\n", "\u{FEFF}[node]\r\nid = 'ä'"]
        {
            let changed = with_setting(text, "node", "id", &"ö".into()).unwrap();
            let changed = with_setting(&changed, "node", "listen", &"a:1".into()).unwrap();
            assert_eq!(changed.parse::<toml::Table>(), "node = { id = 'ö', listen = 'a:1' }".parse(), "{changed}");
        }
    }
}
