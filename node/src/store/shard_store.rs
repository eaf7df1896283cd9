//! Gives one instance of a shard its rows in the node's store.
//!
//! **Invariant:** after a save without a sure end, the shard loads nothing until a later batch has settled that save.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use outpost_proto::{id::ModuleName, shard::Key};

use super::{
    batch::{CallDigest, Change, FencingToken, Row, StoredResponse, Write},
    engine::{Found, Lookup, StoreError},
    entry::Report,
    node_store::NodeStore,
};

/// About the bytes of a report.
const REPORT_SIZE: usize = 256;

#[derive(Debug)]
pub(crate) struct ShardStore {
    pub(crate) node: Arc<NodeStore>,
    shard: ModuleName,
    /// `None` until the instance has raised its fence.
    fencing_token: ArcSwapOption<FencingToken>,
    /// The number of saves that have had no sure end.
    unconfirmed_saves: AtomicU64,
    /// How many of those a later batch has settled.
    settled: AtomicU64,
}

impl ShardStore {
    pub(crate) fn new(node: Arc<NodeStore>, shard: ModuleName) -> Self {
        Self {
            node,
            shard,
            fencing_token: ArcSwapOption::empty(),
            unconfirmed_saves: AtomicU64::new(0),
            settled: AtomicU64::new(0),
        }
    }

    /// Shuts the shard's earlier owners out. `statements` put `token` into the fence. `recorded` is the id of the cluster's
    /// store.
    pub(crate) async fn raise(
        &self,
        recorded: Option<&str>,
        statements: String,
        token: String,
    ) -> Result<(), StoreError> {
        let fencing_token =
            Arc::new(FencingToken { shard: self.shard.clone(), token, era: self.node.era_of(recorded)? });
        self.node.raises.ask(statements, 0).await?;
        // The batch checks the token. It also has a number, so the node notices if the store loses the raise.
        self.node.commits.ask(Write { fencing_token: Some(Arc::clone(&fencing_token)), ..Write::default() }, 0).await?;
        self.fencing_token.store(Some(fencing_token));
        Ok(())
    }

    /// Returns the era in which the fence was raised.
    pub(crate) fn era(&self) -> Option<u64> {
        self.fencing_token.load().as_ref().map(|fencing_token| fencing_token.era)
    }

    /// Returns the token that the shard's fence has now.
    pub(crate) async fn stored_token(&self) -> Result<Option<String>, StoreError> {
        const READ: &str = "SELECT owner || ' ' || epoch || ' ' || holder FROM outpost_fence WHERE shard = $1";
        Ok(self.node.database.query(READ, vec![self.shard.as_str().into()]).await?.pop().map(|mut row| row.text()))
    }

    /// Returns the row of a key. Cancel safe.
    pub(crate) async fn load(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        Ok(self.look_up(key, None).await?.row)
    }

    /// Returns the answer of a call, if the call has changed the entity. Cancel safe.
    pub(crate) async fn recall(&self, key: &Key, call: CallDigest) -> Result<Option<StoredResponse>, StoreError> {
        Ok(self.look_up(key, Some(call)).await?.response)
    }

    /// Commits a change. Returns `false` if the entry that has made its call has gone, so that the store has left it out.
    ///
    /// After [`StoreError::Away`], or if the future is dropped, the next load tells whether it has arrived.
    pub(crate) async fn save(&self, change: Arc<Change>) -> Result<bool, StoreError> {
        let bytes = change.size();
        self.write(Duration::ZERO, Write { change: Some(change), ..Write::default() }, bytes).await
    }

    /// Commits news of entries of the outbox. They wait for `linger` to join a commit that is made anyway.
    pub(crate) async fn report(&self, reports: Arc<[Report]>, linger: Duration) -> Result<(), StoreError> {
        let bytes = reports.len() * REPORT_SIZE;
        self.write(linger, Write { reports: Some(reports), ..Write::default() }, bytes).await.map(drop)
    }

    /// Waits until each earlier write has arrived, or never will. Cancel safe.
    pub(crate) async fn settle(&self) -> Result<(), StoreError> {
        let unconfirmed_saves = self.unconfirmed_saves.load(SeqCst);
        if unconfirmed_saves > self.settled.load(SeqCst) {
            self.node.commits.ask(Write::default(), 0).await?;
            self.settled.fetch_max(unconfirmed_saves, SeqCst);
        }
        Ok(())
    }

    async fn write(&self, linger: Duration, write: Write, bytes: usize) -> Result<bool, StoreError> {
        let write = Write { fencing_token: Some(self.fencing_token()?), ..write };
        let mut unconfirmed = UnconfirmedSave(Some(&self.unconfirmed_saves));
        let saved = self.node.commits.ask_within(linger, write, bytes).await;
        if !matches!(saved, Err(StoreError::Away(_))) {
            unconfirmed.0 = None;
        }
        saved
    }

    async fn look_up(&self, key: &Key, call: Option<CallDigest>) -> Result<Found, StoreError> {
        let fencing_token = self.fencing_token()?;
        self.settle().await?;
        self.node.loads.ask(Lookup { fencing_token, key: key.clone(), call }, 0).await
    }

    fn fencing_token(&self) -> Result<Arc<FencingToken>, StoreError> {
        self.fencing_token.load_full().ok_or_else(|| {
            StoreError::Refused("the instance does not serve yet; wait for `Context::on_activate`".to_owned())
        })
    }
}

/// Counts a save without a sure end when it is dropped.
struct UnconfirmedSave<'a>(Option<&'a AtomicU64>);

impl Drop for UnconfirmedSave<'_> {
    fn drop(&mut self) {
        if let Some(unconfirmed_saves) = self.0 {
            unconfirmed_saves.fetch_add(1, SeqCst);
        }
    }
}
