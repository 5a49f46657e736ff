//! The signals that end a command.

use std::io::{self, IsTerminal};

use futures_util::future::LocalBoxFuture;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::{CliError, Kind};

/// Waits for Ctrl-C, SIGTERM or a terminal hangup.
pub async fn terminated() {
    terminated_by(!ignores_hangup()).await;
}

/// The signals of a gateway. SIGHUP ends one that runs in a terminal, and reloads any other.
pub(crate) struct GatewaySignals {
    reload: Option<Signal>,
}

impl GatewaySignals {
    pub(crate) fn listen() -> Self {
        let has_terminal = io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal();
        Self { reload: if has_terminal { None } else { signal(SignalKind::hangup()).ok() } }
    }

    pub(crate) fn terminated(&self) -> impl Future<Output = ()> + use<> {
        terminated_by(self.reload.is_none() && !ignores_hangup())
    }

    pub(crate) async fn reload(&mut self) {
        match &mut self.reload {
            Some(hangup) => hangup.recv().await.unwrap_or_default(),
            None => std::future::pending().await,
        }
    }
}

async fn terminated_by(hangup: bool) {
    let Ok(mut term) = signal(SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    let hung_up = async {
        match hangup.then(|| signal(SignalKind::hangup())) {
            Some(Ok(mut hangup)) => hangup.recv().await,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = term.recv() => {}
        _ = hung_up => {}
        _ = tokio::signal::ctrl_c() => {}
    }
}

/// `nohup` starts programs that go on when the terminal is closed.
fn ignores_hangup() -> bool {
    // SAFETY: all-zero is a valid `sigaction`, which the call fills in; nothing is changed.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Runs an async client command until it ends or Ctrl-C is pressed.
pub(crate) fn wait_for(verb: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    // The runtime is compiled once, and not for each verb.
    block_on(Builder::new_current_thread(), Box::pin(verb))
}

/// Like [`wait_for`], on a runtime of this kind.
pub fn block_on(builder: Builder, verb: LocalBoxFuture<'_, Result<(), CliError>>) -> Result<(), CliError> {
    let interruptible = async {
        tokio::select! {
            done = verb => done,
            _ = tokio::signal::ctrl_c() => Err(CliError::silent(Kind::Interrupted)),
        }
    };
    run(builder, Box::pin(interruptible))
}

/// Runs an async client command that handles Ctrl-C itself.
pub(crate) fn wait_for_end(verb: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    run(Builder::new_current_thread(), Box::pin(verb))
}

fn run(mut builder: Builder, verb: LocalBoxFuture<'_, Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = builder.enable_all().build()?;
    let done = runtime.block_on(verb);
    // A thread may be blocked on standard input forever.
    runtime.shutdown_background();
    done
}
