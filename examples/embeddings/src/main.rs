//! Runs the shop with a search by meaning.

use std::process::ExitCode;

fn main() -> ExitCode {
    embeddings::app().main()
}
