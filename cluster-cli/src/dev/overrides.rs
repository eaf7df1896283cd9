//! Lets a new build change the form of its state in a way that could not be rolled back. A developer's cluster needs no way back.

use std::collections::BTreeSet;

use crate::args::dev::Setting;

/// The overrides of the checks `schema` and `durable` that nodes have asked for.
#[derive(Debug, Default)]
pub(super) struct Overrides {
    /// Each value, with a node that has asked for it.
    values: BTreeSet<(String, usize)>,
    /// The nodes that have asked for a new one since they started.
    refused: BTreeSet<usize>,
}

impl Overrides {
    /// Reads a line of a node's output.
    pub(super) fn read(&mut self, node: usize, line: &str) {
        let Some((_, values)) = line.split_once("`cluster.allow_incompatible = [") else { return };
        for value in
            values.split(['"', '\\']).filter(|value| value.starts_with("schema:") || value.starts_with("durable:"))
        {
            if self.values.insert((value.to_owned(), node)) {
                self.refused.insert(node);
            }
        }
    }

    /// Returns whether a node that has ended should start again, with the overrides that it has asked for.
    pub(super) fn take_refusal(&mut self, node: usize) -> bool {
        self.refused.remove(&node)
    }

    pub(super) fn setting(&self) -> Option<Setting> {
        let values: Vec<&String> = self.values.iter().map(|(value, _)| value).collect();
        (!values.is_empty()).then(|| Setting(format!("cluster.allow_incompatible={values:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_may_become_durable_but_not_lose_its_state() {
        let mut overrides = Overrides::default();
        overrides.read(0, r#"`cluster.allow_incompatible = ["not-durable:cart:01", "durable:cart:02"]`"#);
        assert_eq!(overrides.setting().unwrap().0, r#"cluster.allow_incompatible=["durable:cart:02"]"#);
    }

    #[test]
    fn node_starts_again_once_and_only_for_a_schema() {
        let refusal = r#"error: ... `cluster.allow_incompatible = ["api:cart:01", "schema:cart:02"]`"#;
        let mut overrides = Overrides::default();
        overrides.read(1, refusal);
        assert!(!overrides.take_refusal(0) && overrides.take_refusal(1));
        assert_eq!(overrides.setting().unwrap().0, r#"cluster.allow_incompatible=["schema:cart:02"]"#);
        overrides.read(1, refusal);
        assert!(!overrides.take_refusal(1));
    }
}
