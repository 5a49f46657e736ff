//! The gateway's data directory, which also records its identity and cluster.
//!
//! Invariant: if a move to another cluster is interrupted, running `setup` again resumes it.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::client::home::{read_json, write_json};
use crate::error::CliError;
use crate::local::keys::founding_roster;
use crate::print::output::print_notes;
use crate::verbs::membership::join::refused;
use crate::verbs::membership::{new_disk_note, record_losses, rejoin};
use crate::verbs::setup::account::Account;
use crate::verbs::setup::machine::{DATA_DIR, Machine};
use sensorctl_api::text::chain;
use sensorctl_config::joined;
use sensorctl_core::data::roster::{NotAdmitted, Roster, Welcome};
use sensorctl_core::interface::params::{Params, UplinkKind};
use sensorctl_runtime::access::{Identity, Token, seed};
use sensorctl_runtime::file::{create_private_dir, sync_dir, try_lock_exclusive};
use sensorctl_runtime::transport;
use sensorctl_runtime::transport::JoinError;
use sensorctl_values::id::{NodeId, RegionId};

/// The name of a cluster that a gateway founds alone.
const CLUSTER: &str = "sensors";
/// Subfolder with the key and join response of a gateway that is about to move to another cluster.
const JOINING: &str = "joining";
/// The file in `JOINING` with the response to a rejoining gateway, which keeps its other files.
const READMISSION: &str = "readmission.json";
/// The standalone gateway's history, which moves to the new cluster. An adopted gateway brings its own.
const HISTORY: &str = "history";
/// Lock file that keeps two processes from sharing the directory.
const LOCK: &str = "lock";
/// The join response and the key: the last and the first file to be moved.
const JOINED: &str = "joined.toml";
const KEY: &str = "identity.pem";

pub(super) struct DataDir {
    path: PathBuf,
    account: Account,
    is_image: bool,
}

impl DataDir {
    /// Finds the data directory, or creates it.
    pub(crate) fn find_or_make(machine: &Machine, account: Account) -> Result<Self, CliError> {
        let path = machine.path(DATA_DIR);
        if !path.is_dir() {
            let created = fs::create_dir_all(&path)
                .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o750)))
                .and_then(|()| account.own(&path, false));
            created.map_err(|error| failed(&path, &error))?;
        }
        Ok(Self { path, account, is_image: machine.is_image })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the gateway belongs to a cluster.
    pub(super) fn is_founded(&self) -> bool {
        self.path.join(JOINED).exists()
    }

    /// Founds a closed cluster of this gateway alone, if it belongs to none.
    pub(super) fn found(&self, machine: &Machine) -> Result<(), CliError> {
        if self.is_founded() {
            return Ok(());
        }

        let node = machine.gateway_name();
        let region = RegionId::new("main").expect("the name is valid");
        self.write(|| {
            let identity = open_identity(&self.path)?;
            let welcome = Welcome {
                cluster_id: None,
                sources: None,
                cluster: CLUSTER.to_owned(),
                node: node.clone(),
                region: region.clone(),
                peers: Vec::new(),
                roster: founding_roster(&node, identity.key()),
                voters: BTreeMap::from([(region, vec![node])]),
            };
            persist_membership(&self.path, welcome, UplinkKind::Unmetered, None)
                .map_err(|error| failed(&self.path, &error))
        })
    }

    /// Requests admission to the token's cluster, under this name if the token allows it. Returns this machine's
    /// address as seen from there.
    pub(super) async fn ask(&self, token: &Token, name: NodeId) -> Result<IpAddr, CliError> {
        let staging_dir = self.path.join(JOINING);
        let identity = self.write(|| open_identity(&staging_dir))?;
        let joined = match transport::join(token, Some(name), None, &identity).await {
            // The token is bound to another name, so retry without a name.
            Err(JoinError::NotAdmitted(NotAdmitted::Other(_))) => transport::join(token, None, None, &identity).await,
            joined => joined,
        };
        let (welcome, _, from) = joined.map_err(|error| admission_error(&error))?;
        print_notes(new_disk_note(&welcome));

        self.write(|| record_losses(&staging_dir, &welcome).map_err(|error| failed(&staging_dir, &error)))?;
        self.write(|| {
            persist_membership(&staging_dir, welcome, token.uplink, token.direct_links)
                .map_err(|error| failed(&staging_dir, &error))
        })?;
        Ok(from.ip())
    }

    /// Like [`DataDir::ask`], for a gateway that belongs or belonged to that cluster.
    pub(crate) async fn request_readmission(&self, token: &Token, params: &Params) -> Result<IpAddr, CliError> {
        let staging_dir = self.path.join(JOINING);
        let new = self.write(|| open_identity(&staging_dir))?;
        let old = self.write(|| open_identity(&self.path))?;
        let answer = rejoin::ask(token, params, &new, &old).await.map_err(|error| admission_error(&error))?;

        let uplink = params.uplink_after_rejoin(&answer.welcome.region, token.uplink);
        let direct_links = token.direct_links.or(params.uplink.direct_links);
        self.write(|| {
            if answer.keeps_key {
                fs::copy(self.path.join(KEY), staging_dir.join(KEY))?;
            }
            write_json(&staging_dir.join(READMISSION), &answer.welcome)?;
            joined::write_with(&staging_dir, &answer.welcome, uplink, direct_links)
                .map_err(|error| failed(&staging_dir, &error))
        })?;
        Ok(answer.ip)
    }

    /// Whether the gateway with the data directory `source` has been copied completely.
    pub(super) fn has_copy_of(&self, source: &Path) -> bool {
        let has_its_key =
            |dir: &Path| fs::read(dir.join(KEY)).is_ok_and(|key| fs::read(source.join(KEY)).ok() == Some(key));
        has_its_key(&self.path) || (self.is_admitted() && has_its_key(&self.path.join(JOINING)))
    }

    /// Copies the data directory of a stopped gateway to the staging folder. Returns the lock that keeps it stopped.
    pub(super) fn stage_copy_of(&self, source: &Path) -> Result<Option<File>, CliError> {
        let lock = lock(source, "stop it, and run this again")?;
        let staging_dir = self.path.join(JOINING);
        let clear = || self.write(|| if staging_dir.exists() { Ok(fs::remove_dir_all(&staging_dir)?) } else { Ok(()) });
        clear()?;
        if let Err(error) = self.copy(source, &staging_dir, &[LOCK, JOINED]) {
            // The disk may be full.
            let _ = clear();
            return Err(CliError::because(
                format!("cannot copy {} to {}", source.display(), self.path.display()),
                &error,
            ));
        }
        Ok(lock)
    }

    /// Copies a file or folder durably, with its permissions and time. Root reads, and the gateway's user writes.
    fn copy(&self, source: &Path, target: &Path, left_out: &[&str]) -> io::Result<()> {
        let found = fs::metadata(source)?;
        if found.is_file() {
            let mut options = File::options();
            options.write(true).create_new(true).mode(found.permissions().mode() & 0o770);
            let mut file = self.create(target, || options.open(target))?;
            io::copy(&mut File::open(source)?, &mut file)?;
            file.set_modified(found.modified()?)?;
            file.sync_all()?;
        } else if found.is_dir() {
            self.create(target, || create_private_dir(target))?;
            for entry in fs::read_dir(source)? {
                let name = entry?.file_name();
                if !left_out.iter().any(|left_out| name == *left_out) {
                    self.copy(&source.join(&name), &target.join(&name), &[])?;
                }
            }
            sync_dir(target)?;
        }
        Ok(())
    }

    /// Like [`DataDir::write`], for one file or folder at any depth.
    fn create<T>(&self, path: &Path, create: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if !self.is_image {
            return self.account.act(create)?;
        }
        let created = create()?;
        self.account.own(path, false)?;
        Ok(created)
    }

    /// Completes the staged copy with the gateway's name and cluster, so that [`DataDir::switch_cluster`] moves to it.
    pub(super) fn admit_copy(&self, params: &Params) -> Result<(), CliError> {
        let welcome = Welcome {
            cluster: params.cluster.clone(),
            cluster_id: None,
            sources: None,
            node: params.node.clone(),
            region: params.region.clone(),
            peers: params.bootstrap.iter().map(ToString::to_string).collect(),
            voters: params.initial_voters.clone(),
            roster: Vec::new(),
        };
        let staging_dir = self.path.join(JOINING);
        self.write(|| {
            joined::write_with(&staging_dir, &welcome, params.uplink.kind(), params.uplink.direct_links)
                .map_err(|error| failed(&staging_dir, &error))
        })
    }

    /// Whether the gateway belongs to the cluster of this token.
    pub(crate) fn is_member(&self, token: &Token) -> Result<bool, CliError> {
        Ok(self.roster()?.lines().any(|(key, line)| line.assignment().is_some() && token.is_of(key)))
    }

    pub(super) fn roster(&self) -> Result<Roster, CliError> {
        seed::read(&self.path).map_err(|error| failed(&self.path, &error))
    }

    /// Whether another cluster has admitted the gateway and the move is still pending.
    pub(crate) fn is_admitted(&self) -> bool {
        self.path.join(JOINING).join(JOINED).exists()
    }

    /// Moves to the cluster that admitted the gateway. The old state is archived in a folder, and the history is
    /// carried over.
    pub(crate) fn switch_cluster(&self) -> Result<(), CliError> {
        let lock = || lock(&self.path, "stop it, and run `sensorctl setup` again: the cluster has admitted it");
        // Opening the store takes the same lock.
        drop(lock()?);
        self.write(|| readmit(&self.path))?;
        let _lock = lock()?;
        self.write(|| switch_cluster(&self.path).map_err(|error| failed(&self.path, &error)))
    }

    /// Runs `write` so that the files it creates belong to the gateway's user.
    fn write<T>(&self, write: impl FnOnce() -> Result<T, CliError>) -> Result<T, CliError> {
        if !self.is_image {
            return self.account.act(write).map_err(|error| failed(&self.path, &error))?;
        }

        // The gateway's user may lack access to an image's folder, so write first and change the owner afterwards. That
        // is safe, since nothing else is using the folder.
        let done = write()?;
        self.own_files().map_err(|error| failed(&self.path, &error))?;
        Ok(done)
    }

    /// Makes the gateway's user the owner of the files in the directory and in its staging folder.
    fn own_files(&self) -> io::Result<()> {
        let staging_dir = self.path.join(JOINING);
        for dir in [&self.path].into_iter().chain(staging_dir.is_dir().then_some(&staging_dir)) {
            for entry in fs::read_dir(dir)? {
                self.account.own(&entry?.path(), false)?;
            }
        }
        Ok(())
    }
}

/// Makes sure that no gateway uses a data directory.
fn lock(dir: &Path, hint: &str) -> Result<Option<File>, CliError> {
    let lock = match File::open(dir.join(LOCK)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        lock => lock.map_err(|error| failed(dir, &error))?,
    };
    match try_lock_exclusive(&lock) {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::Error(error)) => Err(failed(dir, &error)),
        Err(TryLockError::WouldBlock) => {
            Err(CliError::failed(format!("a gateway runs on {}", dir.display())).hint(hint))
        }
    }
}

fn open_identity(dir: &Path) -> Result<Identity, CliError> {
    Identity::open(dir).map_err(|error| CliError::failed(chain(&error)))
}

/// Persists a gateway's cluster membership. It takes effect with the last file.
fn persist_membership(
    dir: &Path,
    mut welcome: Welcome,
    uplink: UplinkKind,
    direct_links: Option<bool>,
) -> io::Result<()> {
    let roster = std::mem::take(&mut welcome.roster);
    seed::write(dir, &roster.into_iter().collect())?;
    joined::write_with(dir, &welcome, uplink, direct_links)
}

/// Moves the key of a gateway that joins again, so that [`switch_cluster`] archives nothing.
fn readmit(dir: &Path) -> Result<(), CliError> {
    let staging_dir = dir.join(JOINING);
    let Some(welcome) = read_json(&staging_dir.join(READMISSION))? else { return Ok(()) };
    rejoin::leave_former_cluster(dir, &welcome)?;
    if staging_dir.join(KEY).exists() {
        fs::rename(staging_dir.join(KEY), dir.join(KEY))?;
    }
    Ok(fs::remove_file(staging_dir.join(READMISSION))?)
}

fn switch_cluster(dir: &Path) -> io::Result<()> {
    let staging_dir = dir.join(JOINING);
    // The key moves first: once it has left the staging folder, the directory has only files of the new cluster.
    if staging_dir.join(KEY).exists() {
        let aside = (1..)
            .map(|n| dir.join(format!("before-{n}")))
            .find(|path| !path.exists())
            .expect("an unused suffix exists");
        for entry in fs::read_dir(dir)? {
            let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
            let stays = name == JOINING || name == LOCK || (name == HISTORY && !staging_dir.join(HISTORY).exists());
            if !stays && !name.to_string_lossy().starts_with("before-") {
                fs::create_dir_all(&aside)?;
                fs::rename(path, aside.join(name))?;
            }
        }
        fs::rename(staging_dir.join(KEY), dir.join(KEY))?;
    }

    let mut rest: Vec<_> =
        fs::read_dir(&staging_dir)?.map(|entry| entry.map(|entry| entry.file_name())).collect::<Result<_, _>>()?;
    rest.sort_by_key(|name| name == JOINED);
    for name in &rest {
        fs::rename(staging_dir.join(name), dir.join(name))?;
    }
    fs::remove_dir(staging_dir)?;
    sync_dir(dir)
}

fn admission_error(error: &JoinError) -> CliError {
    let refusal = refused(error);
    match error {
        JoinError::NotAdmitted(NotAdmitted::NameTaken(node)) => refusal.hint(format!(
            "if this machine replaces it, run `sensorctl token gateway --name {node}` there, and take that token"
        )),
        JoinError::NotAdmitted(_) => refusal
            .hint("run `sensorctl token gateway` on any gateway of the cluster, and take the token that it prints"),
        _ => refusal,
    }
}

fn failed(path: &Path, error: &io::Error) -> CliError {
    let failed = CliError::because(format!("cannot write {}", path.display()), error);
    match error.kind() {
        io::ErrorKind::PermissionDenied => failed.hint("run the same command with sudo"),
        _ => failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_cluster_switch_resumes() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let write = |name: &str, text: &str| {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
        for (name, text) in [(KEY, "old"), (JOINED, "old"), ("store.redb", "old"), ("history/blocks", "readings")] {
            write(name, text);
        }
        let staging_dir = |name: &str| format!("{JOINING}/{name}");
        for name in [KEY, "roster.json", JOINED] {
            write(&staging_dir(name), "new");
        }

        // Simulate a crash after the key was moved.
        switch_cluster(dir).unwrap();
        for name in ["roster.json", JOINED] {
            fs::create_dir_all(dir.join(JOINING)).unwrap();
            fs::rename(dir.join(name), dir.join(staging_dir(name))).unwrap();
        }
        switch_cluster(dir).unwrap();

        assert_eq!((read(KEY), read("roster.json"), read(JOINED)), ("new".into(), "new".into(), "new".into()));
        assert_eq!((read("history/blocks"), read("before-1/store.redb")), ("readings".into(), "old".into()));
        assert_eq!((read("store.redb"), dir.join("before-2").exists()), (String::new(), false));
    }
}
