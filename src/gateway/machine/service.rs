//! Whether this process runs as a service, whose sandbox may be the cause of an error.

use std::ffi::OsString;

/// The name of the service manager's socket, if it has started this process.
pub(crate) fn notify_socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
}

/// Advice to add these lines to the unit, if this process runs as a service.
pub(crate) fn edit_hint(lines: &str) -> Option<String> {
    notify_socket()?;
    Some(format!("run `sudo systemctl edit sensorctl`, add {lines} below [Service], and restart the service"))
}
