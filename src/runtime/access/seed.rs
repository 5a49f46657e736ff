//! The roster with which a gateway begins: the file `roster.json` in its data directory.
//!
//! It is written when a cluster is founded or joined, and then with each change of the roster. So a gateway with a damaged
//! store still knows the peers to recover from, and the tokens that were removed.

use std::fs::{self};
use std::io::{self};
use std::path::Path;

use crate::file;
use sensorctl_core::data::roster::{Change, Roster};

const SEED_FILE: &str = "roster.json";

/// Writes a roster into a data directory, in place of the one that may be there.
pub fn write(dir: &Path, roster: &Roster) -> io::Result<()> {
    let lines: Vec<Change> = roster.lines().map(|(about, line)| (*about, line.clone())).collect();
    let text = serde_json::to_string_pretty(&lines).expect("lines are JSON");
    replace(dir, SEED_FILE, (text + "\n").as_bytes())
}

/// Replaces a file in a data directory atomically, even across a power failure.
pub fn replace(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    file::create_private_dir(dir)?;
    file::replace(&dir.join(name), bytes)
}

/// Whether there is a roster in a data directory.
pub fn exists(dir: &Path) -> bool {
    dir.join(SEED_FILE).exists()
}

/// The roster in a data directory; empty if there is none.
///
/// # Errors
/// If there is one, and it cannot be read.
pub fn read(dir: &Path) -> io::Result<Roster> {
    let text = match fs::read_to_string(dir.join(SEED_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Roster::default()),
        Err(error) => return Err(error),
    };
    let lines: Vec<Change> = serde_json::from_str(&text)?;
    Ok(lines.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::roster::{Assignment, Grant, Line};
    use sensorctl_values::id::{Hash, NodeId};
    use sensorctl_values::time::Wall;

    #[test]
    fn a_roster_round_trips_and_a_damaged_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        assert_eq!(read(&data).unwrap(), Roster::default());
        let node = NodeId::new("gw-1").unwrap();
        let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
        let roster: Roster = [(Hash::of(b"key"), Line::new(grant, &node, Wall::from_millis(7)))].into_iter().collect();
        write(&data, &roster).unwrap();
        assert_eq!(read(&data).unwrap(), roster);
        fs::write(data.join(SEED_FILE), "[[").unwrap();
        assert!(read(&data).is_err());
    }
}
