//! Methods for waiting on the background work of durable modules: index builds and prefix deletions.

use outpost_proto::shard::{AsKey, Key};
use tonic::Code;

use crate::{
    TestCluster,
    admin::{DeletionsRequest, DescribeRequest, PrefixRequest, SchemaRequest},
    wait::{until, within},
};

/// Methods for testing indexes and deletions.
impl TestCluster {
    /// Waits until every index that a running node declares can be queried.
    ///
    /// This is only needed after [`TestCluster::upgrade`] has added an index, since the indexes of a new cluster are
    /// ready from the start. An index whose function has changed remains ready until the change is detected, so poll
    /// for the new results with [`until`] instead.
    ///
    /// # Panics
    /// Panics if an index is not ready within 30 seconds, for example because two entities have the same value in a
    /// new unique index. The panic message includes the reason.
    pub async fn wait_indexed(&self) {
        for node in self.nodes.keys() {
            until("all indexes to be ready", async || self.check_indexes(node).await).await;
        }
    }

    /// Deletes all durable entities whose keys start with `prefix`, and waits until they are gone.
    ///
    /// The prefix stays blocked afterwards, so calls to its keys fail with `NOT_FOUND`.
    ///
    /// # Panics
    /// Panics if the prefix is invalid, or under the same conditions as [`TestCluster::wait_deleted`].
    pub async fn delete_prefix(&self, prefix: &(impl AsKey + ?Sized)) {
        let prefix = Key::new(prefix);
        let request =
            PrefixRequest { prefix: prefix.as_bytes().to_vec(), author: "tester".to_owned(), ..Default::default() };
        if let Err(status) = within("the deletion to start", self.any_admin().delete_prefix(request)).await {
            panic!("failed to delete prefix {prefix:?}: {}", status.message());
        }
        self.wait_deleted().await;
    }

    /// Waits until all prefix deletions have finished, including those started through an `outpost::PrefixDeleter`.
    ///
    /// If the deletion is started by an event or a reminder, call [`TestCluster::wait_idle`] first.
    ///
    /// # Panics
    /// Panics if a deletion has not finished within 30 seconds. The panic message lists the unfinished modules.
    pub async fn wait_deleted(&self) {
        until("all deletions to finish", async || {
            // Unfinished deletions are listed first.
            let request = DeletionsRequest { limit: 1, ..DeletionsRequest::default() };
            let listed = self.any_admin().deletions(request).await.map_err(|status| status.to_string())?.into_inner();
            match listed.deletions.iter().find(|deletion| !deletion.pending_modules.is_empty()) {
                Some(it) => {
                    Err(format!("{:?} is still being deleted in {:?}", Key::new(&it.prefix), it.pending_modules))
                }
                None => Ok(()),
            }
        })
        .await;
    }

    /// Returns an error describing the first of a node's indexes that is not ready.
    async fn check_indexes(&self, node: &str) -> Result<(), String> {
        let mut admin = self.admin(node);
        let program = admin.describe(DescribeRequest {}).await.map_err(|status| status.to_string())?.into_inner();
        for module in &program.modules {
            let schema = match admin.schema(SchemaRequest { module: module.name.clone() }).await {
                Ok(schema) => schema.into_inner(),
                // The module has no durable entities.
                Err(status) if status.code() == Code::FailedPrecondition => continue,
                Err(status) => return Err(status.to_string()),
            };
            if let Some(index) = schema.indexes.iter().rfind(|index| !index.is_ready) {
                // The cluster's problems name the entity that blocks a build.
                let problems = self.view_at(node).await.problems;
                return Err(format!(
                    "index {:?} of module `{}` is not ready: {} (problems: {problems:?})",
                    index.name, module.name, index.reason
                ));
            }
        }
        Ok(())
    }
}
