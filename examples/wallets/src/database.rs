//! Keeps the wallets in SQLite, one row each. Nodes on several machines need a database server in its place.

use std::{iter::successors, path::PathBuf, sync::Arc};

use outpost::{AsKey as _, BoxError, Context, HashRange, Key, ModuleName, Store, Stored, fence};
use rusqlite::{Connection, OptionalExtension as _, TransactionBehavior};
use tokio::{sync::Mutex, task::spawn_blocking};

use crate::Money;

/// The schema. The hash lets a shard find its reminders after a crash, without a look at other wallets.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS wallets (owner BLOB PRIMARY KEY, hash INTEGER, money TEXT, reminders BLOB);
    CREATE INDEX IF NOT EXISTS reminded ON wallets (hash) WHERE reminders <> x''";

/// The connection of a node.
#[derive(Clone)]
pub(crate) struct Database(Arc<Mutex<Connection>>);

impl Database {
    pub(crate) async fn open(path: PathBuf) -> Result<Self, BoxError> {
        let database = Self(Arc::new(Mutex::new(spawn_blocking(|| Connection::open(path)).await??)));
        database
            .run(|sql| Ok(sql.execute_batch(&format!("BEGIN IMMEDIATE; {}; {SCHEMA}; COMMIT", fence::TABLE))?))
            .await?;
        Ok(database)
    }

    /// Returns the store of one shard. Before the shard serves, it shuts out its earlier owners, and the owners of the
    /// shards that it was split from.
    pub(crate) fn for_shard(&self, ctx: Context) -> Rows {
        let (database, shard) = (self.clone(), ctx.module().clone());
        ctx.on_activate(move |epoch| {
            let shard = shard.clone();
            database.run(move |sql| {
                let transaction = sql.transaction_with_behavior(TransactionBehavior::Immediate)?;
                for name in successors(Some(shard.clone()), ModuleName::parent) {
                    transaction.execute(fence::RAISE, (name.as_str(), epoch.cast_signed()))?;
                }
                check(&transaction, &shard, epoch)?;
                Ok(transaction.commit()?)
            })
        });
        Rows { database: self.clone(), ctx }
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

/// Fails unless the shard's owner at `epoch` is its newest one.
fn check(sql: &Connection, shard: &ModuleName, epoch: u64) -> Result<(), BoxError> {
    let stored = sql.query_row(fence::READ_SQLITE, [shard.as_str()], |row| row.get(0)).optional()?;
    Ok(fence::check(shard.as_str(), epoch, stored)?)
}

/// The rows of one shard.
pub(crate) struct Rows {
    database: Database,
    ctx: Context,
}

impl Store<Money> for Rows {
    async fn load(&self, key: &Key) -> Result<Option<Stored<Money>>, BoxError> {
        let (key, query) = (key.clone(), "SELECT money, reminders FROM wallets WHERE owner = $1");
        let row = self
            .database
            .run(move |sql| Ok(sql.query_row(query, [key.as_bytes()], |row| row.try_into()).optional()?));
        let Some((money, reminders)): Option<(String, _)> = row.await? else { return Ok(None) };
        Ok(Some(Stored { state: serde_json::from_str(&money)?, reminders }))
    }

    async fn save(&self, key: &Key, wallet: Option<Stored<&Money>>) -> Result<(), BoxError> {
        let row = wallet.map(|it| serde_json::to_string(it.state).map(|money| (money, it.reminders))).transpose()?;
        let (key, shard, epoch) = (key.clone(), self.ctx.module().clone(), self.ctx.epoch());
        let saved = self.database.run(move |sql| {
            let transaction = sql.transaction_with_behavior(TransactionBehavior::Immediate)?;
            check(&transaction, &shard, epoch)?;
            transaction.execute("DELETE FROM wallets WHERE owner = $1", [key.as_bytes()])?;
            if let Some((money, reminders)) = row {
                let values = (key.as_bytes(), key.key_hash(), money, reminders);
                transaction.execute("INSERT INTO wallets VALUES ($1, $2, $3, $4)", values)?;
            }
            Ok(transaction.commit()?)
        });
        saved.await
    }

    async fn reminders(&self, range: HashRange) -> Result<Vec<(Key, Vec<u8>)>, BoxError> {
        let found = self.database.run(move |sql| {
            let mut query =
                sql.prepare("SELECT owner, reminders FROM wallets WHERE reminders <> x'' AND hash BETWEEN $1 AND $2")?;
            let rows = query.query_map([range.first(), range.last()], |row| {
                Ok((Key::new(&row.get::<_, Vec<u8>>(0)?), row.get(1)?))
            })?;
            Ok(rows.collect::<Result<_, _>>()?)
        });
        found.await
    }
}
