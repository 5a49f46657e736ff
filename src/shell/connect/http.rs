//! The HTTP client for webhooks, databases and exporters.

use std::path::Path;
use std::time::Duration;

use reqwest::Client;
use reqwest::redirect::Policy;
use rustls::RootCertStore;

use crate::text::chain;
use crate::tls::ca_file;

/// The start of an address that is asked over TLS.
const SECURE: &str = "https:";

/// A client for the server at `url`. It trusts the authorities in `ca_file`, or those of this machine if that is empty.
///
/// It follows no redirect and uses no proxy: readings and passwords go where the configuration says, and nowhere else.
///
/// # Errors
/// What is wrong with the authorities.
pub fn client(url: &str, ca_file: &str, timeout: Duration) -> Result<Client, String> {
    let tls = match url.trim_start().get(..SECURE.len()).is_some_and(|start| start.eq_ignore_ascii_case(SECURE)) {
        true => ca_file::client_config((!ca_file.is_empty()).then_some(Path::new(ca_file)))?,
        // A machine may have no authorities at all, and needs none for plain HTTP.
        false => ca_file::trusting(RootCertStore::empty()),
    };
    let client = Client::builder().timeout(timeout).redirect(Policy::none()).no_proxy().tls_backend_preconfigured(tls);
    let client = client.user_agent(concat!("sensorctl/", env!("CARGO_PKG_VERSION")));
    client.build().map_err(|error| chain(&error))
}
