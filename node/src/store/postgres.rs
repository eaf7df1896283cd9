//! Runs the store on PostgreSQL, on four connections at most.
//!
//! Each request is one message of the client, without a named statement or an open transaction. So it works behind
//! PgBouncer in transaction mode, and a node that freezes holds no lock.

mod commit;
mod server;
mod session;

use std::{sync::Arc, time::Duration};

use outpost_proto::shard::AsKey as _;
use tokio_postgres::types::{ToSql, Type};

use super::{
    batch::{Batch, Committed, Position, Row, StoredResponse},
    dialect::Dialect,
    engine::{Columns, Engine, Found, Loaded, Lookup, StoreError, Value},
};
pub(super) use server::{Server, UrlError};
use session::Lane;

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

#[derive(Debug)]
pub(super) struct Postgres {
    commits: Lane,
    loads: Lane,
    scripts: Lane,
    others: Lane,
}

impl Postgres {
    pub(super) fn new(server: Server, timeout: Duration) -> Self {
        Self {
            commits: Lane::new(server.clone(), timeout),
            loads: Lane::new(server.clone(), timeout),
            scripts: Lane::new(server.clone(), timeout),
            others: Lane::new(server, timeout),
        }
    }
}

fn parameters(values: &[Value]) -> Vec<Parameter<'_>> {
    fn parameter(value: &Value) -> Parameter<'_> {
        match value {
            Value::Null => (&None::<i64>, Type::INT8),
            Value::Number(number) => (number, Type::INT8),
            Value::Text(text) => (text, Type::TEXT),
            Value::Bytes(bytes) => (bytes, Type::BYTEA),
        }
    }
    values.iter().map(parameter).collect()
}

fn columns(row: &tokio_postgres::Row) -> Result<Columns, tokio_postgres::Error> {
    let mut values = Vec::with_capacity(row.len());
    for (index, column) in row.columns().iter().enumerate() {
        let value = match *column.type_() {
            Type::INT8 => row.try_get::<_, Option<i64>>(index)?.map(Value::Number),
            Type::BYTEA => row.try_get::<_, Option<&[u8]>>(index)?.map(Value::from),
            _ => row.try_get::<_, Option<&str>>(index)?.map(|text| text.as_bytes().into()),
        };
        values.push(value.unwrap_or(Value::Null));
    }
    Ok(Columns::new(values))
}

#[async_trait::async_trait]
impl Engine for Postgres {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn has_own_timeouts(&self) -> bool {
        true
    }

    async fn script(&self, statements: String) -> Result<(), StoreError> {
        let turn = self.scripts.turn().await?;
        turn.run(async |client| client.batch_execute(&statements).await).await
    }

    async fn query(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<Columns>, StoreError> {
        let turn = self.others.turn().await?;
        turn.run(async |client| {
            client.query_typed(statement, &parameters(&values)).await?.iter().map(columns).collect()
        })
        .await
    }

    async fn update(&self, statement: &'static str, values: Vec<Value>) -> Result<u64, StoreError> {
        let turn = self.others.turn().await?;
        turn.run(async |client| client.execute_typed(statement, &parameters(&values)).await).await
    }

    async fn commit(&self, batch: Arc<Batch>) -> Result<Option<Committed>, StoreError> {
        let turn = self.commits.turn().await?;
        let is_new = turn.is_new();
        turn.run(async |client| {
            if is_new {
                end_earlier_session(client, &batch).await?;
            }
            commit::run(client, &batch).await
        })
        .await
    }

    async fn load(&self, writer: String, lookups: Vec<Lookup>) -> Result<Loaded, StoreError> {
        let turn = self.loads.turn().await?;
        turn.run(async |client| load(client, &writer, &lookups).await).await
    }
}

/// Ends a session of this node that is still inside a batch. Its connection was given up, and the server may never notice.
async fn end_earlier_session(client: &tokio_postgres::Client, batch: &Batch) -> Result<(), tokio_postgres::Error> {
    // A row's `xmax` is the transaction that changes it.
    const END: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = session_user \
                       AND backend_xid = (SELECT xmax FROM outpost_writers WHERE writer = $1 AND generation <= $2)";
    client.query_typed(END, &[(&batch.writer, Type::TEXT), (&batch.position.generation, Type::INT8)]).await.map(drop)
}

async fn load(
    client: &tokio_postgres::Client,
    writer: &str,
    lookups: &[Lookup],
) -> Result<Loaded, tokio_postgres::Error> {
    let modules: Vec<&str> = lookups.iter().map(|it| it.fencing_token.shard.module()).collect();
    let hashes: Vec<i64> = lookups.iter().map(|it| it.key.key_hash().into()).collect();
    let keys: Vec<&[u8]> = lookups.iter().map(|it| it.key.as_bytes()).collect();
    let calls: Vec<Option<&[u8]>> = lookups.iter().map(|it| Some(&it.call.as_ref()?[..])).collect();
    let parameters: [Parameter<'_>; 5] = [
        (&writer, Type::TEXT),
        (&modules, Type::TEXT_ARRAY),
        (&hashes, Type::INT8_ARRAY),
        (&keys, Type::BYTEA_ARRAY),
        (&calls, Type::BYTEA_ARRAY),
    ];
    let rows = client.query_typed("SELECT * FROM outpost_load($1, $2, $3, $4, $5)", &parameters).await?;
    let mut loaded = Loaded { position: Position::default(), found: Vec::new() };
    for (lookup, row) in lookups.iter().zip(rows) {
        if let (Some(generation), Some(batch)) = (row.try_get("generation")?, row.try_get("batch")?) {
            loaded.position = Position { generation, batch };
        }
        let mut found = Found::default();
        if let Some(version) = row.try_get("version")? {
            let state: String = row.try_get("state")?;
            found.row = Some(Row { version, state: state.into_bytes(), reminders: row.try_get("reminders")? });
        }
        let has_response = row.try_get::<_, Option<i64>>("at_ms")?.is_some();
        if has_response && let Some(call) = lookup.call {
            found.response = Some(StoredResponse { call, response: row.try_get("response")? });
        }
        loaded.found.push(found);
    }
    Ok(loaded)
}
