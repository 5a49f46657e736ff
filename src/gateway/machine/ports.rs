//! The API's port outlives the process: until the next one takes it, connections wait in its queue, and nobody is refused.
//!
//! The socket is passed as in socket activation, see `sd_listen_fds(3)`. Without a service manager, one process passes
//! it to the next by the same protocol.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{self, Command};

use parking_lot::Mutex;

/// The first descriptor that is handed over.
const FIRST: RawFd = 3;
/// Further descriptors are ignored.
const COUNT_MAX: RawFd = 64;
const PID: &str = "LISTEN_PID";
const COUNT: &str = "LISTEN_FDS";

/// Inherited listeners that are not claimed yet. `None` before the first lookup.
static GIVEN: Mutex<Option<Vec<TcpListener>>> = Mutex::new(None);

/// The listener at `addr` that this process was given, if it was.
pub(crate) fn take(addr: &str) -> Option<TcpListener> {
    let wanted: Vec<SocketAddr> = addr.to_socket_addrs().ok()?.collect();
    let mut given = GIVEN.lock();
    let given = given.get_or_insert_with(given_by_environment);
    let found = given.iter().position(|one| one.local_addr().is_ok_and(|own| wanted.contains(&own)))?;
    let listener = given.swap_remove(found);
    listener.set_nonblocking(true).ok()?;
    Some(listener)
}

/// Closes the inherited listeners that are not at `api`. They date from earlier settings, and may block the new addresses.
pub(crate) fn close_outdated(listen: &str, api: Option<&str>) {
    let resolve = |addr: &str| addr.to_socket_addrs().into_iter().flatten();
    let mut given = GIVEN.lock();
    given.get_or_insert_with(given_by_environment).retain(|listener| {
        let Ok(own) = listener.local_addr() else { return true };
        let api: Vec<SocketAddr> = api.into_iter().flat_map(resolve).collect();
        if api.contains(&own) {
            return true;
        }

        if resolve(listen).chain(api).any(|wanted| overlap(own, wanted)) {
            // This frees the port even if the service manager holds a duplicate. If it fails, binding reports that.
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Read);
        }
        false
    });
}

/// Whether a listener at one address rules out a listener at the other.
pub(crate) fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let shares_address = a.ip() == b.ip() || covers(a, b) || covers(b, a);
    a.port() != 0 && a.port() == b.port() && shares_address
}

/// Whether `wildcard` is a wildcard address that includes `other`. That of IPv6 includes IPv4 too.
fn covers(wildcard: SocketAddr, other: SocketAddr) -> bool {
    wildcard.ip().is_unspecified() && (wildcard.is_ipv6() || other.is_ipv4())
}

fn given_by_environment() -> Vec<TcpListener> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    if number(PID) != Some(process::id()) {
        return Vec::new();
    }
    let count = number(COUNT).map_or(0, |count| count.min(COUNT_MAX as u32) as RawFd);
    (FIRST..FIRST + count).filter_map(own).collect()
}

/// Takes a descriptor that was handed over. Programs that this process starts do not get it.
fn own(fd: RawFd) -> Option<TcpListener> {
    // SAFETY: a plain system call on a number, which fails if no descriptor has it.
    if unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) } == -1 {
        return None;
    }
    // SAFETY: the descriptor is open, and the environment assigns it to this process. No other code claims it, and this
    // runs once.
    Some(unsafe { OwnedFd::from_raw_fd(fd) }.into())
}

/// Replaces this process by `command`, which is given the port. Returns only if that fails.
pub(crate) fn hand_over(mut command: Command, port: Option<BorrowedFd<'_>>) -> io::Error {
    if let Some(port) = port.map(|port| port.as_raw_fd()) {
        command.env(PID, process::id().to_string()).env(COUNT, "1");
        let move_fd = move || {
            // SAFETY: these are plain system calls on an open descriptor. The descriptor that `dup2` replaces belongs
            // to this process, whose code stops running at the `exec` that follows.
            let is_moved = unsafe { libc::dup2(port, FIRST) != -1 && libc::fcntl(FIRST, libc::F_SETFD, 0) != -1 };
            if is_moved { Ok(()) } else { Err(io::Error::last_os_error()) }
        };
        // SAFETY: it makes two system calls and allocates nothing.
        unsafe { command.pre_exec(move_fd) };
    } else {
        command.env_remove(PID).env_remove(COUNT);
    }
    command.exec()
}
