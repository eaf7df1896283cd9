//! Interactive confirmation prompts.

use std::io::{self, IsTerminal as _, Write as _};

/// Prompts for confirmation and returns `true` if the user enters yes.
///
/// Returns `false` without prompting if stdin or stderr is not a terminal.
pub(crate) fn confirm(question: &str) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    let _ = write!(io::stderr(), "{question} [y/N] ");
    let mut response = String::new();
    // A read error leaves the response empty, which is treated as "no".
    let _ = io::stdin().read_line(&mut response);
    matches!(response.trim(), "y" | "Y" | "yes")
}
