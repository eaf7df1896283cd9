//! Keeps the wallets in SQLite, one row each. Nodes on several machines need a database server in its place.

use std::{path::PathBuf, sync::Arc};

use outpost::{
    AsKey as _, BoxError, Context, HashRange, Key, Store, StoredEntity,
    fence::{Dialect, Fence},
};
use rusqlite::{Connection, OptionalExtension as _, TransactionBehavior};
use tokio::{sync::Mutex, task::spawn_blocking};

use crate::Money;

/// The schema. The hash lets a shard find its reminders after a crash, without a look at other wallets.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS wallets (owner BLOB PRIMARY KEY, hash INTEGER, money TEXT, reminders BLOB, answers BLOB);
    CREATE INDEX IF NOT EXISTS reminded ON wallets (hash) WHERE reminders <> x''";

/// The connection of a node.
#[derive(Clone)]
pub(crate) struct Database(Arc<Mutex<Connection>>);

impl Database {
    pub(crate) async fn open(path: PathBuf) -> Result<Self, BoxError> {
        let database = Self(Arc::new(Mutex::new(spawn_blocking(|| Connection::open(path)).await??)));
        let schema = format!("BEGIN IMMEDIATE; {}; {SCHEMA}; COMMIT", Dialect::Sqlite.table());
        database.run(move |sql| Ok(sql.execute_batch(&schema)?)).await?;
        Ok(database)
    }

    /// Returns the store of one shard. Before the shard serves, it shuts out its earlier owners.
    pub(crate) fn for_shard(&self, ctx: Context) -> Rows {
        let rows = Rows { database: self.clone(), ctx: ctx.clone() };
        let database = self.clone();
        rows.ctx.on_activate(move |_| {
            let fence = ctx.fence();
            database.run(move |sql| {
                let transaction = sql.transaction_with_behavior(TransactionBehavior::Immediate)?;
                transaction.execute_batch(&fence.raise(Dialect::Sqlite))?;
                check(&transaction, &fence)?;
                Ok(transaction.commit()?)
            })
        });
        rows
    }

    /// Runs statements on a thread that may block.
    fn run<T, F>(&self, work: F) -> impl Future<Output = Result<T, BoxError>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&mut Connection) -> Result<T, BoxError> + Send + 'static,
    {
        let turn = Arc::clone(&self.0).lock_owned();
        async move {
            let mut connection = turn.await;
            spawn_blocking(move || work(&mut connection)).await?
        }
    }
}

/// Fails unless this owner of the shard is its newest one.
fn check(sql: &Connection, fence: &Fence) -> Result<(), BoxError> {
    let stored: Option<String> = sql.query_row(&fence.read(Dialect::Sqlite), (), |row| row.get(0)).optional()?;
    Ok(fence.check(stored.as_deref())?)
}

/// The rows of one shard.
pub(crate) struct Rows {
    database: Database,
    ctx: Context,
}

impl Store<Money> for Rows {
    async fn load(&self, key: &Key) -> Result<Option<StoredEntity<Money>>, BoxError> {
        let key = key.clone();
        let query = "SELECT money, reminders, answers FROM wallets WHERE owner = ?1";
        let row = self
            .database
            .run(move |sql| Ok(sql.query_row(query, [key.as_bytes()], |row| row.try_into()).optional()?));
        let Some((money, reminders, answers)): Option<(String, _, _)> = row.await? else { return Ok(None) };
        Ok(Some(StoredEntity { state: serde_json::from_str(&money)?, reminders, answers }))
    }

    async fn save(&self, key: &Key, wallet: Option<StoredEntity<&Money>>) -> Result<(), BoxError> {
        let row = match wallet {
            Some(StoredEntity { state, reminders, answers }) => {
                Some((serde_json::to_string(state)?, reminders, answers))
            }
            None => None,
        };
        let key = key.clone();
        let fence = self.ctx.fence();
        let saved = self.database.run(move |sql| {
            let transaction = sql.transaction_with_behavior(TransactionBehavior::Immediate)?;
            check(&transaction, &fence)?;
            transaction.execute("DELETE FROM wallets WHERE owner = ?1", [key.as_bytes()])?;
            if let Some((money, reminders, answers)) = row {
                let values = (key.as_bytes(), key.key_hash(), money, reminders, answers);
                transaction.execute("INSERT INTO wallets VALUES (?1, ?2, ?3, ?4, ?5)", values)?;
            }
            Ok(transaction.commit()?)
        });
        saved.await
    }

    /// SQLite runs in this process, so a transaction that has failed is over.
    fn may_arrive_late(&self, _: &BoxError) -> bool {
        false
    }

    async fn reminders(&self, range: HashRange) -> Result<Vec<(Key, Vec<u8>)>, BoxError> {
        // With the casts, a damaged row is the problem of its own wallet, and does not fail the query.
        let query = "SELECT CAST(owner AS BLOB), CAST(reminders AS BLOB) FROM wallets \
                     WHERE reminders <> x'' AND hash BETWEEN ?1 AND ?2 AND owner IS NOT NULL";
        let found = self.database.run(move |sql| {
            let mut query = sql.prepare(query)?;
            let rows = query.query_map([range.first(), range.last()], |row| {
                Ok((Key::new(&row.get::<_, Vec<u8>>(0)?), row.get(1)?))
            })?;
            Ok(rows.collect::<Result<_, _>>()?)
        });
        found.await
    }
}
