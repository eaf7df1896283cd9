//! Arguments shared by several commands.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};

use crate::address::{Address, node_address};

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Admin API address (`admin.listen`) of any node in the cluster. Defaults to the context's node, or
    /// 127.0.0.1:7001.
    #[arg(long, env = "OUTPOST_NODE", value_name = "ADDRESS", global = true, value_parser = node_address)]
    pub(crate) node: Option<Address>,
    /// Context to use instead of the current one, or `none` to use no context (see `outpost context`).
    #[arg(long, env = "OUTPOST_CONTEXT", value_name = "NAME", global = true)]
    pub(crate) context: Option<String>,
    /// Read the operator token from this file instead of using the context's token. The token is never sent to another
    /// machine in plaintext.
    #[arg(long, env = "OUTPOST_TOKEN_FILE", value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// Authenticate with the cluster secret in this file. Without a context, the secret is also read from
    /// OUTPOST_CLUSTER__SECRET.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) secret_file: Option<PathBuf>,
}

/// Arguments of every command that modifies the cluster.
#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Author to record in the placement history and the cluster log. Defaults to USER@HOST.
    #[arg(long, value_name = "NAME")]
    pub(crate) author: Option<String>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Fail with exit code 5 unless this is the current placement version.
    #[arg(long, value_name = "VERSION")]
    pub(crate) check_index: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct ReasonArgs {
    /// Reason to record in the placement history and the cluster log.
    #[arg(long = "reason", value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) text: String,
}

#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Wait for the change to complete (default).
    #[arg(long, overrides_with = "no_wait")]
    wait: bool,
    /// Return as soon as the cluster accepts the change.
    #[arg(long, overrides_with = "wait")]
    no_wait: bool,
    /// How long to wait. The change continues after the timeout.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    timeout: Duration,
}

impl WaitArgs {
    /// Returns the timeout, or `None` for --no-wait. The last of --wait and --no-wait wins, so a script's choice can be
    /// overridden.
    pub(crate) fn limit(&self) -> Option<Duration> {
        (self.wait || !self.no_wait).then_some(self.timeout)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Maximum number of rows in each list.
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

/// The output format of commands that print a table or JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum DataOutput {
    #[default]
    Table,
    Json,
}

/// Parses a duration of up to a year. The limit exists because a gRPC timeout has at most eight digits.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    const MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    let parsed = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; expected a duration such as 500ms, 10s or 1m"))?;
    if parsed < Duration::from_millis(1) || parsed > MAX {
        return Err("must be between 1ms and 365d".to_owned());
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_requires_unit_and_valid_range() {
        assert_eq!(duration("1m 30s"), Ok(Duration::from_secs(90)));
        for bad in ["10", "0s", "1us", "1000y", ""] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
