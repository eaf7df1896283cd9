//! The facts that a growth check collects.

use crate::expiry::ExpiryStatus;

/// The state of the store at one point in time. Facts that the database doesn't reveal keep their default values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observations {
    pub(super) expiry: ExpiryStatus,
    /// Modules that have outbox entries which no node is going to deliver.
    pub(super) abandoned_senders: Vec<String>,
    /// The qualified name of the table that holds those entries.
    pub(super) outbox_table: String,
    /// Size of SQLite's write-ahead log in bytes, or 0 if the log has been fully checkpointed.
    pub(super) pending_log_bytes: u64,
    pub(super) server: Option<ServerState>,
    pub(super) tables: Vec<TableStats>,
    /// The oldest transaction ID that vacuum has to respect, and the reason for it.
    pub(super) horizon: Option<VacuumHorizon>,
    /// Replication slots that retain more WAL than `max_wal_size`.
    pub(super) lagging_slots: Vec<LaggingSlot>,
    pub(super) is_archiving_failing: bool,
}

/// The settings and progress of a PostgreSQL server.
#[derive(Debug, Clone, Copy)]
pub(super) struct ServerState {
    pub(super) next_xid: TransactionId,
    pub(super) has_autovacuum: bool,
    pub(super) tracks_counts: bool,
}

/// A PostgreSQL transaction ID, which wraps around.
#[derive(Debug, Clone, Copy)]
pub(super) struct TransactionId(pub(super) u32);

impl TransactionId {
    pub(super) fn precedes(self, other: Self) -> bool {
        other.0.wrapping_sub(self.0).cast_signed() > 0
    }
}

/// PostgreSQL's row estimates for a table, including its TOAST table.
#[derive(Debug, Clone)]
pub(super) struct TableStats {
    pub(super) name: String,
    pub(super) dead_rows: u64,
    pub(super) live_rows: u64,
    pub(super) has_autovacuum: bool,
}

/// The transaction ID after which deleted rows cannot be vacuumed.
#[derive(Debug, Clone)]
pub(super) struct VacuumHorizon {
    pub(super) xid: TransactionId,
    pub(super) holder: HorizonHolder,
}

/// An entity on the server that keeps old row versions alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HorizonHolder {
    /// A session with an open transaction or snapshot. `details` lists the attributes that our role can see.
    Session {
        pid: String,
        details: String,
    },
    PreparedTransaction {
        id: String,
        details: String,
    },
    /// A standby that has `hot_standby_feedback` enabled and doesn't use a replication slot.
    Standby {
        name: String,
    },
    ReplicationSlot {
        name: String,
    },
}

/// A replication slot that forces the server to keep WAL.
#[derive(Debug, Clone)]
pub(super) struct LaggingSlot {
    pub(super) name: String,
    pub(super) is_active: bool,
    pub(super) retained_bytes: u64,
}
