//! Direct SQL access to a database of either engine.

use std::{fmt, path::Path, pin::pin, str::FromStr};

use outpost_tests::postgres::Postgres;
use rusqlite::{params_from_iter, types::Value};
use tokio::task::JoinSet;
use tokio_postgres::{
    Client, NoTls,
    binary_copy::BinaryCopyInWriter,
    types::{ToSql, Type},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Sqlite,
    Postgres,
}

impl FromStr for Engine {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        match name {
            "sqlite" => Ok(Self::Sqlite),
            "postgres" => Ok(Self::Postgres),
            _ => Err(()),
        }
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sqlite => "SQLite",
            Self::Postgres => "PostgreSQL",
        })
    }
}

/// A table and the comma-separated columns that rows provide values for.
#[derive(Clone, Copy)]
pub(crate) struct Table {
    pub(crate) name: &'static str,
    pub(crate) columns: &'static str,
}

pub(crate) enum Database {
    /// The path of the database file. Connections are short-lived, so that they don't interfere with the node's.
    Sqlite(String),
    Postgres(Box<PostgresDatabase>),
}

pub(crate) struct PostgresDatabase {
    client: Client,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
    server: Postgres,
}

impl Database {
    pub(crate) fn sqlite(path: &Path) -> Self {
        Self::Sqlite(path.display().to_string())
    }

    /// Starts a dedicated PostgreSQL server with default settings.
    pub(crate) async fn postgres() -> Self {
        let server = Postgres::with("").await;
        let connected = tokio_postgres::connect(&server.session_url(), NoTls).await;
        let (client, connection) = connected.expect("failed to connect to PostgreSQL");
        Self::Postgres(Box::new(PostgresDatabase { client, _connection: JoinSet::from_iter([connection]), server }))
    }

    pub(crate) fn url(&self) -> String {
        match self {
            Self::Sqlite(path) => format!("sqlite:{path}"),
            Self::Postgres(postgres) => postgres.server.url(),
        }
    }

    pub(crate) async fn execute(&self, statements: &str) {
        match self {
            Self::Sqlite(path) => open(path).execute_batch(statements).expect("statement failed"),
            Self::Postgres(postgres) => postgres.client.batch_execute(statements).await.expect("statement failed"),
        }
    }

    /// Runs a query that returns a single 64-bit integer.
    pub(crate) async fn number(&self, query: &str, parameters: &[Value]) -> i64 {
        match self {
            Self::Sqlite(path) => {
                open(path).query_one(query, params_from_iter(parameters), |row| row.get(0)).expect("query failed")
            }
            Self::Postgres(postgres) => {
                let parameters: Vec<_> = parameters.iter().map(to_sql).collect();
                postgres.client.query_one(query, &parameters).await.expect("query failed").get(0)
            }
        }
    }

    /// Runs a query that returns a single byte string.
    pub(crate) async fn bytes(&self, query: &str) -> Vec<u8> {
        match self {
            Self::Sqlite(path) => open(path).query_one(query, (), |row| row.get(0)).expect("query failed"),
            Self::Postgres(postgres) => postgres.client.query_one(query, &[]).await.expect("query failed").get(0),
        }
    }

    /// Returns `true` if the table has a row with exactly these values.
    pub(crate) async fn contains(&self, table: Table, row: &[Value]) -> bool {
        let placeholders = placeholders(table);
        let query = format!("SELECT count(*) FROM {} WHERE ({}) = ({placeholders})", table.name, table.columns);
        self.number(&query, row).await == 1
    }

    pub(crate) async fn insert_one(&self, table: Table, row: &[Value]) {
        self.number(&format!("{} RETURNING CAST(1 AS bigint)", insert_statement(table)), row).await;
    }

    /// Inserts many rows. No node may be using the database.
    pub(crate) async fn insert(&self, table: Table, rows: impl Iterator<Item = Vec<Value>>) {
        match self {
            Self::Sqlite(path) => insert_into_sqlite(path, table, rows).expect("failed to insert rows"),
            Self::Postgres(postgres) => copy(&postgres.client, table, rows).await.expect("failed to copy rows"),
        }
    }

    /// Writes back earlier changes, so that doing so doesn't slow down the next measurement.
    pub(crate) async fn checkpoint(&self) {
        // A node that uses SQLite checkpoints as it goes.
        if let Self::Postgres(postgres) = self {
            postgres.server.sql("CHECKPOINT").await;
        }
    }
}

fn open(path: &str) -> rusqlite::Connection {
    rusqlite::Connection::open(path).expect("failed to open SQLite database")
}

fn placeholders(table: Table) -> String {
    let placeholders: Vec<String> = (1..=table.columns.split(',').count()).map(|number| format!("${number}")).collect();
    placeholders.join(", ")
}

fn insert_statement(table: Table) -> String {
    format!("INSERT INTO {} ({}) VALUES ({})", table.name, table.columns, placeholders(table))
}

fn insert_into_sqlite(path: &str, table: Table, rows: impl Iterator<Item = Vec<Value>>) -> rusqlite::Result<()> {
    let connection = open(path);
    // With a cache of 1 GiB, each page is only written once.
    connection.execute_batch("PRAGMA cache_size = -1048576; BEGIN")?;
    let mut statement = connection.prepare(&insert_statement(table))?;
    for row in rows {
        statement.execute(params_from_iter(row))?;
    }
    connection.execute_batch("COMMIT; PRAGMA wal_checkpoint(TRUNCATE)")
}

async fn copy(
    client: &Client,
    table: Table,
    rows: impl Iterator<Item = Vec<Value>>,
) -> Result<(), tokio_postgres::Error> {
    let Table { name, columns } = table;
    // Building the primary key afterwards is several times faster than updating it for each row.
    let definition = format!("SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = '{name}_pkey'");
    let primary_key: String = client.query_one(&definition, &[]).await?.get(0);
    client.batch_execute(&format!("ALTER TABLE {name} DROP CONSTRAINT {name}_pkey")).await?;

    let select = client.prepare(&format!("SELECT {columns} FROM {name}")).await?;
    let types: Vec<Type> = select.columns().iter().map(|column| column.type_().clone()).collect();
    let sink = client.copy_in(&format!("COPY {name} ({columns}) FROM STDIN BINARY")).await?;
    let mut writer = pin!(BinaryCopyInWriter::new(sink, &types));
    for row in rows {
        writer.as_mut().write_raw(row.iter().map(to_sql)).await?;
    }
    writer.finish().await?;

    client.batch_execute(&format!("ALTER TABLE {name} ADD {primary_key}")).await?;
    // Otherwise, autovacuum would process the new rows in the middle of a measurement.
    client.batch_execute(&format!("VACUUM ANALYZE {name}")).await
}

fn to_sql(value: &Value) -> &(dyn ToSql + Sync) {
    match value {
        Value::Integer(number) => number,
        Value::Text(text) => text,
        Value::Blob(bytes) => bytes,
        Value::Null | Value::Real(_) => unreachable!("rows only contain integers, text and bytes"),
    }
}
