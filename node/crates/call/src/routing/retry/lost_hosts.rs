//! Detects poison calls, which crash the process that runs them, and stops retrying before they take down more hosts.

use http::{HeaderMap, HeaderValue};
use outpost_proto::keys::metadata as keys;
use parking_lot::Mutex;

use crate::{context::error::CallError, routing::slot::Slot};

/// Remembers the first host that was lost while running a given call.
#[derive(Debug, Default)]
pub(crate) struct LostHosts(Option<LostHost>);

/// Identifies a lost host by name and epoch.
///
/// A node that is reassigned the module after a crash gets a new epoch, so it counts as a different host.
#[derive(Debug, PartialEq, Eq)]
struct LostHost {
    name: String,
    epoch: Option<HeaderValue>,
}

impl LostHosts {
    /// Inspects the error metadata of a failed attempt for a lost host.
    ///
    /// # Errors
    ///
    /// Returns an error if two different hosts have now been lost while running the call, in which case it must not be
    /// retried. Losing the connection to the same host twice is not an error.
    pub(crate) fn note(&mut self, fields: &HeaderMap, slot: &Slot, method: &str) -> Result<(), CallError> {
        let Some(name) = fields.get(keys::LOST_HOST).and_then(|name| name.to_str().ok()) else { return Ok(()) };
        let host = LostHost { name: name.to_owned(), epoch: fields.get(keys::EPOCH).cloned() };
        let Some(first) = self.0.as_ref().filter(|first| **first != host) else {
            self.0 = Some(host);
            return Ok(());
        };
        let text = format!(
            "lost both {} and {} during a call to {method}; the call may have crashed them, so check their logs",
            first.name, host.name
        );
        slot.module_info().suspect.set(PoisonCallReport { method: method.to_owned(), text });
        Err(CallError::PoisonCall { module: slot.module().clone(), method: method.to_owned() })
    }
}

/// A report about a call that may have crashed two hosts.
#[derive(Debug)]
pub struct PoisonCallReport {
    pub method: String,
    /// Human-readable description of the incident.
    pub text: String,
}

/// Holds a module's most recent poison call until the node reports it.
#[derive(Debug, Default)]
pub struct PoisonCallSlot(Mutex<Option<PoisonCallReport>>);

impl PoisonCallSlot {
    fn set(&self, report: PoisonCallReport) {
        *self.0.lock() = Some(report);
    }

    pub fn take(&self) -> Option<PoisonCallReport> {
        self.0.lock().take()
    }
}
