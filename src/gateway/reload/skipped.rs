//! The problems of drop-in files that a start has skipped.

use std::path::Path;

use tracing::warn;

use crate::status::problems::Problems;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_config::NodeConfig;
use sensorctl_values::time::Mono;

/// The mistakes themselves are only logged: they may quote a secret, and every reader sees problems.
pub(super) fn report(config: &NodeConfig, problems: &Problems) {
    for (path, error) in &config.skipped {
        warn!(path = %path.display(), err = %error, "the file has a mistake, and is skipped");

        let file = path.file_name().unwrap_or_default().display();
        let text = format!(
            "has started without {}, which has a mistake: `sensorctl reload --node {}` names it",
            path.display(),
            config.params.node
        );
        problems.show_until(&problem_name(path), Problem::new(Code::ConfigSkipped, file, text), Mono::NEVER);
    }
}

/// Ends those problems, once all files are in effect.
pub(super) fn end(config: &mut NodeConfig, problems: &Problems) {
    for (path, _) in config.skipped.drain(..) {
        problems.end(&problem_name(&path));
    }
}

fn problem_name(path: &Path) -> String {
    format!("drop-in file {}", path.display())
}
