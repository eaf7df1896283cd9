//! Progress reporting for commands that wait. Progress goes to stderr so that stdout contains only the result.

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

use crate::text::elapsed;

/// A progress display.
///
/// On a terminal, the status line is updated in place. Otherwise, each change is printed on a new line.
#[derive(Debug)]
pub(crate) struct ProgressDisplay {
    terminal: bool,
    last: String,
    last_after: Duration,
}

/// Minimum interval between progress lines within a phase when stderr is not a terminal.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_secs(1);

impl ProgressDisplay {
    pub(crate) fn stderr() -> Self {
        Self { terminal: io::stderr().is_terminal(), last: String::new(), last_after: Duration::ZERO }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Prints a permanent line to mark the start of a new phase.
    pub(crate) fn step(&mut self, after: Duration, text: &str) {
        if self.last != text {
            let _ = writeln!(io::stderr(), "{}{:>9}  {text}", self.clear(), elapsed(after));
            text.clone_into(&mut self.last);
            self.last_after = after;
        }
    }

    /// Reports progress within the current phase. Updates are rate limited if stderr is not a terminal.
    pub(crate) fn more(&mut self, after: Duration, text: &str) {
        if self.terminal || after.saturating_sub(self.last_after) >= MIN_UPDATE_INTERVAL {
            self.now(after, text);
        }
    }

    /// Updates the status line.
    pub(crate) fn now(&mut self, after: Duration, text: &str) {
        let shown = format!("{:>9}  {text}", elapsed(after));
        if self.terminal {
            // Truncate to the terminal width, because clearing only erases the last row of a wrapped line.
            let shown: String = shown.chars().take(usize::from(width())).collect();
            let _ = write!(io::stderr(), "{}{shown}", self.clear());
        } else if self.last != text {
            let _ = writeln!(io::stderr(), "{shown}");
        }
        text.clone_into(&mut self.last);
        self.last_after = after;
    }

    fn clear(&self) -> &'static str {
        if self.terminal { "\r\u{1b}[2K" } else { "" }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        let _ = write!(io::stderr(), "{}", self.clear());
    }
}

fn width() -> u16 {
    // Some terminals report a width of 0.
    let columns = rustix::termios::tcgetwinsize(io::stderr()).map_or(0, |size| size.ws_col);
    if columns == 0 { 79 } else { columns.saturating_sub(1) }
}
