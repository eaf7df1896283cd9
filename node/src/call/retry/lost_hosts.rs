//! Stops a call that may end the process that runs it. Each further try would end another host.

use http::{HeaderMap, HeaderValue};
use outpost_proto::keys::metadata as keys;
use parking_lot::Mutex;

use crate::{call::slot::Slot, context::error::CallError};

/// The host that was lost while one call was under way there.
#[derive(Debug, Default)]
pub(crate) struct LostHosts(Option<LostHost>);

/// A host of a module. A node that gets its module back after a crash has a new epoch, and so counts as another host.
#[derive(Debug, PartialEq, Eq)]
struct LostHost {
    name: String,
    epoch: Option<HeaderValue>,
}

impl LostHosts {
    /// Notes the fields of the error with which a try has ended.
    ///
    /// # Errors
    /// The call has lost its second host, and must not be made again. A second broken connection to one host does not count.
    pub(crate) fn note(&mut self, fields: &HeaderMap, slot: &Slot, method: &str) -> Result<(), CallError> {
        let Some(name) = fields.get(keys::LOST_HOST).and_then(|name| name.to_str().ok()) else { return Ok(()) };
        let host = LostHost { name: name.to_owned(), epoch: fields.get(keys::EPOCH).cloned() };
        let Some(first) = self.0.as_ref().filter(|first| **first != host) else {
            self.0 = Some(host);
            return Ok(());
        };
        let text = format!(
            "{} and {} were lost while they ran a call to {method}, which may have crashed them; see their logs",
            first.name, host.name
        );
        slot.facts().suspect.set(Suspicion { method: method.to_owned(), text });
        Err(CallError::PoisonCall { module: slot.module().clone(), method: method.to_owned() })
    }
}

/// A call that has lost two hosts.
#[derive(Debug)]
pub(crate) struct Suspicion {
    pub(crate) method: String,
    /// A text for people.
    pub(crate) text: String,
}

/// The last call of a module that has lost two hosts, until the node reports it.
#[derive(Debug, Default)]
pub(crate) struct Suspect(Mutex<Option<Suspicion>>);

impl Suspect {
    fn set(&self, suspicion: Suspicion) {
        *self.0.lock() = Some(suspicion);
    }

    pub(crate) fn take(&self) -> Option<Suspicion> {
        self.0.lock().take()
    }
}
