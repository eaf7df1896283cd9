//! Entry point of the auctions example.

use std::process::ExitCode;

fn main() -> ExitCode {
    auctions::app().main()
}
