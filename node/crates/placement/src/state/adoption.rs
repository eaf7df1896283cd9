//! Tracks the owner name that the cluster uses to claim data in a module's own database.

use outpost_proto::id::ModuleName;
use serde::{Deserialize, Serialize};

use super::{State, event_draft::EventDraft};

/// Maximum length of an owner name, in bytes.
const MAX_OWNER_LEN: usize = 64;

/// A cluster's ownership claim on a module's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipClaim {
    /// Owner name, which is initially the cluster ID. Each adoption appends its log index, so that another cluster
    /// cannot use an old adoption to reclaim the data.
    pub owner: String,
    /// Previous owners whose data this cluster is allowed to take over.
    pub replaces: Vec<String>,
}

impl OwnershipClaim {
    /// Returns `true` if `text` is a valid owner name.
    ///
    /// Valid names never need escaping in SQL or in a shell.
    pub fn is_owner(text: &str) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
        (1..=MAX_OWNER_LEN).contains(&text.len()) && text.bytes().all(is_plain)
    }
}

impl State {
    /// Returns the cluster's claim on the data of a module. Shards share the claim of their module.
    pub fn claim(&self, module: &ModuleName) -> OwnershipClaim {
        let adopted = self.adoptions.get(module.module()).cloned();
        adopted.unwrap_or_else(|| OwnershipClaim { owner: self.cluster.clone(), replaces: Vec::new() })
    }

    pub(super) fn adopt(&mut self, index: u64, module: &ModuleName, from: &str) -> EventDraft {
        let OwnershipClaim { owner, mut replaces } = self.claim(module);
        // Adoption has to be idempotent, because the proposal is retried if its response is lost.
        if !replaces.iter().any(|replaced| replaced == from) {
            replaces.extend([owner, from.to_owned()]);
            self.adoptions
                .insert(module.clone(), OwnershipClaim { owner: format!("{}.{index}", self.cluster), replaces });
        }
        EventDraft::new("adopted", format!("adopted data of {module} from cluster {from}")).about(module)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_adoption_cannot_reclaim_data() {
        let module = ModuleName::parse("wallets").unwrap();
        let mut a = State { cluster: "a".to_owned(), ..State::default() };
        let mut b = State { cluster: "b".to_owned(), ..State::default() };
        b.adopt(5, &module, &a.claim(&module).owner);
        let adopted = b.claim(&module);
        b.adopt(6, &module, "a");
        assert_eq!(b.claim(&module), adopted);
        a.adopt(9, &module, &adopted.owner);
        assert!(a.claim(&module).replaces.contains(&adopted.owner));
        assert!(!adopted.replaces.contains(&a.claim(&module).owner));
        assert!(OwnershipClaim::is_owner(&adopted.owner) && !OwnershipClaim::is_owner("two words"));
    }
}
