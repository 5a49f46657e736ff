//! Posts messages to webhooks.

use reqwest::Client;

use crate::tls::ca_file::explain;

/// Posts a message.
///
/// # Errors
/// Why the webhook did not take the message. The address may hold a secret, and is not repeated.
pub(super) async fn post(client: &Client, url: &str, body: &str) -> Result<(), String> {
    let request = client.post(url).header("content-type", "application/json").body(body.to_owned());
    let answer = request.send().await.map_err(|error| explain(&error.without_url()))?;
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
    use crate::config::SendConfig;
    use crate::connect::http;
    use crate::tls;
    use sensorctl_runtime::task;
    use std::fs;
    use std::sync::Arc;
    use std::time::Duration;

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
        task::spawn(async move {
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
        let mut other = rcgen::CertificateParams::default();
        other.distinguished_name.push(rcgen::DnType::CommonName, "another authority");
        fs::write(&path, pem(other.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der())).unwrap();
        let refused =
            post(&http::client(&send.webhook, &send.ca_file, TIMEOUT).unwrap(), &send.webhook, "{}").await.unwrap_err();
        assert!(refused.contains("certificate in ca_file") && !refused.contains("ring"), "{refused}");
        fs::write(&path, own).unwrap();
        assert_eq!(
            post(&http::client(&send.webhook, &send.ca_file, TIMEOUT).unwrap(), &send.webhook, "{}").await,
            Ok(())
        );
    }
}
