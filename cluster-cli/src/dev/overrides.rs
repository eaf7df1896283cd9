//! Automatically accepts state changes that cannot be rolled back, since a development cluster doesn't need rollbacks.
//!
//! A node that detects such a change exits with an error that suggests a value for `cluster.allow_incompatible`. We
//! parse that value from its output and restart the node with it.

use std::collections::BTreeSet;

use crate::args::dev::Setting;

/// The `schema` and `durable` overrides that nodes have requested.
#[derive(Debug, Default)]
pub(super) struct Overrides {
    /// The requested override values, each paired with the node that requested it.
    values: BTreeSet<(String, usize)>,
    /// Nodes that have requested a new override since they were last started.
    pending_restarts: BTreeSet<usize>,
}

impl Overrides {
    /// Scans a line of node output for requested overrides.
    pub(super) fn read(&mut self, node: usize, line: &str) {
        let Some((_, values)) = line.split_once("`cluster.allow_incompatible = [") else { return };
        for value in
            values.split(['"', '\\']).filter(|value| value.starts_with("schema:") || value.starts_with("durable:"))
        {
            // Only a new value triggers a restart, which prevents a restart loop if the override doesn't help.
            if self.values.insert((value.to_owned(), node)) {
                self.pending_restarts.insert(node);
            }
        }
    }

    /// Returns `true` if `node` requested a new override and should be restarted with it, clearing the request.
    pub(super) fn take_restart_request(&mut self, node: usize) -> bool {
        self.pending_restarts.remove(&node)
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
    fn durable_override_is_accepted_but_not_durable_is_ignored() {
        let mut overrides = Overrides::default();
        overrides.read(0, r#"`cluster.allow_incompatible = ["not-durable:cart:01", "durable:cart:02"]`"#);
        assert_eq!(overrides.setting().unwrap().0, r#"cluster.allow_incompatible=["durable:cart:02"]"#);
    }

    #[test]
    fn schema_override_restarts_node_once() {
        let refusal = r#"error: ... `cluster.allow_incompatible = ["api:cart:01", "schema:cart:02"]`"#;
        let mut overrides = Overrides::default();
        overrides.read(1, refusal);
        assert!(!overrides.take_restart_request(0) && overrides.take_restart_request(1));
        assert_eq!(overrides.setting().unwrap().0, r#"cluster.allow_incompatible=["schema:cart:02"]"#);
        overrides.read(1, refusal);
        assert!(!overrides.take_restart_request(1));
    }
}
