//! Locates settings in a file by their TOML spans.

use std::cell::OnceCell;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::text;
use crate::token::masked;

/// The path of a setting: table names, keys and zero-based list indexes.
pub(crate) type SettingPath = Vec<String>;

/// Finds the lines of settings.
pub(crate) struct Locator<'a> {
    file: &'a str,
    text: &'a str,
    document: OnceCell<Option<DeValue<'a>>>,
    /// The offsets of the line feeds.
    line_ends: OnceCell<Vec<usize>>,
    /// Prefixes under which a path is looked up, each with the number of leading components to skip.
    roots: Vec<(SettingPath, usize)>,
    /// Appended to each location.
    note: String,
}

impl<'a> Locator<'a> {
    /// For the settings of a file.
    pub(crate) fn new(text: &'a str, file: &'a str) -> Self {
        let roots = vec![(SettingPath::new(), 0)];
        Self { file, text, document: OnceCell::new(), line_ends: OnceCell::new(), roots, note: String::new() }
    }

    /// A locator for settings nested in parts of the same file. The first root that has a setting wins; the last is the
    /// fallback.
    pub(crate) fn under(&self, roots: Vec<(SettingPath, usize)>, note: String) -> Self {
        Self { roots, note, ..Self::new(self.text, self.file) }
    }

    /// This locator for another version of the text with the same offsets.
    pub(crate) fn of_text<'b>(&'b self, text: &'b str) -> Locator<'b> {
        Locator { roots: self.roots.clone(), note: self.note.clone(), ..Locator::new(text, self.file) }
    }

    /// `file:line` of a setting, or of the innermost table that would hold it.
    pub(crate) fn place(&self, path: &[impl AsRef<str>]) -> String {
        match self.start(path) {
            Some(start) => self.line(start),
            None => format!("{}{}", self.file, self.note),
        }
    }

    /// The first byte of a setting, or of the innermost table that would hold it.
    pub(crate) fn start(&self, path: &[impl AsRef<str>]) -> Option<usize> {
        let mut start = None;
        for (root, skipped) in &self.roots {
            let steps = root.iter().map(String::as_str).chain(path.iter().skip(*skipped).map(AsRef::as_ref));
            let (found, is_exact) = self.find(steps);
            start = found;
            if is_exact {
                break;
            }
        }
        start
    }

    /// One message for each string that contains an invisible character; none if this locator covers only parts of the
    /// file.
    pub(crate) fn hidden(&self) -> Vec<String> {
        let mut found = Vec::new();
        // Parsing a large file again takes long, and without an escape a string has only characters of the file.
        if !self.note.is_empty() || !(self.text.contains('\\') || text::hidden(self.text).is_some()) {
            return found;
        }
        // A document that is parsed only for this is not kept, since the caller may parse the file again.
        let temporary = OnceCell::new();
        let parsed = self.document.get().unwrap_or_else(|| temporary.get_or_init(|| document(self.text)));
        if let Some(document) = parsed {
            texts(document, &mut |text, at| {
                let name = text::hidden(text);
                let masked_text = masked(text);
                found.extend(name.map(|name| format!("{}: {masked_text:?} has {name}; delete it", self.line(at))));
            });
        }
        found
    }

    /// The line of a byte of the file, as it is written.
    pub(crate) fn line_text(&self, at: usize) -> &'a str {
        self.text.lines().nth(self.line_of(at) - 1).unwrap_or_default()
    }

    /// `file:line` of a byte of the file.
    pub(crate) fn line(&self, at: usize) -> String {
        format!("{}:{}{}", self.file, self.line_of(at), self.note)
    }

    /// The line of a byte, from 1.
    fn line_of(&self, at: usize) -> usize {
        let ends = self.line_ends.get_or_init(|| self.text.match_indices('\n').map(|(end, _)| end).collect());
        ends.partition_point(|end| *end < at) + 1
    }

    /// The position of the last path component that exists, and whether all exist.
    fn find<'s>(&self, steps: impl Iterator<Item = &'s str>) -> (Option<usize>, bool) {
        let Some(mut value) = self.document.get_or_init(|| document(self.text)).as_ref() else { return (None, false) };
        let mut start = None;
        for step in steps {
            let next = match value {
                DeValue::Table(table) => table.get_key_value(step).map(|(key, value)| (key.span(), value)),
                DeValue::Array(list) => {
                    step.parse().ok().and_then(|index: usize| list.get(index)).map(|value| (value.span(), value))
                }
                _ => None,
            };
            let Some((span, inner)) = next else { return (start, false) };
            start = Some(span.start);
            value = inner.get_ref();
        }
        (start, true)
    }
}

/// Visits all keys and strings of a value, each with its byte offset.
fn texts(value: &DeValue<'_>, show: &mut impl FnMut(&str, usize)) {
    match value {
        DeValue::Table(table) => {
            for (key, value) in table.iter() {
                show(key.get_ref(), key.span().start);
                texts_at(value, show);
            }
        }
        DeValue::Array(list) => {
            for value in list.iter() {
                texts_at(value, show);
            }
        }
        _ => {}
    }
}

fn texts_at(value: &Spanned<DeValue<'_>>, show: &mut impl FnMut(&str, usize)) {
    match value.get_ref() {
        DeValue::String(text) => show(text, value.span().start),
        other => texts(other, show),
    }
}

fn document(text: &str) -> Option<DeValue<'_>> {
    DeTable::parse(text).ok().map(|table| DeValue::Table(table.into_inner()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "log.level = \"info\"\n[cluster]\nname = \"a\"\nbootstrap = [\n  \"b\",\n  \"c\",\n]\n\
                        [[sources]]\nkind = \"file\"\n[[sources]]\nkind = \"exec\"\ntimeout = \"1s\"\n";

    #[test]
    fn settings_are_found_in_dotted_keys_and_lists() {
        let line = |path: &str| Locator::new(TEXT, "f").place(&path.split('.').collect::<Vec<_>>());
        assert_eq!(line("log.level"), "f:1");
        assert_eq!(line("cluster.name"), "f:3");
        assert_eq!(line("cluster.bootstrap.1"), "f:6");
        assert_eq!(line("sources.0.kind"), "f:9");
        assert_eq!(line("sources.1.timeout"), "f:12");
        assert_eq!(line("sources.1.command"), "f:10", "where it would stand");
        assert_eq!(line("gossip.flush_bytes"), "f");
    }
}
