//! Answers that leave their hosts and are taken by other nodes, and which of them count. (I5)
//!
//! What a node's gates and slots know of leases and take-overs is not looked at here: when a module was taken over from
//! whom, the records tell that any node has applied; and what a node has reason to know, those that it has applied itself,
//! and the answers that it has taken.

use std::collections::BTreeMap;

use outpost::simulation::{ObservedResponse, Record};
use prost::Message as _;

use crate::{
    app::{DESK, REGISTER},
    v1::Appended,
};

/// How a message begins on a wire.
const PREFIX: usize = 5;

/// What is known of take-overs, and who knows.
#[derive(Debug, Default)]
pub struct ResponseLog {
    /// Of each module, by their epochs: the node that got it, and since when that has had it.
    taken: BTreeMap<String, BTreeMap<u64, (String, u64)>>,
    /// The last one that a node's process has reason to know of, by node and module.
    known: BTreeMap<(String, String), u64>,
    /// How many were looked at.
    pub count: u64,
}

impl ResponseLog {
    /// A process begins, and knows nothing.
    pub fn begins(&mut self, node: &str) {
        self.known.retain(|(known, _), _| known != node);
    }

    /// A node has applied a record that names the last take-over.
    pub fn applied(&mut self, node: &str, module: &str, record: &Record) {
        if record.epoch == record.fence
            && let Some((owner, _)) = &record.owner
        {
            self.taken.entry(module.to_owned()).or_default().insert(record.fence, (owner.clone(), record.since));
        }
        self.knows(node, module, record.fence);
    }

    fn knows(&mut self, node: &str, module: &str, fence: u64) {
        let known = self.known.entry((node.to_owned(), module.to_owned())).or_default();
        *known = fence.max(*known);
    }

    /// An answer leaves that node, or arrives there. What is wrong with that.
    pub fn passes(&mut self, node: &str, response: ObservedResponse<'_>) -> Option<String> {
        self.count += 1;
        let said = response.message.and_then(|message| Appended::decode(message.get(PREFIX..)?).ok());
        let call = said.as_ref().map_or("a call", |said| said.id.as_str());
        let ObservedResponse { module, epoch, from, .. } = response;
        let Some(from) = from else {
            // An answer that nobody has kept says itself at which epoch it was made.
            let epoch = said.as_ref().filter(|said| said.is_first_hand).map_or(epoch, |said| said.epoch);
            let by = self.taken_from(module, epoch, node)?;
            return Some(format!(
                "the answer of {call} by `{module}` at epoch {epoch} left {node} after the take-over at epoch {by}"
            ));
        };
        let known = self.known.get(&(node.to_owned(), module.to_owned())).copied().unwrap_or_default();
        if epoch < known {
            return Some(format!(
                "{node} took the answer of {call} by `{module}` at epoch {epoch} from {from}, and knew of the take-over \
                 at epoch {known}"
            ));
        }
        // Who takes it knows of what was before it.
        let before = self.taken.get(module).and_then(|taken| taken.range(..=epoch).last()).map(|(epoch, _)| *epoch);
        self.knows(node, module, before.unwrap_or_default());
        None
    }

    /// The take-over after which an owner may not answer any more. One that it got itself, having had the module all along,
    /// is none.
    fn taken_from(&self, module: &str, epoch: u64, node: &str) -> Option<u64> {
        // A module without state is handed over while calls are inside, and those may end whatever becomes of the next
        // owner.
        let until = if [REGISTER, DESK].contains(&module) { epoch + 1 } else { u64::MAX };
        let mut taken = self.taken.get(module)?.range(epoch + 1..=until);
        taken.find(|(_, (owner, since))| owner != node || *since > epoch).map(|(epoch, _)| *epoch)
    }
}
