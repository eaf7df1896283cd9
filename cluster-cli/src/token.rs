//! The `token` command, which generates bearer tokens for operators who don't have a certificate.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

use outpost_credentials::token::Token;
use serde_json::json;

use crate::{
    args::{
        common::DataOutput,
        token::{TokenCommand, TokenGenerateArgs},
    },
    error::CliError,
    files,
    output::Output,
};

/// Upper bound on a token's expiry time, since RFC 3339 timestamps have a four-digit year.
const YEAR_9999: Duration = Duration::from_secs(253_370_764_800);

/// Reads a token from a file, ignoring a byte order mark and surrounding whitespace.
pub(crate) fn read(path: &Path) -> Result<Token, CliError> {
    let text = fs::read_to_string(path).map_err(|error| CliError::File { path: path.to_owned(), error })?;
    text.trim_start_matches('\u{feff}')
        .trim()
        .parse()
        .map_err(|error| CliError::InvalidInput(format!("{}: {error}", path.display())))
}

pub(crate) async fn run(command: &TokenCommand, out: &mut Output) -> Result<(), CliError> {
    let TokenCommand::Generate(TokenGenerateArgs { out: file, good_for, output }) = command;
    let until = good_for.map(until).transpose()?;
    let token = Token::new(rand::random());
    // Nodes are only ever given the token's hash.
    let hash_entry = until.map_or(token.hash().to_string(), |until| format!("{} until {until}", token.hash()));
    let secret = token.secret();
    if let Some(path) = file {
        files::create_credential(path, &secret)?;
    }
    match (output, file) {
        (DataOutput::Table, None) => out.print(&format!("{secret}\n{}", setting(&hash_entry))).await,
        (DataOutput::Table, Some(_)) => out.print(&setting(&hash_entry)).await,
        (DataOutput::Json, None) => out.print_json(&json!({ "token": secret, "token_sha256": hash_entry })).await,
        (DataOutput::Json, Some(path)) => out.print_json(&json!({ "file": path, "token_sha256": hash_entry })).await,
    }
}

/// Formats the line to add to the `admin.operators` file.
fn setting(hash_entry: &str) -> String {
    format!("token_sha256 = [\"{hash_entry}\"]")
}

/// Returns the expiry time of a token that is valid for `good_for`, as an RFC 3339 timestamp.
fn until(good_for: Duration) -> Result<String, CliError> {
    #[expect(clippy::disallowed_methods, reason = "nodes compare the expiry to wall-clock time")]
    let now = SystemTime::now();
    let at =
        now.checked_add(good_for).filter(|at| at.duration_since(SystemTime::UNIX_EPOCH).is_ok_and(|at| at < YEAR_9999));
    let at = at.ok_or_else(|| CliError::InvalidInput("--for is too large: the token would expire after the year 9999; omit it to create a token that never expires".to_owned()))?;
    Ok(humantime::format_rfc3339_seconds(at).to_string())
}
