//! Login links and session cookies of browsers.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use parking_lot::Mutex;

use sensorctl_runtime::access::Token;
use sensorctl_values::id::Hash;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// How long a link works.
pub(crate) const LINK_VALID: Duration = Duration::from_secs(5 * 60);

/// Maximum unused login links.
pub(crate) const LINKS_MAX: usize = 1000;

/// What the session of a link may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    Read,
    /// Read, and acknowledge alarms.
    Acknowledge,
}

/// Unused links: hashes of their secrets, with their expiry.
#[derive(Debug, Default)]
pub(crate) struct Links(Mutex<VecMap<Hash, (Mono, Permission)>>);

impl Links {
    /// Adds a link; false if too many links are open.
    pub(crate) fn add(&self, link: Hash, permission: Permission, now: Mono) -> bool {
        let mut links = self.0.lock();
        links.retain(|_, (until, _)| now < *until);
        let has_room = links.len() < LINKS_MAX;
        if has_room {
            links.insert(link, (now + LINK_VALID, permission));
        }
        has_room
    }

    /// Consumes a link. `None` if it is unknown or expired.
    pub(crate) fn take(&self, link: &Hash, now: Mono) -> Option<Permission> {
        let mut links = self.0.lock();
        let (until, permission) = links.remove(link)?;
        (now < until).then_some(permission)
    }
}

/// The cookie's name. Browsers send cookies to all ports of a machine, where gateways of several clusters may be. The prefix
/// keeps other machines of the same domain from setting it.
pub(crate) fn cookie_of(cluster: &str) -> String {
    format!("__Host-sensorctl-{}", Hash::of(cluster.as_bytes()).short())
}

/// The session token in a browser's cookie.
pub(crate) fn session_of(headers: &HeaderMap, cookie: &str) -> Option<Token> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok()).flat_map(|all| all.split(';'));
    let mut values = cookies.filter_map(|one| one.trim().split_once('=')).filter(|(name, _)| *name == cookie);
    values.find_map(|(_, value)| value.parse().ok())
}
