//! The PostgreSQL storage engine.
//!
//! ```text
//! commits ────────────▶ 1 connection, pipelined ─┐
//! loads ──────────────▶ 1 connection, pipelined ─┤
//! fences, migrations ─▶ 1 connection ────────────┼─▶ primary ◀─ scout, 1 short-lived connection
//! log, leases ────────▶ 1 connection, pipelined ─┤
//! range reads ────────▶ pool of 4, pipelined ────┤
//! all other queries ──▶ pool of 4 ───────────────┘
//! ```
//!
//! Every request is a single round trip that uses neither named prepared statements nor session state. As a result, the
//! engine works behind PgBouncer in transaction mode, and a frozen node cannot hold on to any locks. Connections
//! that have been idle for a while are closed.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-store` and `outpost-rs-core`.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

mod commit;
mod connections;
mod dedicated;
mod follower;
mod function;
mod primary;
mod range_read;
pub mod server;
mod session;
mod throttle;
mod tunnel;
mod values;

use std::{sync::Arc, time::Duration};

use outpost_core::config::SchemaName;
use outpost_proto::shard::AsKey as _;
use outpost_store::{
    batch::{BatchPosition, CommitMarker, CommitResult, Row, StoredResponse, WriteBatch},
    condition::StoreIdentity,
    dialect::Dialect,
    engine::{
        ALLOCATE_BLOCK, Columns, EntityLookup, LookupResult, SqlTransaction, Statement, StatementKind, StoreEngine,
        StoreError, StoreSession, StoreValue,
    },
    pacing::Pace,
    placement_log::LogScript,
    range_read::{RangePage, RangeRead},
    schema::qualify,
};
use tokio_postgres::{Client, Error, SimpleQueryMessage, error::SqlState, types::Type};

use connections::{ConnectionPool, PipelinedConnection};
use dedicated::DedicatedSession;
pub use follower::{LocatedPrimary, PrimaryFollower};
use primary::Primary;
pub use server::{PgServer, UrlError};
pub use tunnel::{COMMIT_PREFIX, COPY_CHECK, DEAD_END_PORT};
use values::{PgParameter, PgValue, columns, has_any};

/// Number of connections for scans and operator commands.
const POOL_SIZE: usize = 4;

/// The PostgreSQL engine. Commits, loads and activations each have their own connection, so that they never wait for
/// a scan.
#[derive(Debug)]
pub struct PostgresEngine {
    primary: Arc<Primary>,
    schema: SchemaName,
    commits: PipelinedConnection,
    loads: PipelinedConnection,
    activations: PipelinedConnection,
    coordination: PipelinedConnection,
    reads: ConnectionPool,
    pool: ConnectionPool,
}

impl PostgresEngine {
    pub fn new(server: PgServer, schema: SchemaName, timeout: Duration) -> Self {
        let primary = Arc::new(Primary::new(server, timeout));
        Self {
            commits: PipelinedConnection::new(&primary),
            loads: PipelinedConnection::new(&primary),
            activations: PipelinedConnection::new(&primary),
            coordination: PipelinedConnection::new(&primary),
            reads: ConnectionPool::new(&primary, Pace::RANGE_READS.depth),
            pool: ConnectionPool::new(&primary, POOL_SIZE),
            primary,
            schema,
        }
    }

    /// Returns a handle that lets another client follow the server which this engine uses.
    pub fn follower(&self) -> PrimaryFollower {
        PrimaryFollower::new(&self.primary)
    }

    fn qualify(&self, sql: &str) -> String {
        qualify(sql, &self.schema)
    }

    fn close_idle_connections(&self) {
        for connection in [&self.commits, &self.loads, &self.activations] {
            connection.close_if_idle();
        }
        self.reads.close_idle();
        self.pool.close_idle();
    }

    /// Runs `statement` on the connection that is reserved for its kind.
    async fn run<T>(
        &self,
        kind: StatementKind,
        statement: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, StoreError> {
        match kind {
            StatementKind::Background => self.pool.run(statement).await,
            StatementKind::Activation => self.activations.run(statement).await,
        }
    }

    /// Runs `statement` in a transaction that first checks the node's last commit.
    ///
    /// The three messages are sent without waiting for a response, so this takes a single round trip.
    async fn transaction<T>(
        &self,
        client: &Client,
        after: Option<&CommitMarker>,
        statement: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // Our statements are all written for a particular index, and must use it even if the statistics claim that the
        // table is empty. The timeouts apply if the node disappears, in which case the server might never notice.
        let timeout_ms = self.primary.timeout.as_millis().saturating_mul(2).min(i32::MAX as u128);
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; \
             SET LOCAL enable_sort = off; SET LOCAL jit = off; SET LOCAL statement_timeout = {timeout_ms}; \
             SET LOCAL idle_in_transaction_session_timeout = {timeout_ms}; {}",
            self.qualify(&after.map(check).unwrap_or_default())
        );
        // The driver sends a statement when its future is first polled, so the futures must be polled in order.
        let (begun, result, committed) =
            futures_util::future::join3(client.batch_execute(&begin), statement, client.batch_execute("COMMIT")).await;
        begun?;
        let result = result?;
        committed?;
        Ok(result)
    }

    async fn fetch(&self, client: &Client, sql: &str, values: &[StoreValue]) -> Result<Vec<Columns>, Error> {
        let values: Vec<PgValue<'_>> = values.iter().map(PgValue::new).collect();
        let parameters: Vec<PgParameter<'_>> = values.iter().map(PgValue::parameter).collect();
        client.query_typed(&self.qualify(sql), &parameters).await?.iter().map(columns).collect()
    }
}

/// Returns a statement that raises an error unless the marker's commit is visible.
fn check(CommitMarker { store, writer, position, .. }: &CommitMarker) -> String {
    // The instance consists of hex digits, and the writer of a cluster ID and a node name, so neither needs escaping.
    format!("SELECT outpost_check('{}', '{writer}', {}, {})", store.instance, position.generation, position.batch)
}

#[async_trait::async_trait]
impl StoreEngine for PostgresEngine {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn schema(&self) -> Option<&SchemaName> {
        Some(&self.schema)
    }

    fn has_own_timeouts(&self) -> bool {
        true
    }

    fn is_read_only(&self) -> bool {
        self.primary.is_read_only()
    }

    fn search_for_primary(&self) {
        self.primary.search_repeatedly();
    }

    fn set_cluster_size(&self, nodes: u32) {
        self.primary.set_cluster_size(nodes);
    }

    async fn session(&self) -> Result<Option<Box<dyn StoreSession>>, StoreError> {
        Ok(Some(Box::new(DedicatedSession { session: self.primary.connect().await?, timeout: self.primary.timeout })))
    }

    async fn schema_version(&self) -> Result<i64, StoreError> {
        let read = self.activations.run(async |client| {
            match client.query_typed_opt(&self.qualify("SELECT schema_version FROM outpost_store"), &[]).await {
                Ok(Some(row)) => row.try_get(0),
                Ok(None) => Ok(0),
                Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(0),
                Err(error) => Err(error),
            }
        });
        read.await
    }

    async fn migrate(&self, script: String) -> Result<(), StoreError> {
        self.primary.check_writable()?;
        self.activations.run(async |client| client.batch_execute(&script).await).await
    }

    async fn identity(&self) -> Result<StoreIdentity, StoreError> {
        let sql = self.qualify("SELECT id, outpost_instance() FROM outpost_store");
        let read = self.activations.run(async |client| {
            let row = client.query_typed_one(&sql, &[]).await?;
            Ok(StoreIdentity { id: row.try_get(0)?, instance: row.try_get(1)? })
        });
        read.await
    }

    async fn register(&self, writer: String) -> Result<(StoreIdentity, BatchPosition), StoreError> {
        self.primary.check_writable()?;
        let sql = self.qualify("SELECT * FROM outpost_register($1)");
        let registered = self.commits.run(async |client| {
            let row = client.query_typed_one(&sql, &[(&writer, Type::TEXT)]).await?;
            let identity = StoreIdentity { id: row.try_get(0)?, instance: row.try_get(1)? };
            Ok((identity, BatchPosition { generation: row.try_get(2)?, batch: row.try_get(3)? }))
        });
        registered.await
    }

    async fn raise(&self, after: Arc<CommitMarker>, statements: String) -> Result<i64, StoreError> {
        // The check can't come first, because `statements` begins by setting the isolation level.
        let script = self.qualify(&format!("{statements}; {}; {ALLOCATE_BLOCK}", check(&after)));
        let messages = self.activations.run(async |client| client.simple_query(&script).await).await?;
        // The last message ends the last statement, and is preceded by its row.
        let block = match messages.iter().nth_back(1) {
            Some(SimpleQueryMessage::Row(row)) => row.get(0).and_then(|block| block.parse().ok()),
            _ => None,
        };
        block.ok_or_else(|| StoreError::Rejected("table `outpost_activations` is empty".to_owned()))
    }

    async fn execute(
        &self,
        after: Arc<CommitMarker>,
        statements: String,
        kind: StatementKind,
    ) -> Result<(), StoreError> {
        let script = self.qualify(&format!("{statements}; {}", check(&after)));
        self.run(kind, async |client| client.batch_execute(&script).await).await
    }

    async fn query(&self, Statement { sql, values, after, kind }: Statement) -> Result<Vec<Columns>, StoreError> {
        let rows = self.run(kind, async |client| {
            self.transaction(client, after.as_deref(), self.fetch(client, sql, &values)).await
        });
        rows.await
    }

    async fn update(&self, Statement { sql, values, after, .. }: Statement) -> Result<u64, StoreError> {
        let sql = &self.qualify(sql);
        let values: Vec<PgValue<'_>> = values.iter().map(PgValue::new).collect();
        let parameters: Vec<PgParameter<'_>> = values.iter().map(PgValue::parameter).collect();
        let updated = self.pool.run(async |client| {
            self.transaction(client, after.as_deref(), client.execute_typed(sql, &parameters)).await
        });
        updated.await
    }

    async fn transact(
        &self,
        after: Arc<CommitMarker>,
        transaction: SqlTransaction,
    ) -> Result<Vec<Vec<Columns>>, StoreError> {
        let results = self.pool.run(async |client| {
            let mut statements = Vec::new();
            for (sql, values) in &transaction.statements {
                statements.push(self.fetch(client, sql, values));
            }
            let results = async { futures_util::future::join_all(statements).await.into_iter().collect() };
            self.transaction(client, Some(&after), results).await
        });
        results.await
    }

    async fn coordinate(&self, LogScript { writes, read }: LogScript) -> Result<Vec<String>, StoreError> {
        // Lease renewals arrive regularly, even on an idle node.
        self.close_idle_connections();
        if !writes.is_empty() {
            self.primary.check_writable()?;
        }
        let script = self.qualify(&[Dialect::Postgres.read_committed(), writes, vec![read]].concat().join("; "));
        let messages = self.coordination.run(async |client| client.simple_query(&script).await).await?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        Ok(rows.collect())
    }

    async fn commit(&self, batch: Arc<WriteBatch>) -> Result<CommitResult, StoreError> {
        self.primary.record_commit();
        self.commits.run(async |client| commit::run(client, &self.schema, &batch).await).await
    }

    async fn load(
        &self,
        after: Arc<CommitMarker>,
        lookups: Vec<EntityLookup>,
    ) -> Result<Vec<LookupResult>, StoreError> {
        self.loads.run(async |client| load(client, &self.schema, &after, &lookups).await).await
    }

    async fn read(&self, after: Arc<CommitMarker>, reads: Vec<RangeRead>) -> Result<Vec<RangePage>, StoreError> {
        self.reads.run(async |client| read_all(client, &self.schema, &after, &reads).await).await
    }
}

/// Sends all reads without waiting for a response in between.
async fn read_all(
    client: &Client,
    schema: &SchemaName,
    after: &CommitMarker,
    reads: &[RangeRead],
) -> Result<Vec<RangePage>, Error> {
    let mut pending = Vec::with_capacity(reads.len());
    for read in reads {
        pending.push(range_read::run(client, schema, after, read));
    }
    futures_util::future::join_all(pending).await.into_iter().collect()
}

async fn load(
    client: &Client,
    schema: &SchemaName,
    after: &CommitMarker,
    lookups: &[EntityLookup],
) -> Result<Vec<LookupResult>, Error> {
    let modules: Vec<&str> = lookups.iter().map(|it| it.fencing_token.shard.module()).collect();
    let hashes: Vec<i64> = lookups.iter().map(|it| it.key.key_hash().into()).collect();
    let keys: Vec<&[u8]> = lookups.iter().map(|it| it.key.as_bytes()).collect();
    let calls: Vec<Option<&[u8]>> = lookups.iter().map(|it| Some(&it.call.as_ref()?[..])).collect();
    let parameters: [PgParameter<'_>; 8] = [
        (&after.store.instance, Type::TEXT),
        (&after.writer, Type::TEXT),
        (&after.position.generation, Type::INT8),
        (&after.position.batch, Type::INT8),
        (&modules, Type::TEXT_ARRAY),
        (&hashes, Type::INT8_ARRAY),
        (&keys, Type::BYTEA_ARRAY),
        (&calls, Type::BYTEA_ARRAY),
    ];
    let rows = client.query_typed(&function::call(schema, "outpost_load", parameters.len()), &parameters).await?;
    let mut loaded = Vec::with_capacity(lookups.len());
    for (lookup, row) in lookups.iter().zip(rows) {
        let mut found = LookupResult::default();
        if has_any(&row, 0..3)? {
            let state: String = row.try_get("state")?;
            found.row = Some(Row {
                version: row.try_get("version")?,
                state: state.into_bytes(),
                reminders: row.try_get("reminders")?,
            });
        }
        // The response itself is `NULL` if it was not cached, but its timestamp is not.
        if has_any(&row, 3..5)?
            && let Some(call) = lookup.call
        {
            found.response = Some(StoredResponse { call, response: row.try_get("response")? });
        }
        loaded.push(found);
    }
    Ok(loaded)
}
