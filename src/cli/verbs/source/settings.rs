//! Turns the arguments of `source add` into a table of a gateway's file.

use clap::Args;
use clap::builder::PossibleValuesParser;
use toml::{Table, Value};

use crate::error::CliError;
use sensorctl_config::SourceConfig;

/// The options of a login, for messages.
pub(super) const LOGIN: &str = "--user NAME --password-file FILE";

#[derive(Args)]
pub(super) struct SettingsArgs {
    /// Kind of the source
    #[arg(value_name = "KIND", value_parser = PossibleValuesParser::new(SourceConfig::KINDS))]
    kind: String,
    /// URL of a page, HOST:PORT of a server or to listen on, or the path of a serial port, file or program
    #[arg(value_name = "ADDRESS")]
    address: Option<String>,
    /// Name of the source, which is the prefix of a polled device's channels [default: its kind]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// MQTT topics to read; can be repeated [default: all]
    #[arg(long, value_name = "FILTER")]
    topic: Vec<String>,
    /// User name for the broker or the device
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File with the password of that user. The gateway must be able to read it
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<String>,
    /// Let devices write to this port without a token, even in a closed cluster
    #[arg(long)]
    anyone: bool,
    /// Another setting of the source, such as interval=1m; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl SettingsArgs {
    /// The settings. They have a name only if the user has given one.
    pub(super) fn table(&self) -> Result<Table, CliError> {
        let mut table = Table::from_iter([("kind".to_owned(), self.kind.as_str().into())]);
        table.extend(self.address()?.map(|(key, value)| (key.to_owned(), value)));
        for (key, text) in [("name", &self.name), ("user", &self.user), ("password_file", &self.password_file)] {
            table.extend(text.as_deref().map(|text| (key.to_owned(), text.into())));
        }
        if !self.topic.is_empty() {
            table.insert("topics".to_owned(), self.topic.clone().into());
        }
        if self.anyone {
            table.insert("anyone".to_owned(), true.into());
        }

        for setting in &self.set {
            let (key, text) = setting
                .split_once('=')
                .ok_or_else(|| CliError::usage(format!("--set {setting} has no value; write KEY=VALUE")))?;
            table.insert(key.trim().to_owned(), self.value(key.trim(), text));
        }

        for (key, value) in &mut table {
            if key.ends_with("_file") || ["path", "root", "serial", "profiles"].contains(&key.as_str()) {
                make_absolute(value);
            }
        }
        Ok(table)
    }

    /// Parses a value in the form that the setting accepts: TOML, a string, or a one-element list.
    fn value(&self, key: &str, text: &str) -> Value {
        let fits = |value: &Value| {
            let source = [("kind".to_owned(), self.kind.as_str().into()), (key.to_owned(), value.clone())];
            Table::from_iter(source).try_into::<SourceConfig>().is_ok()
        };
        let plain: Value = text.parse().unwrap_or_else(|_| text.into());
        [plain.clone(), text.into(), vec![plain.clone()].into()].into_iter().find(fits).unwrap_or(plain)
    }

    /// The setting that the address stands for.
    fn address(&self) -> Result<Option<(&'static str, Value)>, CliError> {
        let Some(address) = self.address.as_deref() else {
            return Ok(None);
        };
        Ok(Some(match self.kind.as_str() {
            "http" | "scrape" if !address.contains("://") => ("url", format!("http://{address}").into()),
            "http" | "scrape" => ("url", address.into()),
            "modbus" if address.starts_with(['/', '.']) => ("serial", address.into()),
            // The address is not quoted, since it may contain a password.
            "mqtt" if address.contains('@') => {
                return Err(CliError::usage("the address has a login").hint(format!("leave it out, and give {LOGIN}")));
            }
            "mqtt" | "modbus" | "opcua" => ("server", address.into()),
            "mqtt-listener" | "weather" => ("listen", address.into()),
            "file" | "replay" => ("path", address.into()),
            "w1" | "iio" | "hwmon" => ("root", address.into()),
            "exec" => {
                let mut command = Value::from(vec![address]);
                if address.contains('/') {
                    make_absolute(&mut command);
                }
                ("command", command)
            }
            kind => return Err(CliError::usage(format!("a source of kind {kind} has no address; leave it out"))),
        }))
    }
}

/// Adds what a new source needs and the user has left out.
pub(super) fn complete(kind: &str, table: &mut Table) -> Result<(), CliError> {
    match kind {
        "mqtt" => _ = table.entry("topics").or_insert(vec!["#"].into()),
        "modbus" if !table.contains_key("read") => _ = table.entry("sunspec").or_insert(true.into()),
        "mqtt-listener" | "weather" if !table.contains_key("listen") => {
            let port = if kind == "weather" { 7580 } else { 1883 };
            return Err(CliError::usage(format!(
                "the ADDRESS is missing; write 0.0.0.0:{port} for devices on the network"
            )));
        }
        _ => {}
    }
    Ok(())
}

/// Makes relative file paths absolute, since the gateway has a different working directory.
fn make_absolute(value: &mut Value) {
    match value {
        Value::Array(paths) => {
            for path in paths {
                make_absolute(path);
            }
        }
        Value::String(text) => {
            if let Some(path) = std::path::absolute(&*text).ok().filter(|path| path.exists()) {
                *text = path.display().to_string();
            }
        }
        _ => {}
    }
}
