//! Reads a gateway's file: all of it, or the sections that a command needs.

use std::path::Path;

use crate::drop_ins::{self, DropIn};
use crate::error::ConfigError;
use crate::findings::MissingSecret;
use crate::joined::{self, ExplicitSettings};
use crate::node::{IN_MEMORY, NodeConfig};
use crate::origin::Origin;
use crate::overrides::Overrides;
use crate::parse::SettingsFile;
use crate::raw::RawNode;
use crate::sources::SourceConfig;
use crate::units::{self, UnitRules};
use crate::{access, alarms, check, fusion, paths, receivers};
use sensorctl_core::data::alarm::rule::CheckedRule;
use sensorctl_fusion::params::Rules;

impl NodeConfig {
    /// Reads and checks a node's file, for a start. A missing file with the secret of a source or an output is one of
    /// its `doubts`, and a drop-in file with a mistake is `skipped`.
    pub fn load(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        let file = SettingsFile::read(path)?;
        let drop_ins = drop_ins::read(path);
        let check = |drop_ins: &[&DropIn]| Self::of_files(&file, drop_ins, overrides, MissingSecret::Warning);

        let config = match check(&Vec::from_iter(&drop_ins)) {
            Err(_) if !drop_ins.is_empty() => without_mistakes(&drop_ins, check)?,
            checked => checked?,
        };
        Ok(config.read_from(path, overrides, file.text, drop_ins))
    }

    /// Like [`NodeConfig::load`], but a missing secret and a mistake in a drop-in file are errors.
    pub(crate) fn load_strictly(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        let file = SettingsFile::read(path)?;
        let drop_ins = drop_ins::read(path);
        let config = Self::of_files(&file, &Vec::from_iter(&drop_ins), overrides, MissingSecret::Error)?;
        Ok(config.read_from(path, overrides, file.text, drop_ins))
    }

    /// Fails with the mistakes of the drop-in files that were skipped.
    pub fn require_all_files(&self) -> Result<(), ConfigError> {
        let mistakes = self.skipped.iter().map(|(_, error)| error.to_string());
        if self.skipped.is_empty() { Ok(()) } else { Err(ConfigError::of(mistakes)) }
    }

    fn read_from(mut self, path: &Path, overrides: &Overrides, text: String, drop_ins: Vec<DropIn>) -> Self {
        self.access.file_with_secrets = access::has_secrets(&text).then(|| path.to_owned());
        self.origin = Some(Origin::new(path, overrides, text, drop_ins));
        self
    }

    fn of_files(
        file: &SettingsFile<'_>,
        drop_ins: &[&DropIn],
        overrides: &Overrides,
        missing: MissingSecret,
    ) -> Result<Self, ConfigError> {
        // Paths from flags and the environment are relative to the working directory.
        let data_dir = match file.folder {
            Some(folder) if !overrides.sets("node.data_dir") => folder,
            _ => Path::new(""),
        };

        let (raw, mut f) = file.parse()?;
        let mut raw = overrides.apply(&file.text, &file.name, raw)?;
        for drop_in in drop_ins {
            drop_in.append_to(&mut raw, &mut f)?;
        }

        let configured = ExplicitSettings::new(&file.text, overrides);
        let in_memory = raw.node.data_dir == IN_MEMORY;
        if !in_memory && let Some(dir) = paths::resolve(&raw.node.data_dir, data_dir).ok() {
            joined::fill(&mut raw, &configured, &dir)?;
        }

        Ok(Self { explicit: configured, ..check::node(raw, f.with(missing), data_dir, file.folder)? })
    }

    /// Checks a node's configuration; `file` names it in errors.
    pub fn parse(text: &str, file: &str, overrides: &Overrides) -> Result<Self, ConfigError> {
        let file = SettingsFile::of_text(text, file);
        let (raw, f) = file.parse()?;
        check::node(overrides.apply(text, &file.name, raw)?, f, Path::new(""), None)
    }
}

/// The settings with each drop-in file that `check` accepts beside the earlier ones.
fn without_mistakes(
    drop_ins: &[DropIn],
    check: impl Fn(&[&DropIn]) -> Result<NodeConfig, ConfigError>,
) -> Result<NodeConfig, ConfigError> {
    let mut config = check(&[])?;
    let mut accepted = Vec::new();
    let mut skipped = Vec::new();
    for drop_in in drop_ins {
        accepted.push(drop_in);
        match check(&accepted) {
            Ok(longer) => config = longer,
            Err(error) => {
                accepted.pop();
                skipped.push((drop_in.path.clone(), error));
            }
        }
    }
    Ok(NodeConfig { skipped, ..config })
}

/// Checks a drop-in file that is in no gateway's folder yet, as if that gateway had the default settings.
pub(crate) fn check_drop_in(file: &SettingsFile<'_>) -> Result<Vec<String>, ConfigError> {
    let (mut raw, f) = file.parse::<RawNode>()?;
    raw.cluster.voters.insert(raw.node.region.clone(), vec![raw.node.id.clone()]);
    Ok(check::node(raw, f, Path::new(""), file.folder)?.doubts)
}

impl Origin {
    /// Reads and checks the file as it is now. A mistyped secret must not stop a source or an output that runs.
    pub fn load(&self) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load_strictly(&self.path, &self.overrides)
    }
}

/// Reads the sources of a file and of its drop-in files, and their warnings. No other settings are required.
pub fn sources(path: &Path) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    sources_of(&SettingsFile::read(path)?, &drop_ins::read(path))
}

/// Like [`sources`], with `toml` as the future content of the file at `path`.
pub fn parse_sources(toml: &str, path: &Path) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    sources_of(&SettingsFile::at(path, toml.to_owned()), &drop_ins::read(path))
}

fn sources_of(file: &SettingsFile<'_>, drop_ins: &[DropIn]) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    if file.is_cluster() {
        return Err(ConfigError::new(format!("{} is the file of a cluster; name the file of one gateway", file.name)));
    }
    let (mut raw, mut f) = file.parse::<RawNode>()?;
    for drop_in in drop_ins {
        drop_in.append_to(&mut raw, &mut f)?;
    }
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
