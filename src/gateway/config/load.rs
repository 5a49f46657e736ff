//! Reads a gateway's file: all of it, or the sections that a command needs.

use std::path::Path;

use crate::config::error::ConfigError;
use crate::config::findings::MissingSecret;
use crate::config::joined::{self, ExplicitSettings};
use crate::config::node::{IN_MEMORY, NodeConfig};
use crate::config::origin::Origin;
use crate::config::overrides::Overrides;
use crate::config::parse::SettingsFile;
use crate::config::raw::RawNode;
use crate::config::sources::SourceConfig;
use crate::config::units::{self, UnitRules};
use crate::config::{access, alarms, check, fusion, paths, receivers};
use sensorctl_core::data::alarm::rule::CheckedRule;
use sensorctl_fusion::params::Rules;

impl NodeConfig {
    /// Reads and checks a node's file. A missing file with the secret of a source or an output is one of its `doubts`.
    pub fn load(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        Self::load_with(path, overrides, MissingSecret::Warning)
    }

    pub(super) fn load_with(path: &Path, overrides: &Overrides, missing: MissingSecret) -> Result<Self, ConfigError> {
        let file = SettingsFile::read(path)?;
        // Paths from flags and the environment are relative to the working directory.
        let data_dir = match file.folder {
            Some(folder) if !overrides.sets("node.data_dir") => folder,
            _ => Path::new(""),
        };

        let (raw, f) = file.parse()?;
        let mut raw = overrides.apply(&file.text, &file.name, raw)?;

        let configured = ExplicitSettings::new(&file.text, overrides);
        let in_memory = raw.node.data_dir == IN_MEMORY;
        if !in_memory && let Some(dir) = paths::resolve(&raw.node.data_dir, data_dir).ok() {
            joined::fill(&mut raw, &configured, &dir)?;
        }

        let mut config = Self { explicit: configured, ..check::node(raw, f.with(missing), data_dir, file.folder)? };
        config.access.file_with_secrets = access::has_secrets(&file.text).then(|| path.to_owned());
        config.origin = Some(Origin::new(path, overrides, file.text));
        Ok(config)
    }

    /// Checks a node's configuration; `file` names it in errors.
    pub fn parse(text: &str, file: &str, overrides: &Overrides) -> Result<Self, ConfigError> {
        let file = SettingsFile::of_text(text, file);
        let (raw, f) = file.parse()?;
        check::node(overrides.apply(text, &file.name, raw)?, f, Path::new(""), None)
    }
}

impl Origin {
    /// Reads and checks the file as it is now. A mistyped secret must not stop a source or an output that runs.
    pub(crate) fn load(&self) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load_with(&self.path, &self.overrides, MissingSecret::Error)
    }
}

/// Reads a file's sources and their warnings. No other settings are required.
pub fn sources(path: &Path) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    sources_of(&SettingsFile::read(path)?)
}

/// Like [`sources`], with `toml` as the future content of the file at `path`.
pub fn parse_sources(toml: &str, path: &Path) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    sources_of(&SettingsFile::at(path, toml.to_owned()))
}

fn sources_of(file: &SettingsFile<'_>) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    if file.is_cluster() {
        return Err(ConfigError::new(format!("{} is the file of a cluster; name the file of one gateway", file.name)));
    }
    let (raw, mut f) = file.parse::<RawNode>()?;
    if raw.sources.is_empty() {
        return Err(file.error("there are no [[sources]] in it"));
    }
    let mut resolved = RawNode { mqtt: raw.mqtt, sources: raw.sources, ..RawNode::default() }.resolved(file.folder);
    check::mqtt_and_sources(&mut resolved, file.folder, &mut f);
    check::named_files(&mut resolved, file.folder, &mut f);
    Ok((resolved.sources, f.finish()?))
}

/// Reads a file's alarms, and its fusion rules if it has any. No other settings are required.
pub fn alarms(path: &Path) -> Result<(Vec<CheckedRule>, Option<Rules>), ConfigError> {
    let file = SettingsFile::read(path)?;
    let (raw, mut f) = file.parse::<RawNode>()?;
    let rules = alarms::check(&raw.alarm, &mut f);
    let mut resolved = RawNode { send: raw.send, ..RawNode::default() }.resolved(file.folder);
    receivers::check(&resolved.send, &mut f);
    check::named_files(&mut resolved, file.folder, &mut f);
    let fused = file.has("fusion").then(|| fusion::check(&raw.fusion, &raw.node.id, &raw.sources, &mut f).0);
    f.finish()?;
    if rules.is_empty() {
        return Err(file.error("there is no [[alarm]] in it"));
    }
    Ok((rules, fused))
}

/// Reads a file's unit rules. No other settings are required.
pub fn units(path: &Path) -> Result<UnitRules, ConfigError> {
    let file = SettingsFile::read(path)?;
    let (raw, mut f) = file.parse::<RawNode>()?;
    let rules = units::check(&raw.units, &mut f);
    f.finish()?;
    Ok(rules)
}
