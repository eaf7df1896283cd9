//! Runs callers of `store` that record each call with its outcome, and checks the promises that must hold for all calls
//! together, whatever happened to the nodes.
//!
//! ```text
//! Callers ─ append, put, get, add ─▶ nodes of a Fleet
//!    └─▶ History ─┬─ one_owner_at_a_time    by epoch, by the clocks of callers, by the clock of the machine
//!                 ├─ registers_are_right    each register is linearizable
//!                 └─ kept(list)             lost, twice, or there although it has not run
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

/// The pause after each call. A stopped node refuses calls at once, so failures need a pause too.
const PAUSE: Duration = Duration::from_millis(2);
const LONGER_PAUSE: Duration = Duration::from_millis(20);
/// The time that a caller waits for an answer after the deadline, since a frozen node sends none.
const RESPONSE_GRACE: Duration = Duration::from_secs(2);
/// The number of calls to one register. It is small, so that the checker can find their order.
const CALLS_OF_A_REGISTER: u64 = 48;

/// The reason of an unknown outcome, if there was no statement about the call at all.
const NO_WORD: &str = "no word";

/// The purpose of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum What {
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
    /// The purpose of the call.
    pub what: What,
    /// The time when the call was sent.
    pub sent: Instant,
    /// The time when the call had ended.
    pub ended: Instant,
    /// The outcome of the call.
    pub outcome: Outcome,
}

/// The known outcome of a call.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// An acknowledged call, with the place of the entry or the value, and the owner that served it.
    Done(i64, Served),
    /// A call that has not run, with the reason.
    NotExecuted(String),
    /// A call that may have run, with the reason.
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
            // The module itself says so: its database has rejected the write.
            (None, _) if status.code() == Code::Aborted => Self::NotExecuted(why("refused")),
            (None, _) if was_not_read(&status) => Self::NotExecuted(why("not read by a node")),
            (None, _) => Self::Unknown(why(NO_WORD)),
        }
    }
}

impl Call {
    /// Returns the owner that acknowledged the call, if one did.
    #[must_use]
    pub fn served(&self) -> Option<&Served> {
        match &self.outcome {
            Outcome::Done(_, served) => Some(served),
            _ => None,
        }
    }
}

/// Clients that call continuously until they are stopped. Dropping this value ends them.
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
    /// Returns a group without clients. The names of its entries and registers begin with `name`, which must be unique.
    /// `limit` is the deadline of its calls.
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
                    0 => What::Entry(format!("{name} {round}")),
                    // The last argument is a value that no other call uses.
                    _ => about_a_register(&of, turns.fetch_add(1, Ordering::Relaxed), round * 1000 + number),
                };
                let sent = Instant::now();
                let told = timeout(limit + RESPONSE_GRACE, make(channel.clone(), &what, limit)).await;
                let told = told.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer, and no end")));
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

    /// Waits until `calls` more calls were acknowledged.
    ///
    /// # Panics
    /// When the calls take longer than `limit`.
    pub async fn more(&self, calls: usize, limit: Duration) {
        let wanted = self.acknowledged() + calls;
        let end = Instant::now() + limit;
        while self.acknowledged() < wanted {
            assert!(Instant::now() < end, "{} of {wanted} calls after {limit:?}", self.acknowledged());
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the running calls have ended. Returns all calls.
    pub async fn finish(mut self) -> History {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client gave up");
        }
        let calls = std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner));
        History { calls, began: self.began }
    }
}

/// Returns a call of a register or of a counter, in turns.
fn about_a_register(of: &str, turn: u64, value: i64) -> What {
    let pair = turn / (2 * CALLS_OF_A_REGISTER);
    let turn = turn % (2 * CALLS_OF_A_REGISTER);
    let (key, deed) = match turn % 4 {
        0 => (format!("{of}register {pair}"), Deed::Put(value)),
        1 => (format!("{of}counter {pair}"), Deed::Add(1)),
        2 => (format!("{of}register {pair}"), Deed::Get),
        _ => (format!("{of}counter {pair}"), if turn % 8 == 3 { Deed::Get } else { Deed::Add(1) }),
    };
    What::Register(key, deed)
}

async fn make(channel: Channel, what: &What, limit: Duration) -> Result<(i64, Option<Served>), Status> {
    fn within<T>(message: T, limit: Duration) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(limit);
        request
    }
    let mut client = StoreClient::new(channel);
    Ok(match what.clone() {
        What::Entry(id) => {
            let told =
                client.append(within(AppendRequest { id, take_ms: 0 }, limit)).await.map(Response::into_inner)?;
            (i64::try_from(told.length).unwrap_or(i64::MAX), told.served)
        }
        What::Register(key, Deed::Put(value)) => {
            (0, client.put(within(PutRequest { key, value }, limit)).await?.into_inner().served)
        }
        What::Register(key, Deed::Get) => {
            let told = client.get(within(GetRequest { key }, limit)).await?.into_inner();
            (told.value, told.served)
        }
        What::Register(key, Deed::Add(by)) => {
            let told = client.add(within(AddRequest { key, by }, limit)).await?.into_inner();
            (told.value, told.served)
        }
    })
}

/// The losses that a check allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Losses {
    /// No losses.
    None,
    /// The loss of everything up to some epoch, whose owner crashed.
    WholeEpochs,
    /// The loss of the last entries that each owner acknowledged.
    EndsOfEpochs,
}

/// The record of all calls.
#[derive(Debug)]
pub struct History {
    calls: Vec<Call>,
    began: Instant,
}

impl History {
    /// Returns all calls, in the order in which they ended.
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

    /// Describes the calls that were not acknowledged, one line for each.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        let failed = self.calls.iter().filter(|call| call.served().is_none());
        failed.map(|call| self.tell(call)).collect()
    }

    /// Describes the calls whose error does not say whether they have run, one line for each.
    #[must_use]
    pub fn unmarked(&self) -> Vec<String> {
        let unmarked = |call: &&Call| matches!(&call.outcome, Outcome::Unknown(why) if why.starts_with(NO_WORD));
        self.calls.iter().filter(unmarked).map(|call| self.tell(call)).collect()
    }

    /// Describes a call for people.
    #[must_use]
    pub fn tell(&self, call: &Call) -> String {
        let sent = call.sent - self.began;
        let took = call.ended - call.sent;
        format!("{} at {sent:?} for {took:?}: {:?} {:?}", call.client, call.what, call.outcome)
    }

    /// Checks INV-1 in three ways. An epoch belongs to one process. The epoch of a call is not lower than that of any
    /// call that had ended before it was sent. And by the machine's clock, no call runs at an epoch after another call
    /// has run at a later one.
    ///
    /// # Errors
    /// Two calls that contradict each other.
    pub fn one_owner_at_a_time(&self) -> Result<(), String> {
        let mut owners: BTreeMap<u64, &Call> = BTreeMap::new();
        for (call, _, served) in self.done() {
            let first = owners.entry(served.epoch).or_insert(call);
            if first.served().is_some_and(|first| first.node != served.node) {
                return Err(format!("two owners of one epoch:\n{}\n{}", self.tell(first), self.tell(call)));
            }
        }
        let in_order = |mut marks: Vec<(u64, bool, &Call)>, what: &str| {
            // At equal times, the marks that are checked come before those that they are checked against, so only
            // certain violations count.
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
        in_order(by_callers.collect(), "an answer of an owner of before")?;
        let by_machine = self.done().flat_map(|(call, _, told)| [(told.at_us, false, call), (told.at_us, true, call)]);
        in_order(by_machine.collect(), "two owners at a time")
    }

    /// Checks that each register is linearizable. Returns the number of registers.
    ///
    /// # Errors
    /// The calls of a register that is not linearizable.
    pub fn registers_are_right(&self) -> Result<usize, String> {
        let mut registers: HashMap<&str, Vec<(&Call, Operation)>> = HashMap::new();
        for call in &self.calls {
            let What::Register(key, deed) = &call.what else { continue };
            let response = match &call.outcome {
                Outcome::Done(number, _) => Some((call.ended, *number)),
                // A read whose answer was lost has no visible effect.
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

    /// Checks INV-3. Each acknowledged entry is in the list, at the acknowledged place, except for the allowed losses.
    /// No entry is there twice, and none whose call was reported as not executed.
    ///
    /// # Errors
    /// The contradictions.
    pub fn kept(&self, list: &ListResponse, losses: Losses) -> Result<HistoryStats, String> {
        let places: HashMap<&str, i64> = list.ids.iter().map(String::as_str).zip(1..).collect();
        let mut stats = HistoryStats { sent: self.calls.len(), ..HistoryStats::default() };
        stats.twice = list.repeated.len() + list.ids.len() - places.len();
        let mut epochs: BTreeMap<u64, (Vec<i64>, Vec<i64>)> = BTreeMap::new();
        let mut wrong = Vec::new();
        for call in &self.calls {
            let place = match &call.what {
                What::Entry(id) => places.get(id.as_str()),
                What::Register(..) => None,
            };
            match &call.outcome {
                Outcome::Done(number, served) => {
                    stats.acknowledged += 1;
                    if matches!(call.what, What::Register(..)) {
                        continue;
                    }
                    let (there, gone) = epochs.entry(served.epoch).or_default();
                    if place.is_some() {
                        there.push(*number)
                    } else {
                        gone.push(*number)
                    }
                    if place.is_some_and(|place| place != number) {
                        wrong.push(format!("it is at {place:?}: {}", self.tell(call)));
                    }
                }
                Outcome::NotExecuted(_) => {
                    stats.not_executed += 1;
                    if place.is_some() {
                        wrong.push(format!("it has run: {}", self.tell(call)));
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
                Losses::EndsOfEpochs => gone.iter().min().is_none_or(|gone| there.iter().max() < Some(gone)),
            };
            if !allowed {
                wrong.push(format!("of epoch {epoch} {} are lost and {} are there", gone.len(), there.len()));
            }
        }
        if stats.twice > 0 {
            let known: HashSet<&str> = list.repeated.iter().map(String::as_str).collect();
            wrong.push(format!("twice: {:?}", known.iter().take(5).collect::<Vec<_>>()));
        }
        match wrong.len() {
            0 => Ok(stats),
            count => Err(format!("{count} wrongs, of which:\n{}\n{stats}", wrong[..count.min(10)].join("\n"))),
        }
    }

    /// Returns the acknowledged entries that are not in the list.
    #[must_use]
    pub fn lost(&self, list: &ListResponse) -> Vec<&Call> {
        let there: HashSet<&str> = list.ids.iter().map(String::as_str).collect();
        let gone = |call: &&Call| matches!(&call.what, What::Entry(id) if !there.contains(id.as_str()));
        self.calls.iter().filter(|call| call.served().is_some()).filter(gone).collect()
    }

    /// Returns how long clients went without an acknowledgement around these times. For each client and time, this is
    /// the longest wait that was still going on at that time, or began within `span` after it.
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

/// The clients' waits, the shortest first.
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
