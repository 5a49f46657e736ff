//! Changes one setting in a user-edited file.

use toml::{Table, Value};

/// The text with only this setting changed. `None` unless the file uses `[section]` headers and key lines.
pub(crate) fn with_setting(text: &str, section: &str, key: &str, value: &Value) -> Option<String> {
    let mut wanted: Table = text.parse().ok()?;
    wanted.get_mut(section)?.as_table_mut()?.insert(key.to_owned(), value.clone());

    let mut lines: Vec<&str> = text.lines().collect();
    let header = format!("[{section}]");
    let first = 1 + lines.iter().position(|line| line.split('#').next().is_some_and(|line| line.trim() == header))?;
    let mut within = lines[first..].iter().take_while(|line| !line.trim_start().starts_with('['));
    let replaced = match within.position(|line| line.split_once('=').is_some_and(|(name, _)| name.trim() == key)) {
        Some(offset) => {
            let start = first + offset;
            // A list may take several lines.
            start..(start + 1..=lines.len()).find(|end| lines[start..*end].join("\n").parse::<Table>().is_ok())?
        }
        None => first..first,
    };
    let line = format!("{key} = {value}");
    lines.splice(replaced, [line.as_str()]);
    let changed = lines.join("\n") + "\n";
    (changed.parse::<Table>().ok()? == wanted).then_some(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_several_lines_is_replaced_and_comments_stay() {
        let text = "[cluster] # ours\nbootstrap = [\n  \"a:1\",\n]\n# the name\nname = \"x\"\n";
        let changed = with_setting(text, "cluster", "bootstrap", &vec!["b:1"].into());
        assert_eq!(changed.unwrap(), "[cluster] # ours\nbootstrap = [\"b:1\"]\n# the name\nname = \"x\"\n");
    }
}
