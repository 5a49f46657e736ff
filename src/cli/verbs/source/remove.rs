//! `sensorctl source rm`: takes a source out of a gateway's file, and stops it. Gives up one that a new disk lacks.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::local::edit::without_element;
use crate::print::output::{print_note, print_notes};
use crate::values;
use crate::verbs::gateway_file::{self, API_TIMEOUT, find_gateway, replace};
use crate::verbs::reload;
use sensorctl_api::endpoints;
use sensorctl_api::fleet::Reloaded;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_config::SourceConfig;

#[derive(Args)]
pub(super) struct RemoveArgs {
    /// Name of the source, as `sensorctl sensors` shows it
    name: String,
    /// The gateway's configuration file [default: the one that the running gateway uses]
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    config: Option<PathBuf>,
}

pub(super) async fn run(cx: &Context, RemoveArgs { name, config }: &RemoveArgs) -> Result<(), CliError> {
    let (path, client) = match find_gateway(cx, config.as_deref()).await {
        Ok(found) => found,
        // Giving up needs no file, so it also works from another machine.
        Err(error) => return if config.is_none() && give_up(&cx.client()?, name).await? { Ok(()) } else { Err(error) },
    };
    let file = path.display();
    let (before, raw) = gateway_file::read(&path)?;

    let names = Vec::from_iter(raw.sources.iter().map(SourceConfig::name));
    let Some(index) = names.iter().position(|known| known == name) else {
        if let Some(client) = &client
            && give_up(client, name).await?
        {
            return Ok(());
        }
        return Err(not_in_file(&path, name, &names));
    };
    let after = without_element(&before, "sources", index).ok_or_else(|| {
        CliError::failed(format!("{name} is not one block that begins with [[sources]] in {file}"))
            .hint("delete it there, and run `sensorctl reload`")
    })?;
    replace(&path, &before, &after)?;

    let Some(client) = client else {
        print_note(&format!("{name} is no longer in {file}; it stops once the gateway is started or reloaded"));
        return Ok(());
    };
    match client.try_command(&endpoints::RELOAD, API_TIMEOUT).await {
        Ok(Reloaded { node, warnings, .. }) => {
            print_notes(warnings);
            print_note(&format!(
                "{node} no longer runs the source {name}. Its history stays; `sensorctl forget PATTERN` retires its sensors"
            ));
            Ok(())
        }
        Err(error) if error.is(ErrorKind::Config) => {
            replace(&path, &after, &before)?;
            Err(reload::with_exit_code(error).hint("the source was not removed"))
        }
        Err(error) => Err(CliError::from(error).hint(format!("{name} is no longer in {file}; run `sensorctl reload`"))),
    }
}

/// Gives up a source that the gateway lacks since its new disk. Returns false if it lacks none of this name.
async fn give_up(client: &Client, name: &str) -> Result<bool, CliError> {
    let Some(answer) = client.get_if_known(&endpoints::GIVE_UP_SOURCE.at(name), API_TIMEOUT).await? else {
        return Ok(false);
    };
    let node = answer["node"].as_str().unwrap_or("the gateway");
    print_note(&format!(
        "{node} has given up the source {name}. Its history stays; `sensorctl forget PATTERN` retires its sensors"
    ));
    Ok(true)
}

/// The error for a source that is not among the `own` ones of the gateway's file.
fn not_in_file(path: &Path, name: &str, own: &[&str]) -> CliError {
    let file = gateway_file::file_of_source(path, name);
    if file != path {
        return CliError::failed(format!("{name} is in the drop-in file {}, which no command edits", file.display()))
            .hint("delete it there, and run `sensorctl reload`");
    }

    let drop_ins = gateway_file::read_drop_ins(path);
    let others = drop_ins.iter().flat_map(|(_, raw)| raw.sources.iter().map(SourceConfig::name));
    let names = Vec::from_iter(own.iter().copied().chain(others));
    let hint = if names.is_empty() { "it has none".to_owned() } else { format!("its sources: {}", names.join(", ")) };
    CliError::failed(format!("{} has no source {name}", path.display())).hint(hint)
}
