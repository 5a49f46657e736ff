//! Settings from flags and from the environment, laid over the file.

use toml::{Table, Value};

use crate::error::{ConfigError, did_you_mean, typed, words};
use crate::raw::RawNode;
use crate::token::is_token;

/// Settings that take precedence over the file, weakest first.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    set: Vec<Setting>,
}

#[derive(Clone, Debug)]
struct Setting {
    /// The origin of the override, for errors.
    from: String,
    /// `section.key`.
    path: String,
    value: String,
}

impl Overrides {
    /// Settings named `SENSORCTL_<SECTION>_<KEY>` among `vars`, for instance `SENSORCTL_NODE_ID`.
    ///
    /// # Errors
    /// If a variable names a known section but an unknown setting.
    pub fn from_env(vars: impl Iterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        let known = setting_names();
        let mut overrides = Self::default();
        for (name, value) in vars {
            let Some(rest) = name.strip_prefix("SENSORCTL_") else { continue };
            let rest = rest.to_ascii_lowercase();
            let Some((section, keys)) = known.iter().find(|(section, _)| {
                rest.strip_prefix(section.as_str()).is_some_and(|key| key.starts_with('_') && key.len() > 1)
            }) else {
                continue;
            };

            let key = &rest[section.len() + 1..];
            if !keys.iter().any(|known| known == key) {
                if is_of_kubernetes(key, &value) {
                    continue;
                }
                let names: Vec<&str> = keys.iter().map(String::as_str).collect();
                let hint = did_you_mean(key, &names);
                return Err(ConfigError::new(format!(
                    "environment {name}: unknown setting `{key}` in [{section}]{hint}"
                )));
            }

            overrides.set.push(Setting {
                from: format!("environment {name}"),
                path: format!("{section}.{key}"),
                value,
            });
        }
        Ok(overrides)
    }

    /// Adds a flag of the form `section.key=value`.
    ///
    /// # Errors
    /// If it has another form or names no setting.
    pub fn add_flag(&mut self, flag: &str) -> Result<(), ConfigError> {
        let Some((path, value)) = flag.split_once('=') else {
            return Err(ConfigError::new(format!(
                "--set {flag}: write section.key=value, for instance log.level=debug"
            )));
        };
        if path == "access.token" && is_token(value) {
            return Err(ConfigError::new(
                "--set access.token: all users of this machine can read a command line; put the token into the environment \
                 as SENSORCTL_ACCESS_TOKEN, or into a file, and name that here",
            ));
        }
        self.add(&format!("--set {path}"), path, value)
    }

    /// Adds a setting; `from` names its origin in errors.
    ///
    /// # Errors
    /// If `path` names no setting.
    pub fn add(&mut self, from: &str, path: &str, value: &str) -> Result<(), ConfigError> {
        let known = setting_names();
        let all: Vec<String> =
            known.iter().flat_map(|(section, keys)| keys.iter().map(move |key| format!("{section}.{key}"))).collect();
        if !all.iter().any(|known| known == path) {
            let names: Vec<&str> = all.iter().map(String::as_str).collect();
            return Err(ConfigError::new(format!("{from}: unknown setting `{path}`{}", did_you_mean(path, &names))));
        }
        self.set.push(Setting { from: from.to_owned(), path: path.to_owned(), value: value.to_owned() });
        Ok(())
    }

    /// Whether `path` is overridden.
    pub(crate) fn sets(&self, path: &str) -> bool {
        self.set.iter().any(|setting| setting.path == path)
    }

    /// Lays the settings over a file that has been read as `raw`.
    pub(crate) fn apply(&self, text: &str, file: &str, raw: RawNode) -> Result<RawNode, ConfigError> {
        if self.set.is_empty() {
            return Ok(raw);
        }
        let mut table: Table = text.parse().map_err(|error| ConfigError::new(format!("{file}: {error}")))?;
        let mut read = raw;
        for setting in &self.set {
            put(&mut table, &setting.path, value(&setting.value));
            read = typed(table.clone()).or_else(|(_, why)| {
                // `2024` parses as a number, but may be a cluster name.
                put(&mut table, &setting.path, setting.value.as_str().into());
                typed(table.clone()).map_err(|_| ConfigError::new(format!("{}: {}", setting.from, words(&why))))
            })?;
        }
        Ok(read)
    }
}

fn put(table: &mut Table, path: &str, value: Value) {
    let (section, key) = path.split_once('.').expect("only known paths are added");
    if let Value::Table(section_table) = table.entry(section).or_insert_with(|| Value::Table(Table::new())) {
        section_table.insert(key.to_owned(), value);
    }
}

/// Whether Kubernetes has set this variable: it adds some for each service, here one called for instance `sensorctl-node`.
fn is_of_kubernetes(key: &str, value: &str) -> bool {
    let is_address = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    key == "service_host"
        || key == "service_port"
        || key.starts_with("service_port_")
        || (key == "port" && is_address)
        || key.strip_prefix("port_").is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// Parses TOML, falling back to a plain string, so that command lines need no nested quotes.
fn value(text: &str) -> Value {
    format!("v = {text}").parse::<Table>().ok().and_then(|mut table| table.remove("v")).unwrap_or_else(|| text.into())
}

/// Each section with the names of its settings.
///
/// The names are read from serialized settings, so that there is no second list to keep up to date.
fn setting_names() -> Vec<(String, Vec<String>)> {
    // These settings are not serialized while they have their defaults. Any value makes their names appear.
    let mut all = RawNode::default();
    all.node.public_url.push('/');
    all.node.direct_links = Some(true);
    all.hierarchy.checkpoint_interval = Some(all.hierarchy.interval());
    all.fusion.walk = Some(0.0);

    let table: Table = all.to_toml().parse().expect("serialized settings parse again");
    let sections = table.into_iter().filter_map(|(section, value)| match value {
        Value::Table(keys) => Some((section, keys.into_iter().map(|(key, _)| key).collect())),
        _ => None,
    });
    sections.collect()
}
