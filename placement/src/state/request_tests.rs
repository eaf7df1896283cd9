//! A node proposes an operator's request again if it has lost the answer.

use super::*;
use crate::scheduler::world::{World, module};

fn asked(id: u64, command: Command) -> Proposal {
    let asked =
        OperatorRequest { id, node: "a".to_owned(), from: String::new(), kind: "test".to_owned(), text: String::new() };
    Proposal { asked: Some(asked), ..Proposal::new(Timestamp(0), "ada".to_owned(), command) }
}

#[test]
fn repeated_request_gets_its_first_outcome_and_is_applied_once() {
    let owner = Incarnation { node: NodeId::parse("a").unwrap(), generation: 1 };
    let change = AssignmentChange::Assign(owner);
    let guarded = [
        Command::SetSpec { expect: 0, spec: Spec::default(), why: String::new() },
        Command::Assignment { module: module("cart"), expect: 0, change, why: String::new() },
    ];
    for command in guarded {
        let mut state = World::new(&["a"], &["cart"]).state;
        assert_eq!(state.apply(11, &asked(7, command.clone())), Ok(11));
        assert_eq!(state.apply(12, &asked(7, command.clone())), Ok(11), "{command:?}");
        assert_eq!(state.audit.entries().count(), 1);
        assert!(state.apply(13, &asked(8, command)).is_err(), "another request meets the guard");
    }
}

#[test]
fn late_copy_of_a_request_does_not_undo_a_later_one() {
    let mut state = State::default();
    let first = asked(7, Command::SetVoters { count: 3 });
    state.apply(1, &first).unwrap();
    state.apply(2, &asked(8, Command::SetVoters { count: 5 })).unwrap();
    assert_eq!(state.apply(3, &first), Ok(1));
    assert_eq!(state.voters_set, 5);
}
