//! One mail, and its submission to one address over SMTP.

use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use lettre::address::{Address, Envelope};
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{Certificate, CertificateStore, SmtpConnection, TlsParameters};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::{Response, Severity};
use lettre::transport::smtp::{Error as SmtpError, commands};
use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::alarms::Refusal;
use crate::alarms::message::one_line;
use crate::tls::ca_file;
use sensorctl_config::SendConfig;
use sensorctl_config::credentials::SecretError;
use sensorctl_config::tls::{CaFileError, read_authorities};
use sensorctl_runtime::{entropy, task};

/// Replies that are about the server or the login, even after an address (RFC 5321, 4.2.3; RFC 4954, 6).
const SERVER_REPLIES: [&str; 5] = ["421", "454", "530", "534", "535"];

/// The parts of a mail that are constant across attempts. Sender and server come from the current settings.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Mail {
    /// The local part of the `Message-ID`.
    pub id: String,
    /// When it was written, in seconds since 1970.
    pub date_s: u32,
    pub subject: String,
    text: String,
    /// The number of older mails to the same address that were dropped.
    pub dropped_before: u64,
}

#[derive(Clone)]
pub(super) enum Failure {
    /// A server failure that affects all addresses.
    Server(Refusal),
    Address(Refusal),
    /// The server has taken the address, and has refused the mail after its content.
    Content(Refusal),
}

impl Failure {
    /// An error from before any recipient was named, such as a refusal of the sender.
    fn of_server(send: &SendConfig, error: &SmtpError) -> Self {
        Self::of_step(Self::Server, send, error)
    }

    /// An error from the recipient on. It is of this `kind`, unless its code is about the server.
    fn of_step(kind: fn(Refusal) -> Self, send: &SendConfig, error: &SmtpError) -> Self {
        let refusal = Refusal { is_permanent: error.is_permanent(), ..describe(send, error).into() };
        let is_of_server = error.status().is_none_or(|code| SERVER_REPLIES.contains(&code.to_string().as_str()));
        if is_of_server { Self::Server(refusal) } else { kind(refusal) }
    }

    /// The refusal, which `is_permanent` if the reply is 5xx.
    pub(super) fn refusal(&self) -> &Refusal {
        let (Self::Server(refusal) | Self::Address(refusal) | Self::Content(refusal)) = self;
        refusal
    }

    /// Whether the server has refused the login or the sender with 5xx, as it would for any address.
    pub(super) fn refuses_all(&self) -> bool {
        matches!(self, Self::Server(refusal) if refusal.is_permanent)
    }
}

/// Fails if a positive reply to `step` is of another class, as when the server's replies are one command late.
fn check_class(send: &SendConfig, step: &str, reply: &Response, expected: Severity) -> Result<(), Failure> {
    if reply.code().severity == expected {
        return Ok(());
    }
    let why = format!("the mail server {} answers {step} with the unexpected code {}", send.server, reply.code());
    Err(Failure::Address(why.into()))
}

fn describe(send: &SendConfig, error: &SmtpError) -> String {
    one_line(&format!("the mail server {}: {}", send.server, ca_file::explain(error)))
}

impl From<SetupError> for Failure {
    fn from(error: SetupError) -> Self {
        Self::Server(error.to_string().into())
    }
}

impl Mail {
    pub(super) fn new(subject: String, text: String) -> Self {
        let date_s = u32::try_from(Timestamp::now().as_second()).unwrap_or_default();
        Self { id: format!("{:032x}", entropy::bits()), date_s, subject, text, dropped_before: 0 }
    }

    /// Adds these older mails, and those that were dropped before them, to the number that this one reports.
    pub(super) fn count_as_dropped<'a>(&mut self, older: impl IntoIterator<Item = &'a Self>) {
        let counts = older.into_iter().map(|mail| mail.dropped_before.saturating_add(1));
        self.dropped_before = counts.fold(self.dropped_before, u64::saturating_add);
    }

    pub(super) fn body(&self) -> String {
        let Self { text, dropped_before, .. } = self;
        if *dropped_before == 0 {
            return text.clone();
        }
        format!("{text}\n\nEarlier mails to this address that were dropped while it was refused: {dropped_before}")
    }
}

pub(super) async fn submit(send: &SendConfig, to: &str, mail: &Mail) -> Result<(), Failure> {
    let message = encode(send, to, mail)?;
    let send = send.clone();
    let sending = task::spawn_blocking(move || {
        let mut connection = connect(&send)?;
        let outcome = transact(&mut connection, &send, &message);
        connection.abort();
        outcome
    });
    sending.await.map_err(|error| Failure::Server(error.to_string().into()))?
}

/// Sends the commands one by one, since the error of lettre's `send` does not say which of them was refused.
fn transact(connection: &mut SmtpConnection, send: &SendConfig, message: &lettre::Message) -> Result<(), Failure> {
    let envelope = message.envelope();
    let content = message.formatted();

    // RFC 6531 and RFC 6152.
    let is_ascii = |address: &Address| address.to_string().is_ascii();
    let has_utf8_address = !envelope.from().into_iter().chain(envelope.to()).all(is_ascii);
    let extensions = [
        (has_utf8_address, Extension::SmtpUtfEight, MailParameter::SmtpUtfEight),
        (!content.is_ascii(), Extension::EightBitMime, MailParameter::Body(MailBodyParameter::EightBitMime)),
    ];
    let mut parameters = Vec::new();
    for (_, extension, parameter) in extensions.into_iter().filter(|(is_needed, ..)| *is_needed) {
        if !connection.server_info().supports_feature(extension) {
            let refusal = SetupError::MissingExtension(extension).to_string().into();
            let is_of_recipient = extension == Extension::SmtpUtfEight && envelope.from().is_none_or(is_ascii);
            return Err(if is_of_recipient {
                Failure::Address(Refusal { is_permanent: true, ..refusal })
            } else {
                Failure::Server(refusal)
            });
        }
        parameters.push(parameter);
    }

    let sender = commands::Mail::new(envelope.from().cloned(), parameters);
    connection.command(sender).map_err(|error| Failure::of_server(send, &error))?;

    for to in envelope.to() {
        let reply = connection.command(commands::Rcpt::new(to.clone(), Vec::new()));
        reply.map_err(|error| Failure::of_step(Failure::Address, send, &error))?;
    }

    let reply = connection.command(commands::Data).map_err(|error| Failure::of_step(Failure::Address, send, &error))?;
    check_class(send, "DATA", &reply, Severity::PositiveIntermediate)?;

    let reply = connection.message(&content).map_err(|error| Failure::of_step(Failure::Content, send, &error))?;
    check_class(send, "the content", &reply, Severity::PositiveCompletion)
}

/// Why a mail or its transport cannot be built from the settings.
#[derive(Debug, thiserror::Error)]
pub(super) enum SetupError {
    #[error("{text:?} is not an e-mail address: {error}")]
    InvalidMailbox { text: String, error: lettre::address::AddressError },
    #[error("the server is not a valid address")]
    InvalidServer,
    #[error("the mail server lacks {0}, which an address outside ASCII needs")]
    MissingExtension(Extension),
    #[error(transparent)]
    Message(#[from] lettre::error::Error),
    #[error(transparent)]
    Password(#[from] SecretError),
    #[error(transparent)]
    CaFile(#[from] CaFileError),
    #[error(transparent)]
    Tls(#[from] SmtpError),
}

/// Encodes the mail for one address. The header lists all recipients, so that people see who else was notified.
fn encode(send: &SendConfig, to: &str, mail: &Mail) -> Result<lettre::Message, SetupError> {
    let from = mailbox(&send.from)?;
    let envelope = Envelope::new(Some(from.email.clone()), vec![mailbox(to)?.email])?;
    let mut builder = lettre::Message::builder()
        .envelope(envelope)
        .from(from)
        .subject(&mail.subject)
        .date(UNIX_EPOCH + Duration::from_secs(mail.date_s.into()))
        .message_id(Some(format!("<{}@{}>", mail.id, own_domain(send)?)));
    for to in &send.to {
        builder = builder.to(mailbox(to)?);
    }
    Ok(builder.singlepart(SinglePart::plain(mail.body()))?)
}

pub(super) fn mailbox(text: &str) -> Result<Mailbox, SetupError> {
    text.parse().map_err(|error| SetupError::InvalidMailbox { text: text.to_owned(), error })
}

/// The sender's domain in ASCII, for the greeting and the `Message-ID`. A gateway seldom has a name that others can resolve.
fn own_domain(send: &SendConfig) -> Result<String, SetupError> {
    let address = mailbox(&send.from)?.email;
    let url = format!("http://{}", address.domain()).parse::<Url>().ok();
    Ok(url.as_ref().and_then(Url::domain).unwrap_or(address.domain()).to_owned())
}

/// Connects and logs in.
fn connect(send: &SendConfig) -> Result<SmtpConnection, Failure> {
    let url: Url = send.server.parse().map_err(|_| SetupError::InvalidServer)?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let (port, implicit_tls, starttls) = match url.scheme() {
        "smtps" => (465, Some(tls(host, &send.ca_file)?), None),
        "smtp+plain" => (25, None, None),
        _ => (587, None, Some(tls(host, &send.ca_file)?)),
    };
    let name = ClientId::Domain(own_domain(send)?);
    let password = (!send.user.is_empty()).then(|| send.credentials().password());
    let password = password.transpose().map_err(SetupError::from)?;

    let of_server = |error| Failure::of_server(send, &error);
    let (server, timeout) = ((host, url.port().unwrap_or(port)), Some(send.attempt_timeout()));
    let mut connection =
        SmtpConnection::connect(server, timeout, &name, implicit_tls.as_ref(), None).map_err(of_server)?;
    if let Some(tls) = &starttls {
        connection.starttls(tls, &name).map_err(of_server)?;
    }
    if let Some(password) = password {
        connection.auth(DEFAULT_MECHANISMS, &Credentials::new(send.user.clone(), password)).map_err(of_server)?;
    }
    Ok(connection)
}

/// Trusts the authorities of a file, or without one those of this machine.
fn tls(host: &str, authorities: &str) -> Result<TlsParameters, SetupError> {
    let mut builder = TlsParameters::builder(host.to_owned());
    if !authorities.is_empty() {
        builder = builder.certificate_store(CertificateStore::None);
        for der in read_authorities(authorities.as_ref())? {
            builder = builder.add_root_certificate(Certificate::from_der(der.to_vec())?);
        }
    }
    Ok(builder.build()?)
}
