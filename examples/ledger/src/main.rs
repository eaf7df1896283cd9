//! Entry point of the ledger example.

use std::process::ExitCode;

fn main() -> ExitCode {
    ledger::app().main()
}
