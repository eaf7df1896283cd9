//! The `secret` command, and reading the cluster secret in order to authenticate with it.

use std::{env, fs, path::Path};

use outpost_credentials::{Role, is_segment, secret::ClusterSecret};

use crate::{args::secret::SecretCommand, error::CliError, files, output::Output};

/// The environment variable for `cluster.secret`, which the CLI shares with the nodes.
pub(crate) const VARIABLE: &str = "OUTPOST_CLUSTER__SECRET";

pub(crate) async fn run(command: &SecretCommand, out: &mut Output) -> Result<(), CliError> {
    let SecretCommand::Generate { out: file } = command;
    let secret = ClusterSecret::render(rand::random());
    match file {
        Some(path) => files::create_credential(path, &secret),
        None => out.print(&secret).await,
    }
}

/// Reads the cluster secret from a file, ignoring a byte order mark and surrounding whitespace.
pub(crate) fn read(path: &Path) -> Result<ClusterSecret, CliError> {
    let text = fs::read_to_string(path).map_err(|error| CliError::File { path: path.to_owned(), error })?;
    ClusterSecret::parse(text.trim_start_matches('\u{feff}'))
        .map_err(|error| CliError::InvalidInput(format!("{}: {error}", path.display())))
}

/// Reads the cluster secret from the environment, if it is set.
pub(crate) fn from_environment() -> Result<Option<ClusterSecret>, CliError> {
    let text = env::var(VARIABLE).unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    ClusterSecret::parse(&text).map(Some).map_err(|error| CliError::InvalidInput(format!("{VARIABLE}: {error}")))
}

/// Returns the role for a certificate that is derived from the secret. The user name ends up in the audit log.
pub(crate) fn operator() -> Role {
    let user = env::var("USER").unwrap_or_default();
    Role::Operator(if is_segment(&user) { user } else { "admin".to_owned() })
}
