//! Structured logs on stderr.
//!
//! Invariant: a failed write loses the log line and has no other effect.

use std::io::{self, Write};

use parking_lot::Mutex;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

use crate::clock::Clock;
use crate::telemetry::repeats::Repeats;

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// Sends logs to stderr. `filter` is a level or a tracing filter such as `info,sensorctl::shell=debug`.
pub fn init(filter: &str, format: LogFormat) -> Result<(), String> {
    let filter =
        EnvFilter::try_new(with_crate_targets(filter)).map_err(|error| format!("log level {filter:?}: {error}"))?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(Log::default());
    // A second node in the same process keeps the first one's subscriber.
    let _ = match format {
        LogFormat::Text => {
            let colours =
                std::io::IsTerminal::is_terminal(&std::io::stderr()) && std::env::var_os("NO_COLOR").is_none();
            builder.with_ansi(colours).with_target(false).try_init()
        }
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    Ok(())
}

/// Modules of this crate, and their names below `sensorctl::shell` in filters.
const MODULES: [(&str, &str); 6] = [
    ("access", "access"),
    ("history", "history"),
    ("runner", "runtime"),
    ("storage", "storage"),
    ("telemetry", "telemetry"),
    ("transport", "transport"),
];

/// Rewrites the paths in a filter to the crates that log under them. `sensorctl::shell` is the gateway and the runtime.
fn with_crate_targets(filter: &str) -> String {
    let directives: Vec<String> = filter.split(',').map(rewrite_directive).collect();
    directives.join(",").replace("sensorctl_shell", "sensorctl_gateway")
}

fn rewrite_directive(directive: &str) -> String {
    let Some(path) = directive.strip_prefix("sensorctl::") else { return directive.to_owned() };
    let in_runtime = path.strip_prefix("shell").and_then(|rest| match rest.strip_prefix("::") {
        Some(rest) => MODULES.iter().find_map(|(own, name)| Some(format!("::{own}{}", rest.strip_prefix(name)?))),
        None => Some(rest.to_owned()),
    });
    match in_runtime {
        Some(rest) => format!("sensorctl_{path},sensorctl_runtime{rest}"),
        None => format!("sensorctl_{path}"),
    }
}

/// Where log lines go.
#[derive(Default)]
struct Log(Mutex<Repeats>);

/// Writer for one log line.
struct Line<'a> {
    log: &'a Log,
    /// Whether the line is exempt from repeat suppression: verbose logging shows every line.
    is_detail: bool,
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line { log: self, is_detail: false }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> Line<'a> {
        Line { log: self, is_detail: *metadata.level() > Level::INFO }
    }
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Ignore write errors: the library would report them on this same stderr, and panic if that failed too.
        let _ = match std::str::from_utf8(line) {
            Ok(text) if !self.is_detail => {
                let mut repeats = self.log.0.lock();
                let text = repeats.take(Clock::default().now().mono, text);
                io::stderr().write_all(text.as_bytes())
            }
            _ => io::stderr().write_all(line),
        };
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn a_filter_names_modules_by_their_library_paths() {
        let crates = ["sensorctl_gateway::outputs", module_path!(), "sensorctl_runtime::runner", "sensorctl_cli::node"];
        for (filter, expected) in [
            ("info,sensorctl::shell=debug", [true, true, true, false]),
            ("info,sensorctl::shell::outputs=debug", [true, false, false, false]),
            ("sensorctl::shell::telemetry=debug", [false, true, false, false]),
            ("sensorctl::shell::runtime=debug,sensorctl::cli", [false, false, true, true]),
            ("sensorctl_gateway=debug", [true, false, false, false]),
            ("sensorctl_shell=debug", [true, false, false, false]),
            ("warn,sensorctl=debug", [true; 4]),
        ] {
            let targets: Targets = with_crate_targets(filter).parse().unwrap();
            assert_eq!(crates.map(|target| targets.would_enable(target, &Level::DEBUG)), expected, "{filter}");
        }
    }
}
