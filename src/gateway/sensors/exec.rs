//! A command's output: one number, or JSON.

use std::num::NonZeroUsize;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::{MissedTickBehavior, timeout};

use crate::intake::append_channels_to_devices;
use crate::machine::service;
use crate::sensors::feed::{Feed, InternalError};
use sensorctl_config::sources::ExecSource;
use sensorctl_formats::json::{read_line, split};
use sensorctl_formats::text::{decode, utf8};
use sensorctl_formats::value::{NumberError, ParsedValue};
use sensorctl_formats::{Readings, value};
use sensorctl_fusion::units::{Conversion, UnitError};
use sensorctl_values::id::{Channel, NameError};
use sensorctl_values::reading::{Reading, ReadingError};
use sensorctl_values::time::Wall;

/// Longest output, in bytes.
const OUTPUT_BYTES_MAX: usize = 1024 * 1024;
/// How long output is read after the command has ended. A process that it left behind may hold the pipe for ever.
const REST_TIMEOUT: Duration = Duration::from_millis(200);
/// Characters of output that an error quotes.
const EXCERPT_MAX: usize = 80;

pub(super) async fn run(config: ExecSource, feed: &Feed) {
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let output = match output(&config.command, config.timeout.0).await {
            Ok(output) => output,
            Err(error) => {
                feed.fail(&config.channel, error.to_string()).await;
                continue;
            }
        };
        match feed.decode(|| read(&output, &config, feed.now())).unwrap_or_else(|error| Err(error.into())) {
            Ok((readings, refused)) => feed.send_partial(readings, refused).await,
            Err(error) => feed.fail(&config.channel, error.to_string()).await,
        }
    }
}

/// Why a command yields no output.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("command is empty")]
    Empty,
    #[error("{program} cannot be started: {error}")]
    Spawn { program: String, error: std::io::Error },
    #[error(transparent)]
    Wait(#[from] std::io::Error),
    #[error("{program} took longer than {limit_ms} ms")]
    Timeout { program: String, limit_ms: u128 },
    #[error("{program} ended with {status}{detail}")]
    Failed { program: String, status: ExitStatus, detail: String },
    #[error("{program} printed more than {OUTPUT_BYTES_MAX} bytes")]
    TooMuchOutput { program: String },
}

/// The command's output. Its process group is killed on timeout, and when the node stops.
async fn output(command: &[String], limit: Duration) -> Result<Vec<u8>, CommandError> {
    let program = command.first().ok_or(CommandError::Empty)?;
    let child = Command::new(program)
        .args(&command[1..])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn();
    let mut group = ProcessGroup(child.map_err(|error| CommandError::Spawn { program: program.to_owned(), error })?);

    let mut text = Vec::new();
    let mut stderr_text = Vec::new();
    let child = &mut group.0;
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let run = async {
        let mut reading =
            Box::pin(async { tokio::join!(drain_pipe(stdout, &mut text), drain_pipe(stderr, &mut stderr_text)) });
        tokio::select! {
            _ = &mut reading => child.wait().await,
            status = child.wait() => {
                // All of the command's output is already in the pipes; do not wait for EOF.
                let _ = timeout(REST_TIMEOUT, reading).await;
                status
            }
        }
    };
    let status = timeout(limit, run).await;
    let status =
        status.map_err(|_| CommandError::Timeout { program: program.to_owned(), limit_ms: limit.as_millis() })?;
    let status = status?;

    if !status.success() {
        let stderr_text = decode(&stderr_text);
        let last_line = stderr_text.lines().rfind(|line| !line.trim().is_empty());
        let hint = service::edit_hint("MemoryDenyWriteExecute=no").filter(|_| is_trapped(status));
        let hint = hint.map(|hint| format!("; for Node.js, {hint}"));
        let detail = hint.or(last_line.map(|line| format!(": {}", excerpt(line)))).unwrap_or_default();
        return Err(CommandError::Failed { program: program.to_owned(), status, detail });
    }
    if text.len() > OUTPUT_BYTES_MAX {
        Err(CommandError::TooMuchOutput { program: program.to_owned() })
    } else {
        Ok(text)
    }
}

/// Whether a command has ended as Node.js does if it may not compile code. A shell gives 128 plus the signal.
fn is_trapped(status: ExitStatus) -> bool {
    let signal = status.signal().or(status.code().map(|code| code - 128));
    [Signal::TRAP, Signal::ILL].iter().any(|trap| Some(trap.as_raw()) == signal)
}

/// Reads a pipe to its end, and keeps a little more than the longest output.
async fn drain_pipe(pipe: Option<impl AsyncRead + Unpin>, retained: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    let mut chunk = [0; 4096];
    while let Ok(read @ 1..) = pipe.read(&mut chunk).await {
        if retained.len() <= OUTPUT_BYTES_MAX {
            retained.extend_from_slice(&chunk[..read]);
        }
    }
}

/// A command's process group, killed as a whole unless the command has exited by itself.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The child has no id once it has been reaped.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id as i32)) {
            // The child has not been waited for, so no other group has its id.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Why a command's output yields no reading. `printed` is an excerpt of it.
#[derive(Debug, thiserror::Error)]
enum OutputError {
    #[error(transparent)]
    Internal(#[from] InternalError),
    #[error("it printed something that is not text")]
    NotText,
    /// The first error of the JSON parser.
    #[error("{0}")]
    Json(String),
    #[error("it printed {printed:?}, which has no word {field}")]
    NoField { printed: String, field: NonZeroUsize },
    #[error("it printed {printed:?}: {error}")]
    FieldNotANumber { printed: String, error: NumberError },
    #[error("it printed {printed:?}: {error}; `field` chooses one of several words")]
    NotANumber { printed: String, error: NumberError },
    #[error(
        "it printed {printed:?}, which may be two numbers or one: print decimals with a point, as most programs do \
         with LC_ALL=C in their environment"
    )]
    AmbiguousComma { printed: String },
    #[error("it printed nothing")]
    Empty,
    #[error("it printed {word:?}, which means no number (NaN)")]
    Nan { word: String },
    #[error("it printed {word:?}, and no value")]
    NoValue { word: String },
    #[error("it printed {printed:?}: {error}")]
    Unit { printed: String, error: UnitError },
    #[error(transparent)]
    Reading(#[from] ReadingError),
    #[error(transparent)]
    Channel(#[from] NameError),
}

/// Parses a command's output into readings and errors.
fn read(output: &[u8], config: &ExecSource, now: Wall) -> Result<(Readings, Vec<String>), OutputError> {
    let text = utf8(output).map_err(|_| OutputError::NotText)?;
    if !text.trim_start().starts_with(['{', '[']) {
        return Ok((vec![parse_number(text, config, now)?], Vec::new()));
    }

    let mut readings = Readings::new();
    let mut refused = Vec::new();
    for one in split(text).map_err(OutputError::Json)? {
        match read_line(one.as_bytes(), now) {
            Ok(reading) => readings.push(reading),
            Err(why) => refused.push(why),
        }
    }

    append_channels_to_devices(&mut readings);
    match refused.first() {
        Some(why) if readings.is_empty() => Err(OutputError::Json(why.clone())),
        _ => Ok((readings, refused)),
    }
}

/// Parses non-JSON output as a number.
fn parse_number(text: &str, config: &ExecSource, now: Wall) -> Result<(Channel, Reading), OutputError> {
    let content = match config.field {
        Some(field) => text
            .split_whitespace()
            .nth(field.get() - 1)
            .ok_or_else(|| OutputError::NoField { printed: excerpt(text), field })?,
        None => text,
    };

    if content.contains(',') && value::parse(content).is_ok() {
        return Err(OutputError::AmbiguousComma { printed: excerpt(content) });
    }
    let parsed = value::parse(content).map_err(|error| match config.field {
        Some(_) => OutputError::FieldNotANumber { printed: excerpt(content), error },
        None => OutputError::NotANumber { printed: excerpt(content), error },
    })?;
    let (value, unit) = match parsed {
        ParsedValue::Value(value, unit) => (value, unit),
        ParsedValue::Nothing(word) if word.is_empty() => return Err(OutputError::Empty),
        ParsedValue::Nothing(word) if word.trim_start_matches('-').eq_ignore_ascii_case("nan") => {
            return Err(OutputError::Nan { word });
        }
        ParsedValue::Nothing(word) => return Err(OutputError::NoValue { word }),
    };

    let reading = match (unit, &config.unit) {
        (Some(printed), Some(wanted)) => {
            let conversion = Conversion::between(Some(&printed), wanted)
                .map_err(|error| OutputError::Unit { printed: excerpt(content), error })?;
            Reading { unit: Some(wanted.clone()), ..Reading::new(conversion.value(value), now) }
        }
        (printed, wanted) => Reading { unit: printed.or_else(|| wanted.clone()), ..Reading::new(value, now) },
    };
    reading.check()?;

    let channel = Channel::new(&config.channel)?;
    Ok((channel, reading))
}

fn excerpt(text: &str) -> String {
    text.trim().chars().take(EXCERPT_MAX).collect()
}
