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
