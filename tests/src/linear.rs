//! A linearizability checker for registers, based on the Wing and Gong algorithm with Lowe's memoization of failed
//! configurations.
//!
//! ```text
//! put 1 ├────────┤              the write takes effect somewhere in this interval
//! get      ├────────┤ 0         valid: overlaps the write
//! get                 ├──┤ 0    invalid: starts after the write completed
//! ```
//!
//! Registers are checked independently, because linearizability is compositional ([Herlihy and Wing, 1990], theorem 1).
//!
//! The checkers that ship with model checkers try every ordering without memoization. They do not finish on histories
//! with faults, where many calls never complete and could have taken effect at any later point.
//!
//! [Herlihy and Wing, 1990]: https://doi.org/10.1145/78969.78972

use std::collections::HashSet;

use tokio::time::Instant;

/// Maximum number of operations per register that can be checked.
pub const MAX_OPERATIONS: usize = 128;

/// An operation on a register whose initial value is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deed {
    /// Sets the value.
    Put(i64),
    /// Reads the value.
    Get,
    /// Adds to the value and returns the previous value.
    Add(i64),
}

/// A call that may have run.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    /// The requested operation.
    pub deed: Deed,
    /// The time when the call was sent, which is the earliest it could have taken effect.
    pub sent: Instant,
    /// The time and value of the response. A call without a response may take effect at any later time, or never.
    pub response: Option<(Instant, i64)>,
}

impl Operation {
    /// Returns the value after this operation, or `None` if the response is inconsistent with `value`.
    fn after(&self, value: i64) -> Option<i64> {
        let told = self.response.map(|(_, response)| response);
        match self.deed {
            Deed::Put(new) => Some(new),
            Deed::Get => told.is_none_or(|told| told == value).then_some(value),
            Deed::Add(by) => told.is_none_or(|told| told == value).then(|| value + by),
        }
    }
}

/// Returns `true` if all completed calls and some subset of the incomplete ones can be put in a valid order.
///
/// An order is valid if every call comes after the calls that completed before it was sent, and every response matches
/// the register's value.
///
/// # Panics
/// Panics if there are more than [`MAX_OPERATIONS`] operations.
#[must_use]
pub fn is_linearizable(operations: &[Operation]) -> bool {
    assert!(operations.len() <= MAX_OPERATIONS, "too many operations for one register: {}", operations.len());
    let mut search = Search { operations, seen: HashSet::new() };
    search.search(0, 0)
}

struct Search<'a> {
    operations: &'a [Operation],
    /// The configurations that were already tried: the set of calls that have run, and the value after them.
    seen: HashSet<(u128, i64)>,
}

impl Search<'_> {
    fn search(&mut self, run: u128, value: i64) -> bool {
        let left = || (0..self.operations.len()).filter(|at| run & (1 << at) == 0).map(|at| (at, self.operations[at]));
        let Some(first_end) = left().filter_map(|(_, operation)| Some(operation.response?.0)).min() else {
            return true;
        };
        let next: Vec<(usize, i64)> = left()
            .filter(|(_, operation)| operation.sent <= first_end)
            .filter_map(|(at, operation)| Some((at, operation.after(value)?)))
            .collect();
        next.into_iter().any(|(at, value)| {
            let run = run | (1 << at);
            self.seen.insert((run, value)) && self.search(run, value)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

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

    use Deed::{Add, Get, Put};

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
}
