//! Entry point of the shop example.

use std::process::ExitCode;

fn main() -> ExitCode {
    shop::app().main()
}
