//! How many files and connections this process may have open at once.

use crate::error::CliError;

/// The limit that holds now and the highest one that this process may set; `None` if the system does not tell.
pub fn limits() -> Option<(u64, u64)> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live `rlimit` that the call fills in.
    let known = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } == 0;
    known.then_some((limit.rlim_cur, limit.rlim_max))
}

/// Raises the limit as far as this process may, if it is lower than `wanted`.
///
/// # Errors
/// If even the highest limit that may be set is lower than `wanted`.
pub fn allow(wanted: u64) -> Result<(), CliError> {
    let Some((now, highest)) = limits() else { return Ok(()) };
    if now >= wanted {
        return Ok(());
    }
    if highest < wanted {
        let why = format!("so many connections need {wanted} open files, and this process may have {highest}");
        return Err(CliError::failed(why).hint("raise the limit with `ulimit -Hn` as an administrator"));
    }
    let limit = libc::rlimit { rlim_cur: highest, rlim_max: highest };
    // SAFETY: the pointer is to a limit of our own.
    unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
    Ok(())
}
