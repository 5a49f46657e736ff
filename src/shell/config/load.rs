//! Reads a gateway's file: all of it, or the sections that a command needs.

use std::path::Path;

use toml::Table;

use crate::config::check::{self, Folders};
use crate::config::error::ConfigError;
use crate::config::joined::{self, ExplicitSettings};
use crate::config::locator::Locator;
use crate::config::node::{IN_MEMORY, NodeConfig};
use crate::config::origin::Origin;
use crate::config::overrides::Overrides;
use crate::config::raw::RawNode;
use crate::config::sources::SourceConfig;
use crate::config::units::{self, UnitRules};
use crate::config::{access, alarms, fusion, parse, paths, text};
use sensorctl_core::alarm::rule::Checked;
use sensorctl_core::fusion::params::Rules;

impl NodeConfig {
    /// Reads and checks a node's file.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line, what is wrong and what was probably meant.
    pub fn load(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        let text = text::read(path)?;
        let file = path.display().to_string();
        let folder = path.parent().unwrap_or(Path::new(""));
        // Paths from flags and the environment are relative to the working directory.
        let data_dir = if overrides.sets("node.data_dir") { Path::new("") } else { folder };
        let folders = Folders { data_dir, sources: Some(folder) };
        let at = Locator::new(&text, &file);
        let mut raw = overrides.apply(&text, &file, parse::parse(&text, &at)?)?;
        let configured = ExplicitSettings::new(&text, overrides);
        let in_memory = raw.node.data_dir == IN_MEMORY;
        if !in_memory && let Some(dir) = paths::resolve(&raw.node.data_dir, data_dir).ok() {
            joined::fill(&mut raw, &configured, &dir)?;
        }
        let mut config = Self { explicit: configured, ..check::node(raw, &at, folders)? };
        config.access.file_with_secrets = access::has_secrets(&text).then(|| path.to_owned());
        config.origin = Some(Origin::new(path, overrides, text));
        Ok(config)
    }

    /// Checks a node's configuration; `file` names it in errors.
    ///
    /// # Errors
    /// See [`NodeConfig::load`].
    pub fn parse(text: &str, file: &str, overrides: &Overrides) -> Result<Self, ConfigError> {
        let folders = Folders { data_dir: Path::new(""), sources: None };
        Self::parse_at(text, file, overrides, &Locator::new(text, file), folders)
    }

    /// Like `parse`, for settings that originate in another file, which `at` locates.
    pub(super) fn parse_at(
        text: &str,
        file: &str,
        overrides: &Overrides,
        at: &Locator<'_>,
        folders: Folders<'_>,
    ) -> Result<Self, ConfigError> {
        let raw: RawNode = parse::parse(text, at)?;
        let raw = overrides.apply(text, file, raw)?;
        check::node(raw, at, folders)
    }
}

impl Origin {
    /// Reads and checks the file as it is now.
    pub(crate) fn load(&self) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load(&self.path, &self.overrides)
    }
}

/// Reads a file's sources and their warnings. No other settings are required.
///
/// # Errors
/// [`ConfigError`] names file, line and what is wrong.
pub fn sources(path: &Path) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    parse_sources(&text::read(path)?, path)
}

/// Like [`sources`], with `toml` as the future content of the file at `path`.
///
/// # Errors
/// See [`sources`].
#[doc(hidden)]
pub fn parse_sources(toml: &str, path: &Path) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    let file = path.display().to_string();
    if toml.parse::<Table>().is_ok_and(|table| table.contains_key("nodes")) {
        return Err(ConfigError::new(format!("{file} is the file of a cluster; name the file of one gateway")));
    }
    let at = Locator::new(toml, &file);
    let raw: RawNode = parse::parse(toml, &at)?;
    if raw.sources.is_empty() {
        return Err(ConfigError::new(format!("{file}: there are no [[sources]] in it")));
    }
    check::sources_alone(&raw, &at, path.parent().unwrap_or(Path::new("")))
}

/// Reads a file's alarms, and its fusion rules if it has any. No other settings are required.
///
/// # Errors
/// [`ConfigError`] names file, line and what is wrong.
pub fn alarms(path: &Path) -> Result<(Vec<Checked>, Option<Rules>), ConfigError> {
    let text = text::read(path)?;
    let file = path.display().to_string();
    let at = Locator::new(&text, &file);
    let raw: RawNode = parse::parse(&text, &at)?;
    let mut found = Vec::new();
    let mut add = |path: &[&str], why: String| found.push(format!("{}: {} {why}", at.place(path), alarms::name(path)));
    let (rules, _) = alarms::check(&raw, path.parent().unwrap_or(Path::new("")), &mut add);
    let has_fusion = text.parse::<toml::Table>().is_ok_and(|table| table.contains_key("fusion"));
    let fused = has_fusion.then(|| fusion::check(&raw, |path, why| add(&[&["fusion"], path].concat(), why)).0);
    ConfigError::from_findings(found)?;
    if rules.is_empty() {
        return Err(ConfigError::new(format!("{file}: there is no [[alarm]] in it")));
    }
    Ok((rules, fused))
}

/// Reads a file's unit rules. No other settings are required.
///
/// # Errors
/// [`ConfigError`] names file, line and what is wrong.
pub fn units(path: &Path) -> Result<UnitRules, ConfigError> {
    let toml = text::read(path)?;
    let file = path.display().to_string();
    let at = Locator::new(&toml, &file);
    let mut found = Vec::new();
    let rules = units::check(&parse::parse(&toml, &at)?, |path, why| {
        found.push(format!("{}: units.{} {why}", at.place(path), path[2]));
    });
    ConfigError::from_findings(found).map(|()| rules)
}
