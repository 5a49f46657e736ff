//! Posts messages to webhooks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Client;
use reqwest::redirect::Policy;

use crate::config::SendConfig;
use crate::text::chain;
use crate::tls;
use crate::tls::ca_file::authorities;

/// How an address begins that is asked over TLS.
const SECURE: &str = "https:";

/// A client for one webhook. Servers prove who they are to those authorities that the machine trusts, or to those in
/// `ca_file` alone.
///
/// # Errors
/// What is wrong with the authorities.
pub fn client(send: &SendConfig, timeout: Duration) -> Result<Client, String> {
    // Somebody may have done so before.
    let _ = Arc::unwrap_or_clone(tls::provider()).install_default();
    // The message goes where the configuration says, and nowhere else.
    let client = Client::builder().timeout(timeout).redirect(Policy::none()).no_proxy();
    let is_secure = send.webhook.get(..SECURE.len()).is_some_and(|start| start.eq_ignore_ascii_case(SECURE));
    let client = match send.ca_file.as_str() {
        // A machine may have no authorities at all, and needs none for this.
        _ if !is_secure => client.tls_certs_only([]),
        "" => client,
        file => client.tls_certs_only(authorities(Path::new(file)).map_err(|why| format!("ca_file {why}"))?),
    };
    client.build().map_err(|error| match is_secure && send.ca_file.is_empty() {
        true => format!("{}; install the package ca-certificates, or name a file in ca_file", chain(&error)),
        false => chain(&error),
    })
}

/// Posts a message.
///
/// # Errors
/// Why nobody has taken it. The address may hold a secret, and is not repeated.
pub(super) async fn post(client: &Client, url: &str, body: &str) -> Result<(), String> {
    let request = client.post(url).header("content-type", "application/json").body(body.to_owned());
    let answer = request.send().await.map_err(|error| chain(&error.without_url()))?;
    match answer.status().is_success() {
        true => Ok(()),
        false => Err(format!("the webhook answers {}", answer.status())),
    }
}

#[cfg(test)]
mod tests {
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use std::fs;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// A server with a certificate of its own, which takes every message. Returns its address and that certificate.
    async fn serve() -> (String, String) {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(pair.signing_key.serialize_der()).unwrap();
        let config =
            ServerConfig::builder_with_provider(tls::provider()).with_safe_default_protocol_versions().unwrap();
        let config = config.with_no_client_auth().with_single_cert(vec![pair.cert.der().clone()], key).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}/ring", listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                // Clients that do not trust it go away.
                let Ok(mut stream) = TlsAcceptor::from(Arc::new(config.clone())).accept(stream).await else { continue };
                let mut heard = Vec::new();
                while !heard.ends_with(b"{}") {
                    stream.read_buf(&mut heard).await.unwrap();
                }
                stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
        (url, pem(pair.cert.der()))
    }

    fn pem(der: &[u8]) -> String {
        use base64::Engine as _;
        let text = base64::prelude::BASE64_STANDARD.encode(der);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    }

    #[tokio::test]
    async fn a_server_is_told_only_if_an_authority_of_the_file_knows_it() {
        let (webhook, own) = serve().await;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let send = SendConfig { webhook, ca_file: path.display().to_string(), ..SendConfig::default() };
        let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&path, pem(other.cert.der())).unwrap();
        let refused = post(&client(&send, TIMEOUT).unwrap(), &send.webhook, "{}").await.unwrap_err();
        assert!(refused.contains("certificate") && !refused.contains("ring"), "{refused}");
        fs::write(&path, own).unwrap();
        assert_eq!(post(&client(&send, TIMEOUT).unwrap(), &send.webhook, "{}").await, Ok(()));
    }

    #[test]
    fn a_file_without_authorities_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let why = |path: &Path| authorities(path).unwrap_err();
        assert!(why(&path).starts_with("cannot be read"));
        fs::write(&path, "").unwrap();
        assert!(why(&path).contains("no certificate"));
        fs::write(&path, pem(b"certainly not")).unwrap();
        assert!(why(&path).contains("damaged"));
    }
}
