//! Where a gateway's settings came from, so that they can be read again while it runs.

use std::path::{Path, PathBuf};

use toml::Table;

use crate::drop_ins::{self, DropIn};
use crate::overrides::Overrides;
use crate::text;

/// A configuration file with its overrides, and its text and drop-in files when it was read.
#[derive(Clone)]
pub struct Origin {
    pub path: PathBuf,
    pub(crate) overrides: Overrides,
    text: String,
    drop_ins: Vec<DropIn>,
}

impl Origin {
    pub(crate) fn new(path: &Path, overrides: &Overrides, text: String, drop_ins: Vec<DropIn>) -> Self {
        Self { path: path.to_owned(), overrides: overrides.clone(), text, drop_ins }
    }

    /// True if more than comments and layout has changed.
    pub fn is_edited(&self) -> bool {
        // Reading a pipe again could block.
        let is_same = |now: String| now == self.text || now.parse::<Table>().ok() == self.text.parse().ok();
        self.path.is_file() && (!text::read(&self.path).is_ok_and(is_same) || self.are_drop_ins_edited())
    }

    fn are_drop_ins_edited(&self) -> bool {
        let now = drop_ins::read(&self.path);
        let settings = |files: &[DropIn]| {
            let tables = files.iter().map(DropIn::table);
            Vec::from_iter(tables.filter(|table| table.as_ref().is_none_or(|table| !table.is_empty())))
        };
        now.iter().map(|file| &file.text).ne(self.drop_ins.iter().map(|file| &file.text))
            && settings(&now) != settings(&self.drop_ins)
    }
}

/// Text and overrides may have secrets.
impl std::fmt::Debug for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.fmt(f)
    }
}
