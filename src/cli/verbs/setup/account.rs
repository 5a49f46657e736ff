//! The user `sensorctl`, as which the gateway runs and to whom its data belongs.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use crate::error::CliError;
use crate::verbs::setup::machine::{DATA_DIR, Machine};

pub(super) const USER: &str = "sensorctl";

/// The owner of written files: the caller if the machine has no user database, as in containers and tests.
#[derive(Clone, Copy)]
pub(super) struct Account(Option<(u32, u32)>);

impl Account {
    /// The user running this program.
    pub(crate) const CALLER: Self = Self(None);

    /// The user, if it exists already.
    pub(super) fn find(machine: &Machine) -> Result<Self, CliError> {
        let users = machine.path("etc/passwd");
        if users.exists() { find(&users).map(Self) } else { Ok(Self::CALLER) }
    }

    /// The owner of a file. Only root can act as another user.
    pub(super) fn owner_of(path: &Path) -> io::Result<Self> {
        let found = fs::metadata(path)?;
        Ok(Self(rustix::process::geteuid().is_root().then_some((found.uid(), found.gid()))))
    }

    /// Whether the mode of a file gives the user these permissions, such as 4 to read. One that does not exist yet has
    /// those of everybody.
    pub(super) fn may(self, file: &fs::Metadata, bits: u32) -> bool {
        let shift = match self.0 {
            Some((user, _)) if user == file.uid() => 6,
            Some((_, group)) if group == file.gid() => 3,
            _ => 0,
        };
        (file.mode() >> shift) & bits == bits
    }

    /// Finds the user, or creates it.
    pub(crate) fn find_or_make(machine: &Machine) -> Result<Self, CliError> {
        let users = machine.path("etc/passwd");
        if !users.exists() {
            return Ok(Self::CALLER);
        }
        if let Some(found) = find(&users)? {
            return Ok(Self(Some(found)));
        }
        make(machine)?;
        let created = find(&users)?;
        created.map(|created| Self(Some(created))).ok_or_else(|| {
            CliError::failed(format!("{} has no user {USER}, though useradd has made it", users.display()))
        })
    }

    /// Makes the user the owner of a file or folder. With `by_root`, root stays the owner and the user's group may
    /// read.
    pub(super) fn own(self, path: &Path, by_root: bool) -> io::Result<()> {
        match self.0 {
            Some((user, group)) => chown(path, Some(if by_root { 0 } else { user }), Some(group)),
            None => Ok(()),
        }
    }

    /// Runs `act` with only the user's privileges: an attacker who controls the gateway also controls its folder, and
    /// could trick root there.
    pub(super) fn act<T>(self, act: impl FnOnce() -> T) -> io::Result<T> {
        let Some((user, group)) = self.0 else { return Ok(act()) };
        let _back = EffectiveUser::begin(user, group)?;
        Ok(act())
    }
}

/// The home folder of the user who has called `sudo`.
pub(super) fn home_of_sudo_user() -> Option<PathBuf> {
    let entry = Command::new("getent").arg("passwd").arg(std::env::var_os("SUDO_USER")?).output().ok()?;
    String::from_utf8(entry.stdout).ok()?.split(':').nth(5).map(PathBuf::from)
}

/// Guard that keeps the effective user switched until it is dropped.
struct EffectiveUser;

impl EffectiveUser {
    fn begin(user: u32, group: u32) -> io::Result<Self> {
        let back = Self;
        // SAFETY: these calls take numbers and touch no memory. If the second fails, `back` undoes the first.
        let done = unsafe { libc::setegid(group) == 0 && libc::seteuid(user) == 0 };
        if done { Ok(back) } else { Err(io::Error::last_os_error()) }
    }
}

impl Drop for EffectiveUser {
    fn drop(&mut self) {
        // SAFETY: as above. The process started as root, and may always switch back.
        let back = unsafe { libc::seteuid(0) == 0 && libc::setegid(0) == 0 };
        assert!(back, "the process started as root");
    }
}

/// The user's uid and gid in this passwd file.
fn find(users: &Path) -> Result<Option<(u32, u32)>, CliError> {
    let text = fs::read_to_string(users);
    let text = text.map_err(|error| CliError::because(format!("cannot read {}", users.display()), &error))?;
    Ok(text.lines().find_map(ids))
}

/// The ids in a line of `passwd(5)`, if it is that of the user.
fn ids(line: &str) -> Option<(u32, u32)> {
    let mut fields = line.split(':');
    let is_selected = fields.next() == Some(USER);
    let user = fields.nth(1)?.parse().ok()?;
    let group = fields.next()?.parse().ok()?;
    is_selected.then_some((user, group))
}

fn make(machine: &Machine) -> Result<(), CliError> {
    let mut command = Command::new("useradd");
    command.args(["--system", "--user-group", "--no-create-home", "--home-dir", DATA_DIR]);
    command.args(["--shell", "/usr/sbin/nologin", "--comment", "Sensor gateway"]);
    if machine.is_image {
        command.arg("--prefix").arg(machine.root());
    }
    let hint = format!("run it as root (sudo); or make a user {USER} yourself, and run this again");
    let created = command.arg(USER).stdin(Stdio::null()).output();
    let created = created.map_err(|error| CliError::because("useradd cannot be run", &error).hint(&hint))?;
    if created.status.success() {
        Ok(())
    } else {
        let why = String::from_utf8_lossy(&created.stderr);
        Err(CliError::failed(format!("user {USER} cannot be made: {}", why.trim())).hint(hint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_is_found_by_its_whole_name() {
        assert_eq!(ids("sensorctl:x:996:995:Sensor gateway:/var/lib/sensorctl:/usr/sbin/nologin"), Some((996, 995)));
        for other in ["sensorctl2:x:1:1::/:", "root:x:0:0:root:/root:/bin/bash", "sensorctl:x:", "+::::::", ""] {
            assert_eq!(ids(other), None, "{other}");
        }
    }
}
