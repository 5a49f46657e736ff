//! Shuts down the API, and lets clients request a restart of the gateway's process.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::machine::process::Program;

/// Ends the API before the gateway ends. Later connections wait in the port's queue for the next process.
#[derive(Clone, Default)]
pub struct Shutdown {
    closed: CancellationToken,
    restart: CancellationToken,
    /// The program of this gateway's process; `None` if the process is shared.
    pub(crate) program: Option<Arc<Program>>,
}

impl Shutdown {
    /// For a gateway with a process of its own.
    pub(crate) fn of(program: Program) -> Self {
        Self { program: Some(Arc::new(program)), ..Self::default() }
    }

    /// Takes no more connections, and no more requests on those that are open.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Waits until the API is closed.
    pub(super) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Closes the API and requests a restart.
    pub(super) fn request_restart(&self) {
        self.close();
        self.restart.cancel();
    }

    /// Waits until a client asks for a restart.
    pub async fn restart_asked(&self) {
        self.restart.cancelled().await;
    }
}
