//! Defines [`Condition`]: what a node knows of its store. Pure.

/// The condition of a node's store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The id of the store, once the node has reached it.
    pub(crate) id: Option<String>,
    /// The error of a store that has not answered for some time.
    pub(crate) outage: Option<String>,
    /// A count that rises whenever the node can't trust what it has loaded: the store is another one, or has gone back.
    pub(crate) era: u64,
    /// How often the store has lost batches that it had confirmed.
    pub(crate) losses: u64,
}

impl Condition {
    pub(super) fn identified(&mut self, id: &str) {
        let previous = self.id.replace(id.to_owned());
        if previous.is_some_and(|known| known != id) {
            self.era += 1;
        }
    }

    pub(super) fn went_back(&mut self) {
        self.era += 1;
        self.losses += 1;
    }
}
