//! A simulated machine, with its clocks and the runtime of the process running on it.
//!
//! Each runtime uses tokio's paused clock, which is advanced on every turn according to the machine's clock rate. A
//! paused process gets no turns while its clocks keep running. A suspended machine also gets no turns, but its
//! monotonic clock stops too.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt,
    future::Future,
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use outpost::simulation::{self, Datagrams, Listener, take_turn};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::{JoinHandle, LocalSet},
    time::Instant,
};

use crate::{
    interpose,
    network::{MS, NetworkHandle, Stream},
};

/// Wall-clock time at which every simulation starts, relative to the Unix epoch.
const EPOCH: Duration = Duration::from_secs(1_750_000_000);

/// The simulated DNS table.
pub type Names = Arc<Mutex<BTreeMap<String, IpAddr>>>;

/// The parts of a machine that are visible to the process running on it.
#[derive(Debug)]
pub struct MachineEnv {
    name: String,
    ip: IpAddr,
    network: NetworkHandle,
    names: Names,
    /// Total time spent suspended, in nanoseconds.
    suspended: AtomicU64,
    /// Offset of the wall clock from the true time, in nanoseconds.
    wrong: AtomicI64,
    /// Maximum latency of a store request, in microseconds.
    store_latency: AtomicU64,
    reaches_store: AtomicBool,
    control: Mutex<Option<Handle>>,
}

impl MachineEnv {
    /// Returns the machine's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Opens a connection on behalf of a client.
    ///
    /// # Errors
    ///
    /// Returns an error if the peer refuses the connection.
    pub fn connect_to(&self, address: SocketAddr) -> impl Future<Output = io::Result<Stream>> + Send + use<> {
        self.network.clone().connect(self.ip, address)
    }

    /// Returns the machine's IP address.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        self.ip
    }
}

impl simulation::Machine for MachineEnv {
    fn wall(&self) -> Duration {
        let wrong = self.wrong.load(Ordering::Relaxed);
        // The wall clock is continuously synchronized, as if by NTP, so the machine's clock rate does not affect it.
        let right = EPOCH + Duration::from_nanos(RIGHT.get());
        let by = Duration::from_nanos(wrong.unsigned_abs());
        if wrong < 0 { right.saturating_sub(by) } else { right + by }
    }

    fn monotonic(&self) -> Duration {
        Duration::from_nanos(interpose::now().unwrap_or_default())
    }

    fn boottime(&self) -> Duration {
        self.monotonic() + Duration::from_nanos(self.suspended.load(Ordering::Relaxed))
    }

    fn disk(&self) -> Duration {
        let max = self.store_latency.load(Ordering::Relaxed);
        Duration::from_micros(rand::random_range(0..=max))
    }

    fn reaches_store(&self) -> bool {
        self.reaches_store.load(Ordering::Relaxed)
    }

    fn control(&self) -> Option<Handle> {
        self.control.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>> {
        self.network.listen(self.ip, address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn simulation::Stream>>> {
        let connecting = self.network.clone().connect(self.ip, address);
        Box::pin(async move {
            let stream: Box<dyn simulation::Stream> = Box::new(connecting.await?);
            Ok(stream)
        })
    }

    fn datagrams(&self, address: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        self.network.datagrams(self.ip, address)
    }

    fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let (host, port) = name.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
        let port = port.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let ip = names.get(host).ok_or(io::ErrorKind::NotFound)?;
        Ok(vec![SocketAddr::new(*ip, port)])
    }
}

thread_local! {
    static RIGHT: Cell<u64> = const { Cell::new(0) };
    static TURN: RefCell<Option<Arc<MachineEnv>>> = const { RefCell::new(None) };
}

/// Sets the true time, in nanoseconds since the start of the simulation.
pub fn set_right_time(now: u64) {
    RIGHT.set(now);
}

/// Returns the machine that is currently running, if any.
#[must_use]
pub fn turn() -> Option<Arc<MachineEnv>> {
    TURN.with_borrow(Clone::clone)
}

struct Process {
    runtime: Option<Runtime>,
    /// Runtime of the control threads, if they are scheduled separately.
    control: Option<Runtime>,
    /// Time that has passed since the workers last ran.
    missed: Duration,
    local: Option<LocalSet>,
    main: Option<JoinHandle<()>>,
    /// Mapping from the runtime's clock to the machine's clock.
    base: interpose::ClockBase,
}

/// A simulated machine that runs at most one process.
pub struct Machine {
    /// State that is visible to the machine's process.
    pub board: Arc<MachineEnv>,
    /// Whether the next process gets a second runtime for its control threads. That doubles the cost of a turn.
    pub splits: bool,
    /// Whether a module is blocking all workers, so that only the control threads run.
    pub hogged: bool,
    process: Option<Process>,
    /// Clock speed relative to the true time.
    rate: f64,
    /// Exact value of the monotonic clock, which `clock` follows in whole milliseconds.
    due: f64,
    clock: u64,
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("board", &self.board).field("rate", &self.rate).finish_non_exhaustive()
    }
}

impl Machine {
    /// Creates a machine that is powered on but not running a process.
    #[must_use]
    pub fn new(name: &str, ip: IpAddr, network: &NetworkHandle, names: &Names, clock: u64) -> Self {
        network.switch_on(ip);
        names.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), ip);
        let board = MachineEnv {
            name: name.to_owned(),
            ip,
            network: network.clone(),
            names: Arc::clone(names),
            suspended: AtomicU64::new(0),
            wrong: AtomicI64::new(0),
            store_latency: AtomicU64::new(1000),
            reaches_store: AtomicBool::new(true),
            control: Mutex::default(),
        };
        Self {
            board: Arc::new(board),
            splits: false,
            hogged: false,
            process: None,
            rate: 1.0,
            due: clock as f64,
            clock,
        }
    }

    /// Returns the reading of the monotonic clock, in nanoseconds.
    #[must_use]
    pub fn clock(&self) -> u64 {
        self.clock
    }

    /// Sets the clock speed relative to the true time.
    pub fn set_rate(&mut self, rate: f64) {
        self.rate = rate;
    }

    /// Returns the clock speed relative to the true time.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.rate
    }

    /// Offsets the wall clock from the true time by `seconds`.
    pub fn set_wall_offset(&self, seconds: i64) {
        self.board.wrong.store(seconds * 1_000_000_000, Ordering::Relaxed);
    }

    /// Sets the maximum latency of the machine's store requests.
    pub fn set_store_latency(&self, max: Duration) {
        self.board.store_latency.store(u64::try_from(max.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Sets whether the machine can reach the store.
    pub fn set_reaches_store(&self, reaches_store: bool) {
        self.board.reaches_store.store(reaches_store, Ordering::Relaxed);
    }

    /// Returns `true` if the machine can reach the store.
    #[must_use]
    pub fn reaches_store(&self) -> bool {
        self.board.reaches_store.load(Ordering::Relaxed)
    }

    /// Returns `true` if a process is running on the machine.
    #[must_use]
    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// Starts a process.
    pub fn start<F: Future<Output = ()> + 'static>(&mut self, main: impl FnOnce() -> F) {
        interpose::set_now(self.clock);
        interpose::set_base(None);
        let runtime = paused_runtime();
        let control = self.splits.then(paused_runtime);
        let local = LocalSet::new();
        *self.board.control.lock().unwrap_or_else(PoisonError::into_inner) =
            control.as_ref().map(|it| it.handle().clone());
        let base = {
            let _inside = runtime.enter();
            interpose::ClockBase { shown: Instant::now(), at: self.clock }
        };
        self.process = Some(Process {
            runtime: Some(runtime),
            control,
            missed: Duration::ZERO,
            local: Some(local),
            main: None,
            base,
        });
        let handle = self.turn(|runtime, local| {
            let _inside = runtime.enter();
            local.spawn_local(main())
        });
        if let Some(process) = &mut self.process {
            process.main = handle;
        }
    }

    /// Spawns a task alongside the process's main task.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + 'static) {
        self.turn(|runtime, local| {
            let _inside = runtime.enter();
            drop(local.spawn_local(task));
        });
    }

    /// Runs `act` as this machine, or returns `None` if no process is running.
    pub fn turn<T>(&mut self, act: impl FnOnce(&Runtime, &LocalSet) -> T) -> Option<T> {
        let Self { board, process, clock, .. } = self;
        let process = process.as_ref()?;
        let runtime = process.runtime.as_ref()?;
        let local = process.local.as_ref()?;
        Some(in_turn(board, process.base, *clock, || act(runtime, local)))
    }

    /// Runs a closure inside the process's runtime context, so that it sees the process's clock.
    pub fn look<T>(&mut self, look: impl FnOnce() -> T) -> Option<T> {
        // Prefer the control runtime, because the workers' clock lags while they are blocked.
        let control = simulation::Machine::control(&*self.board);
        self.turn(|runtime, _| {
            let _inside = control.as_ref().unwrap_or(runtime.handle()).enter();
            look()
        })
    }

    /// Runs the process for one simulated millisecond. Returns `true` if its main task has finished.
    pub fn tick(&mut self) -> bool {
        self.due += MS as f64 * self.rate;
        let passes = Duration::from_millis(((self.due - self.clock as f64) / MS as f64).max(0.0) as u64);
        if passes.is_zero() {
            return false;
        }
        let mut missed = Duration::ZERO;
        if let Some(process) = &mut self.process {
            if let Some(control) = &process.control {
                in_turn(&self.board, process.base, self.clock, || {
                    control.block_on(async { tokio::time::sleep(passes).await })
                });
            }
            missed = process.missed;
            process.missed = if self.hogged { missed + passes } else { Duration::ZERO };
        }
        if !self.hogged {
            let catch_up = async {
                if !missed.is_zero() {
                    tokio::time::advance(missed).await;
                }
                tokio::time::sleep(passes).await;
            };
            self.turn(|runtime, local| runtime.block_on(local.run_until(catch_up)));
        }
        self.clock += u64::try_from(passes.as_nanos()).unwrap_or(u64::MAX);
        let main = self.process.as_ref().and_then(|process| process.main.as_ref());
        main.is_some_and(JoinHandle::is_finished)
    }

    /// Advances by one millisecond while the process is paused.
    pub fn stand(&mut self) {
        self.due += MS as f64 * self.rate;
    }

    /// Resumes a paused process, which observes the pause as a clock jump.
    pub fn resume(&mut self) {
        let missed = Duration::from_millis(((self.due - self.clock as f64) / MS as f64).max(0.0) as u64);
        self.turn(|runtime, local| runtime.block_on(local.run_until(async { tokio::time::advance(missed).await })));
        self.clock += u64::try_from(missed.as_nanos()).unwrap_or(u64::MAX);
    }

    /// Advances by one millisecond while the machine is suspended and its monotonic clock is stopped.
    pub fn sleep(&mut self) {
        let passes = (MS as f64 * self.rate) as u64;
        self.board.suspended.fetch_add(passes, Ordering::Relaxed);
    }

    /// Kills the process, dropping its memory and closing its connections.
    pub fn end(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        let runtime = process.runtime.take();
        let local = process.local.take();
        in_turn(&self.board, process.base, self.clock, || {
            {
                // Sockets and timers are dropped with the tasks.
                let _inside = runtime.as_ref().map(Runtime::enter);
                drop(local);
            }
            drop((runtime, process.control.take()));
        });
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.end();
    }
}

fn paused_runtime() -> Runtime {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("building a runtime without threads or I/O cannot fail");
    // Timers have millisecond granularity, so align the clock with a tick boundary.
    runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
    runtime
}

fn in_turn<T>(board: &Arc<MachineEnv>, base: interpose::ClockBase, clock: u64, act: impl FnOnce() -> T) -> T {
    struct Over;
    impl Drop for Over {
        fn drop(&mut self) {
            take_turn(None);
            TURN.set(None);
            interpose::set_base(None);
        }
    }
    interpose::set_now(clock);
    interpose::set_base(Some(base));
    take_turn(Some(Arc::clone(board) as Arc<dyn simulation::Machine>));
    TURN.set(Some(Arc::clone(board)));
    let _over = Over;
    act()
}
