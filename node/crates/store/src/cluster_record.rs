//! Reads and writes the cluster record, the single row through which diskless nodes find and replace their cluster.
//!
//! Every write is one conditional statement, so no lock outlives a request and a connection pooler makes no difference.
//! Every write except for a takeover request also increments the heartbeat counter, which makes the counter a version for
//! compare-and-swap.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use outpost_core::machine::disk;
use outpost_placement::{PackedState, State};

use crate::{
    database::StoreDatabase,
    engine::{Columns, Statement, StatementKind, StoreError, StoreValue},
};

/// The cluster record, without its copy of the cluster state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRecord {
    pub name: String,
    /// ID of the secret that the nodes sign with, or an empty string if an administrator has cleared it.
    pub secret_id: String,
    pub version: RecordVersion,
    /// Whether the cluster has stopped serving for good.
    pub is_released: bool,
    /// The longest lease duration of any node.
    pub lease: Duration,
    /// Addresses of some of the nodes that were running at the last heartbeat.
    pub addresses: Vec<SocketAddr>,
    /// Log index of the copy of the cluster state.
    pub state_index: u64,
    /// Whether a node that cannot reach the cluster has recently asked it to shut down.
    pub is_takeover_requested: bool,
}

/// A value that changes with every write to the record. The default value stands for a missing record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordVersion {
    /// The cluster ID.
    pub cluster: String,
    pub heartbeat: i64,
}

/// The values that a node includes in every write.
#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub name: String,
    pub secret_id: String,
    pub lease: Duration,
    pub addresses: Vec<SocketAddr>,
}

impl Heartbeat {
    fn values(&self) -> Vec<StoreValue> {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        let lease_ms = i64::try_from(self.lease.as_millis()).unwrap_or(i64::MAX);
        vec![self.name.as_str().into(), self.secret_id.as_str().into(), lease_ms.into(), addresses.join(" ")[..].into()]
    }
}

/// Builds a statement that inserts the record, or replaces it if the given condition holds.
macro_rules! upsert {
    ($condition:literal) => {
        concat!(
            "INSERT INTO outpost_cluster AS stored \
                 (id, heartbeat, name, secret_id, lease_ms, addresses, lineage, cluster, era, is_released, state_index, state) \
             VALUES (1, 0, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10) ON CONFLICT (id) DO UPDATE SET \
                 heartbeat = stored.heartbeat + 1, name = $1, secret_id = $2, lease_ms = $3, addresses = $4, \
                 lineage = $5, cluster = $6, era = $7, is_released = $8, \
                 takeover_until = CASE WHEN stored.cluster = $6 THEN stored.takeover_until ELSE 0 END, \
                 state_index = CASE WHEN stored.cluster = $6 AND stored.state_index > $9 THEN stored.state_index ELSE $9 END, \
                 state = CASE WHEN stored.cluster = $6 AND stored.state_index > $9 THEN stored.state ELSE $10 END \
             WHERE ",
            $condition
        )
    };
}

/// The table that holds the cluster record.
///
/// Methods that write return `false` if their condition didn't hold. If they return an error or are cancelled, the write
/// may still be applied later.
#[derive(Debug, Clone)]
pub struct ClusterTable(pub Arc<StoreDatabase>);

impl ClusterTable {
    pub async fn exists(&self) -> Result<bool, StoreError> {
        Ok(self.0.with_timeout(self.0.engine.schema_version()).await? > 0)
    }

    /// Applies any missing migrations.
    pub async fn create(&self) -> Result<(), StoreError> {
        self.0.identify().await.map(drop)
    }

    pub async fn read(&self) -> Result<Option<ClusterRecord>, StoreError> {
        const READ: &str = "SELECT name, secret_id, cluster, heartbeat, is_released, lease_ms, addresses, state_index, \
                            takeover_until - heartbeat FROM outpost_cluster WHERE id = 1";
        let Some(mut row) = self.query(READ, Vec::new()).await? else { return Ok(None) };
        Ok(Some(ClusterRecord {
            name: row.text(),
            secret_id: row.text(),
            version: RecordVersion { cluster: row.text(), heartbeat: row.number() },
            is_released: row.number() != 0,
            lease: Duration::from_millis(row.number().try_into().unwrap_or_default()),
            addresses: row.text().split(' ').filter_map(|address| address.parse().ok()).collect(),
            state_index: row.number().cast_unsigned(),
            is_takeover_requested: row.number() > 0,
        }))
    }

    /// Returns the name of the cluster that has claimed the store, if any. This doesn't open a dedicated connection.
    pub async fn owner(&self) -> Result<Option<String>, StoreError> {
        const READ: &str = "SELECT name FROM outpost_cluster WHERE secret_id <> ''";
        let read = Statement { kind: StatementKind::Background, ..statement(READ, Vec::new()) };
        Ok(self.0.with_timeout(self.0.engine.query(read)).await?.pop().map(|mut row| row.text()))
    }

    /// Reads the copy of the cluster state. Returns `None` if the record is no longer at `version`.
    pub async fn read_state(&self, version: &RecordVersion) -> Result<Option<State>, StoreError> {
        const READ: &str = "SELECT state FROM outpost_cluster WHERE id = 1 AND cluster = $1 AND heartbeat = $2";
        let values = vec![version.cluster.as_str().into(), version.heartbeat.into()];
        let Some(mut row) = self.query(READ, values).await? else { return Ok(None) };
        let state = decode(&row.bytes()).map_err(|problem| {
            StoreError::Rejected(format!(
                "the cluster state in table `outpost_cluster` is unreadable: {problem}; start the version of the \
                 application that wrote it, or restore the table from a backup"
            ))
        })?;
        Ok(Some(state))
    }

    /// Replaces the record with that of a successor, provided that it is still at `version`.
    pub async fn swap(
        &self,
        version: &RecordVersion,
        heartbeat: &Heartbeat,
        successor: Arc<State>,
    ) -> Result<bool, StoreError> {
        const SWAP: &str = upsert!("stored.cluster = $11 AND stored.heartbeat = $12");
        let mut values = values(heartbeat, successor).await?;
        values.extend([version.cluster.as_str().into(), version.heartbeat.into()]);
        self.update(SWAP, values).await
    }

    /// Writes a heartbeat along with a copy of `state`, unless the cluster has been released or replaced.
    ///
    /// The record is released if the state says that the cluster has shut down. A record that the database has rolled
    /// back to an earlier era is repaired.
    pub async fn copy(&self, heartbeat: &Heartbeat, state: Arc<State>) -> Result<bool, StoreError> {
        const COPY: &str =
            upsert!("(stored.cluster = $6 AND stored.is_released = 0) OR (stored.lineage = $5 AND stored.era < $7)");
        self.update(COPY, values(heartbeat, state).await?).await
    }

    /// Writes a heartbeat, provided that the record belongs to `cluster` and its copy has reached the index `copied`.
    pub async fn beat(&self, heartbeat: &Heartbeat, cluster: &str, copied: u64) -> Result<bool, StoreError> {
        const BEAT: &str = "UPDATE outpost_cluster \
             SET heartbeat = heartbeat + 1, name = $1, secret_id = $2, lease_ms = $3, addresses = $4 \
             WHERE id = 1 AND cluster = $5 AND is_released = 0 AND state_index >= $6";
        let mut values = heartbeat.values();
        values.extend([cluster.into(), copied.cast_signed().into()]);
        self.update(BEAT, values).await
    }

    /// Releases the record on behalf of a cluster that has been lost, provided that it is still at `version`.
    pub async fn release(&self, version: &RecordVersion) -> Result<bool, StoreError> {
        const RELEASE: &str = "UPDATE outpost_cluster SET heartbeat = heartbeat + 1, is_released = 1 \
                               WHERE id = 1 AND cluster = $1 AND heartbeat = $2";
        self.update(RELEASE, vec![version.cluster.as_str().into(), version.heartbeat.into()]).await
    }

    /// Asks `cluster` to shut down. The request expires after a few heartbeats, in case its sender goes away.
    pub async fn request_takeover(&self, cluster: &str) -> Result<bool, StoreError> {
        const REQUEST: &str =
            "UPDATE outpost_cluster SET takeover_until = heartbeat + 16 WHERE id = 1 AND cluster = $1";
        self.update(REQUEST, vec![cluster.into()]).await
    }

    async fn query(&self, sql: &'static str, values: Vec<StoreValue>) -> Result<Option<Columns>, StoreError> {
        Ok(self.0.with_timeout(self.0.engine.query(statement(sql, values))).await?.pop())
    }

    async fn update(&self, sql: &'static str, values: Vec<StoreValue>) -> Result<bool, StoreError> {
        Ok(self.0.with_timeout(self.0.engine.update(statement(sql, values))).await? == 1)
    }
}

pub fn statement(sql: &'static str, values: Vec<StoreValue>) -> Statement {
    Statement { sql, values, after: None, kind: StatementKind::ClusterRecord }
}

/// Returns the parameters of an `upsert` statement.
pub async fn values(heartbeat: &Heartbeat, state: Arc<State>) -> Result<Vec<StoreValue>, StoreError> {
    let mut values = heartbeat.values();
    values.extend([
        state.lineage().into(),
        state.cluster.as_str().into(),
        state.era.cast_signed().into(),
        i64::from(state.is_closed).into(),
        state.index.cast_signed().into(),
    ]);
    // With thousands of shards, this takes long enough to delay Raft.
    let encoded = disk::blocking(move || encode(&state)).await.unwrap_or_else(|error| Err(error.into()));
    let encoded =
        encoded.map_err(|error| StoreError::Rejected(format!("failed to encode the cluster state: {error}")))?;
    values.push(StoreValue::Bytes(encoded));
    Ok(values)
}

pub fn encode(state: &State) -> std::io::Result<Vec<u8>> {
    let json = serde_json::to_vec(&PackedState::from(state.clone()))?;
    zstd::encode_all(&json[..], 1)
}

pub fn decode(bytes: &[u8]) -> std::io::Result<State> {
    let packed: PackedState = serde_json::from_slice(&zstd::decode_all(bytes)?)?;
    packed.unpack().ok_or_else(|| std::io::Error::other("it refers to an unknown node"))
}
