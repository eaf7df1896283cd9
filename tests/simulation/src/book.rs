//! Records the history of a run and checks it against the invariants.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    ops::RangeInclusive,
};

use outpost::simulation::{AssignmentRecord, ObservedHop, ObservedResponse, Placement};
use serde::{Deserialize, Serialize};

use crate::{
    machine::turn,
    paths::{Hops, Paths},
    responses::ResponseLog,
    shards::has_keys,
    state::Lists,
};

/// The outcome of a call, as seen by the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The call succeeded.
    Acknowledged,
    /// The call failed with an error that guarantees it was not executed.
    NotExecuted,
    /// The call failed and may or may not have been executed.
    Unknown,
}

/// Call statistics for a run.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Calls {
    /// Number of calls sent.
    pub sent: u64,
    /// Number of calls that succeeded.
    pub acknowledged: u64,
    /// Number of calls reported as not executed.
    pub not_executed: u64,
    /// Number of calls with an unknown outcome.
    pub unknown: u64,
    /// Number of calls that were acknowledged but had no effect. Must be 0.
    pub lost: u64,
    /// Number of calls that took effect more than once. Must be 0.
    pub duplicated: u64,
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// Name of the invariant.
    pub invariant: String,
    /// Description of the violation.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.text)
    }
}

#[derive(Debug, Default)]
struct RunHistory {
    now_ms: u64,
    sent: BTreeSet<String>,
    ended: BTreeMap<String, End>,
    executed: BTreeMap<String, Vec<String>>,
    /// Generation of the process on each node, once it has started.
    generations: BTreeMap<String, u64>,
    /// Latest assignment of each module that any node has applied, and that is still in the log.
    truth: BTreeMap<String, AssignmentRecord>,
    /// Indexes of the entries that the store has lost.
    lost: Vec<RangeInclusive<u64>>,
    /// Lost assignments. Their owners can serve until their leases end, or until they notice the loss.
    lost_records: Vec<(String, AssignmentRecord)>,
    /// Assignments, keyed by module and version.
    records: BTreeMap<(String, u64), AssignmentRecord>,
    /// Owners, keyed by module and epoch.
    owners: BTreeMap<(String, u64), (String, u64)>,
    /// Module epochs in which the owner has admitted at least one call.
    given: BTreeSet<(String, u64)>,
    /// Calls admitted by a node that was not the owner as of the previous millisecond.
    suspects: Vec<UnverifiedAdmission>,
    violation: Option<Violation>,
    failovers: u64,
    hand_overs: u64,
    lists: Lists,
    responses: ResponseLog,
    paths: Paths,
    /// Moves reported to the operator as aborted, each with its module and log index.
    given_up: Vec<(&'static str, u64)>,
}

/// A call admitted by a node that was not known to be the owner at the time.
#[derive(Debug)]
struct UnverifiedAdmission {
    call: String,
    module: &'static str,
    node: String,
}

thread_local! {
    static HISTORY: RefCell<RunHistory> = RefCell::default();
}

fn violated(book: &mut RunHistory, invariant: &str, text: String) {
    // Only the first violation is kept, because later ones are usually caused by it.
    let text = format!("{text} (at {} ms)", book.now_ms);
    book.violation.get_or_insert(Violation { invariant: invariant.to_owned(), text });
}

/// Sets the timestamp for subsequent records.
pub fn at(now_ms: u64) {
    HISTORY.with_borrow_mut(|book| book.now_ms = now_ms);
}

/// Records an invariant violation.
pub fn violation(invariant: &str, text: String) {
    HISTORY.with_borrow_mut(|book| violated(book, invariant, text));
}

/// Returns the first recorded violation, if any.
#[must_use]
pub fn first_violation() -> Option<Violation> {
    HISTORY.with_borrow(|book| book.violation.clone())
}

/// Records that a client sent a call to a node.
pub fn sent(call: &str, node: IpAddr) {
    HISTORY.with_borrow_mut(|book| {
        book.sent.insert(call.to_owned());
        book.paths.made(call, node);
    });
}

/// Records that a module on the current node made a nested call while handling `call`.
pub fn sent_on(call: &str) {
    let Some(board) = turn() else { return };
    HISTORY.with_borrow_mut(|book| book.paths.made(call, board.ip()));
}

/// Records that the current node forwarded a call to another node, and checks the call's path (INV-4).
pub fn hops(hop: ObservedHop<'_>) {
    let Some(board) = turn() else { return };
    HISTORY.with_borrow_mut(|book| {
        if let Some(text) = book.paths.goes_on(board.name(), board.ip(), hop) {
            violated(book, "INV-4, hops", text);
        }
    });
}

/// Records that the log entry at `index` was reported to have aborted a move.
pub fn given_up(module: &'static str, index: u64) {
    HISTORY.with_borrow_mut(|book| book.given_up.push((module, index)));
}

/// Checks that no move reported as aborted went on to complete.
fn settle_given_up(book: &mut RunHistory) {
    for (module, index) in std::mem::take(&mut book.given_up) {
        let mut until = book.records.range((module.to_owned(), 0)..=(module.to_owned(), index)).rev();
        // Nodes are sampled once per millisecond, so this entry may not have been observed.
        let (Some(((_, version), record)), Some((_, before))) = (until.next(), until.next()) else { continue };
        // A source that takes its module back gets a new epoch.
        let source = before.from.as_ref().map(|(node, generation, _)| (node.clone(), *generation));
        let stays = record.epoch == before.epoch || source.is_some() && record.owner == source;
        if *version == index && (record.moving_to.is_some() || !stays) {
            let text = format!("entry {index} aborted a move of `{module}`, but changed {before:?} to {record:?}");
            violated(book, "INV-1, epochs", text);
        }
    }
}

/// Records the outcome of a call.
pub fn ended(call: &str, end: End) {
    HISTORY.with_borrow_mut(|book| {
        let count = book.executed.get(call).map_or(0, Vec::len);
        if end == End::Acknowledged && count == 0 {
            violated(book, "acknowledged calls are executed", format!("{call} was acknowledged but never executed"));
        }
        if end == End::NotExecuted && count > 0 {
            let by = book.executed[call].clone();
            violated(book, "INV-2, wrong outcome", format!("{call} was reported as not executed, but ran on {by:?}"));
        }
        book.ended.insert(call.to_owned(), end);
    });
}

/// Records that a node admitted a call, for checking INV-1.
pub fn admitted(call: &str, module: &'static str, node: &str) {
    HISTORY.with_borrow_mut(|book| {
        let Some(record) = book.truth.get(module) else { return };
        if record.owner.as_ref().is_some_and(|owner| book.is_running_on(owner, node)) {
            book.given.insert((module.to_owned(), record.epoch));
        } else {
            // The entries that this node applied during the current millisecond have not been recorded yet, so the
            // check is deferred to `settle`.
            book.suspects.push(UnverifiedAdmission { call: call.to_owned(), module, node: node.to_owned() });
        }
    });
}

impl RunHistory {
    /// Returns `true` if `process` is the one that is running on `node`.
    fn is_running_on(&self, process: &(String, u64), node: &str) -> bool {
        let (name, generation) = process;
        name == node && self.generations.get(node) == Some(generation)
    }

    fn is_lost(&self, index: u64) -> bool {
        self.lost.iter().any(|lost| lost.contains(&index))
    }

    /// Returns `true` if the process on `node` may serve `module`, whose latest assignment is `record`.
    fn may_serve(&self, node: &str, module: &str, record: &AssignmentRecord) -> bool {
        let is_owner = |record: &AssignmentRecord| record.owner.as_ref().is_some_and(|it| self.is_running_on(it, node));
        let is_source = |record: &AssignmentRecord| {
            record.from.clone().is_some_and(|(name, generation, _)| self.is_running_on(&(name, generation), node))
        };
        // An owner that only a lost entry has appointed must have stopped before the first owner in the new instance.
        let mut lost = self.lost_records.iter().filter(|(name, lost)| {
            let is_replaced = self.given.range((name.clone(), lost.version + 1)..=(name.clone(), u64::MAX)).next();
            name == module && is_replaced.is_none()
        });
        // The source of a move keeps serving until it releases the module.
        is_owner(record)
            || (is_source(record) && !self.given.contains(&(module.to_owned(), record.epoch)))
            || lost.any(|(_, lost)| is_owner(lost) || is_source(lost))
    }

    fn lose(&mut self, module: &str, record: &AssignmentRecord) {
        self.lost_records.push((module.to_owned(), record.clone()));
        // An entry increments an epoch by at most one, so no epoch is higher than the index of the log.
        let last_index = self.lost.iter().map(|lost| *lost.end()).max().unwrap_or_default();
        self.lists.rewind(module.split('/').next().unwrap_or(module), last_index);
    }
}

/// Runs the deferred checks, once every node has reported the entries it applied in this millisecond.
pub fn settle() {
    HISTORY.with_borrow_mut(|book| {
        settle_lists(book);
        settle_given_up(book);
        for UnverifiedAdmission { call, module, node } in std::mem::take(&mut book.suspects) {
            // The entries that a node has applied are only visible once it has started.
            let Some(generation) = book.generations.get(&node) else { continue };
            let Some(record) = book.truth.get(module) else { continue };
            if let Some((owner, of)) = &record.owner
                && !book.may_serve(&node, module, record)
            {
                let text = format!(
                    "{node}/{generation} admitted {call}, but {owner}/{of} has owned `{module}` since committed epoch {}",
                    record.epoch
                );
                violated(book, "INV-1, two owners", text);
            }
        }
    });
}

/// Records that the store has lost the log entries at `indexes`.
pub fn entries_lost(indexes: RangeInclusive<u64>) {
    HISTORY.with_borrow_mut(|book| {
        book.lost.push(indexes.clone());
        book.truth.clear();
        // The records of a module are sorted by version, so the last one that is still in the log remains.
        for ((module, version), record) in book.records.clone() {
            if indexes.contains(&version) {
                book.lose(&module, &record);
            } else if !book.is_lost(version) {
                book.truth.insert(module, record);
            }
        }
    });
}

/// Returns `true` if the store has lost the log entry at `index`.
#[must_use]
pub fn is_lost(index: u64) -> bool {
    HISTORY.with_borrow(|book| book.is_lost(index))
}

/// Records that a new process was launched on a node.
pub fn begins(node: &str) {
    HISTORY.with_borrow_mut(|book| {
        book.responses.begins(node);
        book.generations.remove(node);
    });
}

/// Records that the process on a node has started.
pub fn started(node: &str, generation: u64) {
    HISTORY.with_borrow_mut(|book| book.generations.insert(node.to_owned(), generation));
}

/// Records that the current node sent or received a response, and checks that it is not stale (INV-1).
pub fn passes(response: ObservedResponse<'_>) {
    let Some(board) = turn() else { return };
    HISTORY.with_borrow_mut(|book| {
        if let Some(text) = book.responses.passes(board.name(), response) {
            violated(book, "INV-1, stale response", text);
        }
    });
}

/// Records that a call took effect.
pub fn executed(call: &str, node: &str) {
    HISTORY.with_borrow_mut(|book| {
        let by = book.executed.entry(call.to_owned()).or_default();
        by.push(node.to_owned());
        if by.len() > 1 {
            let text = format!("{call} ran {} times: {by:?}", by.len());
            violated(book, "INV-2, duplicate execution", text);
        } else if book.ended.get(call) == Some(&End::NotExecuted) {
            violated(
                book,
                "INV-2, wrong outcome",
                format!("{call} was reported as not executed, but later ran on {node}"),
            );
        }
    });
}

/// Runs a closure on the list history, then records any violation that it detected.
pub fn lists<T>(note: impl FnOnce(&mut Lists) -> T) -> T {
    HISTORY.with_borrow_mut(|book| {
        let noted = note(&mut book.lists);
        tell(book);
        noted
    })
}

/// Records that a call appended an entry to a module's list at the given epoch.
pub fn appended(call: &str, module: &str, epoch: u64, node: &str) {
    HISTORY.with_borrow_mut(|book| {
        // A call may legitimately run twice if its first execution was lost in a failover.
        book.executed.entry(call.to_owned()).or_default().push(node.to_owned());
        book.lists.appended(module, epoch, call);
        if book.ended.get(call) == Some(&End::NotExecuted) {
            violated(
                book,
                "INV-2, wrong outcome",
                format!("{call} was reported as not executed, but later ran on {node}"),
            );
        }
        tell(book);
    });
}

fn settle_lists(book: &mut RunHistory) {
    book.lists.settle();
    tell(book);
    for (call, node) in book.lists.arrive(book.now_ms) {
        book.executed.entry(call.clone()).or_default().push(node.clone());
        if book.ended.get(&call) == Some(&End::NotExecuted) {
            violated(
                book,
                "INV-2, wrong outcome",
                format!("{call} was reported as not executed, but later ran on {node}"),
            );
        }
    }
    tell(book);
}

fn tell(book: &mut RunHistory) {
    if let Some((invariant, text)) = book.lists.wrong.take() {
        violated(book, invariant, text);
    }
}

/// Checks that every acknowledged entry is present, after the clients have stopped.
pub fn last_check() {
    HISTORY.with_borrow_mut(|book| {
        book.lists.last_check();
        tell(book);
    });
}

/// Records the placement that a node has applied, checking its epochs (INV-1) and that all nodes agree on the log.
pub fn applied(node: &str, placement: &Placement) {
    HISTORY.with_borrow_mut(|book| {
        for (module, record) in &placement.records {
            book.responses.applied(node, module, record);
            let version = (module.clone(), record.version);
            match book.records.get(&version) {
                Some(known) if known != record => {
                    let text = format!(
                        "{node} has {record:?} as version {} of `{module}`, but another node has {known:?}",
                        record.version
                    );
                    violated(book, "one log", text);
                }
                Some(_) => continue,
                None => drop(book.records.insert(version, record.clone())),
            }
            if let Some(owner) = &record.owner {
                let epoch = (module.clone(), record.epoch);
                let known = book.owners.entry(epoch).or_insert_with(|| owner.clone());
                if known != owner {
                    let text = format!("epoch {} of `{module}` is owned by both {known:?} and {owner:?}", record.epoch);
                    violated(book, "INV-1, epochs", text);
                }
            }
            tracing::info!(module, ?record, "assignment changed");
            if let Some(owner) = &record.owner {
                book.lists.owned(module, record, owner);
            }
            if book.is_lost(record.version) {
                book.lose(module, record);
                continue;
            }
            let Some(newest) = book.truth.get(module).cloned() else {
                book.truth.insert(module.clone(), record.clone());
                continue;
            };
            let (older, newer) = if newest.version < record.version { (&newest, record) } else { (record, &newest) };
            if newer.epoch < older.epoch || (newer.epoch == older.epoch && newer.owner != older.owner) {
                let text = format!("`{module}` went from {older:?} to {newer:?}");
                violated(book, "INV-1, epochs", text);
            }
            if newest.version < record.version {
                if newest.fence < record.fence {
                    book.failovers += 1;
                } else if newest.from.is_some() && record.owner == newest.owner && record.active {
                    book.hand_overs += 1;
                }
                book.truth.insert(module.clone(), record.clone());
            }
        }
    });
}

/// Returns the latest assignment of a module that any node has applied, and that is still in the log.
#[must_use]
pub fn truth(module: &str) -> Option<AssignmentRecord> {
    HISTORY.with_borrow(|book| book.truth.get(module).cloned())
}

/// Returns the names of the current shards and the number of shards that have been split.
#[must_use]
pub fn shards() -> (Vec<String>, u64) {
    HISTORY.with_borrow(|book| {
        let is_split =
            |name: &String| ["/0", ".0"].iter().any(|first| book.truth.contains_key(&format!("{name}{first}")));
        let (split, present): (Vec<_>, _) =
            book.truth.keys().filter(|name| has_keys(name)).cloned().partition(is_split);
        (present, split.len() as u64)
    })
}

/// Returns the call statistics, including lost and duplicated calls.
#[must_use]
pub fn calls() -> Calls {
    HISTORY.with_borrow(|book| {
        let ended = |wanted| book.ended.values().filter(|end| **end == wanted).count() as u64;
        let lost = |(call, end): &(&String, &End)| **end == End::Acknowledged && !book.executed.contains_key(*call);
        Calls {
            sent: book.sent.len() as u64,
            acknowledged: ended(End::Acknowledged),
            not_executed: ended(End::NotExecuted),
            unknown: ended(End::Unknown),
            lost: book.ended.iter().filter(lost).count() as u64,
            duplicated: book.executed.values().filter(|by| by.len() > 1).count() as u64,
        }
    })
}

/// Returns statistics on forwarded calls.
#[must_use]
pub fn ways() -> Hops {
    HISTORY.with_borrow(|book| book.paths.hops)
}

/// Returns the number of times a response was checked on being sent or received.
#[must_use]
pub fn responses() -> u64 {
    HISTORY.with_borrow(|book| book.responses.count)
}

/// Returns the number of completed moves and the number of failovers.
#[must_use]
pub fn changes() -> (u64, u64) {
    HISTORY.with_borrow(|book| (book.hand_overs, book.failovers))
}

/// Returns the current simulated time in milliseconds.
#[must_use]
pub fn now_ms() -> u64 {
    HISTORY.with(|book| book.try_borrow().map_or(0, |book| book.now_ms))
}
