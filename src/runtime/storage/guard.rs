//! Catches redb's panics on a damaged file while a store is opened.
//!
//! redb reports most damage through its checksums, but panics on some. That would crash every start, so a panic while
//! opening counts as corruption and the store is set aside (C11). Any other panic is a broken invariant and aborts the
//! process: see [`abort_on_panic`].

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};

thread_local! {
    /// Whether this thread is opening a store.
    static TAKING_UP: Cell<bool> = const { Cell::new(false) };
}

/// Ends the process at every panic but those that [`guarded`] catches. Called once, by the program.
pub fn abort_on_panic() {
    let report = take_hook();
    set_hook(Box::new(move |panic| {
        if TAKING_UP.get() {
            return;
        }
        report(panic);
        std::process::abort();
    }));
}

/// Runs the first read of a store, catching panics.
///
/// # Errors
/// The panic message. Everything that `read` created has been dropped.
pub(super) fn guarded<T>(read: impl FnOnce() -> T) -> Result<T, String> {
    let before = TAKING_UP.replace(true);
    // Nothing outlives a panic: the database and all that was read of it are dropped on the way out.
    let done = catch_unwind(AssertUnwindSafe(read));
    TAKING_UP.set(before);
    done.map_err(|panic| panic_message(&*panic))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no words".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error_with_its_message() {
        assert_eq!(guarded(|| 7), Ok(7));
        assert_eq!(guarded(|| panic!("page {}", 3)), Err::<(), _>("page 3".to_owned()));
        assert!(!TAKING_UP.get());
    }
}
