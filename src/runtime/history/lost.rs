//! The periods whose readings were only on disks that this gateway has lost: a file in its data directory.

use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use crate::file;
use crate::history::History;
use sensorctl_core::data::roster::{Roster, Welcome};
use sensorctl_core::interface::keeping::TailPosition;
use sensorctl_values::id::ChainId;
use sensorctl_values::time::Wall;

const FILE: &str = "lost-history.json";

/// The lost periods, the oldest first. If their record cannot be read, any reading may be missing.
pub fn periods(dir: &Path) -> Vec<Range<Wall>> {
    let bytes = match fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        bytes => bytes.unwrap_or_default(),
    };
    match serde_json::Deserializer::from_slice(&bytes).into_iter().collect::<Result<Vec<_>, _>>() {
        Ok(periods) if !periods.is_empty() => periods,
        _ => vec![Wall::default()..Wall::from_millis(u64::MAX)],
    }
}

/// Records the period lost by a gateway that joined with an empty disk. That includes a metered gateway: nothing tells
/// how much of its history has reached the hub.
pub fn on_joined(dir: &Path, welcome: &Welcome) -> io::Result<()> {
    let roster: Roster = welcome.roster.iter().cloned().collect();
    match roster.replaced_alone(&welcome.node, &welcome.voters) {
        Some(replaced) => on_replaced(dir, replaced),
        None => Ok(()),
    }
}

/// Records that a gateway without replicas begins again on an empty disk.
pub fn on_replaced(dir: &Path, now: Wall) -> io::Result<()> {
    write(dir, &[Wall::default()..now])
}

/// Forgets the lost periods. Returns true if there were any.
pub fn accept(dir: &Path) -> io::Result<bool> {
    let had_any = !periods(dir).is_empty();
    file::if_exists(fs::remove_file(dir.join(FILE)))?;
    Ok(had_any)
}

/// Shortens a lost period after a backup is restored. A backup made after the loss covers none of the period.
///
/// `earlier` has the periods of the disks that were lost before the backup. They stay lost, since a backup does not say
/// how much of them was restored.
pub fn on_restored(dir: &Path, backed_up: Wall, earlier: &[Range<Wall>]) -> io::Result<()> {
    let mut periods = periods(dir);
    let Some(index) = periods.iter().position(|lost| lost.contains(&backed_up)) else { return Ok(()) };
    let lost = periods[index].clone();
    let earlier = earlier.iter().map(|disk| disk.start.max(lost.start)..disk.end.min(backed_up));
    periods[index].start = backed_up;
    periods.splice(index..index, earlier.filter(|period| !period.is_empty()));
    write(dir, &periods)
}

impl History {
    /// When the earliest run of this gateway began whose own records are stored here. `tail` is the first segment of
    /// its tail. Restored blocks do not count: they do not say which segments they cover.
    pub fn first_run<'a>(
        &self,
        chains: impl IntoIterator<Item = &'a ChainId>,
        tail: Option<TailPosition>,
    ) -> Option<Wall> {
        let own = chains.into_iter().filter(|chain| chain.node == self.0.me.node);
        let starts = own.filter_map(|chain| {
            let covered = (1..).map_while(|number| self.covers(chain, number));
            covered.map(|(_, covers)| covers.incarnation.wall()).find(|start| *start > Wall::default())
        });
        starts.chain(tail.map(|first| first.incarnation.wall())).min()
    }
}

fn write(dir: &Path, periods: &[Range<Wall>]) -> io::Result<()> {
    let lines = periods.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
    file::replace(&dir.join(FILE), lines.join("\n").as_bytes())
}
