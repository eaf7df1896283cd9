//! Provides threads beside the shared workers: for the node's control plane, and for modules that compute.

use std::{future::poll_fn, io, pin::pin, time::Duration};

use tokio::runtime::{Handle, Runtime};

use crate::util::Opaque;

/// The number of control threads. A long answer to an operator takes one of them, and leaves the other to the lease.
const CONTROL_THREADS: usize = 2;

/// The two runtimes of a node.
#[derive(Debug, Clone)]
pub(crate) struct Runtimes {
    pub(crate) control: Threads,
    /// The threads that modules share.
    pub(crate) workers: Threads,
}

/// A tokio runtime. The runtime ends with its last clone, and does not wait for tasks that block. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Threads(Opaque<Inner>);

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
    /// Returns the runtime of the calling task, which somebody else owns.
    pub(crate) fn current() -> Self {
        Self::borrowed(Handle::current())
    }

    fn borrowed(handle: Handle) -> Self {
        Self(Opaque::new(Inner { handle, owned: None }))
    }

    /// Starts the threads for consensus, leases, gossip, probes and operators. No code of a module runs on them.
    ///
    /// # Errors
    /// The system can't start the runtime.
    pub(crate) fn for_control() -> io::Result<Self> {
        #[cfg(outpost_simulation)]
        if let Some(handle) = super::simulated::machine().control() {
            return Ok(Self::borrowed(handle));
        }
        Self::start("outpost-control", CONTROL_THREADS, || {})
    }

    /// Starts the threads of a module. On Linux, the system prefers all other threads of the node to them.
    ///
    /// # Errors
    /// The system can't start the runtime.
    pub(crate) fn for_module(name: &str, count: usize) -> io::Result<Self> {
        Self::start(name, count, lower_priority)
    }

    fn start(name: &str, count: usize, prepare: fn()) -> io::Result<Self> {
        // A simulation has one thread.
        if cfg!(outpost_simulation) {
            return Ok(Self::current());
        }
        // tokio panics if the system refuses a thread.
        let built = std::panic::catch_unwind(|| {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.thread_name(name).worker_threads(count).on_thread_start(prepare).enable_all().build()
        });
        let runtime = built.map_err(|_| io::Error::other("the system has no more threads"))??;
        Ok(Self(Opaque::new(Inner { handle: runtime.handle().clone(), owned: Some(runtime) })))
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.0.handle
    }

    /// Returns the time that each worker has worked; `None` for one that sleeps. The time stands still during a poll.
    pub(crate) fn worked(&self) -> Vec<Option<Duration>> {
        let metrics = self.0.handle.metrics();
        let mut worked = Vec::with_capacity(metrics.num_workers());
        for worker in 0..metrics.num_workers() {
            let is_awake = metrics.worker_park_unpark_count(worker).is_multiple_of(2);
            worked.push(is_awake.then(|| metrics.worker_total_busy_duration(worker)));
        }
        worked
    }

    /// Runs `body` on the calling thread. The tasks, timers and sockets that `body` creates belong to these threads.
    pub(crate) fn enter<T>(&self, body: impl FnOnce() -> T) -> T {
        let _entered = self.0.handle.enter();
        body()
    }

    /// Runs a future in the calling task. The tasks, timers and sockets that the future creates belong to these threads.
    pub(crate) async fn around<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await
    }
}

/// Lowers the priority of the calling thread. Only Linux has a nice value for each thread.
fn lower_priority() {
    /// A thread with this value gets a tenth of a core that a normal thread wants too.
    const NICE: i32 = 10;
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(NICE)
    {
        tracing::debug!(%error, "can't lower the priority of a module's thread");
    }
}
