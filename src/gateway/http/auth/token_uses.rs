//! When each token was last used at this gateway. The file `tokens-used.json` keeps that over a restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use sensorctl_runtime::file;
use sensorctl_values::id::Hash;
use sensorctl_values::time::Wall;

const FILE: &str = "tokens-used.json";
/// The file is written when it lags this far behind for a token, which spares flash cards.
const LAG_MAX: Duration = Duration::from_secs(3600);

/// The last use of tokens, by their ids.
#[derive(Debug)]
pub(crate) struct TokenUses {
    path: Option<PathBuf>,
    times: Mutex<Times>,
}

#[derive(Debug)]
struct Times {
    used: BTreeMap<Hash, Wall>,
    saved: BTreeMap<Hash, Wall>,
}

impl TokenUses {
    pub(crate) fn open(dir: Option<&Path>) -> Self {
        let path = dir.map(|dir| dir.join(FILE));
        let saved = path.as_ref().and_then(|path| serde_json::from_slice(&std::fs::read(path).ok()?).ok());
        let saved: BTreeMap<Hash, Wall> = saved.unwrap_or_default();
        Self { path, times: Mutex::new(Times { used: saved.clone(), saved }) }
    }

    pub(crate) fn note(&self, token: Hash, now: Wall) {
        self.times().used.insert(token, now);
    }

    pub(crate) fn last(&self, token: &Hash) -> Option<Wall> {
        self.times().used.get(token).copied()
    }

    /// Writes the file if it lags too far behind. Only tokens for which `exists` is true stay in it.
    pub(crate) fn save_if_due(&self, exists: impl Fn(&Hash) -> bool) {
        let mut times = self.times();
        let lags = |(token, used): (&Hash, &Wall)| times.saved.get(token).is_none_or(|saved| *saved + LAG_MAX <= *used);
        if !times.used.iter().any(lags) {
            return;
        }
        let Some(path) = self.path.as_ref() else { return };
        times.used.retain(|token, _| exists(token));
        times.saved = times.used.clone();
        let text = serde_json::to_vec(&times.saved).expect("times are JSON");
        drop(times);
        if let Err(error) = file::replace_with(path, &text, &file::Options { sync: false, ..Default::default() }) {
            warn!(path = %path.display(), err = %error, "the last use of tokens is not persisted");
        }
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_use_is_saved_and_later_ones_once_an_hour() {
        let (dir, token, first) = (tempfile::tempdir().unwrap(), Hash::of(b"token"), Wall::from_millis(5));
        let uses = TokenUses::open(Some(dir.path()));
        for (used, saved) in [(first, first), (first + LAG_MAX / 2, first), (first + LAG_MAX, first + LAG_MAX)] {
            uses.note(token, used);
            uses.save_if_due(|_| true);
            assert_eq!((uses.last(&token), TokenUses::open(Some(dir.path())).last(&token)), (Some(used), Some(saved)));
        }
    }
}
