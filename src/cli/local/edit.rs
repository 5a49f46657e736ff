//! Changes one setting in a user-edited file.

use std::ops::Range;

use toml::{Table, Value};

/// The text with only this setting changed. `None` unless the file uses `[section]` headers and key lines.
pub(crate) fn with_setting(text: &str, section: &str, key: &str, value: &Value) -> Option<String> {
    let mut wanted: Table = text.parse().ok()?;
    wanted.get_mut(section)?.as_table_mut()?.insert(key.to_owned(), value.clone());

    // Edit the lines, since serializing the table would lose the user's comments and order.
    let mut lines: Vec<&str> = text.lines().collect();
    let replaced = lines_of_setting(&lines, section, key)?;
    let line = format!("{key} = {value}");
    lines.splice(replaced, [line.as_str()]);
    let changed = lines.join("\n") + "\n";

    // The search by lines does not know all of TOML, such as quoted keys. Check that nothing else has changed.
    (changed.parse::<Table>().ok()? == wanted).then_some(changed)
}

/// The lines that a setting takes. If the section lacks it, the empty range below the section's header.
fn lines_of_setting(lines: &[&str], section: &str, key: &str) -> Option<Range<usize>> {
    let header = format!("[{section}]");
    let first = 1 + lines.iter().position(|line| line.split('#').next().is_some_and(|line| line.trim() == header))?;

    let mut within = lines[first..].iter().take_while(|line| !line.trim_start().starts_with('['));
    let offset = within.position(|line| line.split_once('=').is_some_and(|(name, _)| name.trim() == key));
    let Some(offset) = offset else { return Some(first..first) };

    // A list may take several lines. The setting ends at the first line with which it parses.
    let start = first + offset;
    let end = (start + 1..=lines.len()).find(|end| lines[start..*end].join("\n").parse::<Table>().is_ok())?;
    Some(start..end)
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
