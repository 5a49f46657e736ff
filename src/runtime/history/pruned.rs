//! Records which payload files were pruned, so that the next start does not take them for lost.

use std::collections::BTreeSet;
use std::io;

use crate::history::folder::Folder;

/// The name of the list on disk. Each line is the number of one payload file.
const FILE: &str = "thinned";

/// The numbers of the pruned payload files; `None` if there is no list, since early builds of 0.1.0 wrote none.
pub(super) fn read(folder: &Folder) -> Option<BTreeSet<u32>> {
    let text = folder.read(FILE).ok()?;
    Some(String::from_utf8_lossy(&text).lines().filter_map(|line| line.parse().ok()).collect())
}

/// Appends the numbers of these payload files to the list.
pub(super) fn record(folder: &Folder, files: impl IntoIterator<Item = u32>) -> io::Result<()> {
    let lines: String = files.into_iter().map(|number| format!("{number}\n")).collect();
    let end = folder.read(FILE).map_or(0, |text| text.len());
    folder.write_at(FILE, end as u64, lines.as_bytes())
}
