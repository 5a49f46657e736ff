//! Collects the errors and warnings of a file, each with its line and the name of its setting.

use std::fmt::Display;

use crate::error::{ConfigError, FINDINGS_MAX};
use crate::locator::Locator;

/// What the checks of a file have found. A path has table names, keys and list indexes: `["send", "0", "webhook"]`.
pub(crate) struct Findings<'a> {
    at: Locator<'a>,
    /// The files that count as appended to it.
    appended: Vec<(Locator<'a>, ListStarts)>,
    errors: Vec<String>,
    /// Settings that are valid but probably unintended.
    warnings: Vec<String>,
    /// The names of the sources, in the order of the file.
    pub source_names: Vec<String>,
    pub missing_secret: MissingSecret,
}

/// The lists of an appended file, each with the index that its first element gets.
type ListStarts = [(&'static str, usize); 3];

/// What it means if a source or an output lacks the file with its secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingSecret {
    Error,
    /// For a start: the gateway's other work, alarms included, must not depend on that file.
    Warning,
}

impl<'a> Findings<'a> {
    pub(crate) fn new(at: Locator<'a>) -> Self {
        Self {
            appended: Vec::new(),
            errors: Vec::new(),
            warnings: at.hidden(),
            source_names: Vec::new(),
            missing_secret: MissingSecret::Error,
            at,
        }
    }

    pub(crate) fn with(self, missing_secret: MissingSecret) -> Self {
        Self { missing_secret, ..self }
    }

    /// Adds a file whose lists follow those of the earlier files.
    pub(crate) fn append(&mut self, at: Locator<'a>, starts: ListStarts) {
        self.warnings.extend(at.hidden());
        self.appended.push((at, starts));
    }

    /// `file:line` of a setting, in the file that has it.
    fn place(&self, path: &[&str]) -> String {
        let in_appended = self.appended.iter().rev().find_map(|(at, starts)| {
            let [list, index, keys @ ..] = path else { return None };
            let (_, start) = starts.iter().find(|(name, _)| name == list)?;
            let index = index.parse::<usize>().ok()?.checked_sub(*start)?.to_string();
            Some(at.place(&[&[*list, index.as_str()][..], keys].concat()))
        });
        in_appended.unwrap_or_else(|| self.at.place(path))
    }

    /// Adds an error. `why` follows the name of the setting.
    pub(crate) fn add(&mut self, path: &[&str], why: impl Display) {
        if self.errors.len() <= FINDINGS_MAX {
            self.errors.push(format!("{}: {} {why}", self.place(path), self.name(path)));
        }
    }

    /// Adds a warning. `why` follows the name of the setting.
    pub(crate) fn warn(&mut self, path: &[&str], why: impl Display) {
        self.warn_at(path, format!("{} {why}", self.name(path)));
    }

    /// Adds a warning that names its setting itself.
    pub(crate) fn warn_at(&mut self, path: &[&str], text: impl Display) {
        self.warnings.push(format!("{}: {text}", self.place(path)));
    }

    /// Takes the warnings found so far.
    ///
    /// # Errors
    /// If there are errors. The warnings follow them, since they may explain them.
    pub(crate) fn finish(&mut self) -> Result<Vec<String>, ConfigError> {
        let warnings = std::mem::take(&mut self.warnings);
        if self.errors.is_empty() { Ok(warnings) } else { Err(ConfigError::of(self.errors.drain(..).chain(warnings))) }
    }

    /// A setting's name without list indexes: `alarm.above`, or `sources.path of cellar`.
    fn name(&self, path: &[&str]) -> String {
        match path {
            ["sources", index, key, ..] => {
                let source = index.parse().ok().and_then(|index: usize| self.source_names.get(index));
                format!("sources.{key} of {}", source.map_or(*index, String::as_str))
            }
            // The name of a region may be a number.
            ["cluster", ..] => path.join("."),
            _ => path.iter().copied().filter(|step| step.parse::<usize>().is_err()).collect::<Vec<_>>().join("."),
        }
    }
}

#[cfg(test)]
impl Findings<'_> {
    /// The names of the settings for which `check` reports errors, and then warnings.
    pub(crate) fn settings_of(check: impl FnOnce(&mut Findings<'_>)) -> Vec<String> {
        let mut f = Findings::new(Locator::new("", ""));
        check(&mut f);
        f.errors.iter().chain(&f.warnings).map(|text| text.split(' ').nth(1).unwrap().to_owned()).collect()
    }
}
