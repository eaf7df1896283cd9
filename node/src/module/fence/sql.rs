//! Writes the SQL of a [`Fence`].
//!
//! Values are part of the text. Each is a number, or a name that was checked to need no quotes. So a raise is one message,
//! and a client that freezes meanwhile holds no lock.

use std::iter::successors;

use outpost_proto::id::ModuleName;

use super::Fence;
use crate::store::dialect::{Dialect, POSTGRES_LOCK};

impl Fence {
    /// Returns the statements that shut out the earlier owners of this shard, and of the shards that it was split from.
    /// They change nothing for a later owner or another cluster, so check the token afterwards.
    ///
    /// With SQLite, run them in one transaction. With PostgreSQL, send them as one batch outside of a transaction, as
    /// `batch_execute` of tokio-postgres does. There they end each session in which an earlier owner holds the fence.
    #[must_use]
    pub fn raise(&self, dialect: Dialect) -> String {
        let Self { shard, claim, epoch, holder, .. } = self;
        let module = shard.module();
        let owner = &claim.owner;
        let lineage = list(successors(Some(shard.clone()), ModuleName::parent));
        let earlier = format!("shard IN ({lineage}) AND owner = '{owner}' AND epoch < {epoch}");
        // No owner has an empty name, and SQL has no empty list.
        let adopted =
            format!("module = '{module}' AND owner IN ({})", list(claim.replaces.iter().chain([&String::new()])));
        let mut statements = Vec::new();
        if dialect == Dialect::Postgres {
            statements.extend([
                // At a stricter level, the statements below would not see what they have waited for.
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED".to_owned(),
                POSTGRES_LOCK.to_owned(),
                // A frozen owner would hold its row for ever. A row's `xmax` is the transaction that has locked it.
                format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE granted AND transactionid::text IN \
                     (SELECT xmax::text FROM outpost_fence WHERE ({earlier}) OR ({adopted}))"
                ),
                // An owner may lock its row again, and freeze only then. The next activation ends its session.
                "SET LOCAL lock_timeout = '2s'".to_owned(),
            ]);
        }
        statements.extend([
            // A new shard belongs to the cluster that has the module's other shards.
            format!(
                "INSERT INTO outpost_fence SELECT '{shard}', '{module}', \
                 COALESCE((SELECT owner FROM outpost_fence WHERE module = '{module}' LIMIT 1), '{owner}'), 0, '' \
                 WHERE NOT EXISTS (SELECT 1 FROM outpost_fence WHERE shard = '{shard}')"
            ),
            // The other cluster may have had other shards, so an adoption takes all at once.
            format!("UPDATE outpost_fence SET owner = '{owner}', epoch = 0, holder = '' WHERE {adopted}"),
            format!("UPDATE outpost_fence SET epoch = {epoch}, holder = '{holder}' WHERE {earlier}"),
        ]);
        statements.join("; ")
    }

    /// Returns the query for the stored token. Its result is one row with the text column `token`, or no row. Nobody can
    /// raise the fence until the query's transaction has ended.
    #[must_use]
    pub fn read(&self, dialect: Dialect) -> String {
        let lock = match dialect {
            Dialect::Sqlite => "",
            Dialect::Postgres => " FOR UPDATE",
        };
        let shard = &self.shard;
        format!(
            "SELECT owner || ' ' || epoch || ' ' || holder AS token FROM outpost_fence WHERE shard = '{shard}'{lock}"
        )
    }
}

/// Returns names as a list of SQL strings.
fn list(names: impl Iterator<Item: std::fmt::Display>) -> String {
    names.map(|name| format!("'{name}'")).collect::<Vec<_>>().join(", ")
}
