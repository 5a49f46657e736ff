//! `sensorctl alarms add-receiver`: appends a `[[send]]` to a gateway's file, reloads it, and sends a test.
//!
//! Invariant: if the gateway refuses the receiver or the test fails, the file is restored and the secrets are removed.

use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use toml::Table;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::values;
use crate::verbs::alarms::receivers::send_test;
use crate::verbs::gateway_file::{self, API_TIMEOUT, file_error, find_gateway, render, replace};
use crate::verbs::reload;
use sensorctl_core::vec_map::VecMap;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::fleet::Reloaded;
use sensorctl_gateway::api::warning::Warning;
use sensorctl_gateway::config::{NodeConfig, Overrides};
use sensorctl_gateway::formats::text::utf8;

const SECRET_BYTES_MAX: u64 = 4096;

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum ReceiverKind {
    Ntfy,
    Slack,
    Discord,
    Teams,
    Telegram,
    Email,
    Webhook,
}

#[derive(Args)]
#[command(after_help = "Examples:\n  \
    sensorctl alarms add-receiver ntfy https://ntfy.sh/MY-TOPIC\n  \
    sensorctl alarms add-receiver telegram CHAT-ID --secret-file bot-token.txt\n  \
    sensorctl alarms add-receiver email me@example.org --server smtps://mail.example.org --user me --secret-file -")]
pub(super) struct AddReceiverArgs {
    /// The service
    #[arg(value_name = "KIND")]
    kind: ReceiverKind,
    /// URL of the topic or webhook, id of the Telegram chat, or mail addresses separated by commas
    #[arg(value_name = "ADDRESS", allow_negative_numbers = true)]
    address: String,
    /// Name of the receiver, for `send` in alarms [default: its kind]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Read the token, or the password of --user, from this file; - is standard input
    #[arg(long, value_name = "FILE", required_if_eq("kind", "telegram"))]
    secret_file: Option<PathBuf>,
    /// The login at the server
    #[arg(long, value_name = "USER", requires = "secret_file")]
    user: Option<String>,
    /// The mail server: smtps://HOST, smtp://HOST for STARTTLS, or smtp+plain://HOST
    #[arg(long, value_name = "URL", required_if_eq("kind", "email"))]
    server: Option<String>,
    /// The sender of mail [default: the first recipient]
    #[arg(long, value_name = "ADDRESS", requires = "server")]
    from: Option<String>,
    /// The gateway's file [default: that of the running gateway]
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    config: Option<PathBuf>,
    /// Keep the receiver even if the test fails
    #[arg(long)]
    force: bool,
}

impl AddReceiverArgs {
    /// The settings without secrets, and the secrets by the setting that names their file. A webhook's URL is a secret.
    fn settings(&self) -> Result<(Table, VecMap<&'static str, String>), CliError> {
        let kind = self.kind.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        let mut table = Table::from_iter([("name".to_owned(), self.name.as_deref().unwrap_or(&kind).into())]);
        let mut set = |key: &str, value: toml::Value| table.insert(key.to_owned(), value);
        let mut secrets = VecMap::new();
        let address = self.address.trim();

        match self.kind {
            ReceiverKind::Telegram => _ = set("chat", address.into()),
            ReceiverKind::Email => {
                let to: Vec<&str> = address.split(',').map(str::trim).collect();
                set("from", self.from.as_deref().unwrap_or(to[0]).into());
                set("to", to.into());
            }
            _ if address.starts_with("http://") || address.starts_with("https://") => {
                secrets.insert("webhook_file", address.to_owned());
            }
            _ => return Err(CliError::usage("the ADDRESS must be a URL that begins with https:// or http://")),
        }

        let kind = (self.kind != ReceiverKind::Webhook).then_some(kind);
        for (key, value) in [("kind", &kind), ("server", &self.server), ("user", &self.user)] {
            if let Some(value) = value {
                set(key, value.as_str().into());
            }
        }
        if let Some(file) = &self.secret_file {
            secrets.insert(if self.user.is_some() { "password_file" } else { "token_file" }, read_secret(file)?);
        }
        Ok((table, secrets))
    }
}

pub(super) async fn run(cx: &Context, args: &AddReceiverArgs) -> Result<(), CliError> {
    let (mut table, secrets) = args.settings()?;
    let name = table["name"].as_str().unwrap_or_default().to_owned();

    let (path, client) = find_gateway(cx, args.config.as_deref()).await?;
    let client = client
        .ok_or_else(|| CliError::failed("the test needs a running gateway").hint("start it, and run this again"))?;
    let (before, raw) = gateway_file::read(&path)?;
    if raw.send.iter().any(|receiver| receiver.name == name) {
        let why = format!("{} has a receiver called {name:?} already", path.display());
        return Err(CliError::failed(why).hint("choose another --name"));
    }

    let mut files = SecretFiles(Vec::new());
    for (key, secret) in secrets {
        table.insert(key.to_owned(), files.write(&path, &name, &secret)?.display().to_string().into());
    }
    let after = before.clone() + &render("send", &table);
    replace(&path, &before, &after)?;

    match reload_and_test(&client, &name, args.force).await {
        Ok(gateway) => {
            files.0.clear();
            print_note(&format!("{gateway} sends alarms to {name:?}, which is in {}", path.display()));
            let notes =
                client.get(&endpoints::STATUS, API_TIMEOUT).await.map(|status| status.notes).unwrap_or_default();
            for note in notes.iter().filter(|note| Warning::parse(note) == Some(Warning::SingleSender)) {
                print_note(note);
            }
            Ok(())
        }
        Err(error) => {
            if let Err(error) = replace(&path, &after, &before) {
                // The file still names the secrets.
                files.0.clear();
                return Err(error);
            }

            // The gateway may run with the receiver by now. If it does not answer, that is the error already.
            let _ = reload_gateway(&client).await;
            Err(error.hint("the receiver was not added; --force keeps one whose test fails"))
        }
    }
}

/// Returns the name of the gateway.
async fn reload_and_test(client: &Client, name: &str, force: bool) -> Result<String, CliError> {
    let Reloaded { node, warnings, .. } = reload_gateway(client).await?;
    for warning in &warnings {
        print_note(warning);
    }

    let tests = send_test(client, name).await?.tests;
    match tests.into_iter().find(|test| test.gateway == node).map(|test| test.failed) {
        Some(None) => print_note("a test message was sent"),
        Some(Some(why)) if force => print_note(&format!("warning: the test failed: {why}")),
        Some(Some(why)) => return Err(CliError::failed(format!("the test failed: {why}"))),
        None => return Err(CliError::failed(format!("{node} has sent no test"))),
    }
    Ok(node)
}

async fn reload_gateway(client: &Client) -> Result<Reloaded, CliError> {
    client.try_command(&endpoints::RELOAD, API_TIMEOUT).await.map_err(reload::with_exit_code)
}

fn read_secret(file: &Path) -> Result<String, CliError> {
    let failed = |error: io::Error| file_error(file, "read", &error);
    let source: Box<dyn io::Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(fs::File::open(file).map_err(failed)?) };
    let mut bytes = Vec::new();
    source.take(SECRET_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;

    let secret = utf8(&bytes).map_err(|error| failed(io::Error::other(error)))?.trim_end_matches(['\r', '\n']);
    if secret.is_empty() || bytes.len() as u64 > SECRET_BYTES_MAX {
        return Err(CliError::usage(format!("--secret-file must have between 1 and {SECRET_BYTES_MAX} bytes")));
    }
    Ok(secret.to_owned())
}

/// New files with secrets, which are removed on drop.
struct SecretFiles(Vec<PathBuf>);

impl SecretFiles {
    /// Writes a file beside `config` that only the gateway's user can read: the owner of its data directory.
    fn write(&mut self, config: &Path, receiver: &str, secret: &str) -> Result<PathBuf, CliError> {
        let data_dir = NodeConfig::load(config, &Overrides::default()).ok().and_then(|config| config.data_dir);
        let owner = data_dir.and_then(|dir| fs::metadata(dir).ok());

        let stem: String = receiver.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        let mut number = 1;
        let path = loop {
            let path = config.with_file_name(format!("send-{stem}-{number}.secret"));
            if !path.exists() {
                break path;
            }
            number += 1;
        };

        let failed = |error: io::Error| file_error(&path, "written", &error);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map_err(failed)?;
        self.0.push(path.clone());
        fchown(&file, owner.map(|owner| owner.uid()), None).map_err(failed)?;
        writeln!(file, "{secret}").and_then(|()| file.sync_all()).map_err(failed)?;
        Ok(path)
    }
}

impl Drop for SecretFiles {
    fn drop(&mut self) {
        for path in &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}
