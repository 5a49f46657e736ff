//! Finds what works in a gateway of an ordinary user, but not under the user and the restrictions of the service's unit.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::verbs::setup::account::{Account, USER};
use sensorctl_config::files::Destination;

/// What `ProtectHome` hides.
const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];
/// What `PrivateTmp` replaces.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];
/// Where a service finds programs (`systemd.exec(5)`).
const PROGRAM_FOLDERS: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// Programs that gain privileges, which `NoNewPrivileges` forbids.
const PRIVILEGED: [&str; 4] = ["sudo", "su", "doas", "pkexec"];
/// Programs that compile code while they run, which `MemoryDenyWriteExecute` forbids.
const COMPILING: [&str; 5] = ["node", "nodejs", "deno", "bun", "java"];
/// Lower ports need a capability.
const PORT_MIN: u16 = 1024;

const EDIT: &str = "below [Service] in `sudo systemctl edit sensorctl`";

/// Whether the service sees nothing of this path.
pub(super) fn is_hidden(path: &Path) -> bool {
    is_below(path, &HOMES) || is_below(path, &TEMPORARY)
}

fn is_below(path: &Path, folders: &[&str]) -> bool {
    let target = path.canonicalize().unwrap_or_default();
    folders.iter().any(|folder| path.starts_with(folder) || target.starts_with(folder))
}

/// Why the service could not use the file, folder or device that a setting names, with the remedy.
pub(super) fn of_path(text: &str, account: Account) -> Option<String> {
    let path = Path::new(text);
    if text.starts_with(['~', '$']) || is_below(path, &HOMES) {
        Some(format!("{text} is in a home folder, which the service cannot see; move it, for instance to /srv"))
    } else if is_hidden(path) {
        Some(format!("{text} is in a temporary folder, and the service has its own; move it, for instance to /srv"))
    } else if path.is_relative() {
        Some(format!("{text} depends on the working directory; write its whole path"))
    } else if path.starts_with("/dev") {
        of_device(path)
    } else {
        let is_closed = |path: &Path, bits| fs::metadata(path).is_ok_and(|found| !account.may(&found, bits));
        let is_unreadable = is_closed(path, 0o4) || path.ancestors().skip(1).any(|folder| is_closed(folder, 0o1));
        is_unreadable.then(|| format!("the user {USER} may not read {text}; give it to the group {USER}"))
    }
}

fn of_device(path: &Path) -> Option<String> {
    let found = fs::metadata(path).ok();
    if found.as_ref().is_some_and(|found| found.mode() & 0o006 == 0o006) {
        return None;
    }

    // A serial port that is unplugged now will belong to the usual group.
    let groups = fs::read_to_string("/etc/group").unwrap_or_default();
    let gid = found.map(|found| found.gid().to_string());
    let mut groups = groups.lines().map(|line| Vec::from_iter(line.split(':')));
    let group = groups.find_map(|fields| match fields[..] {
        [name, _, id, members] if gid.as_ref().map_or(name == "dialout", |gid| gid == id) => Some((name, members)),
        _ => None,
    });
    let (group, members) = group.unwrap_or(("dialout", ""));
    (!members.split(',').any(|member| member == USER)).then(|| {
        format!("the user {USER} may not open {}; afterwards: sudo usermod -aG {group} {USER}", path.display())
    })
}

/// Why the service could not start the program of a command.
pub(super) fn of_program(name: &str, account: Account) -> Option<String> {
    if name.contains('/') {
        return of_path(name, account);
    }
    let is_found = PROGRAM_FOLDERS.iter().any(|folder| Path::new(folder).join(name).exists());
    (!is_found).then(|| format!("the service would not find the program {name}; install it in /usr/local/bin"))
}

/// What else would fail in a command. Its arguments may be a line for a shell.
pub(super) fn of_command(command: &[&str], account: Account) -> Vec<String> {
    let words =
        command.iter().flat_map(|argument| argument.split(|c: char| c.is_whitespace() || "\"'=;|&<>()".contains(c)));
    let found = words.enumerate().filter_map(|(position, word)| {
        let name = word.rsplit('/').next().unwrap_or_default();
        if PRIVILEGED.contains(&name) {
            Some(format!("{name} does not work in the service; give the user {USER} the group that the command needs"))
        } else if COMPILING.contains(&name) {
            Some(format!("{name} needs MemoryDenyWriteExecute=no {EDIT}"))
        } else {
            let is_path = word.starts_with("~/") || word.starts_with("$HOME") || word.starts_with('/');
            (position > 0 && is_path).then(|| of_path(word, account)).flatten()
        }
    });
    found.collect()
}

/// Why the service could not write the files of an output with this `url`.
pub(super) fn of_destination(url: &str, account: Account) -> Option<String> {
    if url.starts_with(['~', '$']) || is_hidden(Path::new(url)) {
        return of_path(url, account);
    }
    matches!(Destination::parse(url), Ok(Destination::Folder(_))).then(|| {
        format!("the service may not write to {url}; give it to the user {USER}, and add ReadWritePaths={url} {EDIT}")
    })
}

/// Why the service could not listen at this address.
pub(super) fn of_address(addr: &str) -> Option<String> {
    let port: u16 = addr.rsplit_once(':')?.1.parse().ok()?;
    (1..PORT_MIN).contains(&port).then(|| format!("the service may not listen on {addr}; take a port from {PORT_MIN}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: Account = Account::CALLER;

    #[test]
    fn what_the_unit_forbids_is_named_with_its_remedy() {
        let command = |command: &[&str]| of_command(command, USER).pop();
        for (found, remedy) in [
            (of_path("/home/jürgen/log.csv", USER), "home folder"),
            (of_path("~/log.csv", USER), "home folder"),
            (of_path("/tmp/fifo", USER), "temporary folder"),
            (of_path("log.csv", USER), "whole path"),
            (of_program("no-such-program", USER), "/usr/local/bin"),
            (command(&["sh", "-c", "tail -1 '/home/pi/log'"]), "/home/pi/log is in a home folder"),
            (command(&["sudo", "smartctl"]), "sudo does not work"),
            (command(&["/usr/bin/node", "/srv/read.js"]), "MemoryDenyWriteExecute=no"),
            (of_destination("/srv/readings", USER), "ReadWritePaths=/srv/readings"),
            (of_address("0.0.0.0:80"), "from 1024"),
        ] {
            assert!(found.as_ref().is_some_and(|found| found.contains(remedy)), "{remedy}: {found:?}");
        }
    }

    #[test]
    fn what_works_in_the_service_is_not_named() {
        for path in ["/homework/log.csv", "/dev/null", "/proc/loadavg", "/srv/later.csv"] {
            assert_eq!(of_path(path, USER), None);
        }
        assert_eq!(of_program("sh", USER), None);
        assert_eq!(of_command(&["sh", "-c", "curl http://pi/home/temp 2>/dev/null"], USER), [""; 0]);
        assert_eq!(["s3://lab/home", "http://db:8086"].map(|url| of_destination(url, USER)), [None, None]);
        assert_eq!(["[::]:1883", "127.0.0.1:0", ""].map(of_address), [None, None, None]);
    }
}
