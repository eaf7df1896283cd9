//! SQL statements for raising and reading a [`Fence`].

use outpost_store::{
    dialect::Dialect,
    fence::{self, Claimant, FenceClaim},
};

use super::Fence;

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
        fence::raise(dialect, &[self.to_claim()])
    }

    #[doc(hidden)]
    pub fn to_claim(&self) -> FenceClaim {
        let claimant = Claimant {
            owner: self.claim.owner.clone(),
            replaces: self.claim.replaces.clone(),
            holder: self.holder.clone(),
        };
        FenceClaim { shard: self.shard.clone(), epoch: self.epoch, claimant }
    }

    /// Returns the SQL query that reads the stored token.
    ///
    /// The query returns at most one row, with a single text column named `token`. The fence cannot be raised until the
    /// transaction that ran the query has ended.
    #[must_use]
    pub fn read(&self, dialect: Dialect) -> String {
        let lock = if dialect == Dialect::Postgres { " FOR UPDATE" } else { "" };
        let shard = &self.shard;
        format!(
            "SELECT owner || ' ' || epoch || ' ' || holder AS token FROM outpost_fence WHERE shard = '{shard}'{lock}"
        )
    }
}
