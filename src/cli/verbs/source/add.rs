//! `sensorctl source add`: creates a running source, and a room, from a device's address.
//!
//! Invariant: the gateway's file is only appended to, and is restored if the gateway refuses the result, or the
//! command is interrupted.

use std::path::PathBuf;

use clap::Args;
use toml::Table;

use super::room::Room;
use super::settings::{LOGIN, SettingsArgs, complete};
use super::trial::{Trial, WaitArgs, port_of};
use super::{TrialReport, config_error, show, spelling};
use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{print_note, print_notes};
use crate::signals::terminated;
use crate::values;
use crate::verbs::gateway_file::{self, API_TIMEOUT, find_gateway, render, replace};
use crate::verbs::reload;
use sensorctl_api::endpoints;
use sensorctl_api::fleet::Reloaded;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{ReadingRow, Readings};
use sensorctl_config::{RawNode, SourceConfig, load};
use sensorctl_values::vec_map::VecSet;

#[derive(Args)]
pub(super) struct AddArgs {
    #[command(flatten)]
    settings: SettingsArgs,
    /// Add the device's temperature, humidity and CO2 to this group
    #[arg(long, value_name = "NAME")]
    room: Option<String>,
    /// The room's sensors, including any that report later: 'attic*/**'; can be repeated
    #[arg(long, value_name = "PATTERN", requires = "room", value_parser = spelling::pattern)]
    channels: Vec<String>,
    /// The gateway's configuration file [default: the one that the running gateway uses]
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    config: Option<PathBuf>,
    /// Add the source even if it delivers nothing now, and the room even if other gateways have its channels
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(super) async fn run(cx: &Context, args: &AddArgs) -> Result<(), CliError> {
    args.wait.timeout()?;
    let table = args.settings.table()?;
    let (path, client) = find_gateway(cx, args.config.as_deref()).await?;
    if args.room.is_some() && client.is_none() {
        return Err(CliError::failed("--room needs a running gateway").hint("start it, and run this again"));
    }

    let elsewhere = match &client {
        Some(client) => readings_elsewhere(client).await?,
        None => Vec::new(),
    };
    let edit = Edit::new(path, table, &elsewhere)?;

    tokio::select! {
        biased;
        () = terminated() => {}
        added = add(cx, args, &edit, client.as_ref(), &elsewhere) => return added,
    }
    tokio::select! {
        reverted = edit.revert(client.as_ref()) => reverted?,
        () = terminated() => {}
    }
    print_note(&format!("interrupted; {} is as it was", edit.path.display()));
    Err(CliError::silent(Kind::Interrupted))
}

async fn add(
    cx: &Context,
    args: &AddArgs,
    edit: &Edit,
    client: Option<&Client>,
    elsewhere: &[ReadingRow],
) -> Result<(), CliError> {
    let timeout = args.wait.timeout()?;
    let room = match args.room.as_ref().zip(client) {
        Some((name, client)) => Some(Room::new(client, name, &args.channels, &edit.raw.fusion.group).await?),
        None => None,
    };

    let trial = Trial { config: &edit.source, timeout, room: room.as_ref() };
    let port = port_of(&edit.source);
    let is_mqtt = matches!(edit.source, SourceConfig::Mqtt(_));
    let tried = match client {
        // Test on the gateway: devices need an open port, and must pass the gateway's access rules. And a device that has
        // just reported may not do so again for hours, so its reading has to reach the gateway.
        Some(client) if port.is_some() || is_mqtt || !edit.is_new() => {
            if let Some(port) = port
                && edit.is_new()
                && !args.force
            {
                check_free(port)?;
            }
            let added = edit.apply(Some(client)).await?;

            if let Some(port) = port {
                print_note(&format!("waiting for devices on {port}"));
            }
            let is_new_subscription = is_mqtt && edit.is_new();
            let tried = TrialReport::new(vec![trial.watch(client, is_new_subscription).await?]);
            show(cx, &tried)?;

            if is_new_subscription && !delivers(&tried) && !args.force {
                edit.revert(Some(client)).await?;
                return Err(not_added(&edit.source));
            }
            print_note(&added);
            tried
        }
        _ => {
            let tried = TrialReport::new(vec![trial.run(&load::units(&edit.path).map_err(config_error)?).await]);
            show(cx, &tried)?;
            if !delivers(&tried) && !args.force {
                return Err(not_added(&edit.source));
            }
            print_note(&edit.apply(client).await?);
            tried
        }
    };

    if is_mqtt && tried.sources.iter().flat_map(|source| &source.readings).any(|row| is_zigbee_switch(&row.channel)) {
        print_note(
            "give doors and leak sensors `qos: 1` in zigbee2mqtt, or a change during a restart of the gateway is lost",
        );
    }
    if let Some(room) = room {
        room.add(&edit.source, &tried.sources[0], if args.force { &[] } else { elsewhere }).await?;
    }

    if delivers(&tried) || args.force {
        Ok(())
    } else {
        Err(CliError::new(Kind::Unhealthy, "the source runs, and has no value yet"))
    }
}

fn not_added(source: &SourceConfig) -> CliError {
    let login =
        if setting(source, "password_file").is_some() { format!(" (a login is {LOGIN})") } else { String::new() };
    CliError::new(Kind::Unhealthy, "the source delivers no value, so it was not added")
        .hint(format!("correct its settings{login}, or add it as it is with --force"))
}

/// The readings of the other gateways. A group includes a channel from every gateway that has it.
async fn readings_elsewhere(client: &Client) -> Result<Vec<ReadingRow>, CliError> {
    let Readings { answered_by, mut readings, .. } =
        client.get(&endpoints::READINGS.with("pattern", "**"), API_TIMEOUT).await?;
    readings.retain(|row| row.node != answered_by);
    Ok(readings)
}

fn delivers(tried: &TrialReport) -> bool {
    tried.sources.iter().flat_map(|source| &source.readings).any(|row| row.value.is_some())
}

/// Whether a channel has zigbee2mqtt's name for a door or a leak.
fn is_zigbee_switch(channel: &str) -> bool {
    channel.ends_with("/contact") || channel.ends_with("/water_leak")
}

fn check_free(port: &str) -> Result<(), CliError> {
    std::net::TcpListener::bind(port).map(drop).map_err(|error| {
        CliError::failed(format!("cannot listen on {port}: {error}"))
            .hint("choose another port; a broker is read by `sensorctl source add mqtt ADDRESS`")
    })
}

/// A gateway's configuration file before and after adding a source.
struct Edit {
    path: PathBuf,
    raw: RawNode,
    before: String,
    after: String,
    source: SourceConfig,
}

impl Edit {
    /// Changes nothing if a source of the file or of a drop-in file has all these settings.
    fn new(path: PathBuf, mut table: Table, elsewhere: &[ReadingRow]) -> Result<Self, CliError> {
        let (before, mut raw) = gateway_file::read(&path)?;
        let own_count = raw.sources.len();
        raw.sources.extend(gateway_file::read_drop_ins(&path).into_iter().flat_map(|(_, drop_in)| drop_in.sources));
        let wanted =
            table.clone().try_into::<SourceConfig>().map_err(|error| CliError::usage(error.message().to_owned()))?;
        let existing =
            raw.sources.iter().position(|source| table.keys().all(|key| setting(source, key) == setting(&wanted, key)));
        let is_named = table.contains_key("name");

        let mut after = before.clone();
        if existing.is_none() {
            table.entry("name").or_insert(unused_name(wanted.kind(), &raw, elsewhere).into());
            complete(wanted.kind(), &mut table)?;
            after += &render("sources", &table);
        }
        let (mut all, _) =
            load::parse_sources(&after, &path).map_err(|error| config_error(error).hint("the file was not changed"))?;
        let source = all.swap_remove(existing.unwrap_or(own_count));

        // A second source may read the same device if the user has named it, but two cannot listen on one port.
        let is_second_allowed = existing.is_some() || (is_named && port_of(&source).is_none());
        if !is_second_allowed && let Some(other) = all.iter().find(|other| reads_the_same(other, &source)) {
            let error = CliError::failed(format!("the source {} has this address, with other settings", other.name()));
            return Err(error.hint(format!(
                "to use that source, give --name {} in place of the address and settings; or change it in {}",
                other.name(),
                gateway_file::file_of_source(&path, other.name()).display()
            )));
        }
        Ok(Self { path, raw, before, after, source })
    }

    fn is_new(&self) -> bool {
        self.before != self.after
    }

    /// Takes the source out of the file and the gateway again, if this edit has put it there.
    async fn revert(&self, client: Option<&Client>) -> Result<(), CliError> {
        if gateway_file::read(&self.path)?.0 == self.before {
            return Ok(());
        }
        replace(&self.path, &self.after, &self.before)?;
        match client {
            Some(client) => {
                client.command(&endpoints::RELOAD.with("reverted", self.source.name()), API_TIMEOUT).await.map(drop)
            }
            None => Ok(()),
        }
    }

    /// Writes the file, and reloads it. Returns a sentence that says so.
    async fn apply(&self, client: Option<&Client>) -> Result<String, CliError> {
        let name = self.source.name();
        let file = gateway_file::file_of_source(&self.path, name);
        let file = file.display();
        replace(&self.path, &self.before, &self.after)?;

        let Some(client) = client else {
            return Ok(format!("{name} is in {file}; it runs once the gateway is started or reloaded"));
        };
        match client.try_command(&endpoints::RELOAD, API_TIMEOUT).await {
            Ok(Reloaded { node, warnings, .. }) => {
                print_notes(warnings);
                Ok(format!("{node} runs the source {name}, which is in {file}"))
            }
            Err(error) if error.is(ErrorKind::Config) => {
                replace(&self.path, &self.after, &self.before)?;
                Err(reload::with_exit_code(error).hint("the source was not added"))
            }
            Err(error) => Err(CliError::from(error).hint(format!("{name} is in {file}; run `sensorctl reload`"))),
        }
    }
}

fn setting(source: &SourceConfig, key: &str) -> Option<toml::Value> {
    Table::try_from(source).ok()?.remove(key)
}

/// The kind, with a number if a source of the file or the channels of another gateway have that name already.
fn unused_name(kind: &str, raw: &RawNode, elsewhere: &[ReadingRow]) -> String {
    let prefixes = elsewhere.iter().filter_map(|row| row.channel.split('/').next());
    let taken: VecSet<&str> = raw.sources.iter().map(SourceConfig::name).chain(prefixes).collect();

    let numbered = (2..taken.len() + 2).map(|number| format!("{kind}-{number}"));
    [kind.to_owned()].into_iter().chain(numbered).find(|name| !taken.contains(name.as_str())).unwrap_or_default()
}

fn reads_the_same(one: &SourceConfig, other: &SourceConfig) -> bool {
    match (one, other) {
        (SourceConfig::Http(one), SourceConfig::Http(other)) => one.url == other.url,
        (SourceConfig::Mqtt(one), SourceConfig::Mqtt(other)) => {
            let [here, there] =
                [one, other].map(|source| source.broker.as_ref().map(|broker| (&broker.host, broker.port)));
            here == there && one.topics.iter().any(|topic| topic == "#" || other.topics.contains(topic))
        }
        _ => port_of(one).is_some() && port_of(one) == port_of(other),
    }
}
