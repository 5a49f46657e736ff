//! Makes the commands that messages suggest act on the same cluster as the command that prints them.

use std::sync::OnceLock;

const COMMAND_START: &str = "`sensorctl ";
static CONTEXT: OnceLock<String> = OnceLock::new();

/// Records that this command acts on a cluster which is not the current one.
pub(crate) fn set_context(name: &str) {
    CONTEXT.get_or_init(|| name.to_owned());
}

/// The text with `--context` in each quoted command that needs it.
pub(crate) fn in_context(text: &str) -> String {
    let Some(context) = CONTEXT.get() else { return text.to_owned() };
    let mut parts: Vec<String> = text.split(COMMAND_START).map(str::to_owned).collect();
    for part in &mut parts[1..] {
        let command = part.split('`').next().unwrap_or_default();
        let names_cluster =
            command.contains("context") || (command.starts_with("cluster") && command.contains("--name"));
        if !names_cluster {
            part.insert_str(0, &format!("--context {context} "));
        }
    }
    parts.join(COMMAND_START)
}
