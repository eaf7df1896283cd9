//! Fencing tokens for a module's own database, which prevent writes from a stale owner or from another cluster.
//!
//! ```text
//! epoch 4: BEGIN, check: mine ─ write ─ COMMIT              BEGIN, check: not mine ─ ROLLBACK
//! epoch 5:                                  └─▶ raise ─ check ─ load ─ serve: BEGIN, check: mine ─ write ─ COMMIT
//! ```
//!
//! A lease determines which node may serve a module, but that alone cannot protect a database. A process that was
//! paused, or whose clock stopped, may notice too late that its lease has expired, and a second cluster is unaware of
//! the first cluster's leases. The database must therefore make the final decision. It stores a token for each shard,
//! identifying the cluster, epoch and process that are allowed to write.
//!
//! To use fencing in a [durable](crate::StateClass::Durable) module:
//!
//! 1. Execute [`Dialect::table`] once to create the fence table.
//! 2. In [`Context::on_activate`](crate::Context::on_activate), execute [`Fence::raise`], and then read and check the
//!    token as in step 3. Do not load any data into memory until the check has passed.
//! 3. At the start of every write transaction, run the [`Fence::read`] query and pass the result to [`Fence::check`].
//!    Roll back if the check fails.
//!
//! **Invariant:** a transaction that has checked the token either commits before the token is replaced or does not
//! commit at all. After raising the fence, an owner is therefore guaranteed to see all earlier writes.
//!
//! **Invariant:** all of a module's tokens belong to the same cluster. That cluster only changes when an operator runs
//! `outpost module adopt`.
//!
//! The generated statements have no bind parameters, so they work with any database driver. Stop a transaction at its first
//! error, since SQLite would commit any later statements without the fence, and PostgreSQL drivers report a successful commit.
//!
//! On PostgreSQL, use the `READ COMMITTED` isolation level, never read from a standby, and connect all nodes with the same
//! role, so that a new owner can terminate the session of a frozen one.
//!
//! Restart all nodes after restoring the database from a backup, or they keep serving the newer data that they have in memory.

mod sql;

use outpost_core::machine::probes::{self, SafetyRule};
use outpost_placement::OwnershipClaim;
use outpost_proto::id::ModuleName;

use crate::{Tasks, supervision::Problem};
pub use outpost_store::dialect::Dialect;

/// A fencing token that authorizes one instance to write to its module's database. Returned by
/// [`Context::fence`](crate::Context::fence).
///
/// ```
/// use outpost::fence::{Fence, FenceError};
///
/// let old = Fence::detached("ledger", "blue", 4)?;
/// let new = Fence::detached("ledger", "blue", 5)?;
/// assert!(new.may_replace(&old.token()));
/// assert!(matches!(old.check(Some(&new.token())), Err(FenceError::Replaced { .. })));
///
/// let other_cluster = Fence::detached("ledger", "green", 9)?;
/// assert!(!other_cluster.may_replace(&new.token()));
/// # Ok::<_, outpost::BoxError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Fence {
    #[doc(hidden)]
    pub shard: ModuleName,
    pub(crate) claim: OwnershipClaim,
    #[doc(hidden)]
    pub epoch: u64,
    /// Identifier of this process. The cluster and epoch are not enough, because they are identical for two copies of a
    /// store.
    pub(crate) holder: String,
    /// The instance that is notified of the result of each check, or `None` if the fence is not attached to a node.
    #[doc(hidden)]
    pub tasks: Option<Tasks>,
}

/// Error returned by [`Fence::check`] when the instance is not allowed to write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The data belongs to another cluster.
    #[error(
        "the database for module `{module}` is owned by another cluster; if that cluster has been permanently shut \
         down, run `outpost module adopt {module} --from {cluster}`"
    )]
    OtherCluster {
        /// The name of the module, without a shard suffix.
        module: String,
        /// The identifier of the cluster that owns the data.
        cluster: String,
    },
    /// Another owner has replaced this instance's fencing token.
    #[error("write by `{shard}` at epoch {ours} was fenced: {holder} took over the database at epoch {stored}")]
    Replaced {
        /// The name of the module or shard.
        shard: ModuleName,
        /// The epoch of the instance that attempted to write.
        ours: u64,
        /// The epoch stored in the database.
        stored: u64,
        /// The node ID and generation of the other owner.
        holder: String,
    },
    /// The stored token is missing or older than this instance's token.
    #[error(
        "the database fence for `{shard}` is behind epoch {ours}, so the database may have lost writes; if it was not \
         restored or replaced, check that the module raises the fence in `Context::on_activate`"
    )]
    Behind {
        /// The name of the module or shard.
        shard: ModuleName,
        /// The epoch of the instance that attempted to write.
        ours: u64,
    },
    /// The stored token has an invalid epoch, so a newer owner cannot be ruled out.
    #[error(
        "the database fence for `{shard}` has an invalid epoch; delete the corrupt fence while the module is stopped, \
         and make sure that `Fence::token` is stored unmodified"
    )]
    Corrupt {
        /// The name of the module or shard.
        shard: ModuleName,
    },
}

/// A parsed fencing token.
struct Token<'a> {
    owner: &'a str,
    /// The token's epoch, or `None` if it is corrupt. A corrupt token is never considered older than another.
    epoch: Option<u64>,
    holder: &'a str,
}

impl<'a> Token<'a> {
    fn parse(text: &'a str) -> Self {
        let mut words = text.splitn(3, ' ');
        let owner = words.next().unwrap_or_default();
        let epoch = words.next().and_then(|epoch| epoch.parse().ok());
        Self { owner, epoch, holder: words.next().unwrap_or_default() }
    }
}

impl Fence {
    /// Creates a fence that is not attached to a node, for use in unit tests.
    ///
    /// `shard` is a module name such as `"cart"` or a shard name such as `"cart/17"`.
    ///
    /// # Errors
    /// Returns an error if `shard` is not a valid name, or if `cluster` does not consist of 1 to 64 lowercase letters,
    /// digits, dots and hyphens.
    pub fn detached(shard: &str, cluster: &str, epoch: u64) -> Result<Self, outpost_core::BoxError> {
        if !OwnershipClaim::is_owner(cluster) {
            return Err(format!(
                "invalid cluster name `{cluster}`: expected 1 to 64 lowercase letters, digits, dots or hyphens"
            )
            .into());
        }
        let shard = ModuleName::parse_shard(shard)?;
        let claim = OwnershipClaim { owner: cluster.to_owned(), replaces: Vec::new() };
        Ok(Self { shard, claim, epoch, holder: "detached".to_owned(), tasks: None })
    }

    /// Returns the token that must be stored in the database for this instance to be allowed to write.
    #[must_use]
    pub fn token(&self) -> String {
        self.to_claim().token()
    }

    /// Returns `true` if raising the fence should replace `stored` with [`Fence::token`].
    ///
    /// Use this to implement fencing for a non-SQL database. The comparison and the replacement must be performed
    /// atomically.
    #[must_use]
    pub fn may_replace(&self, stored: &str) -> bool {
        let stored = Token::parse(stored);
        if stored.owner == self.claim.owner || probes::is_broken(SafetyRule::FenceChecksCluster) {
            return stored.epoch.is_some_and(|epoch| epoch < self.epoch);
        }
        self.claim.replaces.iter().any(|replaced| replaced == stored.owner)
    }

    /// Checks that this instance is allowed to write. `stored` must be the result of running [`Fence::read`] in the
    /// same transaction.
    ///
    /// A failed check is reported by `outpost status`. If the instance is serving, it is also restarted so that it
    /// raises the fence again and reloads its data.
    ///
    /// # Errors
    /// Returns an error if the instance is not allowed to write. In that case, roll back the transaction and fail the
    /// call.
    pub fn check(&self, stored: Option<&str>) -> Result<(), FenceError> {
        let checked = if probes::is_broken(SafetyRule::FenceIsChecked) { Ok(()) } else { self.compare(stored) };
        let Some(tasks) = &self.tasks else { return checked };
        // A failed check is expected, and not worth reporting, if the instance has lost its lease or was replaced by a
        // restart.
        if tasks.gate().may_respond().is_err() || tasks.replacement().is_some() {
            return checked;
        }
        match &checked {
            // This node is about to find the failover in the log.
            Err(FenceError::Replaced { .. }) if tasks.gate().may_be_preempted() => {}
            Ok(()) => tasks.supervisor().resolve_problem(Problem::Fence, &self.shard),
            Err(fenced) => {
                tasks.supervisor().report_problem(Problem::Fence, &self.shard, &fenced.to_string());
                if tasks.serves() {
                    if matches!(fenced, FenceError::Behind { .. }) {
                        let text = format!("{fenced}; restart the nodes so that all shards reload their data");
                        tasks.supervisor().state_lost(&self.shard, &text);
                    }
                    tasks.fail(fenced.to_string());
                }
            }
        }
        checked
    }

    fn compare(&self, stored: Option<&str>) -> Result<(), FenceError> {
        let Some(stored) = stored.filter(|stored| !self.may_replace(stored)).map(Token::parse) else {
            return Err(FenceError::Behind { shard: self.shard.clone(), ours: self.epoch });
        };
        if stored.owner != self.claim.owner {
            return Err(FenceError::OtherCluster {
                module: self.shard.module().to_owned(),
                cluster: stored.owner.to_owned(),
            });
        }
        let Some(epoch) = stored.epoch else { return Err(FenceError::Corrupt { shard: self.shard.clone() }) };
        if epoch != self.epoch || stored.holder != self.holder {
            let holder = stored.holder.to_owned();
            return Err(FenceError::Replaced { shard: self.shard.clone(), ours: self.epoch, stored: epoch, holder });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_stored_token_may_write() {
        let fence = Fence::detached("cart/3", "blue", 5).unwrap();
        assert_eq!(fence.check(Some("blue 5 detached")), Ok(()));
        let cases = [
            (Some("blue 6 n2@7"), "n2@7 took over the database at epoch 6"),
            (Some("blue 5 copy@1"), "copy@1 took over the database at epoch 5"),
            (Some("blue 4 n2@7"), "is behind epoch 5"),
            (None, "is behind epoch 5"),
            (Some("blue"), "has an invalid epoch"),
            (Some("blue 6x n2@7"), "has an invalid epoch"),
            (Some("green 5 detached"), "`outpost module adopt cart --from green`"),
            (Some("green 1 n1@1"), "`outpost module adopt cart --from green`"),
        ];
        for (stored, part) in cases {
            let text = fence.check(stored).unwrap_err().to_string();
            assert!(text.contains(part), "{stored:?}: {text}");
        }
    }
}
