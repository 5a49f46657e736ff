//! Changes one setting in a user-edited file, or removes one block.

use toml_edit::{Document, DocumentMut, Item, Table, Value};

/// The text with only this setting changed. `None` if it is not TOML, or lacks the section.
pub(crate) fn with_setting(text: &str, section: &str, key: &str, value: &toml::Value) -> Option<String> {
    let mut document: DocumentMut = text.parse().ok()?;
    let setting = document.get_mut(section)?.as_table_like_mut()?.entry(key).or_insert(Item::None);

    let mut value: Value = value.to_string().parse().ok()?;
    *value.decor_mut() = setting.as_value().map(|old| old.decor().clone()).unwrap_or_default();
    *setting = Item::Value(value);
    Some(document.to_string())
}

/// The text without the lines of one `[[array]]`. `None` if that element is written in another way.
pub(crate) fn without_element(text: &str, array: &str, index: usize) -> Option<String> {
    let document = Document::parse(text).ok()?;
    let element = document.get(array)?.as_array_of_tables()?.get(index)?;
    let last = end_of(element)?;
    let end = text[last..].find('\n').map_or(text.len(), |line_end| last + line_end + 1);
    let shorter = [&text[..element.span()?.start], &text[end..]].concat();

    // Other sections may stand between the element and its subtables.
    let mut expected: toml::Table = text.parse().ok()?;
    let elements = expected.get_mut(array)?.as_array_mut()?;
    elements.remove(index);
    if elements.is_empty() {
        expected.remove(array);
    }
    (shorter.parse() == Ok(expected)).then_some(shorter)
}

/// Where the last value of a table or of its subtables ends.
fn end_of(table: &Table) -> Option<usize> {
    let ends = table.iter().filter_map(|(_, item)| match item {
        Item::Table(table) => end_of(table),
        Item::ArrayOfTables(tables) => tables.iter().filter_map(end_of).max(),
        Item::Value(_) | Item::None => Some(item.span()?.end),
    });
    ends.chain(table.span().map(|header| header.end)).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_removed_with_its_subtables_and_all_else_stays() {
        let blocks = ["[[s]]\r\nname = 'Kühlraum' # cold\r\n[[s.pick]]\r\na = [\r\n1]\r\n", "[[s]]\r\nb.c = 2\r\n"];
        let text = format!("\u{FEFF}# ours\r\n{}# old = 1\r\n[node]\r\n{}", blocks[0], blocks[1]);
        for (index, block) in blocks.iter().enumerate() {
            assert_eq!(without_element(&text, "s", index), Some(text.replace(block, "")));
        }
        assert_eq!(without_element("[[s]]\na = 1", "s", 0).as_deref(), Some(""));
        assert_eq!(without_element("[[s]]\n[node]\nid = 1\n[[s.pick]]\na = 1\n", "s", 0), None);
        assert_eq!(without_element("s = [{ a = 1 }]", "s", 0), None);
    }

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
