//! Checks INV-1: responses that predate a failover are neither sent nor accepted.
//!
//! The check does not rely on the node's own gates and slots. Failovers are derived from the assignments that any node
//! has applied. A node is considered aware of a failover once it has applied the assignment itself or accepted a later
//! response.

use std::collections::BTreeMap;

use outpost::simulation::{AssignmentRecord, ObservedResponse};
use prost::Message as _;

use crate::{
    app::{DESK, REGISTER},
    v1::Appended,
};

/// Length of the gRPC message prefix.
const PREFIX: usize = 5;

/// Tracks failovers and which nodes are aware of them.
#[derive(Debug, Default)]
pub struct ResponseLog {
    /// New owner and its `since` epoch for every failover, by module and epoch.
    taken: BTreeMap<String, BTreeMap<u64, (String, u64)>>,
    /// Epoch of the latest failover that a process is aware of, by node and module.
    known: BTreeMap<(String, String), u64>,
    /// Number of responses checked.
    pub count: u64,
}

impl ResponseLog {
    /// Clears a node's knowledge when a new process starts on it.
    pub fn begins(&mut self, node: &str) {
        self.known.retain(|(known, _), _| known != node);
    }

    /// Records that a node applied an assignment, which identifies the latest failover.
    pub fn applied(&mut self, node: &str, module: &str, record: &AssignmentRecord) {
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

    /// Checks a response that `node` sent or received, and returns a description of the violation, if any.
    pub fn passes(&mut self, node: &str, response: ObservedResponse<'_>) -> Option<String> {
        self.count += 1;
        let said = response.message.and_then(|message| Appended::decode(message.get(PREFIX..)?).ok());
        let call = said.as_ref().map_or("a call", |said| said.id.as_str());
        let ObservedResponse { module, epoch, from, .. } = response;
        let Some(from) = from else {
            // The ledger's response contains the epoch at which it was produced.
            let epoch = match &said {
                Some(said) if module == crate::state::LEDGER => said.epoch,
                _ => epoch,
            };
            let by = self.taken_from(module, epoch, node)?;
            return Some(format!(
                "{node} sent the response to {call} from `{module}` at epoch {epoch} after the failover at epoch {by}"
            ));
        };
        let known = self.known.get(&(node.to_owned(), module.to_owned())).copied().unwrap_or_default();
        if epoch < known {
            return Some(format!(
                "{node} accepted the response to {call} from `{module}` on {from} at epoch {epoch}, despite knowing \
                 about the failover at epoch {known}"
            ));
        }
        // Accepting a response makes the node aware of every failover that preceded it.
        let before = self.taken.get(module).and_then(|taken| taken.range(..=epoch).last()).map(|(epoch, _)| *epoch);
        self.knows(node, module, before.unwrap_or_default());
        None
    }

    /// Returns the epoch of the failover after which `node` must no longer respond. A failover to the node itself does
    /// not count if it has held the module throughout.
    fn taken_from(&self, module: &str, epoch: u64, node: &str) -> Option<u64> {
        // A stateless module is handed over with calls still in flight, and those calls may complete regardless of what
        // happens to the next owner.
        let until = if [REGISTER, DESK].contains(&module) { epoch + 1 } else { u64::MAX };
        let mut taken = self.taken.get(module)?.range(epoch + 1..=until);
        taken.find(|(_, (owner, since))| owner != node || *since > epoch).map(|(epoch, _)| *epoch)
    }
}
