//! Creates tokens for operators without a certificate: `token`.

use std::{
    fs,
    io::ErrorKind,
    path::Path,
    time::{Duration, SystemTime},
};

use outpost_identity::token::Token;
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

/// The latest time of a token, since times are written with a four-digit year.
const YEAR_9999: Duration = Duration::from_secs(253_370_764_800);

/// Reads a token from a file.
pub(crate) fn read(path: &Path) -> Result<Token, CliError> {
    let text = fs::read_to_string(path).map_err(|error| CliError::File { path: path.to_owned(), error })?;
    text.trim_start_matches('\u{feff}')
        .trim()
        .parse()
        .map_err(|error| CliError::Refusal(format!("{}: {error}", path.display())))
}

pub(crate) async fn run(command: &TokenCommand, out: &mut Output) -> Result<(), CliError> {
    let TokenCommand::Generate(TokenGenerateArgs { out: file, good_for, output }) = command;
    let until = good_for.map(until).transpose()?;
    let token = Token::new(rand::random());
    // Nodes get only the hash of the token.
    let known = until.map_or(token.hash().to_string(), |until| format!("{} until {until}", token.hash()));
    let secret = token.secret();
    if let Some(path) = file {
        // An existing file is never replaced: it may hold the only copy of another token.
        files::create(path, format!("{secret}\n").as_bytes()).map_err(|error| {
            let remedy = match error.kind() {
                ErrorKind::AlreadyExists => "; a token never takes the place of another: name a new file",
                _ => "",
            };
            CliError::Refusal(format!("can't make {}: {error}{remedy}", path.display()))
        })?;
    }
    match (output, file) {
        (DataOutput::Table, None) => out.print(&format!("{secret}\n{}", setting(&known))).await,
        (DataOutput::Table, Some(_)) => out.print(&setting(&known)).await,
        (DataOutput::Json, None) => out.print_json(&json!({ "token": secret, "token_sha256": known })).await,
        (DataOutput::Json, Some(path)) => out.print_json(&json!({ "file": path, "token_sha256": known })).await,
    }
}

/// Returns the line for the file that `admin.operators` names.
fn setting(known: &str) -> String {
    format!("token_sha256 = [\"{known}\"]")
}

/// Returns the end of a token's validity, as a full second in UTC.
fn until(good_for: Duration) -> Result<String, CliError> {
    #[expect(clippy::disallowed_methods, reason = "it is for the wall clock of nodes")]
    let now = SystemTime::now();
    let at =
        now.checked_add(good_for).filter(|at| at.duration_since(SystemTime::UNIX_EPOCH).is_ok_and(|at| at < YEAR_9999));
    let at = at.ok_or_else(|| CliError::Refusal("--for ends after the year 9999; leave it out".to_owned()))?;
    Ok(humantime::format_rfc3339_seconds(at).to_string())
}
