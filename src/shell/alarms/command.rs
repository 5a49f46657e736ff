//! Gives a message to a program.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::time::timeout;

use crate::alarms::message::one_line;

/// Trailing bytes of a program's standard error that are quoted in an error.
const EXCERPT_MAX: usize = 200;
/// How long to wait for standard error after the program has exited.
const STDERR_WAIT: Duration = Duration::from_secs(3);

/// Writes the message to a program's standard input, and waits for it to exit successfully.
pub(super) async fn run(program: &str, args: &[String], body: &str, limit: Duration) -> Result<(), String> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| format!("{program} cannot be started: {error}"))?;
    let stdin = child.stdin.take();
    let stderr = child.stderr.take();
    let ended = async {
        if let Some(mut stdin) = stdin {
            // The program need not read all of its input.
            let _ = stdin.write_all(format!("{body}\n").as_bytes()).await;
        }
        child.wait().await
    };
    // The program may leave a child behind that keeps writing, so its standard error is read for as long as it is open.
    let (tail, mut said) = tokio::sync::watch::channel(Vec::new());
    sensorctl_runtime::task::spawn(async move {
        let (Some(mut stderr), mut part) = (stderr, [0; 1024]) else { return };
        while let Ok(read @ 1..) = stderr.read(&mut part).await {
            tail.send_modify(|tail| {
                tail.extend(&part[..read]);
                tail.drain(..tail.len().saturating_sub(EXCERPT_MAX));
            });
        }
    });
    match timeout(limit, ended).await {
        Err(_) => Err(format!(
            "{program} took longer than {} s; raise `timeout` of the [[send]] if it needs more",
            limit.as_secs()
        )),
        Ok(Err(error)) => Err(error.to_string()),
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => {
            let _ = timeout(STDERR_WAIT, async { while said.changed().await.is_ok() {} }).await;
            let said = one_line(String::from_utf8_lossy(&said.borrow()).trim());
            Err(format!("{program} ended with {status}{}{said}", if said.is_empty() { "" } else { ": " }))
        }
    }
}
