//! Baselines that write directly to the database, as an application without Outpost would.

use std::{
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use outpost::fence::{Dialect, Fence};
use outpost_tests::{
    measure::{LoadStats, drive},
    postgres::Postgres,
};
use rusqlite::{Connection, TransactionBehavior};
use tokio::task::{JoinSet, spawn_blocking};
use tokio_postgres::{Client, NoTls, Statement};

use super::KEYS;

/// Size of the connection pool.
const POOL: usize = 16;
const SHARDS: usize = 256;
const TABLE: &str = "CREATE TABLE wallets (owner TEXT PRIMARY KEY, money TEXT)";
const WRITE: &str = "INSERT INTO wallets VALUES ($1, $2) ON CONFLICT (owner) DO UPDATE SET money = excluded.money";

pub(super) enum Baseline {
    /// Two databases: fenced writes use SQLite's default rollback journal, and plain writes use WAL mode.
    Sqlite([Arc<Mutex<Connection>>; 2]),
    Postgres {
        pool: Arc<[tokio::sync::Mutex<Session>]>,
        _connections: JoinSet<()>,
    },
}

pub(super) struct Session {
    client: Client,
    fence: Statement,
    write: Statement,
}

/// Returns SQL that creates the tables and raises the fences.
fn schema(dialect: Dialect) -> String {
    let raise =
        |shard| Fence::detached(&format!("peer/{shard}"), "blue", 1).expect("invalid fence name").raise(dialect);
    let raises: Vec<String> = (0..SHARDS).map(raise).collect();
    format!("{}; {TABLE}; {}", dialect.table(), raises.join("; "))
}

/// Returns the shard, key and state for a random write.
fn any_write() -> [String; 3] {
    let key = rand::random_range(0..KEYS);
    [format!("peer/{}", key % SHARDS), key.to_string(), format!(r#"{{"free":{},"holds":{{}}}}"#, rand::random::<u16>())]
}

impl Baseline {
    pub(super) fn sqlite(dir: &Path) -> Self {
        Self::Sqlite(["DELETE", "WAL"].map(|journal| {
            let sql = Connection::open(dir.join(journal)).expect("failed to open database");
            let schema = schema(Dialect::Sqlite);
            sql.execute_batch(&format!("PRAGMA journal_mode = {journal}; BEGIN; {schema}; COMMIT"))
                .expect("failed to create tables");
            Arc::new(Mutex::new(sql))
        }))
    }

    pub(super) async fn postgres(server: &Postgres) -> Self {
        let mut connections = JoinSet::new();
        let mut pool = Vec::new();
        for index in 0..POOL {
            let (client, connection) = tokio_postgres::connect(&server.url(), NoTls).await.expect("failed to connect");
            connections.spawn(async { drop(connection.await) });
            if index == 0 {
                client.batch_execute(&schema(Dialect::Postgres)).await.expect("failed to create tables");
            }
            let fence = client
                .prepare("SELECT epoch FROM outpost_fence WHERE shard = $1 FOR UPDATE")
                .await
                .expect("failed to prepare statement");
            let write = client.prepare(WRITE).await.expect("failed to prepare statement");
            pool.push(tokio::sync::Mutex::new(Session { client, fence, write }));
        }
        Self::Postgres { pool: pool.into(), _connections: connections }
    }

    /// Runs one transaction per write, which reads the fence and then upserts a row.
    pub(super) async fn fenced_transactions(&self, callers: usize, time: Duration) -> LoadStats {
        match self {
            Self::Sqlite([sql, _]) => on_sqlite(sql, callers, time, true).await,
            Self::Postgres { pool, .. } => on_postgres(pool, callers, time, true).await,
        }
    }

    /// Commits one row at a time, which is the lower bound on the latency of a durable write.
    pub(super) async fn plain_commits(&self, time: Duration) -> LoadStats {
        match self {
            Self::Sqlite([_, sql]) => on_sqlite(sql, 1, time, false).await,
            Self::Postgres { pool, .. } => on_postgres(pool, 1, time, false).await,
        }
    }
}

async fn on_sqlite(sql: &Arc<Mutex<Connection>>, callers: usize, time: Duration, is_fenced: bool) -> LoadStats {
    let sql = Arc::clone(sql);
    let write = move || {
        let [shard, key, money] = any_write();
        let mut sql = sql.lock().expect("the lock is never poisoned");
        let transaction = sql.transaction_with_behavior(TransactionBehavior::Immediate)?;
        if is_fenced {
            transaction.prepare_cached("SELECT epoch FROM outpost_fence WHERE shard = ?1")?.exists([shard])?;
        }
        transaction.prepare_cached(WRITE)?.execute([key, money])?;
        transaction.commit()
    };
    let call = move |_| {
        let written = spawn_blocking(write.clone());
        async { written.await.expect("write task panicked").expect("commit failed") }
    };
    drive(callers, time, call).await
}

async fn on_postgres(
    pool: &Arc<[tokio::sync::Mutex<Session>]>,
    callers: usize,
    time: Duration,
    is_fenced: bool,
) -> LoadStats {
    let pool = Arc::clone(pool);
    let call = move |caller: usize| {
        let pool = Arc::clone(&pool);
        async move {
            let [shard, key, money] = any_write();
            let Session { client, fence, write } = &mut *pool[caller % POOL].lock().await;
            if !is_fenced {
                client.execute(&*write, &[&key, &money]).await.expect("commit failed");
                return;
            }
            let transaction = client.transaction().await.expect("failed to begin transaction");
            transaction.query_one(&*fence, &[&shard]).await.expect("failed to read fence");
            transaction.execute(&*write, &[&key, &money]).await.expect("write failed");
            transaction.commit().await.expect("commit failed");
        }
    };
    drive(callers, time, call).await
}
