//! Defines the arguments that many verbs have.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use crate::address::{Address, node_address};

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The admin API (`admin.listen`) of any node of the cluster; else that of the context, or 127.0.0.1:7001.
    #[arg(long, env = "OUTPOST_NODE", value_name = "ADDRESS", global = true, value_parser = node_address)]
    pub(crate) node: Option<Address>,
    /// The context (see `outpost context`), if it is not the current one; `none` is none.
    #[arg(long, env = "OUTPOST_CONTEXT", value_name = "NAME", global = true)]
    pub(crate) context: Option<String>,
    /// A file with the operator's token, if it is not that of the context. It is not sent in plain text to another machine.
    #[arg(long, env = "OUTPOST_TOKEN_FILE", value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
}

/// How to print what has two forms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum DataOutput {
    #[default]
    Table,
    Json,
}

/// Bounded, because gRPC can't say more on the wire than eight digits.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    const LONGEST: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    let wanted = humantime::parse_duration(text).map_err(|error| format!("{error}; write it like 500ms, 10s or 1m"))?;
    if wanted < Duration::from_millis(1) || wanted > LONGEST {
        return Err("must be from 1ms to 365d".to_owned());
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_a_unit_and_a_bound() {
        assert_eq!(duration("1m 30s"), Ok(Duration::from_secs(90)));
        for bad in ["10", "0s", "1us", "1000y", ""] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
