//! Tests for the linearizability checker.

use std::time::Duration;

use outpost_tests::linear::{
    Deed::{self, Add, Get, Put},
    Operation, is_linearizable,
};
use tokio::time::Instant;

/// Creates an operation. All times are in milliseconds from a common start.
fn operation(began: Instant, deed: Deed, sent: u64, response: Option<(u64, i64)>) -> Operation {
    let at = |ms: u64| began + Duration::from_millis(ms);
    Operation { deed, sent: at(sent), response: response.map(|(ended, response)| (at(ended), response)) }
}

/// An operation, its send time, and the time and value of its response.
type TimedDeed = (Deed, u64, Option<(u64, i64)>);

fn check(operations: &[TimedDeed]) -> bool {
    let began = Instant::now();
    let operations: Vec<Operation> =
        operations.iter().map(|(deed, sent, response)| operation(began, *deed, *sent, *response)).collect();
    is_linearizable(&operations)
}

#[test]
fn sequential_history_is_linearizable() {
    assert!(check(&[]));
    assert!(check(&[(Get, 0, Some((1, 0))), (Put(5), 2, Some((3, 0))), (Get, 4, Some((5, 5)))]));
    assert!(check(&[(Add(1), 0, Some((1, 0))), (Add(1), 2, Some((3, 1))), (Get, 4, Some((5, 2)))]));
}

#[test]
fn stale_read_is_not_linearizable() {
    assert!(!check(&[(Put(5), 0, Some((1, 0))), (Get, 2, Some((3, 0)))]));
    assert!(!check(&[(Put(5), 0, Some((1, 0))), (Put(6), 2, Some((3, 0))), (Get, 4, Some((5, 5)))]));
    assert!(!check(&[(Get, 0, Some((1, 7)))]), "the value was never written");
}

#[test]
fn value_must_not_revert_after_a_read() {
    let put = (Put(5), 0, Some((9, 0)));
    assert!(check(&[put, (Get, 1, Some((2, 0))), (Get, 3, Some((4, 5)))]));
    assert!(!check(&[put, (Get, 1, Some((2, 5))), (Get, 3, Some((4, 0)))]));
}

#[test]
fn duplicate_or_lost_addition_is_found() {
    assert!(!check(&[(Add(1), 0, Some((1, 0))), (Get, 2, Some((3, 2)))]));
    assert!(!check(&[(Add(1), 0, Some((1, 0))), (Add(1), 2, Some((3, 0)))]));
    assert!(
        !check(&[(Add(1), 0, Some((5, 0))), (Add(1), 0, Some((5, 0)))]),
        "concurrent adds must not see the same value"
    );
}

#[test]
fn unanswered_operation_runs_late_or_never_but_not_twice() {
    let lost = (Add(1), 0, None);
    assert!(check(&[lost, (Get, 1, Some((2, 0)))]));
    assert!(check(&[lost, (Get, 1, Some((2, 1)))]));
    assert!(check(&[lost, (Get, 1, Some((2, 0))), (Get, 3, Some((4, 1)))]));
    assert!(!check(&[lost, (Get, 1, Some((2, 1))), (Get, 3, Some((4, 0)))]));
    assert!(!check(&[lost, (Get, 1, Some((2, 2)))]));
    assert!(!check(&[(Get, 0, Some((1, 5))), (Put(5), 2, None)]), "a write cannot apply before it is sent");
}

#[test]
fn many_concurrent_operations_are_checked_quickly() {
    let mut operations: Vec<_> = (0..8).map(|by| (Put(by), 0, None)).collect();
    operations.extend((0..100).map(|at| (Get, 10 * at + 1, Some((10 * at + 2, (at / 10).min(7) as i64)))));
    assert!(check(&operations));
    operations.push((Get, 2000, Some((2001, 99))));
    assert!(!check(&operations));
}
