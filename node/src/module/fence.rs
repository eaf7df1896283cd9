//! Fences a module's own database, so that neither a replaced owner nor another cluster can write to it.
//!
//! ```text
//! epoch 4: BEGIN, check: mine ─ write ─ COMMIT              BEGIN, check: not mine ─ ROLLBACK
//! epoch 5:                                  └─▶ raise ─ check ─ load ─ serve: BEGIN, check: mine ─ write ─ COMMIT
//! ```
//! A lease says who may serve. But a process that was paused, or whose clock was, may learn too late that its lease has
//! expired. And a second cluster knows nothing of the first one's leases. So the database has the last word: it keeps a
//! token for each shard, which names the cluster, the epoch and the process that may write.
//!
//! The rule, for a module that is [durable](crate::StateClass::Durable):
//! 1. Once, execute [`Dialect::table`].
//! 2. In [`Context::on_activate`](crate::Context::on_activate), execute [`Fence::raise`]. Then read and check the token as in
//!    step 3. Only then load what the module keeps of the database in memory.
//! 3. In each transaction that writes, before anything else: query [`Fence::read`], and [`Fence::check`] the result. Roll
//!    back if the check fails.
//!
//! **Invariant:** a transaction that has checked a token commits before the token is replaced, or not at all. So an owner
//! that has raised the fence sees everything that was written before.
//!
//! **Invariant:** all tokens of a module name one cluster. Only an operator's `outpost module adopt` changes that cluster.
//!
//! The statements have no parameters, and work with any driver.

mod sql;

use outpost_placement::Claim;
use outpost_proto::id::ModuleName;

use super::Tasks;
pub use crate::store::dialect::Dialect;
use crate::{
    machine::probes::{self, Rule},
    supervision::Problem,
};

/// The right of one instance to write to its module's database. [`Context::fence`](crate::Context::fence) returns it.
///
/// ```
/// use outpost::fence::{Fence, FenceError};
///
/// let former = Fence::detached("ledger", "blue", 4)?;
/// let new = Fence::detached("ledger", "blue", 5)?;
/// assert!(new.may_replace(&former.token()));
/// assert!(matches!(former.check(Some(&new.token())), Err(FenceError::Replaced { .. })));
///
/// let stranger = Fence::detached("ledger", "green", 9)?;
/// assert!(!stranger.may_replace(&new.token()));
/// # Ok::<_, outpost::BoxError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Fence {
    pub(super) shard: ModuleName,
    pub(super) claim: Claim,
    pub(super) epoch: u64,
    /// The process. Two copies of one data directory have the same cluster and the same epochs.
    pub(super) holder: String,
    /// The instance that hears of the checks.
    pub(super) tasks: Option<Tasks>,
}

/// The reason why a module may not write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The data belongs to another cluster.
    #[error(
        "the database of `{module}` belongs to another cluster; if that cluster has ended for good, run `outpost module adopt \
         {module} --from {cluster}`"
    )]
    OtherCluster {
        /// The module, without its shard.
        module: String,
        /// The name under which the other cluster owns the data.
        cluster: String,
    },
    /// Another owner has raised the fence.
    #[error("`{shard}` may not write at epoch {ours}: {holder} has taken its database over, at epoch {stored}")]
    Replaced {
        /// The module, or its shard.
        shard: ModuleName,
        /// The epoch of the owner that wants to write.
        ours: u64,
        /// The epoch in the database.
        stored: u64,
        /// The node and the generation of the other owner.
        holder: String,
    },
    /// The database does not know this owner.
    #[error(
        "the fence in the database of `{shard}` is behind epoch {ours}: the database was restored or replaced, and may \
         have lost changes, or `Context::on_activate` does not raise the fence"
    )]
    Behind {
        /// The module, or its shard.
        shard: ModuleName,
        /// The epoch of the owner that wants to write.
        ours: u64,
    },
    /// The stored token has no valid epoch, so it may belong to a newer owner.
    #[error(
        "the fence in the database of `{shard}` has no valid epoch; store `Fence::token` unchanged, and delete the damaged \
         fence while the module is stopped"
    )]
    Corrupt {
        /// The module, or its shard.
        shard: ModuleName,
    },
}

/// The parts of a token.
struct Token<'a> {
    owner: &'a str,
    /// `None` if the token is damaged. No epoch counts as higher then.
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
    /// Creates a fence outside of any node, for a module's own tests. `shard` is `"cart"` or `"cart/17"`.
    ///
    /// # Errors
    /// `shard` is no such name, or `cluster` is not 1 to 64 lowercase letters, digits, dots and hyphens.
    pub fn detached(shard: &str, cluster: &str, epoch: u64) -> Result<Self, crate::BoxError> {
        if !Claim::is_owner(cluster) {
            return Err(format!("`{cluster}` can't name a cluster; use lowercase letters and digits").into());
        }
        let shard = ModuleName::parse_shard(shard)?;
        let claim = Claim { owner: cluster.to_owned(), replaces: Vec::new() };
        Ok(Self { shard, claim, epoch, holder: "detached".to_owned(), tasks: None })
    }

    /// Returns the text that the database has while this owner may write.
    #[must_use]
    pub fn token(&self) -> String {
        format!("{} {} {}", self.claim.owner, self.epoch, self.holder)
    }

    /// Returns whether a raise replaces a stored token by [`Fence::token`]. This is for a database without SQL, which must
    /// compare and replace in one step.
    #[must_use]
    pub fn may_replace(&self, stored: &str) -> bool {
        let stored = Token::parse(stored);
        if stored.owner == self.claim.owner || probes::is_broken(Rule::FenceKnowsItsCluster) {
            return stored.epoch.is_some_and(|epoch| epoch < self.epoch);
        }
        self.claim.replaces.iter().any(|replaced| replaced == stored.owner)
    }

    /// Checks whether this owner may write. `stored` is the result of [`Fence::read`], in the same transaction.
    ///
    /// `outpost status` shows a refusal. An instance that serves then restarts, and so raises the fence and loads anew.
    ///
    /// # Errors
    /// The owner may not write. Roll the transaction back, and let the call fail.
    pub fn check(&self, stored: Option<&str>) -> Result<(), FenceError> {
        let checked = if probes::is_broken(Rule::FenceIsChecked) { Ok(()) } else { self.compare(stored) };
        let Some(tasks) = &self.tasks else { return checked };
        // An owner without a lease is refused as a matter of course. So is an instance that a restart has replaced.
        if tasks.gate().may_respond().is_err() || tasks.replacement().is_some() {
            return checked;
        }
        match &checked {
            Ok(()) => tasks.supervisor().problem_ends(Problem::Fence, &self.shard),
            Err(fenced) => {
                tasks.supervisor().problem_begins(Problem::Fence, &self.shard, &fenced.to_string());
                if tasks.serves() {
                    if matches!(fenced, FenceError::Behind { .. }) {
                        let text = format!("{fenced}; restart the nodes, so that all shards load anew");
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
            (Some("blue 6 n2@7"), "n2@7 has taken its database over, at epoch 6"),
            (Some("blue 5 copy@1"), "copy@1 has taken its database over, at epoch 5"),
            (Some("blue 4 n2@7"), "is behind epoch 5"),
            (None, "is behind epoch 5"),
            (Some("blue"), "has no valid epoch"),
            (Some("blue 6x n2@7"), "has no valid epoch"),
            (Some("green 5 detached"), "`outpost module adopt cart --from green`"),
            (Some("green 1 n1@1"), "`outpost module adopt cart --from green`"),
        ];
        for (stored, part) in cases {
            let text = fence.check(stored).unwrap_err().to_string();
            assert!(text.contains(part), "{stored:?}: {text}");
        }
    }
}
