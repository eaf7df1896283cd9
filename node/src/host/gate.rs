//! The gate of one instance of a module. It counts the calls inside, can be closed, and can cut off the calls inside.
//!
//! Each thread counts for itself (see [`in_flight`]), so that two cores that call the same module do not pass a cache
//! line back and forth.
//!
//! ```text
//!            open                       seal                         nobody is inside
//! closed ───────────▶ open (leased) ───────────▶ sealing ──────────────────────────────▶ closed
//!                          ▲                        │ lets in only what a call inside waits for
//!                          └────────── open ────────┘
//! ```

pub(crate) mod in_flight;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
};

use outpost_proto::id::{Epoch, ModuleName};
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;

use super::bulkhead::limiter::Permit;
use crate::{
    context::{
        call_path::{CallPath, SealingModules},
        error::CallError,
        origin::Origin,
    },
    machine::{
        LeaseEnd,
        probes::{self, Rule},
    },
};
use in_flight::{InFlightCounters, fence};

/// Admits calls while it is open, and counts the calls inside. A gate that is open for a lease reads the clock for each
/// call: the task that would close the gate may not have run yet, if the process was stopped for a while.
///
/// **Invariant:** once [`Gate::close`] has returned, or [`Gate::sealed`] is ready, no call enters, and every call
/// inside is counted. For that, a call raises the count before it reads the state. The closing thread sets the state
/// before it reads the counts, and makes all threads pass a barrier in between.
///
/// **Invariant:** if [`Gate::may_respond`] accepts the answer of a call that was cut off, the call did its work before
/// [`Gate::cut`] returned.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    tally: InFlightCounters,
    /// [`OPEN`], [`LEASED`], [`SEALING`] or [`CLOSED`].
    state: AtomicU8,
    /// The epoch that the gate was opened for.
    epoch: AtomicU64,
    /// The term of the lease that the gate was opened under; 0 if it needs no lease.
    term: AtomicU64,
    lease: Arc<LeaseEnd>,
    /// The modules that are being sealed, on any node.
    sealing: Arc<SealingModules>,
    left: Notify,
    /// A [`Cut`].
    cut: AtomicU8,
    /// The wakers of calls inside that have waited for something.
    waiting: Mutex<Slab<Option<Waker>>>,
    /// The number of calls inside that are streaming responses.
    streams: AtomicUsize,
    /// The number of times that the gate was opened, or closed for good. Locked while work for one opening is done.
    opening: Mutex<u64>,
    /// Whether the gate never opens again.
    fenced: AtomicBool,
}

const OPEN: u8 = 0;
/// Open until the lease ends.
const LEASED: u8 = 1;
/// Admits only calls that come from inside a module that is being sealed.
const SEALING: u8 = 2;
const CLOSED: u8 = 3;

/// The calls inside that are cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Cut {
    Nothing = 0,
    /// Calls that are streaming responses.
    Streams = 1,
    All = 2,
}

/// A call that was counted, with its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticket(pub(crate) Origin);

impl Gate {
    /// Returns the lease of the node. The gate of a replicated module does not check it.
    pub(crate) fn lease(&self) -> &LeaseEnd {
        &self.lease
    }

    /// Returns a closed gate, which can be opened for a lease.
    pub(crate) fn closed(lease: Arc<LeaseEnd>, sealing: Arc<SealingModules>) -> Self {
        Self { state: AtomicU8::new(CLOSED), lease, sealing, ..Self::default() }
    }

    /// Admits a call that has come through the modules of `call_path`, if the gate is open to it. An admitted call must
    /// [`Gate::leave`].
    #[inline]
    pub(crate) fn enter(&self, call_path: CallPath, origin: Origin) -> Option<Ticket> {
        self.tally.enter();
        let open = match self.state.load(Ordering::SeqCst) {
            OPEN => true,
            LEASED => self.is_leased(),
            SEALING => self.sealing.concerns(call_path) && self.is_leased(),
            _ => false,
        };
        if !open {
            self.tally.refuse();
            self.gone();
            return None;
        }
        Some(Ticket(origin))
    }

    /// Admits a call that outlives the borrow. The call leaves when the pass is dropped.
    pub(crate) fn pass(self: &Arc<Self>, call_path: CallPath, origin: Origin) -> Option<Pass> {
        let entered = self.enter(call_path, origin)?;
        Some(Pass::of(self, entered))
    }

    /// Runs a step of a task inside the gate, open or not. Returns `None` if the instance may not answer.
    pub(crate) fn visit<T>(self: &Arc<Self>, step: impl FnOnce() -> T) -> Option<T> {
        let pass = self.part();
        pass.may_respond().ok()?;
        Some(step())
    }

    /// Counts work as inside the gate, open or not. Only code that is inside already may rely on a move waiting for it.
    pub(crate) fn part(self: &Arc<Self>) -> Pass {
        self.tally.enter();
        Pass::of(self, Ticket(Origin::Part))
    }

    #[inline]
    pub(crate) fn leave(&self, Ticket(origin): Ticket) {
        self.tally.leave(origin);
        self.gone();
    }

    #[inline]
    fn gone(&self) {
        if self.state.load(Ordering::SeqCst) >= SEALING {
            self.left.notify_waiters();
        }
    }

    #[inline]
    fn is_leased(&self) -> bool {
        match self.term.load(Ordering::SeqCst) {
            0 => true,
            term => self.lease.holds(term),
        }
    }

    /// Checks whether the answer of a call inside counts: the call was not cut off, and no other node can have taken
    /// over.
    #[inline]
    pub(crate) fn may_respond(&self) -> Result<(), Refusal> {
        if self.cut.load(Ordering::SeqCst) == Cut::All as u8 {
            return Err(Refusal::Cut);
        }
        if probes::is_broken(Rule::ResponseChecksLease) {
            return Ok(());
        }
        if self.is_leased() { Ok(()) } else { Err(Refusal::LeaseLost) }
    }

    /// Returns whether the gate is closed, or being sealed. The answer may be out of date at once.
    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.state.load(Ordering::Relaxed) >= SEALING
    }

    /// Returns the epoch that the gate was last opened for.
    #[inline]
    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::SeqCst))
    }

    pub(crate) fn close(&self) {
        self.set(CLOSED);
    }

    /// Sets the state. Calls that enter from now on see it, and the counts include all calls that have entered.
    fn set(&self, state: u8) {
        self.state.store(state, Ordering::SeqCst);
        fence();
    }

    /// Returns a number that tells this opening of the gate from all others.
    pub(crate) fn opening(&self) -> u64 {
        *self.opening.lock()
    }

    /// Runs `act`, unless the gate has been opened again or closed for good since `opening`. A task that was begun for
    /// a move may go on after the move is over.
    pub(crate) fn during(&self, opening: u64, act: impl FnOnce()) {
        let known = self.opening.lock();
        if *known == opening {
            act();
        }
    }

    /// Closes the gate for good.
    pub(crate) fn give_up(&self) {
        *self.opening.lock() += 1;
        self.close();
    }

    /// Closes the gate and cuts off the calls inside. Nothing opens the gate again, so another node may take over.
    pub(crate) fn fence(&self) {
        self.fenced.store(true, Ordering::SeqCst);
        self.give_up();
        self.cut(Cut::All);
    }

    /// Closes the gate to all calls but those that calls inside wait for. See [`Gate::sealed`].
    pub(crate) fn seal(&self, term: u64) {
        self.term.store(term, Ordering::SeqCst);
        self.set(SEALING);
    }

    /// Opens the gate at an epoch, for as long as the lease of this term holds. Term 0 needs no lease.
    ///
    /// Calls that were refused for want of a lease should be woken when it holds again:
    /// the driver does so through the slot.
    pub(crate) fn open(&self, epoch: Epoch, term: u64) {
        let mut opening = self.opening.lock();
        if self.fenced.load(Ordering::SeqCst) {
            return;
        }
        *opening += 1;
        self.epoch.store(epoch.0, Ordering::SeqCst);
        self.term.store(term, Ordering::SeqCst);
        self.cut.store(Cut::Nothing as u8, Ordering::SeqCst);
        self.state.store(if term == 0 { OPEN } else { LEASED }, Ordering::SeqCst);
    }

    /// Returns how many calls are inside. Exact only while the gate is closed.
    pub(crate) fn inside(&self) -> usize {
        self.tally.inside()
    }

    /// Returns how many calls were inside and have left, by origin: here, a client, another node.
    pub(crate) fn ended(&self) -> [u64; 3] {
        self.tally.ended()
    }

    /// Returns how many of the calls inside are streaming responses.
    pub(crate) fn streams(&self) -> usize {
        self.streams.load(Ordering::SeqCst)
    }

    /// Waits until no call is inside. The gate must be closed or being sealed.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the gate as it is.
    pub(crate) async fn drained(&self) {
        self.until(|| self.inside() == 0).await;
    }

    /// Waits until no call inside is streaming responses.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the gate as it is.
    pub(crate) async fn without_streams(&self) {
        self.until(|| self.streams() == 0).await;
    }

    async fn until(&self, done: impl Fn() -> bool) {
        loop {
            let left = self.left.notified();
            if done() {
                return;
            }
            left.await;
        }
    }

    /// Waits until no call is inside a gate that is being sealed, and closes it.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the gate as it is.
    pub(crate) async fn sealed(&self, opening: u64) {
        loop {
            self.drained().await;
            self.during(opening, || self.close());
            // A call may have entered in between.
            if self.inside() == 0 {
                return;
            }
            self.during(opening, || self.set(SEALING));
        }
    }

    /// Cuts calls off. Each of them ends with an error when it is next polled.
    pub(crate) fn cut(&self, cut: Cut) {
        self.cut.fetch_max(cut as u8, Ordering::SeqCst);
        let wakers: Vec<Waker> = self.waiting.lock().iter_mut().filter_map(|(_, waker)| waker.take()).collect();
        for waker in wakers {
            waker.wake();
        }
    }

    /// Returns whether a call inside was cut off. `streams` says whether the call is streaming responses.
    #[inline]
    pub(crate) fn is_cut(&self, streams: bool) -> bool {
        match self.cut.load(Ordering::SeqCst) {
            0 => false,
            1 => streams,
            _ => true,
        }
    }
}

/// The reason why an answer does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Cut,
    LeaseLost,
}

impl Refusal {
    /// Returns the error for the caller.
    pub(crate) fn of(self, module: &ModuleName, epoch: Epoch) -> CallError {
        let module = module.clone();
        match self {
            Self::Cut => CallError::CancelledByMove { module, epoch },
            Self::LeaseLost => CallError::LeaseLost { module, epoch },
        }
    }
}

/// The registration of a waiting call inside a gate, which is woken when it is cut off.
#[derive(Debug, Default)]
pub(crate) struct CutWait(Option<usize>);

impl CutWait {
    /// Returns `Ready` once the call was cut off. Must be polled when the call itself has to wait. `streams` says
    /// whether the call is streaming responses.
    pub(crate) fn poll_cut(&mut self, gate: &Gate, streams: bool, cx: &Context<'_>) -> Poll<()> {
        {
            let mut waiting = gate.waiting.lock();
            let key = *self.0.get_or_insert_with(|| waiting.insert(None));
            match &mut waiting[key] {
                Some(waker) => waker.clone_from(cx.waker()),
                empty => *empty = Some(cx.waker().clone()),
            }
        }
        // A cut that comes now finds the waker. An earlier one is seen here.
        if gate.is_cut(streams) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Ends the wait. Must be called before the registration is dropped.
    #[inline]
    pub(crate) fn end(&mut self, gate: &Gate) {
        if let Some(key) = self.0.take() {
            gate.waiting.lock().remove(key);
        }
    }
}

/// A call inside a gate. Leaves the gate when dropped.
#[derive(Debug)]
pub(crate) struct Pass {
    gate: Arc<Gate>,
    entered: Ticket,
    waits: CutWait,
    streams: bool,
    /// The call's share of the budget. All parts of the call hold it.
    permit: Option<Arc<Permit>>,
}

impl Pass {
    /// Returns the pass of a call that has entered.
    pub(crate) fn of(gate: &Arc<Gate>, entered: Ticket) -> Self {
        Self { gate: Arc::clone(gate), entered, waits: CutWait::default(), streams: false, permit: None }
    }

    pub(crate) fn with(mut self, permit: Permit) -> Self {
        self.permit = Some(Arc::new(permit));
        self
    }

    /// Gives up this part's share of the budget.
    pub(crate) fn leave_budget(&mut self) {
        self.permit = None;
    }

    /// Marks the call as streaming responses.
    pub(crate) fn streams(&mut self) {
        if !std::mem::replace(&mut self.streams, true) {
            self.gate.streams.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Checks whether the call's answer counts: see [`Gate::may_respond`].
    #[inline]
    pub(crate) fn may_respond(&self) -> Result<(), Refusal> {
        self.gate.may_respond()
    }

    /// Checks whether the call's effects are part of the module's state: the call was not cut off. Whether the answer
    /// may leave is another question: see [`Gate::may_respond`].
    pub(crate) fn is_in_time(&self) -> Result<(), Refusal> {
        if self.gate.is_cut(false) { Err(Refusal::Cut) } else { Ok(()) }
    }

    /// Returns whether the call was cut off.
    #[inline]
    pub(crate) fn is_cut(&self) -> bool {
        self.gate.is_cut(self.streams)
    }

    /// Returns the epoch that the call is served at.
    pub(crate) fn epoch(&self) -> Epoch {
        self.gate.epoch()
    }

    /// Returns whether the call is streaming responses.
    pub(crate) fn is_stream(&self) -> bool {
        self.streams
    }

    /// Returns `Ready` once the call was cut off: see [`CutWait::poll_cut`].
    pub(crate) fn poll_cut(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.waits.poll_cut(&self.gate, self.streams, cx)
    }

    /// Returns another pass for a part of the call that goes on by itself. A closed gate admits it too, since the call
    /// is inside.
    pub(crate) fn again(&self) -> Self {
        let mut part = self.gate.part();
        part.permit.clone_from(&self.permit);
        part
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.waits.end(&self.gate);
        if self.streams {
            self.gate.streams.fetch_sub(1, Ordering::SeqCst);
            // [`Gate::without_streams`] also waits while the gate is open, when `leave` wakes nobody.
            self.gate.left.notify_waiters();
        }
        self.gate.leave(self.entered);
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::atomic::AtomicBool, thread, time::Duration};

    use super::*;
    use crate::machine::CoarseInstant;

    #[test]
    fn closed_gate_refuses_calls_until_reopened() {
        let gate = Arc::new(Gate::default());
        let pass = gate.pass(CallPath::default(), Origin::Here).expect("it is open");
        gate.close();
        assert!(gate.pass(CallPath::default(), Origin::Here).is_none());
        assert_eq!(gate.inside(), 1, "who was refused is not counted");
        drop(pass);
        assert_eq!(gate.inside(), 0);
        gate.open(Epoch(1), 0);
        assert!(gate.pass(CallPath::default(), Origin::Here).is_some());
    }

    #[test]
    fn ended_lease_closes_the_gate() {
        let lease = Arc::new(LeaseEnd::default());
        let gate = Arc::new(Gate::closed(Arc::clone(&lease), Arc::default()));
        gate.open(Epoch(1), 1);
        assert!(gate.pass(CallPath::default(), Origin::Here).is_none(), "there is no lease yet");
        assert_eq!(lease.grant(CoarseInstant::now() + Duration::from_secs(60), 0), Some(1));
        let pass = gate.pass(CallPath::default(), Origin::Here).expect("it holds");
        assert_eq!(pass.may_respond(), Ok(()));
        lease.revoke();
        assert!(gate.pass(CallPath::default(), Origin::Here).is_none(), "it has ended");
        assert_eq!(pass.may_respond(), Err(Refusal::LeaseLost));
        assert_eq!(
            lease.grant(CoarseInstant::now() + Duration::from_secs(60), 0),
            None,
            "it was asked for before that"
        );
        assert_eq!(lease.grant(CoarseInstant::now() + Duration::from_secs(60), 1), Some(2));
        assert!(gate.pass(CallPath::default(), Origin::Here).is_none(), "others may have taken over in between");
        assert_eq!(pass.may_respond(), Err(Refusal::LeaseLost));
        gate.open(Epoch(1), 2);
        assert_eq!(pass.may_respond(), Ok(()), "nobody has");
        gate.open(Epoch(1), 0);
        assert!(gate.pass(CallPath::default(), Origin::Here).is_some(), "a gate that needs none does not look");
    }

    #[test]
    fn closed_gate_admits_second_pass_for_an_open_call() {
        let gate = Arc::new(Gate::default());
        let pass = gate.pass(CallPath::NONE, Origin::Here).expect("it is open");
        gate.close();
        let part = pass.again();
        drop(pass);
        assert_eq!(gate.inside(), 1);
        drop(part);
        assert_eq!(gate.inside(), 0);
    }

    #[tokio::test]
    async fn a_drain_ends_with_the_last_call() {
        let gate = Arc::new(Gate::default());
        let pass = gate.pass(CallPath::default(), Origin::Here).expect("it is open");
        gate.close();
        let mut drained = std::pin::pin!(gate.drained());
        assert!(futures_util::poll!(drained.as_mut()).is_pending());
        drop(pass);
        drained.await;
    }

    #[tokio::test]
    async fn gate_being_sealed_admits_nested_calls_of_open_calls() {
        let sealing = Arc::new(SealingModules::default());
        let gate = Arc::new(Gate::closed(Arc::default(), Arc::clone(&sealing)));
        let mine = CallPath::of("cart");
        let other = CallPath::of("orders");
        gate.open(Epoch(1), 0);
        let pass = gate.pass(CallPath::default(), Origin::Here).expect("it is open");
        sealing.set(mine);
        gate.seal(0);
        assert!(gate.pass(CallPath::default(), Origin::Here).is_none());
        assert!(gate.pass(other, Origin::Here).is_none());
        let nested = gate.pass(mine.with(other), Origin::Here).expect("the call inside waits for it");
        let mut sealed = std::pin::pin!(gate.sealed(gate.opening()));
        drop(pass);
        assert!(futures_util::poll!(sealed.as_mut()).is_pending());
        drop(nested);
        sealed.await;
        assert!(gate.pass(mine, Origin::Here).is_none(), "nobody is inside any more that could wait for it");
    }

    #[tokio::test]
    async fn cut_wakes_waiting_call_and_voids_its_answer() {
        let gate = Arc::new(Gate::default());
        let mut pass = gate.pass(CallPath::default(), Origin::Here).expect("it is open");
        let mut stream = gate.pass(CallPath::default(), Origin::Here).expect("it is open");
        stream.streams();
        let mut cut = std::pin::pin!(std::future::poll_fn(|cx| pass.poll_cut(cx)));
        let mut stream_cut = std::pin::pin!(std::future::poll_fn(|cx| stream.poll_cut(cx)));
        assert!(futures_util::poll!(cut.as_mut()).is_pending());
        assert!(futures_util::poll!(stream_cut.as_mut()).is_pending());
        gate.cut(Cut::Streams);
        assert!(futures_util::poll!(cut.as_mut()).is_pending());
        stream_cut.await;
        assert_eq!(gate.may_respond(), Ok(()));
        let ((), ()) = tokio::join!(cut, async { gate.cut(Cut::All) });
        assert_eq!(gate.may_respond(), Err(Refusal::Cut));
        gate.open(Epoch(1), 0);
        assert_eq!(gate.may_respond(), Ok(()));
    }

    /// A call that is inside after closing and draining would be lost in a move.
    #[test]
    fn no_call_is_inside_a_gate_that_was_closed_and_drained() {
        const ROUNDS: usize = 2_000;
        let gate = Arc::new(Gate::default());
        let inside = Arc::new(AtomicUsize::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let callers: Vec<_> = (0..4)
            .map(|_| {
                let gate = Arc::clone(&gate);
                let inside = Arc::clone(&inside);
                let stop = Arc::clone(&stop);
                thread::spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        if let Some(entered) = gate.enter(CallPath::default(), Origin::Here) {
                            inside.fetch_add(1, Ordering::SeqCst);
                            inside.fetch_sub(1, Ordering::SeqCst);
                            gate.leave(entered);
                        }
                    }
                })
            })
            .collect();
        for _ in 0..ROUNDS {
            gate.close();
            while gate.inside() > 0 {
                thread::yield_now();
            }
            assert_eq!(inside.load(Ordering::SeqCst), 0, "a call was inside a closed gate");
            gate.open(Epoch(1), 0);
        }
        stop.store(true, Ordering::Relaxed);
        for caller in callers {
            caller.join().expect("a caller panicked");
        }
    }
}
