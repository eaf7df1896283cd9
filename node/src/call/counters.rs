//! Counts calls. Threads count on several cache lines, so that cores rarely pass one back and forth. Whoever reads a
//! counter adds the lines up.
//!
//! | call | counter | counted by |
//! |---|---|---|
//! | a call of a module here | [`Gate::ended`] | the gate, which counts calls anyhow |
//! | a failed call of a module here | [`Codes`] | [`Account`], or the direct call of the service trait |
//! | a client's call, or a call that another node answers | [`Endings`], with its duration | [`Account`] |
//! | a call that begins here, by method and caller | [`Series`] | [`Account`], or the [`Observation`] of a direct call |

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use http::HeaderMap;
use tokio::time::Instant;
use tonic::Code;

use super::{Gate, Locality, ModuleFacts, Observation, Series, Slot, link::headers};

/// The number of lines of each counter. More lines than cores would only make reading slower.
const SHARDS: usize = 8;
/// The number of gRPC codes, from OK on.
const CODES: usize = outpost_proto::codes::NAMES.len();
/// The upper bounds of the buckets for durations, in microseconds. One more bucket has no bound.
pub(crate) const BOUNDS_US: [u64; 17] = [
    5, 25, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

/// The most bytes of an error that all gRPC clients read. Some of grpcio's limits are random between 8 and 16 KiB.
const LONG_ERROR: usize = 8 << 10;

/// Returns the line that this thread counts on.
#[inline]
fn shard() -> usize {
    super::gate::in_flight::line() % SHARDS
}

/// A value on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Line<T>(T);

/// The origin of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Origin {
    /// A module of this process, or its main program.
    #[default]
    Here = 0,
    /// A client, by the ingress.
    Client = 1,
    /// Another node.
    Node = 2,
    /// A part of a call that is already counted.
    Part = 3,
}

/// The number of calls that ended with each code.
#[derive(Debug, Default)]
pub(crate) struct Codes([Line<[AtomicU64; CODES]>; SHARDS]);

impl Codes {
    pub(crate) fn count(&self, code: Code) {
        self.add(code, 1);
    }

    pub(crate) fn add(&self, code: Code, calls: u64) {
        self.0[shard()].0[code as usize].fetch_add(calls, Ordering::Relaxed);
    }

    /// Returns the counts, in the order of the codes.
    pub(crate) fn counts(&self) -> [u64; CODES] {
        std::array::from_fn(|code| self.0.iter().map(|line| line.0[code].load(Ordering::Relaxed)).sum())
    }
}

/// A histogram of durations.
#[derive(Debug, Default)]
pub(crate) struct Durations([Line<Spread>; SHARDS]);

#[derive(Debug, Default)]
struct Spread {
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_ns: AtomicU64,
}

impl Durations {
    pub(crate) fn count(&self, took: Duration) {
        self.add(took, 1);
    }

    /// Counts a duration `calls` times, and returns its bucket.
    pub(crate) fn add(&self, took: Duration, calls: u64) -> usize {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < ns.div_ceil(1000));
        let Line(spread) = &self.0[shard()];
        spread.buckets[bucket].fetch_add(calls, Ordering::Relaxed);
        spread.sum_ns.fetch_add(ns.wrapping_mul(calls), Ordering::Relaxed);
        bucket
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts().0.iter().all(|count| *count == 0)
    }

    /// Returns the count of each bucket, and the sum of all durations.
    pub(crate) fn counts(&self) -> ([u64; BOUNDS_US.len() + 1], Duration) {
        let sum = |of: &dyn Fn(&Spread) -> &AtomicU64| -> u64 {
            self.0.iter().map(|line| of(&line.0).load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
        };
        let buckets = std::array::from_fn(|bucket| sum(&|spread| &spread.buckets[bucket]));
        (buckets, Duration::from_nanos(sum(&|spread| &spread.sum_ns)))
    }
}

/// The codes that calls ended with, and the durations of calls with one answer.
#[derive(Debug, Default)]
pub(crate) struct Endings {
    pub(crate) codes: Codes,
    pub(crate) durations: Durations,
}

/// The counters for the calls of one module at one node.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// The codes of calls that instances here have admitted, and that have failed.
    pub(crate) errors: Codes,
    /// The calls of clients.
    pub(crate) ingress: Endings,
    /// The number of clients' calls that have begun.
    begun: [Line<AtomicU64>; SHARDS],
    /// The calls that were sent to other nodes: made here, or forwarded.
    pub(crate) remote: Endings,
    /// The unary calls that instances here have served for other nodes.
    pub(crate) served: Durations,
    /// The number of calls that have waited for the module to be on some node.
    pub(crate) waited: AtomicU64,
    /// The number of calls that the module's budget had no room for.
    pub(crate) over_budget: AtomicU64,
    /// The time that calls have waited for room in the module's budget.
    pub(crate) queued_us: AtomicU64,
    /// The number of calls that were refused in an overload.
    pub(crate) shed: AtomicU64,
    /// Whether the log has a warning of errors that are too long.
    told_long_error: AtomicBool,
    instances: Mutex<Instances>,
}

#[derive(Debug, Default)]
struct Instances {
    /// Whether there ever was an instance.
    any: bool,
    /// Whether no instance may serve any more.
    fenced: bool,
    there: Vec<Arc<Gate>>,
    /// The calls of instances that are gone, by origin.
    past: [u64; 3],
}

impl Instances {
    /// Adds up the calls of gates that nobody else holds any more, and drops those gates.
    fn settle(&mut self) {
        let Self { there, past, .. } = self;
        there.retain_mut(|gate| match Arc::get_mut(gate) {
            Some(gone) => {
                past.iter_mut().zip(gone.ended()).for_each(|(past, ended)| *past += ended);
                false
            }
            None => true,
        });
    }
}

impl Counts {
    /// Includes the calls of an instance.
    pub(crate) fn watch(&self, gate: &Arc<Gate>) {
        let mut instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.settle();
        instances.any = true;
        instances.there.push(Arc::clone(gate));
        if instances.fenced {
            gate.fence();
        }
    }

    /// Fences the gates of all instances, and of those to come: see [`Gate::fence`].
    pub(crate) fn fence(&self) {
        let mut instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.fenced = true;
        instances.there.iter().for_each(|gate| gate.fence());
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.instances.lock().unwrap_or_else(PoisonError::into_inner).fenced
    }

    /// Counts a client's call that was refused before it began.
    pub(crate) fn refused(&self, code: Code) {
        self.begin();
        self.ingress.codes.count(code);
    }

    /// Counts the time that a call has waited for room in the budget.
    pub(crate) fn queued(&self, since: Instant) {
        self.queued_us.fetch_add(since.elapsed().as_micros() as u64, Ordering::Relaxed);
    }

    fn begin(&self) {
        self.begun[shard()].0.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many calls would be cut off if the node ended now: calls of clients, wherever the module is, or
    /// calls inside the instances here.
    pub(crate) fn under_way(&self) -> usize {
        // Ends are read before beginnings, so that no call is missed that ends meanwhile.
        let ended: u64 = self.ingress.codes.counts().iter().sum();
        let begun: u64 = self.begun.iter().map(|line| line.0.load(Ordering::Relaxed)).sum();
        let of_clients = usize::try_from(begun.saturating_sub(ended)).unwrap_or(usize::MAX);
        // If the module is here, the calls of clients are among the calls inside.
        of_clients.max(self.admitted().1)
    }

    /// Returns whether there ever was an instance.
    pub(crate) fn any(&self) -> bool {
        self.instances.lock().unwrap_or_else(PoisonError::into_inner).any
    }

    /// Returns the calls of all instances: how many have ended, by origin (here, a client, another node), and how many
    /// are inside now.
    pub(crate) fn admitted(&self) -> ([u64; 3], usize) {
        let mut instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.settle();
        let mut ended = instances.past;
        for gate in &instances.there {
            ended.iter_mut().zip(gate.ended()).for_each(|(all, ended)| *all += ended);
        }
        (ended, instances.there.iter().map(|gate| gate.inside()).sum())
    }
}

/// Counts a call once, when the call ends. A call that is dropped before its end was cancelled, or is past its
/// deadline.
#[derive(Debug)]
pub(crate) struct Account {
    module: Arc<ModuleFacts>,
    origin: Origin,
    began: Instant,
    /// Whether the call has one answer. Then its duration is counted too.
    unary: bool,
    went: Went,
    open: bool,
    /// The series of a call that begins at this node.
    series: Option<Arc<Series>>,
    /// Whether the account tells the observation how the call has ended. A handle does that itself.
    reports: bool,
    pub(crate) deadline: Option<Instant>,
}

/// The places that a call has gone to.
#[derive(Debug, Default)]
pub(crate) struct Went {
    here: AtomicBool,
    elsewhere: AtomicBool,
    pub(crate) observation: Option<Arc<Observation>>,
}

impl Went {
    /// Notes that an instance here has admitted the call.
    pub(crate) fn here(&self) {
        self.here.store(true, Ordering::Relaxed);
    }

    /// Notes that the call is about to be sent to another node.
    pub(crate) fn elsewhere(&self, slot: &Slot) {
        self.observation.iter().for_each(|observation| observation.went(slot, Locality::Remote));
        self.elsewhere.store(true, Ordering::Relaxed);
    }
}

impl Account {
    pub(crate) fn open(module: &Arc<ModuleFacts>, origin: Origin, unary: bool, series: Option<Arc<Series>>) -> Self {
        if origin == Origin::Client {
            module.counts.begin();
        }
        Self {
            module: Arc::clone(module),
            origin,
            began: Instant::now(),
            unary,
            went: Went::default(),
            open: true,
            series,
            reports: false,
            deadline: None,
        }
    }

    /// Takes the observation of the handle that makes the call.
    pub(crate) fn share(&mut self, observation: Option<Arc<Observation>>) {
        self.went.observation = observation;
    }

    /// Takes an observation that ends with this account.
    pub(crate) fn own(&mut self, observation: Option<Arc<Observation>>) {
        (self.went.observation, self.reports) = (observation, true);
    }

    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// Returns the notes on where the call goes.
    pub(crate) fn went(&self) -> &Went {
        &self.went
    }

    /// Counts the call, which has ended with `code`, unless it was counted before.
    pub(crate) fn close(&mut self, code: Code) {
        if !std::mem::replace(&mut self.open, false) {
            return;
        }
        let (counts, here) = (&self.module.counts, *self.went.here.get_mut());
        if here && code != Code::Ok {
            counts.errors.count(code);
        }
        let ingress = (self.origin == Origin::Client).then_some(&counts.ingress);
        // A call that was sent in vain, and then served here, is not remote.
        let remote = (!here && *self.went.elsewhere.get_mut()).then_some(&counts.remote);
        let took = self.unary.then(|| self.began.elapsed());
        for endings in ingress.into_iter().chain(remote) {
            endings.codes.count(code);
            took.into_iter().for_each(|took| endings.durations.count(took));
        }
        if let Some(took) = took.filter(|_| here && self.origin == Origin::Node) {
            counts.served.count(took);
        }
        let observation = self.went.observation.take();
        if let Some(series) = &self.series {
            let tally = series.at(if remote.is_some() { Locality::Remote } else { Locality::Local });
            tally.codes.count(code);
            took.into_iter().for_each(|took| tally.took(took, 1, observation.as_ref().and_then(|it| it.trace())));
        }
        observation.filter(|_| self.reports).into_iter().for_each(|observation| observation.outcome(code));
    }

    /// Counts the call, which has ended with `code`, in these trailers. Logs once for each module if clients get errors
    /// that are too long for some of them.
    pub(crate) fn close_with(&mut self, code: Code, trailers: &HeaderMap) {
        if code != Code::Ok && self.origin == Origin::Client {
            let (size, told) = (headers::size(trailers), &self.module.counts.told_long_error);
            if size > LONG_ERROR && !told.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    module = %self.module.name, size, %code,
                    "the module's errors are over 8 KiB with their details, and some gRPC clients can't read them: \
                     shorten the text or the details"
                );
            }
        }
        self.close(code);
    }

    /// Counts nothing, since the call is counted elsewhere.
    pub(crate) fn forget(mut self) {
        self.open = false;
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        if self.open {
            self.close(if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                Code::DeadlineExceeded
            } else {
                Code::Cancelled
            });
        }
    }
}

/// Returns the gRPC code in the headers of an answer, or in its trailers.
pub(crate) fn code_in(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::CallPath;
    use outpost_proto::id::Epoch;

    #[test]
    fn histogram_bucket_includes_its_upper_bound() {
        let durations = Durations::default();
        let all = [0, 100, 101, 10_000_000, 10_000_001];
        all.iter().for_each(|us| durations.count(Duration::from_micros(*us)));
        let (buckets, sum) = durations.counts();
        assert_eq!((buckets[0], buckets[2], buckets[3], buckets[16], buckets[17]), (1, 1, 1, 1, 1));
        assert_eq!(sum, Duration::from_micros(all.iter().sum()));
    }

    #[test]
    fn counts_of_all_threads_add_up() {
        let codes = Arc::new(Codes::default());
        let threads: Vec<_> = (0..2 * SHARDS)
            .map(|_| {
                let codes = Arc::clone(&codes);
                std::thread::spawn(move || (0..100).for_each(|_| codes.count(Code::Aborted)))
            })
            .collect();
        threads.into_iter().for_each(|thread| thread.join().expect("it counts"));
        assert_eq!(codes.counts()[Code::Aborted as usize], 200 * SHARDS as u64);
    }

    #[test]
    fn calls_of_ended_instance_stay_counted() {
        let counts = Counts::default();
        let gate = Arc::new(Gate::default());
        counts.watch(&gate);
        let pass = gate.pass(CallPath::NONE, Origin::Client).expect("it is open");
        drop(gate.pass(CallPath::NONE, Origin::Node));
        assert_eq!(counts.admitted(), ([0, 0, 1], 1));
        gate.close();
        assert!(gate.pass(CallPath::NONE, Origin::Here).is_none());
        drop(pass);
        assert_eq!(counts.admitted(), ([0, 1, 1], 0), "who was turned away is not counted");
        drop(gate);
        let next = Arc::new(Gate::default());
        next.open(Epoch(2), 0);
        counts.watch(&next);
        drop(next.pass(CallPath::NONE, Origin::Here));
        assert_eq!(counts.admitted(), ([1, 1, 1], 0));
    }
}
