//! SQL statements for raising and reading a [`Fence`].
//!
//! Values are inlined into the SQL text, which is safe because each one is either a number or a name that was validated
//! not to need escaping. Inlining lets the client send all statements in a single message, so it cannot freeze between
//! two of them while holding a lock.

use std::iter::successors;

use outpost_proto::id::ModuleName;

use super::Fence;
use crate::store::dialect::{Dialect, POSTGRES_LOCK};

impl Fence {
    /// Returns the SQL statements that fence off earlier owners of this shard and of the shards that it was split from.
    ///
    /// The statements have no effect if the token belongs to a later owner or to another cluster, so always check the
    /// token afterwards.
    ///
    /// On SQLite, run the statements in a single transaction. On PostgreSQL, send them as one batch outside of a
    /// transaction, for example with `batch_execute` from tokio-postgres. On PostgreSQL, they also terminate any
    /// session in which an earlier owner has the fence locked.
    #[must_use]
    pub fn raise(&self, dialect: Dialect) -> String {
        let Self { shard, claim, epoch, holder, .. } = self;
        let module = shard.module();
        let owner = &claim.owner;
        let lineage = list(successors(Some(shard.clone()), ModuleName::parent));
        let earlier = format!("shard IN ({lineage}) AND owner = '{owner}' AND epoch < {epoch}");
        // SQL does not allow an empty `IN` list, so always include the empty string, which matches no owner.
        let adopted =
            format!("module = '{module}' AND owner IN ({})", list(claim.replaces.iter().chain([&String::new()])));
        let mut statements = Vec::new();
        if dialect == Dialect::Postgres {
            statements.extend([
                // At a stricter isolation level, the statements below would not see the commits that they waited for.
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED".to_owned(),
                POSTGRES_LOCK.to_owned(),
                // Terminate earlier owners, since a frozen one would hold its row lock forever. A row's `xmax`
                // identifies the transaction that locked it.
                format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE granted AND transactionid::text IN \
                     (SELECT xmax::text FROM outpost_fence WHERE ({earlier}) OR ({adopted}))"
                ),
                // An earlier owner could lock the row again and then freeze. Time out in that case, so that the next
                // activation attempt can terminate its session.
                "SET LOCAL lock_timeout = '2s'".to_owned(),
            ]);
        }
        statements.extend([
            // A new shard inherits the cluster that owns the module's other shards.
            format!(
                "INSERT INTO outpost_fence SELECT '{shard}', '{module}', \
                 COALESCE((SELECT owner FROM outpost_fence WHERE module = '{module}' LIMIT 1), '{owner}'), 0, '' \
                 WHERE NOT EXISTS (SELECT 1 FROM outpost_fence WHERE shard = '{shard}')"
            ),
            // Adopt all of the module's shards at once, because the other cluster may have sharded it differently.
            format!("UPDATE outpost_fence SET owner = '{owner}', epoch = 0, holder = '' WHERE {adopted}"),
            format!("UPDATE outpost_fence SET epoch = {epoch}, holder = '{holder}' WHERE {earlier}"),
        ]);
        statements.join("; ")
    }

    /// Returns the SQL query that reads the stored token.
    ///
    /// The query returns at most one row, with a single text column named `token`. The fence cannot be raised until the
    /// transaction that ran the query has ended.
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

/// Formats names as a comma-separated list of SQL string literals.
fn list(names: impl Iterator<Item: std::fmt::Display>) -> String {
    names.map(|name| format!("'{name}'")).collect::<Vec<_>>().join(", ")
}
