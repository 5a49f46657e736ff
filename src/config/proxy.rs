//! The setting `proxy` of receivers and outputs.

use reqwest::Url;

#[derive(Debug, thiserror::Error)]
#[error("is not a proxy address; write http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT")]
pub(crate) struct InvalidProxy;

/// Checks the address of a proxy. An empty one means none.
pub(crate) fn check(proxy: &str) -> Result<(), InvalidProxy> {
    let is_valid = proxy.parse().is_ok_and(|url: Url| url.scheme() == "http" && url.has_host() && url.path() == "/");
    if proxy.is_empty() || is_valid { Ok(()) } else { Err(InvalidProxy) }
}

/// The address without its user and password.
pub(crate) fn without_login(proxy: &str) -> String {
    proxy.parse::<Url>().map(|url| url.origin().ascii_serialization()).unwrap_or_default()
}
