//! `sensorctl alarms add-receiver`: appends a `[[send]]` to the files of up to two gateways of this machine, reloads
//! them, and sends one test. The only gateway of a machine shares the receiver with another one.
//!
//! Invariants: if a gateway refuses the receiver or the test fails, all files are restored and the secrets are removed.
//! No request carries a secret.

mod senders;
mod sharing;

use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use futures_util::future::join_all;
use toml::Table;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{print_note, print_notes};
use crate::values;
use crate::verbs::alarms::receivers::TEST_TIMEOUT;
use crate::verbs::gateway_file::{self, API_TIMEOUT, file_error, render, replace};
use crate::verbs::reload;
use senders::{LocalGateway, SENDERS_WANTED, Senders};
use sensorctl_api::endpoints;
use sensorctl_api::fleet::Reloaded;
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_formats::text::utf8;
use sensorctl_gateway::sharing::is_local_address;
use sensorctl_values::vec_map::VecMap;

const SECRET_BYTES_MAX: u64 = 4096;
/// Settings that are added by hand, and leave a receiver the same.
const SCHEDULE: [&str; 6] = ["hours", "days", "time_zone", "test_at", "send_resolved", "timeout"];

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
    /// Change only this gateway's file, and share nothing [default: those of up to two running gateways of this machine]
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    config: Option<PathBuf>,
    /// Keep the receiver even if the test fails
    #[arg(long)]
    force: bool,
}

/// The receiver that is to be added.
struct Receiver {
    /// Its settings without the secrets.
    settings: Table,
    /// The secrets by their settings. A webhook's URL is one.
    secrets: VecMap<&'static str, String>,
}

impl Receiver {
    fn name(&self) -> &str {
        self.settings["name"].as_str().unwrap_or_default()
    }

    /// Whether its address leads elsewhere on another machine.
    fn is_local(&self) -> bool {
        let server = self.settings.get("server").and_then(toml::Value::as_str);
        self.secrets.get(&"webhook").map(String::as_str).into_iter().chain(server).any(is_local_address)
    }

    /// Whether a gateway's file has this receiver. Fails if it has another one of the same name. It may have a schedule if
    /// this `is_only_file`: a second file would get the receiver without that.
    fn is_in(&self, file: &Path, is_only_file: bool) -> Result<bool, CliError> {
        let file_with_entry = gateway_file::file_of_receiver(file, self.name());
        let (text, _) = gateway_file::read(&file_with_entry)?;
        let all: Table = text.parse().unwrap_or_default();
        let mut receivers = all.get("send").and_then(toml::Value::as_array).into_iter().flatten();
        let named = receivers.find(|receiver| receiver.get("name") == self.settings.get("name"));
        let Some(mut theirs) = named.and_then(toml::Value::as_table).cloned() else { return Ok(false) };

        theirs.retain(|key, _| !(is_only_file && SCHEDULE.contains(&key)));
        let mut ours = self.settings.clone();
        for (key, secret) in &self.secrets {
            ours.insert((*key).to_owned(), secret.as_str().into());
            if let Some(toml::Value::String(path)) = theirs.remove(&format!("{key}_file")) {
                theirs.insert((*key).to_owned(), read_secret(&file.with_file_name("").join(path))?.into());
            }
        }
        if ours == theirs {
            return Ok(true);
        }
        let why = format!(
            "{} has a receiver called {:?} already, with other settings",
            file_with_entry.display(),
            self.name()
        );
        Err(CliError::failed(why).hint("choose another --name"))
    }
}

impl AddReceiverArgs {
    fn receiver(&self) -> Result<Receiver, CliError> {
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
                secrets.insert("webhook", address.to_owned());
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
            secrets.insert(if self.user.is_some() { "password" } else { "token" }, read_secret(file)?);
        }
        Ok(Receiver { settings: table, secrets })
    }
}

pub(super) async fn run(cx: &Context, args: &AddReceiverArgs) -> Result<(), CliError> {
    let receiver = args.receiver()?;
    let name = receiver.name();
    let Senders { present, new, client, may_share } = Senders::choose(cx, args.config.as_deref(), &receiver).await?;

    let mut edits = Vec::new();
    if let Err(error) = add_and_test(&receiver, &new, args.force, &mut edits).await {
        let taken_back = join_all(edits.into_iter().map(Edit::take_back)).await;
        return Err(taken_back.into_iter().find_map(Result::err).unwrap_or(error));
    }

    for Edit { gateway, mut secrets, .. } in edits {
        secrets.0.clear();
        print_note(&format!("{} sends alarms to {name:?}, which is in {}", gateway.name, gateway.file.display()));
    }
    for file in present.iter().map(|file| gateway_file::file_of_receiver(file, name)) {
        print_note(&format!("{} has the receiver {name:?} already", file.display()));
    }

    let shared = if may_share && !receiver.is_local() { sharing::share(&client, name).await } else { Ok(false) };
    if let Err(error) = &shared {
        print_note(&format!("warning: {name:?} may not be shared: {}", error.message));
    }
    if !shared.unwrap_or(false)
        && present.len() + new.len() < SENDERS_WANTED
        && let Some(advice) = senders::second_sender_advice(&client, name).await
    {
        print_note(&advice);
    }
    Ok(())
}

/// Gives these gateways the receiver, and lets the first one test it. Each changed file is put into `edits`.
async fn add_and_test<'a>(
    receiver: &Receiver,
    gateways: &'a [LocalGateway],
    force: bool,
    edits: &mut Vec<Edit<'a>>,
) -> Result<(), CliError> {
    let not_added = |error: CliError| error.hint("the receiver was not added; --force keeps one whose test fails");
    let mut printed = Vec::new();

    for gateway in gateways {
        sharing::unshare(gateway, receiver.name()).await?;
        edits.push(Edit::write(gateway, receiver)?);
        let Reloaded { warnings, .. } = reload_gateway(&gateway.client).await.map_err(not_added)?;
        print_notes(warnings.iter().filter(|warning| !printed.contains(*warning)));
        printed.extend(warnings);

        if edits.len() == 1 {
            test(gateway, receiver.name(), force).await.map_err(not_added)?;
        }
    }
    Ok(())
}

async fn test(gateway: &LocalGateway, receiver: &str, force: bool) -> Result<(), CliError> {
    let call = endpoints::TEST_RECEIVER.at(receiver).with("alone", true);
    let tests = gateway.client.command(&call, TEST_TIMEOUT).await?.tests;
    match tests.into_iter().find(|test| test.gateway == gateway.name).map(|test| test.failed) {
        Some(None) => print_note("a test message was sent"),
        Some(Some(why)) if force => print_note(&format!("warning: the test failed: {why}")),
        Some(Some(why)) => return Err(CliError::failed(format!("the test failed: {why}"))),
        None => return Err(CliError::failed(format!("{} has sent no test", gateway.name))),
    }
    Ok(())
}

/// A receiver that was written into a gateway's file.
struct Edit<'a> {
    gateway: &'a LocalGateway,
    before: String,
    after: String,
    secrets: SecretFiles,
}

impl<'a> Edit<'a> {
    fn write(gateway: &'a LocalGateway, receiver: &Receiver) -> Result<Self, CliError> {
        let (before, _) = gateway_file::read(&gateway.file)?;
        let mut table = receiver.settings.clone();
        let mut secrets = SecretFiles(Vec::new());
        for (key, secret) in &receiver.secrets {
            let path = secrets.write(&gateway.file, receiver.name(), secret)?;
            table.insert(format!("{key}_file"), path.display().to_string().into());
        }

        let after = before.clone() + &render("send", &table);
        replace(&gateway.file, &before, &after)?;
        Ok(Self { gateway, before, after, secrets })
    }

    async fn take_back(mut self) -> Result<(), CliError> {
        if let Err(error) = replace(&self.gateway.file, &self.after, &self.before) {
            // The file still names the secrets.
            self.secrets.0.clear();
            return Err(error);
        }

        // The gateway may run with the receiver by now. If it does not answer, that is the error already.
        let _ = reload_gateway(&self.gateway.client).await;
        Ok(())
    }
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
