//! Decides under which name the cluster owns the data of a module, in the module's own database.

use outpost_proto::id::ModuleName;
use serde::{Deserialize, Serialize};

use super::{State, event_draft::EventDraft};

/// The longest name of an owner.
const MAX_OWNER: usize = 64;

/// The claim of a cluster to the data of one module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The cluster's id. An adoption appends the index of its entry, so no cluster can take data back by an old adoption.
    pub owner: String,
    /// The owners whose data the cluster may take over.
    pub replaces: Vec<String>,
}

impl Claim {
    /// Returns whether a text can be the name of an owner. Such a name needs no quotes, in SQL or in a shell.
    pub fn is_owner(text: &str) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
        (1..=MAX_OWNER).contains(&text.len()) && text.bytes().all(is_plain)
    }
}

impl State {
    /// Returns the cluster's claim to the data of a module, or of one of its shards.
    pub fn claim(&self, module: &ModuleName) -> Claim {
        let adopted = self.adoptions.get(module.module()).cloned();
        adopted.unwrap_or_else(|| Claim { owner: self.cluster.clone(), replaces: Vec::new() })
    }

    pub(super) fn adopt(&mut self, index: u64, module: &ModuleName, from: &str) -> EventDraft {
        let Claim { owner, mut replaces } = self.claim(module);
        // An adoption may be proposed again, since its answer was lost.
        if !replaces.iter().any(|replaced| replaced == from) {
            replaces.extend([owner, from.to_owned()]);
            self.adoptions.insert(module.clone(), Claim { owner: format!("{}.{index}", self.cluster), replaces });
        }
        EventDraft::new("adopted", format!("{module} takes its data over from cluster {from}")).about(module)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_adoption_takes_nothing_back() {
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
        assert!(Claim::is_owner(&adopted.owner) && !Claim::is_owner("two words"));
    }
}
