//! The sources that a gateway has had before its new disk, and that its settings lack.
//!
//! Invariant: a name is published, and is a problem, until its source is added or given up.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;
use tracing::warn;

use crate::status::problems::Problems;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_config::SourceConfig;
use sensorctl_runtime::source_names;
use sensorctl_values::time::Mono;

pub(crate) struct LackingSources {
    dir: Option<PathBuf>,
    problems: Problems,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    configured: BTreeSet<String>,
    lacking: BTreeSet<String>,
    /// Those that were lacking, and were added since the start.
    added: BTreeSet<String>,
}

impl LackingSources {
    pub(super) fn open(dir: Option<PathBuf>, problems: Problems, sources: &[SourceConfig]) -> Self {
        let stored = dir.as_deref().map(source_names::lacking).transpose();
        let lacking = stored.inspect_err(|error| warn!(err = %error, "cannot read which sources it lacks"));
        let state = State { lacking: lacking.ok().flatten().unwrap_or_default(), ..State::default() };

        let opened = Self { dir, problems, state: Mutex::new(state) };
        opened.on_settings(sources);
        for name in &opened.state.lock().lacking {
            opened.report(name);
        }
        opened
    }

    /// Takes the sources that are in effect now.
    pub(super) fn on_settings(&self, sources: &[SourceConfig]) {
        let State { configured, lacking, added } = &mut *self.state.lock();
        *configured = sources.iter().map(|source| source.name().to_owned()).collect();

        let found = Vec::from_iter(lacking.extract_if(.., |name| configured.contains(name)));
        if !found.is_empty()
            && let Err(error) = self.store(lacking)
        {
            // The next start finds them in the settings again.
            warn!(err = %error, "cannot record that a lacking source was added");
        }
        for name in found {
            self.problems.end(&problem_name(&name));
            added.insert(name);
        }
    }

    /// Lets a source be lacking again that was only added for a trial.
    pub(crate) fn on_reverted(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.configured.contains(name) || !state.added.remove(name) {
            return Ok(());
        }
        state.lacking.insert(name.to_owned());
        self.report(name);
        self.store(&state.lacking)
    }

    /// Returns false if no source of this name is lacking.
    pub(crate) fn give_up(&self, name: &str) -> io::Result<bool> {
        let mut state = self.state.lock();
        let mut rest = state.lacking.clone();
        if !rest.remove(name) {
            return Ok(false);
        }
        self.store(&rest)?;
        state.lacking = rest;
        self.problems.end(&problem_name(name));
        Ok(true)
    }

    /// The names that a further new disk must learn.
    pub(crate) fn with_configured(&self) -> Vec<String> {
        let state = self.state.lock();
        state.lacking.iter().chain(&state.configured).cloned().collect()
    }

    fn store(&self, lacking: &BTreeSet<String>) -> io::Result<()> {
        self.dir.as_deref().map_or(Ok(()), |dir| source_names::set_lacking(dir, lacking))
    }

    fn report(&self, name: &str) {
        let text = format!(
            "lacks the source {name}, which it had before its new disk: add it under that name, or give it up there \
             with `sensorctl source rm {name}`"
        );
        self.problems.show_until(&problem_name(name), Problem::new(Code::SourceLacking, name, text), Mono::NEVER);
    }
}

fn problem_name(source: &str) -> String {
    format!("lacking source {source}")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use sensorctl_config::RawNode;

    fn sources(names: &[&str]) -> Vec<SourceConfig> {
        let text: String =
            names.iter().map(|name| format!("[[sources]]\nkind = 'system'\nname = '{name}'\n")).collect();
        RawNode::parse(&text).unwrap().sources
    }

    fn start(dir: &Path, names: &[&str]) -> LackingSources {
        LackingSources::open(Some(dir.to_owned()), Problems::default(), &sources(names))
    }

    fn reported(lacking: &LackingSources) -> Vec<String> {
        lacking.problems.reported(Mono::ZERO).into_iter().map(|(_, problem)| problem.subject).collect()
    }

    fn new_disk(names: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        source_names::set_lacking(dir.path(), &names.iter().map(|name| (*name).to_owned()).collect()).unwrap();
        dir
    }

    #[test]
    fn a_source_is_lacking_across_restarts_until_it_is_added_or_given_up() {
        let dir = new_disk(&["kühlraum", "lobby", "system"]);
        assert_eq!(reported(&start(dir.path(), &["system"])), ["kühlraum", "lobby"]);

        let lacking = start(dir.path(), &[]);
        assert_eq!(reported(&lacking), ["kühlraum", "lobby"]);
        lacking.on_settings(&sources(&["door", "lobby"]));
        assert_eq!(lacking.with_configured(), ["kühlraum", "door", "lobby"]);
        assert_eq!(["kühlraum", "kühlraum", "door"].map(|name| lacking.give_up(name).unwrap()), [true, false, false]);

        // Removing a source from a running gateway is no problem, whether or not it was lacking once.
        lacking.on_settings(&[]);
        assert!(reported(&lacking).is_empty() && lacking.with_configured().is_empty());
        assert!(reported(&start(dir.path(), &[])).is_empty());
    }

    #[test]
    fn a_trial_that_is_taken_back_ends_no_lack_and_begins_none() {
        let dir = new_disk(&["lobby"]);
        let lacking = start(dir.path(), &[]);
        for name in ["lobby", "door"] {
            lacking.on_settings(&sources(&[name]));
            lacking.on_settings(&[]);
            lacking.on_reverted(name).unwrap();
        }
        assert_eq!([reported(&lacking), reported(&start(dir.path(), &[]))], [["lobby"]; 2]);
    }
}
