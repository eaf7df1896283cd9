//! Records the outcome of every call to the `store` module and checks invariants that must hold across the whole
//! history, regardless of node failures.
//!
//! ```text
//! Callers ─ append, put, get, add ─▶ nodes of a Fleet
//!    └─▶ History ─┬─ one_owner_at_a_time    checked by epoch, caller time and wall-clock time
//!                 ├─ check_linearizable     each register is linearizable
//!                 └─ kept(list)             no lost, duplicate or phantom entries
//! ```

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{
    clients::was_not_read,
    linear::{self, Operation},
    store::v1::{AddRequest, AppendRequest, GetRequest, ListResponse, PutRequest, Served, store_client::StoreClient},
};

pub use linear::Deed;

/// Delay between calls. Failed calls use a longer delay, because a stopped node rejects them immediately.
const PAUSE: Duration = Duration::from_millis(2);
const LONGER_PAUSE: Duration = Duration::from_millis(20);
/// How long to wait for a response after the deadline. This is needed because a frozen node never responds.
const RESPONSE_GRACE: Duration = Duration::from_secs(2);
/// Number of calls per register, kept small so that the linearizability check stays fast.
const CALLS_PER_REGISTER: u64 = 48;

/// Reason recorded for an unknown outcome when the error has no outcome metadata.
const NO_OUTCOME: &str = "no word";

/// The operation performed by a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallOperation {
    /// A call that adds a unique entry to the list.
    Entry(String),
    /// A call that reads or changes a register.
    Register(String, Deed),
}

/// A call and its outcome.
#[derive(Debug, Clone)]
pub struct Call {
    /// The name of the client.
    pub client: String,
    /// The operation performed by the call.
    pub what: CallOperation,
    /// The time when the call was sent.
    pub sent: Instant,
    /// The time when the call completed.
    pub ended: Instant,
    /// The outcome of the call.
    pub outcome: Outcome,
}

/// The known outcome of a call.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// The call was acknowledged. Contains the entry position or register value, and the owner that served the call.
    Done(i64, Served),
    /// The call was not executed, for the given reason.
    NotExecuted(String),
    /// The call failed for the given reason and may or may not have been executed.
    Unknown(String),
}

impl Outcome {
    fn of(result: Result<(i64, Option<Served>), Status>) -> Self {
        let status = match result {
            Ok((number, served)) => return Self::Done(number, served.unwrap_or_default()),
            Err(status) => status,
        };
        let told = |key: &str| status.metadata().get(key).and_then(|value| value.to_str().ok());
        let why = |reason: &str| format!("{reason}: {:?} {}", status.code(), status.message());
        match (told("outpost-outcome"), told("outpost-reason")) {
            (Some("not-executed"), reason) => Self::NotExecuted(why(reason.unwrap_or("no reason"))),
            (Some(_), reason) => Self::Unknown(why(reason.unwrap_or("no reason"))),
            // The module returns `ABORTED` only if the database rejected the write.
            (None, _) if status.code() == Code::Aborted => Self::NotExecuted(why("refused")),
            (None, _) if was_not_read(&status) => Self::NotExecuted(why("not read by a node")),
            (None, _) => Self::Unknown(why(NO_OUTCOME)),
        }
    }
}

impl Call {
    /// Returns the owner that acknowledged the call, if any.
    #[must_use]
    pub fn served(&self) -> Option<&Served> {
        match &self.outcome {
            Outcome::Done(_, served) => Some(served),
            _ => None,
        }
    }
}

/// A group of clients that make calls until they are stopped or dropped.
#[derive(Debug)]
pub struct Callers {
    calls: Arc<Mutex<Vec<Call>>>,
    turns: Arc<AtomicU64>,
    clients: JoinSet<()>,
    stop: CancellationToken,
    name: String,
    limit: Duration,
    began: Instant,
}

impl Callers {
    /// Creates an empty group whose calls use `limit` as their deadline.
    ///
    /// `name` is used as a prefix for entries and registers, and must be unique.
    #[must_use]
    pub fn new(name: &str, limit: Duration) -> Self {
        Self {
            calls: Arc::default(),
            turns: Arc::default(),
            clients: JoinSet::new(),
            stop: CancellationToken::new(),
            name: name.to_owned(),
            limit,
            began: Instant::now(),
        }
    }

    /// Adds a client that calls through one node, one call at a time. The name must be unique.
    pub fn add(&mut self, name: &str, channel: Channel) {
        let calls = Arc::clone(&self.calls);
        let turns = Arc::clone(&self.turns);
        let stop = self.stop.clone();
        let name = format!("{}{name}", self.name);
        let limit = self.limit;
        let number = self.clients.len() as i64;
        let of = self.name.clone();
        self.clients.spawn(async move {
            for round in 0_i64.. {
                if stop.is_cancelled() {
                    return;
                }
                let what = match round % 2 {
                    0 => CallOperation::Entry(format!("{name} {round}")),
                    // The last argument is unique to this call.
                    _ => register_operation(&of, turns.fetch_add(1, Ordering::Relaxed), round * 1000 + number),
                };
                let sent = Instant::now();
                let told = timeout(limit + RESPONSE_GRACE, make(channel.clone(), &what, limit)).await;
                let told = told.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response after the deadline")));
                let outcome = Outcome::of(told);
                let pause = if matches!(outcome, Outcome::Done(..)) { PAUSE } else { LONGER_PAUSE };
                let call = Call { client: name.clone(), what, sent, ended: Instant::now(), outcome };
                calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
                sleep(pause).await;
            }
        });
    }

    /// Counts the acknowledged calls.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        calls.iter().filter(|call| call.served().is_some()).count()
    }

    /// Waits until `calls` more calls have been acknowledged.
    ///
    /// # Panics
    /// Panics if this takes longer than `limit`.
    pub async fn more(&self, calls: usize, limit: Duration) {
        let wanted = self.acknowledged() + calls;
        let end = Instant::now() + limit;
        while self.acknowledged() < wanted {
            assert!(Instant::now() < end, "{} of {wanted} calls after {limit:?}", self.acknowledged());
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops the clients, waits for in-flight calls and returns the history.
    pub async fn finish(mut self) -> History {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("client task panicked");
        }
        let calls = std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner));
        History { calls, began: self.began }
    }
}

/// Returns the next operation, alternating between a register and a counter.
fn register_operation(of: &str, turn: u64, value: i64) -> CallOperation {
    let pair = turn / (2 * CALLS_PER_REGISTER);
    let turn = turn % (2 * CALLS_PER_REGISTER);
    let (key, deed) = match turn % 4 {
        0 => (format!("{of}register {pair}"), Deed::Put(value)),
        1 => (format!("{of}counter {pair}"), Deed::Add(1)),
        2 => (format!("{of}register {pair}"), Deed::Get),
        _ => (format!("{of}counter {pair}"), if turn % 8 == 3 { Deed::Get } else { Deed::Add(1) }),
    };
    CallOperation::Register(key, deed)
}

async fn make(channel: Channel, what: &CallOperation, limit: Duration) -> Result<(i64, Option<Served>), Status> {
    fn within<T>(message: T, limit: Duration) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(limit);
        request
    }
    let mut client = StoreClient::new(channel);
    Ok(match what.clone() {
        CallOperation::Entry(id) => {
            let told =
                client.append(within(AppendRequest { id, take_ms: 0 }, limit)).await.map(Response::into_inner)?;
            (i64::try_from(told.length).unwrap_or(i64::MAX), told.served)
        }
        CallOperation::Register(key, Deed::Put(value)) => {
            (0, client.put(within(PutRequest { key, value }, limit)).await?.into_inner().served)
        }
        CallOperation::Register(key, Deed::Get) => {
            let told = client.get(within(GetRequest { key }, limit)).await?.into_inner();
            (told.value, told.served)
        }
        CallOperation::Register(key, Deed::Add(by)) => {
            let told = client.add(within(AddRequest { key, by }, limit)).await?.into_inner();
            (told.value, told.served)
        }
    })
}

/// The data loss that a check tolerates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Losses {
    /// No entries may be lost.
    None,
    /// All entries may be lost up to an epoch whose owner crashed.
    WholeEpochs,
}

/// The record of all calls.
#[derive(Debug)]
pub struct History {
    calls: Vec<Call>,
    began: Instant,
}

impl History {
    /// Returns all calls in order of completion.
    #[must_use]
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    fn done(&self) -> impl Iterator<Item = (&Call, i64, &Served)> {
        self.calls.iter().filter_map(|call| match &call.outcome {
            Outcome::Done(number, served) => Some((call, *number, served)),
            _ => None,
        })
    }

    /// Returns a one-line description of each unacknowledged call.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        let failed = self.calls.iter().filter(|call| call.served().is_none());
        failed.map(|call| self.tell(call)).collect()
    }

    /// Returns a one-line description of each failed call that has no outcome metadata.
    #[must_use]
    pub fn unmarked(&self) -> Vec<String> {
        let unmarked = |call: &&Call| matches!(&call.outcome, Outcome::Unknown(why) if why.starts_with(NO_OUTCOME));
        self.calls.iter().filter(unmarked).map(|call| self.tell(call)).collect()
    }

    /// Returns a human-readable description of a call.
    #[must_use]
    pub fn tell(&self, call: &Call) -> String {
        let sent = call.sent - self.began;
        let took = call.ended - call.sent;
        format!("{} at {sent:?} for {took:?}: {:?} {:?}", call.client, call.what, call.outcome)
    }

    /// Checks INV-1 in three ways:
    ///
    /// - Each epoch belongs to a single process.
    /// - A call never sees a lower epoch than a call that completed before it was sent.
    /// - In wall-clock order, the epochs of executed calls never decrease.
    ///
    /// # Errors
    /// Returns a description of two conflicting calls.
    pub fn one_owner_at_a_time(&self) -> Result<(), String> {
        let mut owners: BTreeMap<u64, &Call> = BTreeMap::new();
        for (call, _, served) in self.done() {
            let first = owners.entry(served.epoch).or_insert(call);
            if first.served().is_some_and(|first| first.node != served.node) {
                return Err(format!("two owners in the same epoch:\n{}\n{}", self.tell(first), self.tell(call)));
            }
        }
        let in_order = |mut marks: Vec<(u64, bool, &Call)>, what: &str| {
            // Break ties in favor of the call being checked, so that only definite violations are reported.
            marks.sort_by_key(|(at, seen, _)| (*at, *seen));
            let mut latest: Option<&Call> = None;
            let epoch = |call: &Call| call.served().map_or(0, |served| served.epoch);
            for (_, seen, call) in marks {
                match latest {
                    Some(latest) if !seen && epoch(latest) > epoch(call) => {
                        return Err(format!("{what}:\n{}\n{}", self.tell(latest), self.tell(call)));
                    }
                    Some(latest) if epoch(latest) >= epoch(call) => {}
                    _ if seen => latest = Some(call),
                    _ => {}
                }
            }
            Ok(())
        };
        let us = |at: Instant| u64::try_from((at - self.began).as_micros()).unwrap_or(u64::MAX);
        let by_callers =
            self.done().flat_map(|(call, ..)| [(us(call.sent), false, call), (us(call.ended), true, call)]);
        in_order(by_callers.collect(), "response from a stale owner")?;
        let by_machine = self.done().flat_map(|(call, _, told)| [(told.at_us, false, call), (told.at_us, true, call)]);
        in_order(by_machine.collect(), "two concurrent owners")
    }

    /// Checks that each register is linearizable. Returns the number of registers.
    ///
    /// # Errors
    /// Returns the calls of the first register found not to be linearizable.
    pub fn check_linearizable(&self) -> Result<usize, String> {
        let mut registers: HashMap<&str, Vec<(&Call, Operation)>> = HashMap::new();
        for call in &self.calls {
            let CallOperation::Register(key, deed) = &call.what else { continue };
            let response = match &call.outcome {
                Outcome::Done(number, _) => Some((call.ended, *number)),
                // A read whose response was lost has no observable effect.
                Outcome::Unknown(_) if *deed != Deed::Get => None,
                Outcome::Unknown(_) | Outcome::NotExecuted(_) => continue,
            };
            let operation = Operation { deed: *deed, sent: call.sent, response };
            registers.entry(key).or_default().push((call, operation));
        }
        for (key, calls) in &registers {
            let operations: Vec<Operation> = calls.iter().map(|(_, operation)| *operation).collect();
            if !linear::is_linearizable(&operations) {
                let lines: Vec<String> = calls.iter().map(|(call, _)| self.tell(call)).collect();
                return Err(format!("`{key}` is not linearizable:\n{}", lines.join("\n")));
            }
        }
        Ok(registers.len())
    }

    /// Checks INV-3.
    ///
    /// Every acknowledged entry must be in the list at its acknowledged position, apart from the tolerated `losses`.
    /// The list must not contain duplicates or entries whose call was reported as not executed.
    ///
    /// # Errors
    /// Returns a description of the violations.
    pub fn kept(&self, list: &ListResponse, losses: Losses) -> Result<HistoryStats, String> {
        let places: HashMap<&str, i64> = list.ids.iter().map(String::as_str).zip(1..).collect();
        let mut stats = HistoryStats { sent: self.calls.len(), ..HistoryStats::default() };
        stats.twice = list.repeated.len() + list.ids.len() - places.len();
        let mut epochs: BTreeMap<u64, (Vec<i64>, Vec<i64>)> = BTreeMap::new();
        let mut wrong = Vec::new();
        for call in &self.calls {
            let place = match &call.what {
                CallOperation::Entry(id) => places.get(id.as_str()),
                CallOperation::Register(..) => None,
            };
            match &call.outcome {
                Outcome::Done(number, served) => {
                    stats.acknowledged += 1;
                    if matches!(call.what, CallOperation::Register(..)) {
                        continue;
                    }
                    let (there, gone) = epochs.entry(served.epoch).or_default();
                    if place.is_some() {
                        there.push(*number)
                    } else {
                        gone.push(*number)
                    }
                    if place.is_some_and(|place| place != number) {
                        wrong.push(format!("entry found at {place:?}: {}", self.tell(call)));
                    }
                }
                Outcome::NotExecuted(_) => {
                    stats.not_executed += 1;
                    if place.is_some() {
                        wrong.push(format!("unexpectedly executed: {}", self.tell(call)));
                    }
                }
                Outcome::Unknown(_) => stats.unknown += 1,
            }
        }
        stats.lost = epochs.values().map(|(_, gone)| gone.len()).sum();
        let first_there = epochs.iter().find(|(_, (there, _))| !there.is_empty()).map(|(epoch, _)| *epoch);
        for (epoch, (there, gone)) in &epochs {
            let allowed = match losses {
                Losses::None => gone.is_empty(),
                Losses::WholeEpochs => gone.is_empty() || first_there.is_none_or(|first| *epoch < first),
            };
            if !allowed {
                wrong.push(format!("epoch {epoch}: {} entries lost, {} present", gone.len(), there.len()));
            }
        }
        if stats.twice > 0 {
            let known: HashSet<&str> = list.repeated.iter().map(String::as_str).collect();
            wrong.push(format!("duplicates: {:?}", known.iter().take(5).collect::<Vec<_>>()));
        }
        match wrong.len() {
            0 => Ok(stats),
            count => Err(format!("{count} violations, including:\n{}\n{stats}", wrong[..count.min(10)].join("\n"))),
        }
    }

    /// Returns how long clients went without an acknowledgement around the given instants.
    ///
    /// For each client and instant, this is the longest wait that was in progress at that instant or started within
    /// `span` of it.
    #[must_use]
    pub fn stalls(&self, at: &[Instant], span: Duration) -> Stalls {
        let mut clients: HashMap<&str, Vec<Instant>> = HashMap::new();
        for (call, ..) in self.done() {
            clients.entry(&call.client).or_default().push(call.ended);
        }
        let mut stalls = Vec::new();
        for ends in clients.values() {
            for at in at {
                let about = ends.windows(2).filter(|pair| pair[1] >= *at && pair[0] <= *at + span);
                stalls.extend(about.map(|pair| pair[1] - pair[0]).max());
            }
        }
        stalls.sort_unstable();
        Stalls(stalls)
    }

    /// Returns the time from `at` until another owner acknowledged a call.
    #[must_use]
    pub fn served_again(&self, at: Instant) -> Option<Duration> {
        let epoch = self.done().filter(|(call, ..)| call.ended <= at).map(|(.., served)| served.epoch).max()?;
        let by_another = self.done().filter(|(.., served)| served.epoch > epoch);
        by_another.map(|(call, ..)| call.ended).min().map(|first| first.saturating_duration_since(at))
    }

    /// Counts the calls without an acknowledgement, by reason.
    #[must_use]
    pub fn reasons(&self) -> BTreeMap<&str, usize> {
        let mut reasons = BTreeMap::new();
        for call in &self.calls {
            if let Outcome::NotExecuted(why) | Outcome::Unknown(why) = &call.outcome {
                *reasons.entry(why.split(':').next().unwrap_or_default()).or_default() += 1;
            }
        }
        reasons
    }
}

/// The number of calls and entries, by outcome.
#[derive(Debug, Clone, Copy, Default)]
pub struct HistoryStats {
    /// The calls that were sent.
    pub sent: usize,
    /// The calls that were acknowledged.
    pub acknowledged: usize,
    /// The calls that were reported as not executed.
    pub not_executed: usize,
    /// The calls that may have run.
    pub unknown: usize,
    /// The entries that were acknowledged and are missing.
    pub lost: usize,
    /// The entries that were added twice.
    pub twice: usize,
}

impl std::fmt::Display for HistoryStats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { sent, acknowledged, not_executed, unknown, lost, twice } = self;
        write!(f, "{sent} calls: {acknowledged} acknowledged, {not_executed} not executed, {unknown} unknown; ")?;
        write!(f, "{lost} lost, {twice} twice")
    }
}

/// Client stall durations, in ascending order.
#[derive(Debug)]
pub struct Stalls(Vec<Duration>);

impl Stalls {
    /// Returns the longest wait.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.0.last().copied().unwrap_or_default()
    }
}

impl std::fmt::Display for Stalls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let at =
            |percent: usize| self.0.get(self.0.len().saturating_sub(1) * percent / 100).copied().unwrap_or_default();
        write!(f, "stalls p50 {:.0?}, p99 {:.0?}, longest {:.0?}", at(50), at(99), self.longest())
    }
}
