//! Runs the auctions.

use std::process::ExitCode;

fn main() -> ExitCode {
    auctions::app().main()
}
