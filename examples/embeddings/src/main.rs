//! Entry point of the embeddings example.

use std::process::ExitCode;

fn main() -> ExitCode {
    embeddings::app().main()
}
