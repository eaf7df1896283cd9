use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use outpost_proto::{
    id::{Incarnation, ModuleName, NodeId, Timestamp},
    shard::Key,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    batch::{Batch, Change, Committed, Row},
    checkpoints::CheckpointTable,
    database::Database,
    dialect::Dialect,
    engine::{Columns, Engine, Loaded, Lookup, StoreError, Value},
    expiry,
    location::Location,
    node_store::NodeStore,
    shard_store::ShardStore,
    sqlite::Sqlite,
};
use crate::{config::Settings, machine::ClusterClock};

/// SQLite behind a network that withholds each batch with the state `late`.
#[derive(Debug)]
struct Withholding {
    sqlite: Sqlite,
    withheld: Mutex<Vec<Arc<Batch>>>,
    has_withheld: Notify,
}

#[async_trait::async_trait]
impl Engine for Withholding {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    async fn script(&self, statements: String) -> Result<(), StoreError> {
        self.sqlite.script(statements).await
    }

    async fn query(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<Columns>, StoreError> {
        self.sqlite.query(statement, values).await
    }

    async fn update(&self, statement: &'static str, values: Vec<Value>) -> Result<u64, StoreError> {
        self.sqlite.update(statement, values).await
    }

    async fn commit(&self, batch: Arc<Batch>) -> Result<Option<Committed>, StoreError> {
        if !batch.changes.iter().any(|(_, change)| change.row == row("late")) {
            return self.sqlite.commit(batch).await;
        }
        self.withheld.lock().push(batch);
        self.has_withheld.notify_one();
        Err(StoreError::Away("the connection broke".to_owned()))
    }

    async fn load(&self, writer: String, lookups: Vec<Lookup>) -> Result<Loaded, StoreError> {
        self.sqlite.load(writer, lookups).await
    }
}

fn row(state: &str) -> Option<Row> {
    Some(Row { version: 1, state: state.into(), reminders: Vec::new() })
}

fn change(state: &str) -> Change {
    Change {
        key: Key::new("ada"),
        row: row(state),
        reminder_count: 0,
        due: None,
        response: None,
        sent: Vec::new(),
        taken: None,
    }
}

fn database(engine: Arc<dyn Engine>) -> Arc<Database> {
    Arc::new(Database::new(Location { engine, place: String::new() }, Duration::from_secs(60), Arc::default()))
}

/// Runs a node's store while `test` runs.
async fn with_store(test: impl AsyncFnOnce(&Arc<NodeStore>, &Withholding)) {
    let engine =
        Arc::new(Withholding { sqlite: Sqlite::new(None), withheld: Mutex::default(), has_withheld: Notify::new() });
    let node = Arc::new(NodeStore::new(database(Arc::clone(&engine) as _), &Settings::default()));
    node.reach().await;
    let me = Incarnation { node: NodeId::parse("n1").unwrap(), generation: 1 };
    tokio::select! {
        () = node.run("blue", &me, ClusterClock::with_error(Arc::default())) => {}
        () = test(&node, &engine) => {}
    }
}

async fn owner(node: &Arc<NodeStore>, epoch: u64) -> ShardStore {
    let shard = ShardStore::new(Arc::clone(node), ModuleName::parse("cart").unwrap());
    let id = node.condition().borrow().id.clone();
    let raise = format!("REPLACE INTO outpost_fence VALUES ('cart', 'cart', 'blue', {epoch}, 'n1')");
    shard.raise(id.as_deref(), raise, format!("blue {epoch} n1")).await.unwrap();
    shard
}

/// INV-12.
#[tokio::test]
async fn save_that_was_given_up_can_not_arrive_after_the_next_load() {
    with_store(async |node, engine| {
        let shard = owner(node, 1).await;
        shard.save(change("first").into()).await.unwrap();
        tokio::select! {
            saved = shard.save(change("late").into()) => panic!("{saved:?}"),
            () = engine.has_withheld.notified() => {}
        }
        assert_eq!(shard.load(&Key::new("ada")).await.unwrap(), row("first"));
        let withheld = std::mem::take(&mut *engine.withheld.lock());
        for batch in withheld {
            assert_eq!(engine.sqlite.commit(batch).await.unwrap(), None);
        }
    })
    .await;
}

/// INV-12.
#[tokio::test]
async fn former_owner_writes_nothing_in_a_batch_that_it_shares_with_its_successor() {
    with_store(async |node, _| {
        let former = owner(node, 1).await;
        let present = owner(node, 2).await;
        let saved = tokio::join!(present.save(change("present").into()), former.save(change("former").into()));
        assert_eq!(saved, (Ok(true), Err(StoreError::Fenced)));
        assert_eq!(present.load(&Key::new("ada")).await.unwrap(), row("present"));
    })
    .await;
}

#[tokio::test]
async fn cluster_expires_only_its_own_old_answers() {
    let database = database(Arc::new(Sqlite::new(None)));
    database.identify().await.unwrap();
    let rows = "INSERT INTO outpost_fence VALUES ('cart', 'cart', 'blue', 1, 'n1'), ('bank', 'bank', 'green', 1, 'n1'); \
                INSERT INTO outpost_answers VALUES \
                ('cart', x'00', x'01', 5, NULL), ('cart', x'00', x'02', 20, NULL), ('bank', x'00', x'03', 6, NULL)";
    database.engine.script(rows.to_owned()).await.unwrap();
    expiry::delete(&database, "blue", Timestamp(10)).await;
    let left = database.query("SELECT at_ms FROM outpost_answers ORDER BY at_ms", Vec::new()).await.unwrap();
    assert_eq!(left.into_iter().map(|mut row| row.number()).collect::<Vec<_>>(), [6, 20]);
}

#[tokio::test]
async fn checkpoint_of_many_parts_is_read_whole_and_leaves_no_part() {
    let database = database(Arc::new(Sqlite::new(None)));
    let table = CheckpointTable::new(Arc::clone(&database));
    let chunks = [3, 0, 5 << 19, 1 << 19].map(|size| (0..size).map(|at| (at % 251) as u8).collect::<Bytes>());
    for name in ["1", "2"] {
        table.write("blue/cart", name, chunks.to_vec(), Timestamp(7)).await.unwrap();
    }
    table.write("blue/cart.1", "1", vec![Bytes::from("x")], Timestamp(7)).await.unwrap();
    table.delete("blue/cart", "1").await.unwrap();
    assert_eq!(table.list(Some("blue/cart"), 10).await.unwrap(), [("blue/cart".to_owned(), "2".to_owned())]);
    assert!(table.read("blue/cart", "2").await.unwrap() == (chunks.concat().into(), Timestamp(7)));
    let mut rows = database.query("SELECT count(*) FROM outpost_checkpoints", Vec::new()).await.unwrap();
    assert_eq!(rows[0].number(), 5);
}
