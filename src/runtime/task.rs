//! Spawning of tokio tasks, compiled once.
//!
//! `tokio::spawn` compiles about a hundred functions for each type of future. Behind a box, tasks with the same output share
//! them.

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;

use crate::guard;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(future) as BoxFuture<'static, T>)
}

/// Like [`tokio::task::spawn_blocking`]. The work runs under the caller's [`guard::Guard`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(guard::inherit(work)) as Box<dyn FnOnce() -> T + Send>)
}
