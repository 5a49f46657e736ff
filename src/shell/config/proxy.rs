//! The setting `proxy` of receivers and outputs.

use reqwest::Url;

/// Checks the address of a proxy. An empty one means none.
///
/// # Errors
/// A description of the accepted form.
pub(crate) fn check(proxy: &str) -> Result<(), String> {
    let is_valid = |url: Url| url.scheme() == "http" && url.has_host() && url.path() == "/";
    if proxy.is_empty() || proxy.parse().is_ok_and(is_valid) {
        return Ok(());
    }
    Err("is not a proxy address; write http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT".to_owned())
}

/// The address without its user and password.
pub(crate) fn without_login(proxy: &str) -> String {
    proxy.parse::<Url>().map(|url| url.origin().ascii_serialization()).unwrap_or_default()
}
