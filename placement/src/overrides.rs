//! Names the values of `cluster.allow_incompatible`. Each lets one rollout of one module pass one check.
//!
//! A value such as `api:cart:5f0c2a9e` ends in a digest of the two sides that the check has compared. So a value that stays
//! in the settings matches no later rollout.

use std::fmt;

use data_encoding::HEXLOWER;
use outpost_proto::id::ModuleName;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::state::Node;

/// A check that can stop a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RolloutCheck {
    /// The two versions must be able to call each other.
    Api,
    /// No saved call may wait for a retired method that goes.
    Backlog,
    /// A service with state must stay in its module.
    Rename,
    /// A state must not enter the store, since the earlier version would not find it there.
    Durable,
    /// A module whose state is in the store must stay durable.
    NotDurable,
    /// Each version must be able to read and to keep what the other one stores.
    Schema,
    /// The new version must be able to read samples of the running version's state.
    Trial,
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
            Self::Trial => "trial",
        }
    }
}

/// A value of `cluster.allow_incompatible`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Override(String);

impl Override {
    /// Returns the value that skips a check. `rollout` has the facts that tell this rollout from any other.
    pub(crate) fn new(check: RolloutCheck, module: &ModuleName, rollout: &[&str]) -> Self {
        let digest = Sha256::digest(rollout.join("\n"));
        Self(format!("{}:{module}:{}", check.name(), HEXLOWER.encode(&digest[..4])))
    }

    /// Returns the value that lets the node `own` be ready without having read a module's state from `owner`.
    pub fn of_trial(module: &ModuleName, own: &Node, owner: &Node) -> Self {
        let schemas = [own, owner].map(|node| format!("{:?}", node.modules.get(module).map(|it| &it.schema)));
        let mut rollout = vec![own.version.as_str(), owner.version.as_str(), &schemas[0], &schemas[1]];
        // One release may have several builds, such as one for each architecture, which must share one value.
        if own.version == owner.version {
            rollout.extend([own.build.as_str(), owner.build.as_str()]);
        }
        Self::new(RolloutCheck::Trial, module, &rollout)
    }
}

/// Writes the value with quotes, as it stands in the settings.
impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// A reason to refuse a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// The module, the difference and the remedy, for people.
    pub problem: String,
    pub allowed_by: Override,
}
