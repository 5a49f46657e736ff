//! A gateway takes a new key while its cluster runs.
//!
//! 1. The running gateway makes the new key and has it put on the roster beside its own (`POST /v1/rekey`).
//! 2. At its next start it shows the new one: [`identity`].
//! 3. Once it has a link with that, the old one is removed: [`finish`].
//!
//! Invariant: whenever the gateway stops, the key that it will present next is on the roster.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};

use sensorctl_core::data::roster::Roster;
use sensorctl_core::interface::event::{Command, Reply};
use sensorctl_runtime::access::{Identity, IdentityError, Keyring};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::Hash;

/// Interval for polling for a link.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for the disk write.
const TIMEOUT: Duration = Duration::from_secs(10);

/// An old key that is to be removed, and where the new one is.
#[derive(Debug)]
pub struct OldKey {
    key: Hash,
    dir: PathBuf,
}

/// The key that a gateway presents from now on, and the old key that it replaces.
pub fn identity(dir: &Path, roster: &Roster) -> Result<(Identity, Option<OldKey>), IdentityError> {
    let own = Identity::open(dir)?;
    match Identity::next(dir)?.filter(|next| roster.gateway(&next.key()).is_some()) {
        Some(next) => Ok((next, Some(OldKey { key: own.key(), dir: dir.to_owned() }))),
        None => Ok((own, None)),
    }
}

/// Removes the old key as soon as another gateway has accepted the new one. A lone gateway does not wait.
pub(crate) async fn finish(node: NodeHandle, keyring: Arc<Keyring>, old: OldKey) {
    let me = node.params().node.clone();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        // The node has stopped; the rotation resumes at its next start.
        let Ok(view) = node.view().await else { return };
        let roster = keyring.roster();

        let is_alone =
            !roster.lines().any(|(_, line)| line.holds() && line.assignment().is_some_and(|at| at.node != me));
        let has_heard_peer = view.members.iter().any(|member| member.node != me && member.last_heard.is_some());
        if is_alone || has_heard_peer {
            break;
        }
    }

    let removed = node.ask(Command::Revoke { about: vec![old.key] }, TIMEOUT).await;
    if !matches!(removed, Ok(Reply::Done)) {
        return warn!(answer = ?removed, "the gateway's old key is still valid; it is removed after the next start");
    }

    match Identity::take_next(&old.dir) {
        Ok(()) => info!(key = %keyring.key().short(), "the new key is in use, and the old one counts no more"),
        Err(error) => warn!(err = %error, "the new key is in use, and stays in its own file until the next start"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::roster::{Assignment, Grant, Line};
    use sensorctl_values::id::NodeId;
    use sensorctl_values::time::Wall;

    #[test]
    fn an_interrupted_rekey_always_leaves_a_key_that_is_on_the_roster() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId::new("gw-1").unwrap();
        let on_roster = |key| {
            let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
            (key, Line::new(grant, &node, Wall::from_millis(7)))
        };
        let own = Identity::open(dir.path()).unwrap().key();
        let mut roster: Roster = [on_roster(own)].into_iter().collect();
        let presented = |roster: &Roster| {
            let (identity, old) = identity(dir.path(), roster).unwrap();
            (identity.key(), old.map(|old| old.key))
        };
        let next = Identity::make_next(dir.path()).unwrap().key();
        assert_eq!(Identity::make_next(dir.path()).unwrap().key(), next, "it is made once");
        assert_eq!(presented(&roster), (own, None), "nobody knows the new key yet");
        roster.merge([on_roster(next)]);
        assert_eq!(presented(&roster), (next, Some(own)));
        let removed = roster.removing([own], &node, Wall::from_millis(8));
        roster.merge(removed);
        assert_eq!(presented(&roster), (next, Some(own)), "it was killed before the files were changed");
        Identity::take_next(dir.path()).unwrap();
        assert_eq!(presented(&roster), (next, None));
    }
}
