//! The PostgreSQL storage engine, which uses at most four connections.
//!
//! Every request is a single round trip that uses neither named prepared statements nor an open transaction. As a
//! result, the engine works behind PgBouncer in transaction mode, and a frozen node cannot hold any locks.

mod commit;
mod server;
mod session;

use std::{sync::Arc, time::Duration};

use outpost_proto::shard::AsKey as _;
use tokio_postgres::types::{ToSql, Type};

use super::{
    batch::{BatchPosition, CommitResult, Row, StoredResponse, WriteBatch},
    dialect::Dialect,
    engine::{Columns, EntityLookup, LoadResult, LookupResult, StoreEngine, StoreError, StoreValue},
};
pub(super) use server::{PgServer, UrlError};
use session::LazyConnection;

type PgParameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// The PostgreSQL engine. Each kind of request has its own connection, so that a slow scan cannot delay commits or
/// loads.
#[derive(Debug)]
pub(super) struct PostgresEngine {
    commits: LazyConnection,
    loads: LazyConnection,
    scripts: LazyConnection,
    others: LazyConnection,
}

impl PostgresEngine {
    pub(super) fn new(server: PgServer, timeout: Duration) -> Self {
        Self {
            commits: LazyConnection::new(server.clone(), timeout),
            loads: LazyConnection::new(server.clone(), timeout),
            scripts: LazyConnection::new(server.clone(), timeout),
            others: LazyConnection::new(server, timeout),
        }
    }
}

fn parameters(values: &[StoreValue]) -> Vec<PgParameter<'_>> {
    fn parameter(value: &StoreValue) -> PgParameter<'_> {
        match value {
            StoreValue::Null => (&None::<i64>, Type::INT8),
            StoreValue::Number(number) => (number, Type::INT8),
            StoreValue::Text(text) => (text, Type::TEXT),
            StoreValue::Bytes(bytes) => (bytes, Type::BYTEA),
        }
    }
    values.iter().map(parameter).collect()
}

fn columns(row: &tokio_postgres::Row) -> Result<Columns, tokio_postgres::Error> {
    let mut values = Vec::with_capacity(row.len());
    for (index, column) in row.columns().iter().enumerate() {
        let value = match *column.type_() {
            Type::INT8 => row.try_get::<_, Option<i64>>(index)?.map(StoreValue::Number),
            Type::BYTEA => row.try_get::<_, Option<&[u8]>>(index)?.map(StoreValue::from),
            _ => row.try_get::<_, Option<&str>>(index)?.map(|text| text.as_bytes().into()),
        };
        values.push(value.unwrap_or(StoreValue::Null));
    }
    Ok(Columns::new(values))
}

#[async_trait::async_trait]
impl StoreEngine for PostgresEngine {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn has_own_timeouts(&self) -> bool {
        true
    }

    async fn script(&self, statements: String) -> Result<(), StoreError> {
        let guard = self.scripts.acquire().await?;
        guard.run(async |client| client.batch_execute(&statements).await).await
    }

    async fn query(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<Vec<Columns>, StoreError> {
        let guard = self.others.acquire().await?;
        guard
            .run(async |client| {
                client.query_typed(statement, &parameters(&values)).await?.iter().map(columns).collect()
            })
            .await
    }

    async fn update(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<u64, StoreError> {
        let guard = self.others.acquire().await?;
        guard.run(async |client| client.execute_typed(statement, &parameters(&values)).await).await
    }

    async fn commit(&self, batch: Arc<WriteBatch>) -> Result<Option<CommitResult>, StoreError> {
        let guard = self.commits.acquire().await?;
        let is_new = guard.is_new();
        guard
            .run(async |client| {
                if is_new {
                    terminate_stale_session(client, &batch).await?;
                }
                commit::run(client, &batch).await
            })
            .await
    }

    async fn load(&self, writer: String, lookups: Vec<EntityLookup>) -> Result<LoadResult, StoreError> {
        let guard = self.loads.acquire().await?;
        guard.run(async |client| load(client, &writer, &lookups).await).await
    }
}

/// Terminates any earlier session from this node that is still in the middle of a batch.
///
/// The node has abandoned that connection, but the server might never notice and would keep holding its locks.
async fn terminate_stale_session(
    client: &tokio_postgres::Client,
    batch: &WriteBatch,
) -> Result<(), tokio_postgres::Error> {
    // A row's `xmax` is the ID of the transaction that is updating it.
    const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = session_user \
                       AND backend_xid = (SELECT xmax FROM outpost_writers WHERE writer = $1 AND generation <= $2)";
    client
        .query_typed(TERMINATE, &[(&batch.writer, Type::TEXT), (&batch.position.generation, Type::INT8)])
        .await
        .map(drop)
}

async fn load(
    client: &tokio_postgres::Client,
    writer: &str,
    lookups: &[EntityLookup],
) -> Result<LoadResult, tokio_postgres::Error> {
    let modules: Vec<&str> = lookups.iter().map(|it| it.fencing_token.shard.module()).collect();
    let hashes: Vec<i64> = lookups.iter().map(|it| it.key.key_hash().into()).collect();
    let keys: Vec<&[u8]> = lookups.iter().map(|it| it.key.as_bytes()).collect();
    let calls: Vec<Option<&[u8]>> = lookups.iter().map(|it| Some(&it.call.as_ref()?[..])).collect();
    let parameters: [PgParameter<'_>; 5] = [
        (&writer, Type::TEXT),
        (&modules, Type::TEXT_ARRAY),
        (&hashes, Type::INT8_ARRAY),
        (&keys, Type::BYTEA_ARRAY),
        (&calls, Type::BYTEA_ARRAY),
    ];
    let rows = client.query_typed("SELECT * FROM outpost_load($1, $2, $3, $4, $5)", &parameters).await?;
    let mut loaded = LoadResult { position: BatchPosition::default(), found: Vec::new() };
    for (lookup, row) in lookups.iter().zip(rows) {
        if let (Some(generation), Some(batch)) = (row.try_get("generation")?, row.try_get("batch")?) {
            loaded.position = BatchPosition { generation, batch };
        }
        let mut found = LookupResult::default();
        if let Some(version) = row.try_get("version")? {
            let state: String = row.try_get("state")?;
            found.row = Some(Row { version, state: state.into_bytes(), reminders: row.try_get("reminders")? });
        }
        // The response itself is `NULL` if it was not cached, so use the timestamp to detect whether the row exists.
        let has_response = row.try_get::<_, Option<i64>>("at_ms")?.is_some();
        if has_response && let Some(call) = lookup.call {
            found.response = Some(StoredResponse { call, response: row.try_get("response")? });
        }
        loaded.found.push(found);
    }
    Ok(loaded)
}
