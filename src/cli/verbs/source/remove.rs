//! `sensorctl source rm`: takes a source out of a gateway's file, and stops it.

use std::path::PathBuf;

use clap::Args;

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
use sensorctl_gateway::config::SourceConfig;

#[derive(Args)]
pub(super) struct RemoveArgs {
    /// Name of the source, as `sensorctl sensors` shows it
    name: String,
    /// The gateway's configuration file [default: the one that the running gateway uses]
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    config: Option<PathBuf>,
}

pub(super) async fn run(cx: &Context, RemoveArgs { name, config }: &RemoveArgs) -> Result<(), CliError> {
    let (path, client) = find_gateway(cx, config.as_deref()).await?;
    let file = path.display();
    let (before, raw) = gateway_file::read(&path)?;

    let names = Vec::from_iter(raw.sources.iter().map(SourceConfig::name));
    let Some(index) = names.iter().position(|known| known == name) else {
        let hint =
            if names.is_empty() { "it has none".to_owned() } else { format!("its sources: {}", names.join(", ")) };
        return Err(CliError::failed(format!("{file} has no source {name}")).hint(hint));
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
