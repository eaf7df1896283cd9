//! Asks questions on the terminal.

use std::io::{self, IsTerminal as _, Write as _};

/// Asks a question that can be answered with yes. Without a terminal, the answer is no.
pub(crate) fn agrees(question: &str) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    let _ = write!(io::stderr(), "{question} [y/N] ");
    let mut response = String::new();
    // A closed terminal means no.
    let _ = io::stdin().read_line(&mut response);
    matches!(response.trim(), "y" | "Y" | "yes")
}
