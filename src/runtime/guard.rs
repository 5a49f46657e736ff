//! Decides what a panic ends.
//!
//! A panic is a broken invariant and aborts the process, with two exceptions. Under a [`Guard`] it fails only the request
//! or message that is being handled. While a store is opened, it counts as damage to that store (C11): redb reports most
//! damage through its checksums, but panics on some.
//!
//! Invariant: the guard is off while the node is locked, and the tasks that write the store and the history have none.

use std::any::Any;
use std::cell::Cell;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use tracing::error;

use crate::clock::Clock;
use sensorctl_values::time::Mono;

/// A panic's message may quote a whole input.
const MESSAGE_CHARS_MAX: usize = 200;

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Abort) };
    /// The place in the source of this thread's last panic that has not aborted.
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// What a panic on this thread does.
#[derive(Clone)]
enum Mode {
    Abort,
    OpeningStore,
    Guarded(Guard),
}

/// Contains the panics of one gateway's requests and messages, and counts them. Cheap to clone.
#[derive(Clone, Default)]
pub struct Guard(Arc<Mutex<Option<Contained>>>);

/// The panics that a guard has contained.
#[derive(Clone, Debug)]
pub struct Contained {
    pub count: u64,
    pub last: Panic,
    pub last_at: Mono,
}

/// A contained panic, which is logged and counted already.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Panic(String);

/// Ends the process at every panic but those that this module catches. Called once, by the program.
pub fn abort_on_panic() {
    let report = take_hook();
    set_hook(Box::new(move |panic| {
        if matches!(mode(), Mode::Abort) {
            report(panic);
            std::process::abort();
        }
        LOCATION.set(panic.location().map(ToString::to_string));
    }));
}

impl Guard {
    /// Does work under this guard, which also covers what it hands to [`crate::task::spawn_blocking`].
    ///
    /// # Errors
    /// If the work panics.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> Result<T, Panic> {
        catch(Mode::Guarded(self.clone()), work).map_err(|payload| self.record(payload))
    }

    /// Like [`Guard::run`], for each poll of a future.
    pub fn run_async<F: Future + ?Sized>(
        &self,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = Result<F::Output, Panic>> {
        poll_fn(move |cx| match self.run(|| work.as_mut().poll(cx)) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        })
    }

    /// `None` if there was no panic.
    pub fn contained(&self) -> Option<Contained> {
        self.0.lock().clone()
    }

    #[cold]
    fn record(&self, payload: Box<dyn Any + Send>) -> Panic {
        let payload = match payload.downcast::<Panic>() {
            Ok(of_other_thread) => return *of_other_thread,
            Err(payload) => payload,
        };

        let message: String = message_of(&*payload).chars().take(MESSAGE_CHARS_MAX).collect();
        let panic = Panic(LOCATION.take().iter().fold(message, |message, location| format!("{message} ({location})")));
        error!(err = %panic, "an internal error has failed a request or a message");

        let mut contained = self.0.lock();
        let count = contained.as_ref().map_or(0, |contained| contained.count) + 1;
        *contained = Some(Contained { count, last: panic.clone(), last_at: Clock::default().now().mono });
        panic
    }
}

/// Does work in which a panic aborts, whatever guard the caller has.
pub(crate) fn off<T>(work: impl FnOnce() -> T) -> T {
    let _restore = Restore(MODE.replace(Mode::Abort));
    work()
}

/// Makes work for another thread run under this thread's guard, if it has one. The work still ends with a panic then.
pub(crate) fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let mode = mode();
    move || match mode {
        Mode::Guarded(guard) => guard.run(work).unwrap_or_else(|panic| resume_unwind(Box::new(panic))),
        Mode::Abort | Mode::OpeningStore => work(),
    }
}

/// Runs the first read of a store.
///
/// # Errors
/// The message of its panic. Everything that `read` created has been dropped.
pub(crate) fn opening_store<T>(read: impl FnOnce() -> T) -> Result<T, String> {
    catch(Mode::OpeningStore, read).map_err(|payload| message_of(&*payload).to_owned())
}

/// A locked cache that is emptied if a panic interrupts its user, since it may be half updated then.
pub struct ResetOnPanic<G: DerefMut<Target: Default + Sized>>(pub G);

impl<G: DerefMut<Target: Default + Sized>> Deref for ResetOnPanic<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.0
    }
}

impl<G: DerefMut<Target: Default + Sized>> DerefMut for ResetOnPanic<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.0
    }
}

impl<G: DerefMut<Target: Default + Sized>> Drop for ResetOnPanic<G> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            *self.0 = Default::default();
        }
    }
}

fn mode() -> Mode {
    let current = MODE.try_with(|mode| {
        let current = mode.replace(Mode::Abort);
        mode.set(current.clone());
        current
    });
    current.unwrap_or(Mode::Abort)
}

fn catch<T>(mode: Mode, work: impl FnOnce() -> T) -> Result<T, Box<dyn Any + Send>> {
    let _restore = Restore(MODE.replace(mode));
    catch_unwind(AssertUnwindSafe(work))
}

/// Sets a mode when it is dropped.
struct Restore(Mode);

impl Drop for Restore {
    fn drop(&mut self) {
        MODE.set(std::mem::replace(&mut self.0, Mode::Abort));
    }
}

fn message_of(payload: &(dyn Any + Send)) -> &str {
    let formatted = || payload.downcast_ref::<String>().map(String::as_str);
    payload.downcast_ref::<&str>().copied().or_else(formatted).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::pin::pin;
    use std::process::Command;

    use super::*;
    use crate::task;

    #[test]
    fn a_panic_while_a_store_is_opened_becomes_an_error_with_its_message() {
        assert_eq!(opening_store(|| 7), Ok(7));
        assert_eq!(opening_store(|| panic!("page {}", 3)), Err::<(), _>("page 3".to_owned()));
        assert!(matches!(mode(), Mode::Abort));
    }

    #[tokio::test]
    async fn a_panic_on_another_thread_fails_the_work_and_is_counted_once() {
        let guard = Guard::default();
        assert_eq!(guard.run_async(pin!(task::spawn_blocking(|| 7))).await.unwrap().unwrap(), 7);
        assert!(guard.contained().is_none());

        let work = async { resume_unwind(task::spawn_blocking(|| panic!("Ölstand")).await.unwrap_err().into_panic()) };
        let outcome: Result<(), _> = guard.run_async(pin!(work)).await;

        assert_eq!(outcome.unwrap_err().to_string(), "Ölstand");
        assert_eq!(guard.contained().unwrap().count, 1);
    }

    #[test]
    fn a_cache_is_emptied_only_by_a_panic_while_it_is_locked() {
        let cache = Mutex::new(vec![1]);
        let guard = Guard::default();

        let after_unlocking = || {
            ResetOnPanic(cache.lock()).push(2);
            panic!("later")
        };
        assert!(guard.run::<()>(after_unlocking).is_err());
        assert_eq!(*cache.lock(), [1, 2]);

        assert!(guard.run(|| ResetOnPanic(cache.lock()).remove(7)).is_err());
        assert!(cache.lock().is_empty());
    }

    /// The hook is global, so the test runs itself in another process.
    #[test]
    fn a_panic_aborts_the_process_unless_the_guard_is_on() {
        const CASE: &str = "SENSORCTL_TEST_PANIC";
        if let Ok(case) = std::env::var(CASE) {
            abort_on_panic();
            let panic =
                Guard::default().run::<()>(|| if case == "off" { off(|| panic!("node")) } else { panic!("request") });
            assert!(panic.unwrap_err().to_string().contains("guard.rs:"));
            assert_ne!(case, "after");
            return;
        }

        // tools/package/cross-cargo names the emulator, without which a program for ARM cannot be started.
        let mut command = Vec::from_iter(std::env::var_os("SENSORCTL_TEST_RUNNER"));
        command.push(std::env::current_exe().unwrap().into());
        let end_of = |case| {
            let output = Command::new(&command[0])
                .args(&command[1..])
                .arg("a_panic_aborts_the_process_unless")
                .env(CASE, case)
                .current_dir(std::env::temp_dir())
                .output();
            let status = output.unwrap().status;
            (status.code(), status.signal())
        };
        let abort = (None, Some(rustix::process::Signal::ABORT.as_raw()));
        assert_eq!(["on", "off", "after"].map(end_of), [(Some(0), None), abort, abort]);
    }
}
