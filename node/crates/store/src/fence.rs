//! Generates the SQL that raises the fences of any number of shards.
//!
//! Values are inlined into the SQL text, which is safe because each one is either a number or a name that was validated
//! not to need escaping. Inlining lets the client send all statements in a single message, so it cannot freeze between
//! two of them while holding a lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
};

use outpost_proto::id::ModuleName;

use crate::dialect::Dialect;

/// A request to fence off the earlier owners of a shard.
#[derive(Debug, Clone)]
pub struct FenceClaim {
    pub shard: ModuleName,
    pub epoch: u64,
    pub claimant: Claimant,
}

/// The process that raises a fence, and the cluster that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claimant {
    /// The cluster that owns the module's data.
    pub owner: String,
    /// Clusters from which an operator has adopted the module's data.
    pub replaces: Vec<String>,
    /// The process.
    pub holder: String,
}

impl FenceClaim {
    /// Returns the value that the shard's fence contains if the claim succeeded.
    pub fn token(&self) -> String {
        format!("{} {} {}", self.claimant.owner, self.epoch, self.claimant.holder)
    }
}

/// Returns statements that raise the fences of the claimed shards, and of the shards that they were split from.
///
/// The number of statements depends on the number of modules, but not on the number of shards.
pub fn raise(dialect: Dialect, claims: &[FenceClaim]) -> String {
    let mut by_module: BTreeMap<(&str, &Claimant), Vec<&FenceClaim>> = BTreeMap::new();
    for claim in claims {
        by_module.entry((claim.shard.module(), &claim.claimant)).or_default().push(claim);
    }
    let mut statements = dialect.serialize();
    for ((module, claimant), claims) in by_module {
        statements.extend(raise_module(dialect, module, claimant, &claims));
    }
    statements.join("; ")
}

fn raise_module(dialect: Dialect, module: &str, claimant: &Claimant, claims: &[&FenceClaim]) -> Vec<String> {
    let Claimant { owner, replaces, holder } = claimant;
    let mut shards = BTreeSet::new();
    // Shards can have a common ancestor, whose fence must end up at the highest of their epochs.
    let mut epochs: BTreeMap<ModuleName, u64> = BTreeMap::new();
    for claim in claims {
        shards.insert(format!("('{}')", claim.shard));
        for ancestor in successors(Some(claim.shard.clone()), ModuleName::parent) {
            let epoch = epochs.entry(ancestor).or_default();
            *epoch = claim.epoch.max(*epoch);
        }
    }
    let shards = join(shards);
    let epochs = join(epochs.iter().map(|(shard, epoch)| format!("('{shard}', {epoch})")));
    let with_claims = format!("WITH claim(name, new_epoch) AS (VALUES {epochs})");
    let earlier = format!("shard = claim.name AND owner = '{owner}' AND epoch < claim.new_epoch");
    // SQL does not allow an empty `IN` list, so always include the empty string, which matches no owner.
    let replaced = join(replaces.iter().chain([&String::new()]).map(|cluster| format!("'{cluster}'")));
    let adopted = format!("module = '{module}' AND owner IN ({replaced})");

    let mut statements = Vec::new();
    if dialect == Dialect::Postgres {
        // Terminate earlier owners, since a frozen one would hold its row lock forever. A row's `xmax` identifies the
        // transaction that locked it.
        statements.push(format!(
            "{with_claims} SELECT pg_terminate_backend(pid) FROM pg_locks WHERE granted AND transactionid::text = ANY \
             (ARRAY(SELECT outpost_fence.xmax::text FROM outpost_fence, claim WHERE {earlier} \
             UNION SELECT xmax::text FROM outpost_fence WHERE {adopted}))"
        ));
    }
    statements.extend([
        // A new shard inherits the cluster that owns the module's other shards.
        format!(
            "WITH claim(name) AS (VALUES {shards}) INSERT INTO outpost_fence (shard, module, owner, epoch, holder) \
             SELECT name, '{module}', \
             COALESCE((SELECT owner FROM outpost_fence WHERE module = '{module}' LIMIT 1), '{owner}'), 0, '' \
             FROM claim WHERE name NOT IN (SELECT shard FROM outpost_fence)"
        ),
        // Adopt all of the module's shards at once, because the other cluster may have sharded it differently.
        format!("UPDATE outpost_fence SET owner = '{owner}', epoch = 0, holder = '' WHERE {adopted}"),
        format!(
            "{with_claims} UPDATE outpost_fence SET epoch = claim.new_epoch, holder = '{holder}' FROM claim \
             WHERE {earlier}"
        ),
    ]);
    statements
}

fn join(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().collect::<Vec<_>>().join(", ")
}
