//! Delivers an alarm message by running a program.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{ChildStderr, Command};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::alarms::message::one_line;

/// Trailing bytes of a program's standard error that are quoted in an error.
const EXCERPT_MAX: usize = 200;
/// How long to wait for standard error after the program has exited.
const STDERR_WAIT: Duration = Duration::from_secs(3);

/// Why a receiver's command failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("{program} cannot be started: {error}")]
    Spawn { program: String, error: std::io::Error },
    #[error(transparent)]
    Wait(#[from] std::io::Error),
    #[error("{program} took longer than {limit_s} s; raise `timeout` of the [[send]] if it needs more")]
    Timeout { program: String, limit_s: u64 },
    #[error("{program} ended with {status}{}{stderr}", if .stderr.is_empty() { "" } else { ": " })]
    Failed { program: String, status: std::process::ExitStatus, stderr: String },
}

/// Writes the message to a program's standard input, and waits for it to exit successfully.
pub(super) async fn run(program: &str, args: &[String], body: &str, limit: Duration) -> Result<(), CommandError> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| CommandError::Spawn { program: program.to_owned(), error })?;

    let stdin = child.stdin.take();
    let stderr = child.stderr.take();
    let ended = async {
        if let Some(mut stdin) = stdin {
            // The program need not read all of its input.
            let _ = stdin.write_all(format!("{body}\n").as_bytes()).await;
        }
        child.wait().await
    };
    let mut excerpt = follow_stderr(stderr);

    match timeout(limit, ended).await {
        Err(_) => Err(CommandError::Timeout { program: program.to_owned(), limit_s: limit.as_secs() }),
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => {
            let _ = timeout(STDERR_WAIT, async { while excerpt.changed().await.is_ok() {} }).await;
            let excerpt = one_line(String::from_utf8_lossy(&excerpt.borrow()).trim());
            Err(CommandError::Failed { program: program.to_owned(), status, stderr: excerpt })
        }
    }
}

/// Keeps the last bytes of standard error. The program may leave a child behind that keeps writing, so it is read for
/// as long as it is open.
fn follow_stderr(stderr: Option<ChildStderr>) -> watch::Receiver<Vec<u8>> {
    let (tail, excerpt) = watch::channel(Vec::new());
    sensorctl_runtime::task::spawn(async move {
        let Some(mut stderr) = stderr else { return };
        let mut part = [0; 1024];
        while let Ok(read @ 1..) = stderr.read(&mut part).await {
            tail.send_modify(|tail| {
                tail.extend(&part[..read]);
                tail.drain(..tail.len().saturating_sub(EXCERPT_MAX));
            });
        }
    });
    excerpt
}
