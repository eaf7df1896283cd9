//! Tests for deduplication of operator requests, which nodes retry when a response is lost.

use super::*;
use crate::scheduler::world::{SchedulerWorld, module};

fn operator_request(id: u64, command: Command) -> Proposal {
    let operator_request =
        OperatorRequest { id, node: "a".to_owned(), from: String::new(), kind: "test".to_owned(), text: String::new() };
    Proposal { operator_request: Some(operator_request), ..Proposal::new(Timestamp(0), "ada".to_owned(), command) }
}

#[test]
fn retried_request_is_applied_once_and_returns_original_result() {
    let owner = Incarnation { node: NodeId::parse("a").unwrap(), generation: 1 };
    let change = AssignmentChange::Assign(owner);
    let guarded = [
        Command::SetSpec { expect: 0, spec: Spec::default(), reason: String::new() },
        Command::Assignment { module: module("cart"), expect: 0, change, reason: String::new() },
    ];
    for command in guarded {
        let mut state = SchedulerWorld::new(&["a"], &["cart"]).state;
        assert_eq!(state.apply(11, &operator_request(7, command.clone())), Ok(11));
        assert_eq!(state.apply(12, &operator_request(7, command.clone())), Ok(11), "{command:?}");
        assert_eq!(state.audit.entries().count(), 1);
        assert!(state.apply(13, &operator_request(8, command)).is_err(), "a new request should fail the version check");
    }
}

#[test]
fn delayed_duplicate_does_not_undo_later_request() {
    let mut state = State::default();
    let module = ModuleName::parse("mail").unwrap();
    let method = "/shop.v1.Mail/Send".to_owned();
    let pause = Command::PauseMethod { module: module.clone(), method: method.clone(), reason: String::new() };
    let first = operator_request(7, pause);
    state.apply(1, &first).unwrap();
    state.apply(2, &operator_request(8, Command::ResumeMethod { module, method, reason: String::new() })).unwrap();
    assert_eq!(state.apply(3, &first), Ok(1));
    assert!(state.paused_methods.is_empty());
}
