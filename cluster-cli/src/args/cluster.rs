//! Subcommands of `outpost cluster`.

use std::str::FromStr;

use clap::{Args, Subcommand};

use super::{
    call::TlsArgs,
    common::{ChangeArgs, DataOutput, NodeArgs, WaitArgs},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost cluster log -f
  outpost cluster audit verify
  outpost cluster voters set 3
  outpost cluster check-compat ../last/proto proto";

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Print the log of cluster events, such as moves, failovers and restarts.
    #[command(after_help = LOG_EXAMPLES)]
    Log(LogArgs),
    /// Print or verify the audit log of changes made by operators.
    #[command(after_help = with_codes(AUDIT_EXAMPLES))]
    Audit(AuditArgs),
    /// List the nodes that vote on placement, or set their number.
    #[command(after_help = with_codes(VOTERS_EXAMPLES))]
    Voters(VotersArgs),
    /// Check whether two versions of a program can run in the same cluster.
    ///
    /// Each version must be able to read the messages that the other one writes. If not, the command reports the
    /// incompatible fields, methods and enum values, and exits with code 1.
    #[command(after_help = with_codes(COMPAT_EXAMPLES))]
    CheckCompat(CompatArgs),
    /// Switch all durable modules to the data in another store.
    ///
    /// No data is copied.
    #[command(after_help = with_codes(ADOPT_STORE_EXAMPLES))]
    AdoptStore(AdoptStoreArgs),
}

const LOG_EXAMPLES: &str = "\
Examples:
  outpost cluster log              # Print all retained events
  outpost cluster log -f           # Keep printing new events
  outpost cluster log --since 120  # Print events after log index 120
  outpost cluster log -f -o json | jq -r 'select(.kind == \"moved\").text'";

#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// Keep printing new events as they happen.
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show only events after this index of the placement log.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    pub(crate) since: u64,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format. JSON output is one object per line.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

const AUDIT_EXAMPLES: &str = "\
Examples:
  outpost cluster audit
  outpost cluster audit -o json > audit.json
  outpost cluster audit verify";

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    #[command(subcommand)]
    pub(crate) command: Option<AuditCommand>,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t, global = true)]
    pub(crate) output: DataOutput,
}

const VERIFY_EXAMPLES: &str = "\
Examples:
  outpost cluster audit verify
  outpost cluster audit verify --contains 9f2c...  # Check that an earlier hash is still there";

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Verify the audit log's hash chain and print the hash of the last entry.
    #[command(after_help = with_codes(VERIFY_EXAMPLES))]
    Verify {
        /// Require the chain to contain this hash from an earlier run.
        #[arg(long, value_name = "HASH")]
        contains: Option<String>,
    },
}

const VOTERS_EXAMPLES: &str = "\
Examples:
  outpost cluster voters
  outpost cluster voters set 3";

#[derive(Debug, Args)]
pub(crate) struct VotersArgs {
    #[command(subcommand)]
    pub(crate) command: Option<VotersCommand>,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t, global = true)]
    pub(crate) output: DataOutput,
}

const SET_VOTERS_EXAMPLES: &str = "\
Examples:
  outpost cluster voters set 3
  outpost cluster voters set auto  # Let the cluster choose";

#[derive(Debug, Subcommand)]
pub(crate) enum VotersCommand {
    /// Set the number of nodes that vote on placement.
    #[command(after_help = with_codes(SET_VOTERS_EXAMPLES))]
    Set {
        /// Number of voters: 1, 3, 5 or auto.
        count: VoterCount,
        /// Author to record in the cluster log. Defaults to USER@HOST.
        #[arg(long, value_name = "NAME")]
        author: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

/// A number of voters. As in the admin API, 0 lets the cluster choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoterCount(pub(crate) u32);

impl FromStr for VoterCount {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self(0)),
            "1" | "3" | "5" => Ok(Self(text.parse().unwrap_or(1))),
            _ => Err("expected 1, 3, 5 or auto; an even number tolerates no more failures than one voter fewer"),
        }
    }
}

const COMPAT_EXAMPLES: &str = "\
Examples:
  git worktree add ../last v1.4.0
  outpost cluster check-compat ../last/proto proto  # Check before merging a change
  outpost cluster check-compat 10.0.0.5:7000 proto  # Compare with any running node's ingress
  outpost cluster check-compat old.binpb new.binpb -o json

Create descriptor sets with `buf build -o` or `protoc --include_imports -o`.";

#[derive(Debug, Args)]
pub(crate) struct CompatArgs {
    /// Current version: a directory of .proto files, a descriptor set file, or a server address.
    #[arg(value_name = "OLD")]
    pub(crate) old: String,
    /// New version, in any of the same forms.
    #[arg(value_name = "NEW")]
    pub(crate) new: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

const ADOPT_STORE_EXAMPLES: &str = "\
Examples:
  outpost module describe wallets  # Find the ID of the store that each node connects to
  outpost cluster adopt-store 9b1d04c7e2a35f68d0c4e1f29d8b73aa";

#[derive(Debug, Args)]
pub(crate) struct AdoptStoreArgs {
    /// Store ID, or the instance of a copy of the store, as shown by `outpost module describe`.
    pub(crate) id: String,
    /// Switch even if events or one-way calls are pending or can't be counted. They will never be delivered.
    #[arg(long)]
    pub(crate) leave_pending: bool,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}
