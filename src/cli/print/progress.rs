//! A progress line that is redrawn in place.

use std::io::{IsTerminal, Write as _};

/// A progress line. It is cleared on drop; without a terminal nothing is written.
pub(crate) struct Progress {
    on_terminal: bool,
}

impl Progress {
    /// Creates a progress line without drawing it.
    pub(crate) fn new() -> Self {
        let plain = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        Self { on_terminal: std::io::stderr().is_terminal() && !plain }
    }

    pub(crate) fn is_visible(&self) -> bool {
        self.on_terminal
    }

    /// Replaces the line. What does not fit the terminal is cut off there.
    pub(crate) fn show(&self, text: &str) {
        // Wrapping is off while the line is written: a second row would not be cleared.
        self.write(&format!("\r\x1b[2K\x1b[?7l{text}\x1b[?7h"));
    }

    /// Removes the line, so that something else can be printed.
    pub(crate) fn clear(&self) {
        self.write("\r\x1b[2K");
    }

    fn write(&self, text: &str) {
        if self.on_terminal {
            let mut out = std::io::stderr().lock();
            let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// `done` of `all` as a bar of thirty characters.
pub(crate) fn bar(done: u64, all: u64) -> String {
    const WIDTH: u64 = 30;
    let filled = (done.min(all) * WIDTH).checked_div(all).unwrap_or(WIDTH) as usize;
    format!("\x1b[32m{}\x1b[0m{}", "█".repeat(filled), "░".repeat(WIDTH as usize - filled))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_as_full_as_the_work_is_done() {
        let filled = |done, all| bar(done, all).matches('█').count();
        assert_eq!((filled(0, 4), filled(2, 4), filled(4, 4), filled(9, 4), filled(0, 0)), (0, 15, 30, 30, 30));
    }
}
