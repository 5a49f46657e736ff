//! What gateways know a device by that they poll, so that estimates count it once however many read it.

use std::net::IpAddr;

use reqwest::Url;

use crate::formats::names::digest;

/// A host as all gateways call it. A loopback address is another device on each machine.
pub fn of_host(host: &str) -> String {
    let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|addr: IpAddr| addr.is_loopback());
    if is_loopback { format!("{}/{host}", this_machine()) } else { host }
}

/// A page. Its query may hold a key, and becomes a digest.
pub fn of_url(url: &str) -> String {
    let Ok(url) = url.parse::<Url>() else { return digest(url) };
    let (host, port) = (of_host(url.host_str().unwrap_or_default()), url.port_or_known_default().unwrap_or_default());
    format!("{host}:{port}{}{}", url.path(), url.query().map(digest).unwrap_or_default())
}

/// Machines from one image have the same name, and containers the same boot id, so both count.
pub fn this_machine() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    digest(&format!("{boot}{}", sysinfo::System::host_name().unwrap_or_default()))
}
