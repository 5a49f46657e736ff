//! The HTTP client for webhooks, databases and exporters.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, Url};
use rustls::RootCertStore;

use crate::tls::{ca_file, verifier};
use sensorctl_api::text::chain;

/// The scheme of URLs that use TLS.
const SECURE: &str = "https:";

/// Why an HTTP client cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Trust(#[from] ca_file::TrustError),
    #[error("the proxy is not a valid address: {error}")]
    InvalidProxy { error: <Url as std::str::FromStr>::Err },
    #[error("{}", chain(.0))]
    Build(reqwest::Error),
}

/// A client for the server at `url`. It trusts the authorities in `ca_file`, or those of this machine if that is empty.
///
/// It follows no redirect and uses no proxy: readings and passwords go where the configuration says, and nowhere else.
///
/// # Errors
/// If the CA certificates cannot be loaded.
pub fn client(url: &str, ca_file: &str, timeout: Duration) -> Result<Client, ClientError> {
    client_through("", url, ca_file, timeout)
}

/// Like [`client`], through an HTTP proxy unless `proxy` is empty. Loopback and link-local requests bypass the proxy.
pub(crate) fn client_through(proxy: &str, url: &str, ca_file: &str, timeout: Duration) -> Result<Client, ClientError> {
    let tls = if url.trim_start().get(..SECURE.len()).is_some_and(|start| start.eq_ignore_ascii_case(SECURE)) {
        verifier::client_config((!ca_file.is_empty()).then_some(Path::new(ca_file)))?
    } else {
        // A machine may have no authorities at all, and needs none for plain HTTP.
        ca_file::trusting(RootCertStore::empty())
    };
    build(tls, proxy, timeout)
}

/// Like [`client`], for a device. `ca_file` may hold its own certificate.
pub(crate) fn device_client(url: &str, ca_file: &str, timeout: Duration) -> Result<Client, ClientError> {
    if ca_file.is_empty() {
        client(url, "", timeout)
    } else {
        build(verifier::device_config(Path::new(ca_file))?, "", timeout)
    }
}

fn build(tls: rustls::ClientConfig, proxy: &str, timeout: Duration) -> Result<Client, ClientError> {
    let client = Client::builder().timeout(timeout).redirect(Policy::none()).no_proxy().tls_backend_preconfigured(tls);
    let mut client = client.user_agent(concat!("sensorctl/", env!("CARGO_PKG_VERSION")));
    if !proxy.is_empty() {
        let proxy: Url = proxy.parse().map_err(|error| ClientError::InvalidProxy { error })?;
        client = client.proxy(Proxy::custom(move |target| (!is_local(target)).then(|| proxy.clone())));
    }
    client.build().map_err(ClientError::Build)
}

/// Whether an address is local, so that a proxy would reach a different host.
pub(crate) fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}
