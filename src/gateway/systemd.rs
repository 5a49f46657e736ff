//! Reports this process's state to its service manager, by systemd's protocol (`sd_notify(3)`).
//!
//! Invariant: a failed notification never stops the gateway.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
#[cfg(target_os = "linux")]
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use rustix::cmsg_space;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tracing::{debug, warn};

use crate::machine::service;
use crate::status::reasons;
use sensorctl_runtime::runner::NodeHandle;

/// Interval for polling a gateway that is not ready yet.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The service manager's notification socket, if there is one.
#[derive(Clone)]
pub struct Manager(Option<Arc<(UnixDatagram, SocketAddr)>>);

impl Manager {
    /// The one that `$NOTIFY_SOCKET` names.
    pub fn find() -> Self {
        let Some(name) = service::notify_socket() else { return Self(None) };
        match open(&name) {
            Ok(found) => Self(Some(Arc::new(found))),
            Err(error) => {
                warn!(socket = %name.display(), err = %error, "NOTIFY_SOCKET cannot be used: no status is sent");
                Self(None)
            }
        }
    }

    /// Sets the status text.
    pub fn status(&self, text: &str) {
        self.notify(&status(text));
    }

    /// Reports what the node is waiting for, and then its readiness.
    pub async fn follow(self, node: NodeHandle) {
        if self.0.is_none() {
            return;
        }

        let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
        let mut notified = String::new();
        loop {
            poll_timer.tick().await;
            let Ok(view) = node.view().await else { return };
            let waits = reasons::not_ready(&node, &view);
            let message = match &waits {
                Some(why) => status(why),
                None => format!("READY=1\n{}", status(&format!("in cluster {}", node.params().cluster))),
            };

            // A failed notification is retried at the next poll.
            if message != notified && self.notify(&message) {
                if waits.is_none() {
                    return;
                }
                notified = message;
            }
        }
    }

    /// Puts a socket into the manager's descriptor store, for this gateway's next process. It is released when the
    /// service is stopped.
    pub fn keep(&self, port: BorrowedFd<'_>) {
        let Some((_, manager)) = self.0.as_deref() else { return };
        // A previously stored socket may belong to another configuration.
        self.notify("FDSTOREREMOVE=1\nFDNAME=api\n");
        let notified = UnixDatagram::unbound().and_then(|socket| {
            socket.connect_addr(manager)?;
            let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
            let mut sent = SendAncillaryBuffer::new(&mut space);
            let ports = [port];
            sent.push(SendAncillaryMessage::ScmRights(&ports));
            let message = [IoSlice::new(b"FDSTORE=1\nFDNAME=api\n")];
            Ok(sendmsg(&socket, &message, &mut sent, SendFlags::DONTWAIT)?)
        });
        if let Err(error) = notified {
            debug!(err = %error, "the service manager does not keep the port of the API");
        }
    }

    /// Reports that the gateway is stopping.
    pub fn stopping(&self) {
        self.notify("STOPPING=1\n");
    }

    /// Sends a notification, and returns whether that succeeded.
    fn notify(&self, message: &str) -> bool {
        let Some((socket, manager)) = self.0.as_deref() else { return true };
        let sent = socket.send_to_addr(message.as_bytes(), manager);
        if let Err(error) = &sent {
            debug!(err = %error, "the service manager was not notified");
        }
        sent.is_ok()
    }
}

/// The status line. Parts of the text may be untrusted, and each line is a command in this protocol.
fn status(text: &str) -> String {
    format!("STATUS={}\n", text.replace(char::is_control, " "))
}

fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, address(name)?))
}

/// A socket path, or an abstract name that begins with `@`.
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_bytes().strip_prefix(b"@") {
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_text_cannot_inject_notify_commands() {
        assert_eq!(status("refused: no\nMAINPID=1"), "STATUS=refused: no MAINPID=1\n");
    }
}
