//! Defines the verbs of `entities`.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};

use super::{
    change::ChangeArgs,
    common::{DataOutput, NodeArgs},
};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost entities list wallets
  outpost entities get wallets ada | jq .free
  outpost entities delete wallets ada --why 'asked to be forgotten'
  outpost entities export wallets wallets.jsonl
  outpost entities import wallets wallets.jsonl";

#[derive(Debug, Subcommand)]
pub(crate) enum EntitiesVerb {
    /// Lists entities, in the order of the hashes of their keys.
    #[command(after_help = EXAMPLES)]
    List(ListArgs),
    /// Prints the state of one entity. Exits with 1 if there is none.
    #[command(after_help = EXAMPLES)]
    Get(GetArgs),
    /// Deletes one entity with its reminders, even if the program can't read it.
    #[command(after_help = EXAMPLES)]
    Delete(DeleteArgs),
    /// Writes all entities of a module with their reminders, one JSON object on each line.
    ///
    /// Each entity is whole, but they are not of one moment. So keep the clients away from an export that is to be imported.
    ///
    /// Pending events and one-way calls are not exported. The command fails if there are any, at its start or at its end.
    #[command(after_help = EXAMPLES)]
    Export(ExportArgs),
    /// Adds the entities of an export to a module.
    ///
    /// The module first reads all of them, and nothing is written if it refuses one. An import that has broken off can be
    /// run again.
    #[command(after_help = EXAMPLES)]
    Import(ImportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// The module.
    pub(crate) module: String,
    /// Begins behind this key.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    pub(crate) after: Option<String>,
    /// The most entities.
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

#[derive(Debug, Args)]
pub(crate) struct EntityArgs {
    /// The module.
    pub(crate) module: String,
    /// The key. That of a module with one `Durable` is `value`.
    #[arg(allow_negative_numbers = true)]
    pub(crate) key: String,
    /// Reads the key as base64, for one that is no text.
    #[arg(long)]
    pub(crate) base64: bool,
}

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub(crate) entity: EntityArgs,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// How to print it: `json` has the whole entity, as an export does.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub(crate) entity: EntityArgs,
    /// The reason, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) why: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The module.
    pub(crate) module: String,
    /// The file, which appears only when the export is whole. Without it, stdout.
    pub(crate) file: Option<PathBuf>,
    /// Exports even if the module has pending events or one-way calls. An import will not deliver them.
    #[arg(long)]
    pub(crate) leave_pending: bool,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The module.
    pub(crate) module: String,
    /// The file of an export. It is read twice, so it can't be a pipe.
    pub(crate) file: PathBuf,
    /// Replaces the entities that exist. Without this, they stay as they are.
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// The reason, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) why: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}
