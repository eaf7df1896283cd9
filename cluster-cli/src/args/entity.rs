//! Subcommands of `outpost entity`.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};

use super::{
    common::{ChangeArgs, DataOutput, NodeArgs},
    with_codes,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost entity list wallets
  outpost entity get wallets ada | jq .free
  outpost entity export wallets wallets.jsonl";

#[derive(Debug, Subcommand)]
pub(crate) enum EntityCommand {
    /// List a module's entities, ordered by key hash.
    #[command(after_help = with_codes(LIST_EXAMPLES))]
    List(EntityListArgs),
    /// Print an entity's state.
    ///
    /// Exits with code 1 if the entity doesn't exist.
    #[command(after_help = with_codes(GET_EXAMPLES))]
    Get(GetArgs),
    /// Delete an entity and its reminders, even if the program can't load it.
    #[command(after_help = with_codes(DELETE_EXAMPLES))]
    Delete(DeleteArgs),
    /// Export a module's entities and their reminders as JSON Lines.
    ///
    /// Each entity is consistent, but the export is not a point-in-time snapshot. Stop client traffic first if you plan
    /// to import it.
    ///
    /// Pending events and one-way calls are not exported. The command fails if there are any when the export starts or
    /// finishes.
    #[command(after_help = with_codes(EXPORT_EXAMPLES))]
    Export(ExportArgs),
    /// Import entities from an export into a module.
    ///
    /// The module validates every entity first, and nothing is written if it rejects one. An interrupted import is safe
    /// to rerun.
    #[command(after_help = with_codes(IMPORT_EXAMPLES))]
    Import(ImportArgs),
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost entity list wallets
  outpost entity list wallets --after ada --limit 100  # Fetch the next page";

#[derive(Debug, Args)]
pub(crate) struct EntityListArgs {
    /// Module name.
    pub(crate) module: String,
    /// Start listing after this key.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    pub(crate) after: Option<String>,
    /// Maximum number of entities to list.
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

#[derive(Debug, Args)]
pub(crate) struct EntityArgs {
    /// Module name.
    pub(crate) module: String,
    /// Entity key. For a module with a single `Durable`, the key is `value`.
    #[arg(allow_negative_numbers = true)]
    pub(crate) key: String,
    /// Decode the key from base64, for binary keys.
    #[arg(long)]
    pub(crate) base64: bool,
}

const GET_EXAMPLES: &str = "\
Examples:
  outpost entity get wallets ada | jq .free";

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub(crate) entity: EntityArgs,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format. `json` prints the full entity record, as in an export.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

const DELETE_EXAMPLES: &str = "\
Examples:
  outpost entity delete wallets ada --reason 'erasure request'";

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub(crate) entity: EntityArgs,
    /// Reason to record in the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

const EXPORT_EXAMPLES: &str = "\
Examples:
  outpost entity export wallets wallets.jsonl
  outpost entity export wallets | gzip > wallets.jsonl.gz";

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Module name.
    pub(crate) module: String,
    /// Output file, created only once the export is complete. Defaults to stdout.
    pub(crate) file: Option<PathBuf>,
    /// Export even if the module has pending events or one-way calls. They won't be delivered after an import.
    #[arg(long)]
    pub(crate) leave_pending: bool,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

const IMPORT_EXAMPLES: &str = "\
Examples:
  outpost entity import wallets wallets.jsonl
  outpost entity import wallets wallets.jsonl --overwrite --reason 'restore from backup'";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// Module name.
    pub(crate) module: String,
    /// Export file to import. It is read twice, so it can't be a pipe.
    pub(crate) file: PathBuf,
    /// Replace existing entities. By default they are left unchanged.
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Reason to record in the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}
