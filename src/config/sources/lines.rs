//! Sources that read text: commands, files, standard input and recordings.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Setting, Source, TimeSource, channel, interval, not_negative, path};
use crate::duration::Span;
use crate::path_settings::{PathKind, PathSetting, program};
use sensorctl_values::id::Channel;

source_settings! {
    pub struct ExecSource(name = "exec") {
        /// Program and arguments; no shell.
        pub command: Vec<String> = Vec::new(),
        /// The channel of a plain number; JSON lines name their own.
        pub channel: String = "exec".into(),
        /// Which word of the output is the number, from 1; absent if it is the only one.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub field: Option<NonZeroUsize> = None,
        /// Unit of a plain number. A number printed with another unit is converted.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unit: Option<String> = None,
        /// Time between starts.
        pub interval: Span = Span::secs(10),
        /// A command that takes longer is killed.
        pub timeout: Span = Span::secs(5),
        shared sigma,
        shared timestamps,
    }
}

impl Source for ExecSource {
    shared_accessors!(sigma);

    fn findings(&self) -> Vec<Finding> {
        let timeout = self.timeout;
        let is_short = timeout.0 < Duration::from_millis(10);
        vec![
            interval(self.interval),
            channel(&self.channel),
            self.command
                .is_empty()
                .then(|| ("command", "is empty; write for instance [\"cat\", \"/proc/loadavg\"]".to_owned())),
            is_short.then(|| ("timeout", format!("is {timeout}; it must be 10ms or more"))),
        ]
    }

    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        self.command.first_mut().map(|program| ("command", program))
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        self.place().map(|(key, name)| PathSetting::new(key, PathKind::Program, name).item(0)).into_iter().collect()
    }

    fn doubts(&self, folder: &Path) -> Vec<Setting> {
        command_warnings(&self.command, folder).map(|why| ("command", why)).into_iter().collect()
    }

    fn channels(&self) -> Vec<(String, String)> {
        self.unit.iter().map(|unit| (self.channel.clone(), unit.clone())).collect()
    }
}

source_settings! {
    pub struct StdinSource(name = "stdin") {
        shared unit,
        shared sigma,
    }
}

impl Source for StdinSource {
    shared_accessors!(unit, sigma);

    fn listens(&self) -> bool {
        true
    }

    fn findings(&self) -> Vec<Finding> {
        Vec::new()
    }
}

source_settings! {
    pub struct FileSource(name = "file") {
        /// The file.
        pub path: String = String::new(),
        /// Begin at its start instead of its end, at the first start of the gateway.
        pub from_start: bool = false,
        /// The polling interval.
        pub interval: Span = Span::millis(200),
        shared unit,
        shared sigma,
    }
}

impl Source for FileSource {
    shared_accessors!(unit, sigma);

    fn listens(&self) -> bool {
        true
    }

    fn findings(&self) -> Vec<Finding> {
        vec![interval(self.interval), path(&self.path)]
    }

    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        Some(("path", &mut self.path))
    }

    fn doubts(&self, _folder: &Path) -> Vec<Setting> {
        if self.path.is_empty() {
            return Vec::new();
        }
        let why = match std::fs::metadata(&self.path) {
            Ok(metadata) if metadata.is_dir() => Some(format!("names {:?}, which is a folder", self.path)),
            Ok(_) => None,
            Err(error) => Some(format!("names {:?}, which cannot be read yet: {error}", self.path)),
        };
        why.map(|why| ("path", why)).into_iter().collect()
    }
}

source_settings! {
    pub struct ReplaySource(name = "replay") {
        /// CSV with a header `timestamp,node,sensor,value`, plain or gzip.
        pub path: String = String::new(),
        /// Recorded seconds per second; 0 as fast as it is read.
        pub speed: f64 = 1.0,
        /// Which recorded nodes this one plays, and the prefix that their channels get; empty plays all as `<node>/`.
        pub nodes: BTreeMap<String, String> = BTreeMap::new(),
        /// Unit of each recorded sensor.
        pub units: BTreeMap<String, String> = BTreeMap::new(),
        /// Begin anew at the end.
        pub repeat: bool = false,
        shared encoding,
        shared unit,
        shared sigma,
    }
}

impl ReplaySource {
    /// Where the recording is: where `path` says, or by its name in the directory that SENSORCTL_DATA names.
    ///
    /// # Errors
    /// The paths that were searched.
    pub fn locate(&self) -> Result<PathBuf, String> {
        let path = PathBuf::from(&self.path);
        if path.is_file() {
            return Ok(path);
        }
        let elsewhere = std::env::var_os("SENSORCTL_DATA").map(PathBuf::from);
        let found = elsewhere.zip(path.file_name()).map(|(dir, name)| dir.join(name)).filter(|path| path.is_file());
        found.ok_or_else(|| {
            format!("there is no recording {}; SENSORCTL_DATA may name the directory that holds it", self.path)
        })
    }
}

impl Source for ReplaySource {
    shared_accessors!(unit, sigma);

    fn listens(&self) -> bool {
        true
    }

    fn findings(&self) -> Vec<Finding> {
        vec![path(&self.path), not_negative("speed", self.speed)]
    }

    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        Some(("path", &mut self.path))
    }

    fn doubts(&self, _folder: &Path) -> Vec<Setting> {
        let prefixes = self.nodes.values().filter(|prefix| !prefix.is_empty());
        let refused = prefixes.filter_map(|prefix| Channel::new(prefix).err());
        let refused = refused.map(|why| ("nodes", format!("makes channels that are refused: {why}")));
        let missing = self.locate().err().map(|why| ("path", format!("is wrong: {why}")));
        missing.into_iter().chain(refused).collect()
    }

    fn channels(&self) -> Vec<(String, String)> {
        let mut channels = Vec::new();
        for prefix in self.nodes.values() {
            for (sensor, unit) in &self.units {
                let channel = if prefix.is_empty() { sensor.clone() } else { format!("{prefix}/{sensor}") };
                channels.push((channel, unit.clone()));
            }
        }
        channels
    }
}

/// Why a command will probably not do what is meant.
fn command_warnings(command: &[String], folder: &Path) -> Option<String> {
    let (name, rest) = command.split_first()?;
    if program(name).is_none() {
        let words: Vec<&str> = name.split_whitespace().collect();
        return Some(match words.as_slice() {
            [first, _, ..] if program(first).is_some() => {
                format!("names no program {name:?}; write each word as a text of its own: {words:?}")
            }
            _ if Path::new(name).is_file() => {
                format!("names {name:?}, which is not executable; `chmod +x` makes it so")
            }
            _ => format!("names {name:?}, and there is no such program; write its whole path"),
        });
    }

    let is_shell = matches!(name.rsplit('/').next(), Some("sh" | "bash" | "dash" | "zsh" | "ash" | "busybox"));
    if is_shell {
        return None;
    }

    rest.iter().find_map(|word| {
        let needs_shell =
            matches!(word.as_str(), "|" | ">" | "<" | "&&" | ";") || word.starts_with("~/") || word.starts_with("$");
        if needs_shell {
            return Some(format!("has {word:?}, which only a shell knows; write [\"sh\", \"-c\", \"...\"]"));
        }

        let path = Path::new(word);
        let is_beside = !word.starts_with('-') && !path.exists() && folder.join(path).is_file();
        is_beside.then(|| {
            format!("looks for {word:?} where the gateway is started, not beside this file; write its whole path")
        })
    })
}
