//! The causes of unlimited growth, and the messages that operators see for them.

use super::observations::HorizonHolder;
use crate::engine::StoreError;

/// A cause of unlimited growth.
///
/// Findings contain no sizes or durations, so that all nodes report the same text for as long as the cause lasts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Finding {
    #[error("dead rows are accumulating in the store because vacuum is blocked by {}", describe_holder(.0))]
    VacuumBlocked(HorizonHolder),
    #[error("dead rows are accumulating in the store because autovacuum is disabled; set `autovacuum = on`")]
    AutovacuumDisabled,
    #[error(
        "dead rows are accumulating in the store because autovacuum is disabled for `{table}`; run `ALTER TABLE \
         {table} RESET (autovacuum_enabled)`"
    )]
    TableAutovacuumDisabled { table: String },
    #[error(
        "dead rows are accumulating in the store because autovacuum is not keeping up with `{table}`; run `VACUUM \
         {table}`, and increase `autovacuum_max_workers` or reduce `autovacuum_naptime`"
    )]
    AutovacuumBehind { table: String },
    #[error("autovacuum cannot remove the store's dead rows because statistics are disabled; set `track_counts = on`")]
    StatisticsDisabled,
    #[error(
        "the database server's WAL is growing because replication slot `{slot}` is inactive; restart its consumer, or \
         run `SELECT pg_drop_replication_slot('{slot}')`"
    )]
    SlotInactive { slot: String },
    #[error(
        "the database server's WAL is growing because the consumer of replication slot `{slot}` is lagging; check the \
         consumer, or set `max_slot_wal_keep_size`"
    )]
    SlotLagging { slot: String },
    #[error(
        "the database server's WAL is growing because archiving is failing; check `archive_command` and the server's \
         log"
    )]
    ArchivingFailing,
    #[error(
        "the store's write-ahead log is growing because a long-running read transaction is blocking SQLite's \
         checkpoints; close any other program that has the database file open"
    )]
    LogBlocked,
    #[error(
        "cached responses are accumulating in the store because deleting the expired ones is failing: {0}; check the \
         privileges, triggers and locks on `outpost_answers`"
    )]
    ExpiryFailing(StoreError),
    #[error(
        "cached responses are accumulating in the store because the expired ones cannot be deleted fast enough; check \
         the load on the database"
    )]
    ExpiryBehind,
    #[error(
        "the store contains events or calls from `{module}` that will never be delivered because the module was \
         removed or no longer has an outbox; deploy a version that restores it, or discard them with `DELETE FROM \
         {table} WHERE module = '{module}'`"
    )]
    AbandonedEntries { module: String, table: String },
}

/// Describes a holder, followed by the remedy.
fn describe_holder(holder: &HorizonHolder) -> String {
    match holder {
        HorizonHolder::Session { pid, details } => format!(
            "a long-running transaction in process {pid} ({details}); end the transaction, or run `SELECT \
             pg_terminate_backend({pid})`"
        ),
        HorizonHolder::PreparedTransaction { id, details } => {
            format!("prepared transaction `{id}` ({details}); end it with `COMMIT PREPARED` or `ROLLBACK PREPARED`")
        }
        HorizonHolder::Standby { name } => format!(
            "standby `{name}`; end the long-running queries on the standby, or disable its `hot_standby_feedback`"
        ),
        HorizonHolder::ReplicationSlot { name } => format!(
            "replication slot `{name}`; end the long-running queries on its standby, disable `hot_standby_feedback` \
             there, or drop the slot if it is unused"
        ),
    }
}

/// Returns the status line for a list of findings, the most urgent of which must come first.
pub(crate) fn summarize(findings: &[Finding]) -> Option<String> {
    match findings {
        [] => None,
        [only] => Some(only.to_string()),
        [first, rest @ ..] => Some(format!("{first} (and {} more; see the node's log)", rest.len())),
    }
}
