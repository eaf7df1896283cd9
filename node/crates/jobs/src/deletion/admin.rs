//! Deletes, lists and releases key prefixes for the admin API.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::try_join_all;
use outpost_core::machine::ClusterClock;
use outpost_proto::admin::v1::{DeletionsResponse, PrefixDeletion};
use outpost_store::node_store::NodeStore;
use tonic::{Code, Status};

use super::{PrefixDeleter, PrefixScope};

/// Number of unfinished deletions whose progress is read concurrently.
const CONCURRENT_READS: usize = 8;

#[derive(Debug)]
pub struct StorePrefixes {
    store: Arc<NodeStore>,
    deleter: PrefixDeleter,
}

impl StorePrefixes {
    pub fn new(store: &Arc<NodeStore>, scope: PrefixScope, clock: ClusterClock) -> Self {
        let deleter = PrefixDeleter::new(Some(Arc::clone(store)), scope, clock);
        Self { store: Arc::clone(store), deleter }
    }

    /// Groups the tombstones of `modules` by prefix. Unfinished deletions are left at 0%.
    fn grouped(&self, modules: &BTreeSet<String>, prefix: Option<&[u8]>) -> Vec<PrefixDeletion> {
        let tombstones = self.store.tombstones().borrow();
        let mut grouped = BTreeMap::<&[u8], PrefixDeletion>::new();
        for deletion in tombstones.all() {
            if !modules.contains(&deletion.module) || prefix.is_some_and(|prefix| *prefix != *deletion.prefix) {
                continue;
            }
            let group = grouped.entry(&deletion.prefix).or_insert_with(|| PrefixDeletion {
                prefix: deletion.prefix.clone(),
                percent: 100,
                ..PrefixDeletion::default()
            });
            group.modules.push(deletion.module.clone());
            group.requested_ms = group.requested_ms.max(deletion.requested_at.0);
            if deletion.is_pending() {
                group.pending_modules.push(deletion.module.clone());
                group.percent = 0;
            }
        }
        grouped.into_values().collect()
    }

    async fn add_progress(&self, deletion: &mut PrefixDeletion) -> Result<(), Status> {
        if deletion.pending_modules.is_empty() {
            return Ok(());
        }
        match self.deleter.progress(&deletion.prefix).await {
            Ok(progress) => {
                // Progress only covers running modules, whereas the list also has those that were removed.
                deletion.percent = progress.percent.min(99);
                Ok(())
            }
            // The deletion finished and was released after we listed it.
            Err(status) if status.code() == Code::NotFound => Ok(()),
            Err(status) => Err(status),
        }
    }

    pub fn check(&self, prefix: &[u8]) -> Result<(), Status> {
        super::checked(prefix).map(drop)
    }

    pub async fn delete(&self, prefix: &[u8]) -> Result<(), Status> {
        self.deleter.delete(prefix).await
    }

    pub async fn release(&self, prefix: &[u8]) -> Result<(), Status> {
        self.deleter.release(prefix).await
    }

    pub async fn list(&self, prefix: Option<&[u8]>, limit: usize) -> Result<DeletionsResponse, Status> {
        let refreshed = self.store.refresh_tombstones().await;
        refreshed.map_err(|error| Status::unavailable(format!("failed to read from the store: {error}")))?;
        let mut modules = self.deleter.all_modules().await?;
        modules.remove(self.store.future_modules());
        let mut deletions = self.grouped(&modules, prefix);
        let total = deletions.len() as u64;
        deletions.sort_by_key(|deletion| (deletion.pending_modules.is_empty(), Reverse(deletion.requested_ms)));
        deletions.truncate(limit);
        for chunk in deletions.chunks_mut(CONCURRENT_READS) {
            let mut reads = Vec::new();
            for deletion in chunk {
                reads.push(self.add_progress(deletion));
            }
            try_join_all(reads).await?;
        }
        Ok(DeletionsResponse { deletions, total })
    }
}
