//! Sends messages as e-mail.

use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::{SmtpTransport, Transport as _};
use reqwest::Url;

use crate::alarms::TIMEOUT;
use crate::alarms::message::{Message, one_line};
use crate::config::SendConfig;
use crate::config::receivers::read_secret;
use crate::tls::ca_file;
use sensorctl_runtime::task;

/// Sends one mail with these messages.
///
/// # Errors
/// Why the server did not take it.
pub(super) async fn send(send: &SendConfig, messages: &[&Message]) -> Result<(), String> {
    let (mail, send) = (mail(send, messages)?, send.clone());
    let sending = task::spawn_blocking(move || {
        let sent = transport(&send)?.send(&mail);
        sent.map(drop).map_err(|error| one_line(&format!("the mail server {}: {error}", send.server)))
    });
    sending.await.map_err(|error| error.to_string())?
}

fn mail(send: &SendConfig, messages: &[&Message]) -> Result<lettre::Message, String> {
    let address = |text: &String| text.parse().map_err(|error| format!("{text:?} is no e-mail address: {error}"));
    let subject = match messages.len() {
        1 => messages[0].text.clone(),
        count => format!("{} (and {} more)", messages[0].text, count - 1),
    };
    let mut mail = lettre::Message::builder().from(address(&send.from)?).subject(subject).message_id(None);
    for to in &send.to {
        mail = mail.to(address(to)?);
    }
    let lines = messages.iter().map(|message| message.text.as_str()).chain(messages[0].fields["page"].as_str());
    let body: String = lines.flat_map(|line| [line, "\n"]).collect();
    mail.header(ContentType::TEXT_PLAIN).body(body).map_err(|error| error.to_string())
}

fn transport(send: &SendConfig) -> Result<SmtpTransport, String> {
    let url: Url = send.server.parse().map_err(|_| "the server is no address".to_owned())?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let (port, tls) = match url.scheme() {
        "smtps" => (465, Tls::Wrapper(tls(host, &send.ca_file)?)),
        "smtp+plain" => (25, Tls::None),
        _ => (587, Tls::Required(tls(host, &send.ca_file)?)),
    };
    // The host is named, and the next step sets TLS.
    let mut builder = SmtpTransport::builder_dangerous(host).tls(tls).port(url.port().unwrap_or(port));
    if !send.user.is_empty() {
        builder = builder.credentials(Credentials::new(send.user.clone(), read_secret(&send.password_file)?));
    }
    Ok(builder.timeout(Some(TIMEOUT)).build())
}

/// Trusts the authorities of a file, or without one those of this machine.
fn tls(host: &str, authorities: &str) -> Result<TlsParameters, String> {
    let mut builder = TlsParameters::builder(host.to_owned());
    if !authorities.is_empty() {
        builder = builder.certificate_store(CertificateStore::None);
        for der in ca_file::read(authorities.as_ref())? {
            builder =
                builder.add_root_certificate(Certificate::from_der(der.to_vec()).map_err(|error| error.to_string())?);
        }
    }
    builder.build().map_err(|error| error.to_string())
}
