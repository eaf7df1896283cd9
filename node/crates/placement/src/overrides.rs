//! Override tokens for `cluster.allow_incompatible`, each of which bypasses one check for one rollout of one module.
//!
//! A token such as `api:cart:5f0c2a9e` ends with a digest of the two versions being compared, so a token that is left
//! in the settings has no effect on later rollouts.

use std::fmt;

use data_encoding::HEXLOWER;
use outpost_proto::id::ModuleName;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::state::Node;

/// A compatibility check that can block a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RolloutCheck {
    /// The two versions must be able to call each other.
    Api,
    /// A method must not be removed or changed incompatibly while deliveries to it are pending.
    Backlog,
    /// A stateful service must stay in the same module, and stored data must stay under the same name.
    Rename,
    /// State must not move into the store, because the previous version would not find it there after a rollback.
    Durable,
    /// A module whose state is in the store must stay durable.
    NotDurable,
    /// Each version must be able to read and preserve the state written by the other.
    Schema,
    /// The new version must be able to read samples of the running version's state.
    StateCheck,
    /// The new version must be able to build its indexes over the stored entities.
    Index,
}

impl RolloutCheck {
    fn name(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Backlog => "backlog",
            Self::Rename => "rename",
            Self::Durable => "durable",
            Self::NotDurable => "not-durable",
            Self::Schema => "schema",
            Self::StateCheck => "state-check",
            Self::Index => "index",
        }
    }
}

/// An entry in `cluster.allow_incompatible`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Override(String);

impl Override {
    /// Creates the token that bypasses `check`. `rollout` must contain enough values to uniquely identify the rollout.
    pub(crate) fn new(check: RolloutCheck, module: &ModuleName, rollout: &[&str]) -> Self {
        let digest = Sha256::digest(rollout.join("\n"));
        Self(format!("{}:{module}:{}", check.name(), HEXLOWER.encode(&digest[..4])))
    }

    /// Creates the token that allows node `own` to start although it cannot run some stored calls to `method`.
    pub fn for_stored_calls(module: &ModuleName, method: &str, own: &Node) -> Self {
        let interface = own.modules.get(module).and_then(|declared| declared.interface.as_deref());
        Self::new(RolloutCheck::Backlog, module, &[method, &own.version, interface.unwrap_or_default()])
    }

    /// Creates the token that allows node `own` to start although it cannot finish building an index.
    pub fn for_index(module: &ModuleName, index: &str, own: &Node) -> Self {
        Self::new(RolloutCheck::Index, module, &[index, &own.version])
    }

    /// Creates the token that allows node `own` to become ready without passing the state check against `owner`.
    pub fn for_state_check(module: &ModuleName, own: &Node, owner: &Node) -> Self {
        let schemas = [own, owner].map(|node| format!("{:?}", node.modules.get(module).map(|it| &it.schema)));
        let mut rollout = vec![own.version.as_str(), owner.version.as_str(), &schemas[0], &schemas[1]];
        // A release may have several builds (one per architecture, for example) that need to share a token, so we only
        // include the build if the versions are equal.
        if own.version == owner.version {
            rollout.extend([own.build.as_str(), owner.build.as_str()]);
        }
        Self::new(RolloutCheck::StateCheck, module, &rollout)
    }
}

/// Formats the token as a quoted string that can be pasted into the settings.
impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// An incompatibility that blocks a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// Human-readable description of the affected module, the incompatible change and how to fix it.
    pub problem: String,
    pub allowed_by: Override,
}
