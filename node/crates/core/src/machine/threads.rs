//! Dedicated runtimes for the control plane and for CPU-bound modules.

use std::{future::poll_fn, io, pin::pin, time::Duration};

use tokio::runtime::{Handle, Runtime};

use crate::util::Opaque;

/// Number of control threads. Two are used so that a slow admin request cannot delay lease renewal.
const CONTROL_THREADS: usize = 2;

/// A node's control and worker runtimes.
#[derive(Debug, Clone)]
pub struct Runtimes {
    pub control: Threads,
    /// The runtime shared by all modules that do not have dedicated threads.
    pub workers: Threads,
}

/// A cheaply cloneable reference to a tokio runtime.
///
/// An owned runtime is shut down when the last clone is dropped, without waiting for blocking tasks.
#[derive(Debug, Clone)]
pub struct Threads(Opaque<Inner>);

#[derive(Debug)]
struct Inner {
    handle: Handle,
    owned: Option<Runtime>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(runtime) = self.owned.take() {
            runtime.shutdown_background();
        }
    }
}

impl Threads {
    /// Returns a non-owning reference to the current runtime.
    pub fn current() -> Self {
        Self::borrowed(Handle::current())
    }

    fn borrowed(handle: Handle) -> Self {
        Self(Opaque::new(Inner { handle, owned: None }))
    }

    /// Starts the runtime for the placement log, leases, gossip, probes and the admin API. Module code never runs on it.
    ///
    /// # Errors
    /// Returns an error if the runtime cannot be created.
    pub fn for_control() -> io::Result<Self> {
        #[cfg(outpost_simulation)]
        if let Some(handle) = super::simulated::machine().control() {
            return Ok(Self::borrowed(handle));
        }
        Self::start("outpost-control", CONTROL_THREADS, || {})
    }

    /// Starts a dedicated runtime for a module. On Linux, its threads have a lower priority than the rest of the node.
    ///
    /// # Errors
    /// Returns an error if the runtime cannot be created.
    pub fn for_module(name: &str, count: usize) -> io::Result<Self> {
        Self::start(name, count, lower_priority)
    }

    fn start(name: &str, count: usize, prepare: fn()) -> io::Result<Self> {
        // Simulations are single-threaded.
        if cfg!(outpost_simulation) {
            return Ok(Self::current());
        }
        // tokio panics if the OS fails to spawn a thread, so convert the panic into an error.
        let built = std::panic::catch_unwind(|| {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.thread_name(name).worker_threads(count).on_thread_start(prepare).enable_all().build()
        });
        let runtime = built.map_err(|_| io::Error::other("failed to spawn a worker thread"))??;
        Ok(Self(Opaque::new(Inner { handle: runtime.handle().clone(), owned: Some(runtime) })))
    }

    pub fn handle(&self) -> &Handle {
        &self.0.handle
    }

    /// Returns the total busy time of each worker, or `None` for workers that are parked.
    ///
    /// The busy time does not advance while a poll is in progress.
    pub fn busy_times(&self) -> Vec<Option<Duration>> {
        let metrics = self.0.handle.metrics();
        let mut busy_times = Vec::with_capacity(metrics.num_workers());
        for worker in 0..metrics.num_workers() {
            // The count is incremented on both park and unpark, so it is even while the worker is active.
            let is_awake = metrics.worker_park_unpark_count(worker).is_multiple_of(2);
            busy_times.push(is_awake.then(|| metrics.worker_total_busy_duration(worker)));
        }
        busy_times
    }

    /// Runs `body` on the calling thread. Any tasks, timers and sockets that it creates are bound to this runtime.
    pub fn enter<T>(&self, body: impl FnOnce() -> T) -> T {
        let _entered = self.0.handle.enter();
        body()
    }

    /// Polls `future` on the calling task. Any tasks, timers and sockets that it creates are bound to this runtime.
    pub async fn around<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await
    }
}

/// Lowers the priority of the calling thread. This is a no-op except on Linux, where nice values are per thread.
///
/// We don't use the idle scheduling policy, because busy workers could then starve the module, along with anything that
/// waits for a lock that it holds.
fn lower_priority() {
    /// Under contention, a thread with this nice value receives about a tenth of the CPU time of a normal thread.
    const NICE: i32 = 10;
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(NICE)
    {
        tracing::debug!(%error, "failed to lower module thread priority");
    }
}
