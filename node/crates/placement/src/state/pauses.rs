//! Tracks the methods whose deliveries an operator has paused.

use outpost_proto::{
    delivery::ALL_DELIVERIES,
    id::{ModuleName, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{Command, EventDraft, Proposal, Rejection, State};

/// Maximum number of paused methods. The limit keeps the state small, since it is replicated to every node.
const MAX_PAUSED_METHODS: usize = 256;

/// The record of a paused method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// Module that implemented the method when it was paused.
    pub module: ModuleName,
    pub author: String,
    pub reason: String,
    pub since: Timestamp,
}

impl Command {
    /// Returns the command that pauses all deliveries.
    #[must_use]
    pub fn pause_all(reason: &str) -> Self {
        Self::PauseMethod { module: ModuleName::node(), method: ALL_DELIVERIES.to_owned(), reason: reason.to_owned() }
    }

    /// Returns the command that ends the pause of all deliveries.
    #[must_use]
    pub fn resume_all(reason: &str) -> Self {
        Self::ResumeMethod { module: ModuleName::node(), method: ALL_DELIVERIES.to_owned(), reason: reason.to_owned() }
    }
}

const MAY_BE_COPY: &str = "the database may be a copy of one that is still in use";

/// Returns the reason for pausing a store that may be a copy of the instance `original`. It also identifies the pause.
fn copy_reason(original: &str) -> String {
    format!("{MAY_BE_COPY} (instance {original})")
}

/// Describes a change to the deliveries to `method`.
fn event(kind: &'static str, verb: &str, module: &ModuleName, method: &str) -> EventDraft {
    if method == ALL_DELIVERIES {
        return EventDraft::new(kind, format!("{verb} all deliveries"));
    }
    EventDraft::new(kind, format!("{verb} deliveries to {}", method.trim_start_matches('/'))).about(module)
}

impl State {
    /// Returns `true` if deliveries to a method are paused, either by its path or because all deliveries are.
    #[must_use]
    pub fn is_paused(&self, method: &str) -> bool {
        self.paused_methods.contains_key(method) || self.paused_methods.contains_key(ALL_DELIVERIES)
    }

    /// Returns `true` if all deliveries are paused because the store may be a copy, rather than by an operator.
    #[must_use]
    pub fn is_paused_as_copy(&self) -> bool {
        self.paused_methods.get(ALL_DELIVERIES).is_some_and(|pause| pause.reason.starts_with(MAY_BE_COPY))
    }

    /// Returns `true` if all deliveries are paused only because the store may be a copy of the instance `original`.
    #[must_use]
    pub fn is_paused_as_copy_of(&self, original: &str) -> bool {
        self.paused_methods.get(ALL_DELIVERIES).is_some_and(|pause| pause.reason == copy_reason(original))
    }

    pub(super) fn pause_copy(&mut self, proposal: &Proposal, original: &str) -> Result<EventDraft, Rejection> {
        self.pause_method(proposal, &ModuleName::node(), ALL_DELIVERIES, &copy_reason(original))
    }

    /// Pauses a method. If the method is already paused, the original record is kept.
    pub(super) fn pause_method(
        &mut self,
        proposal: &Proposal,
        module: &ModuleName,
        method: &str,
        reason: &str,
    ) -> Result<EventDraft, Rejection> {
        if !self.paused_methods.contains_key(method) {
            if self.paused_methods.len() >= MAX_PAUSED_METHODS && method != ALL_DELIVERIES {
                let problem = format!(
                    "cannot pause more than {MAX_PAUSED_METHODS} methods; run `outpost job resume` for another \
                     method first"
                );
                return Err(Rejection::InvalidChange { module: module.clone(), problem });
            }
            let pause = Pause {
                module: module.clone(),
                author: proposal.author.clone(),
                reason: reason.to_owned(),
                since: proposal.at,
            };
            self.paused_methods.insert(method.to_owned(), pause);
        }
        Ok(event("deliveries-paused", "paused", module, method).because(reason))
    }

    /// Resumes a method. This also succeeds if the method is not paused, because two operators may race to resume it.
    pub(super) fn resume_method(&mut self, module: &ModuleName, method: &str, reason: &str) -> EventDraft {
        self.paused_methods.remove(method);
        event("deliveries-resumed", "resumed", module, method).because(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::world::module;

    const SEND: &str = "/shop.v1.Mail/Send";

    fn pause(author: &str, method: &str) -> Proposal {
        let command =
            Command::PauseMethod { module: module("mail"), method: method.to_owned(), reason: "outage".to_owned() };
        Proposal::new(Timestamp(7), author.to_owned(), command)
    }

    fn resume(method: &str) -> Proposal {
        let command =
            Command::ResumeMethod { module: module("mail"), method: method.to_owned(), reason: String::new() };
        Proposal::new(Timestamp(8), "ada".to_owned(), command)
    }

    #[test]
    fn pause_keeps_its_first_author_until_it_is_resumed() {
        let mut state = State::default();
        state.apply(1, &pause("ada", SEND)).unwrap();
        state.apply(2, &pause("bob", SEND)).unwrap();
        let expected = Pause {
            module: module("mail"),
            author: "ada".to_owned(),
            reason: "outage".to_owned(),
            since: Timestamp(7),
        };
        assert_eq!(state.paused_methods[SEND], expected);
        assert_eq!(state.events[0].text, "paused deliveries to shop.v1.Mail/Send: outage");

        state.apply(3, &resume(SEND)).unwrap();
        state.apply(4, &resume(SEND)).unwrap();
        assert!(state.paused_methods.is_empty());
    }

    #[test]
    fn number_of_paused_methods_is_limited() {
        let mut state = State::default();
        for number in 0..MAX_PAUSED_METHODS {
            state.apply(1, &pause("ada", &format!("{SEND}{number}"))).unwrap();
        }
        assert!(state.apply(2, &pause("ada", SEND)).is_err());
        assert!(state.apply(3, &pause("ada", &format!("{SEND}0"))).is_ok(), "a repeated pause needs no new slot");
        state.apply(4, &resume(&format!("{SEND}0"))).unwrap();
        assert!(state.apply(5, &pause("ada", SEND)).is_ok());
    }

    #[test]
    fn snapshots_are_readable_with_and_without_pauses() {
        let mut state = State::default();
        let snapshot = serde_json::to_string(&state).unwrap();
        assert!(!snapshot.contains("paused_methods"), "{snapshot}");
        assert_eq!(serde_json::from_str::<State>(&snapshot).unwrap(), state);

        state.apply(1, &pause("ada", SEND)).unwrap();
        let snapshot = serde_json::to_string(&state).unwrap();
        assert_eq!(serde_json::from_str::<State>(&snapshot).unwrap(), state);
    }
}
