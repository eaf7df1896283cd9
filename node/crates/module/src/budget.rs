//! Per-module resource limits.

use std::time::Duration;

use outpost_placement::RestartLimit;

/// Resource and restart limits for a module, set with `Module::budget`.
///
/// ```
/// use outpost::{Budget, Module};
///
/// fn limited(images: Module) -> Module {
///     images.budget(Budget::new().threads(2).concurrency(8).queue(100))
/// }
/// ```
///
/// Limits apply per host, and are shared by all of the module's shards on that host. Each of them can be overridden in
/// a placement document. The application fails to start if a value is out of range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct Budget(outpost_placement::Budget);

#[doc(hidden)]
impl From<Budget> for outpost_placement::Budget {
    fn from(budget: Budget) -> Self {
        budget.0
    }
}

impl Budget {
    /// Creates a default budget, with unlimited concurrency and no dedicated threads.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the maximum number of calls that the module runs concurrently.
    ///
    /// A streaming call counts toward the limit until the stream ends. Additional calls are queued. If the queue is
    /// full or a call cannot start in time, the call fails with `RESOURCE_EXHAUSTED` without having run.
    pub fn concurrency(mut self, calls: u32) -> Self {
        self.0.concurrency = Some(calls.into());
        self
    }

    /// Sets the maximum number of calls that can be queued once the [concurrency limit](Budget::concurrency) is
    /// reached.
    ///
    /// Defaults to `cluster.max_waiting_calls`.
    pub fn queue(mut self, calls: u32) -> Self {
        self.0.queue = Some(calls.into());
        self
    }

    /// Sets how long a call can be queued once the [concurrency limit](Budget::concurrency) is reached.
    ///
    /// Defaults to 5 seconds.
    pub fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.0.queue_timeout = Some(timeout);
        self
    }

    /// Sets the maximum total size, in bytes, of the requests queued by the [concurrency limit](Budget::concurrency).
    ///
    /// Defaults to `cluster.max_waiting_bytes`.
    pub fn queue_bytes(mut self, bytes: u64) -> Self {
        self.0.queue_bytes = Some(bytes);
        self
    }

    /// Runs the module on `count` dedicated threads, which is useful for CPU-bound or blocking code.
    ///
    /// The module's factory, methods and tasks all run on these threads. On Linux, they have a lower priority than the
    /// shared worker threads.
    ///
    /// Note that tasks started with `tokio::spawn` still run on the shared workers. Use
    /// [`Context::spawn`](crate::Context::spawn) for CPU-bound tasks.
    pub fn threads(mut self, count: u16) -> Self {
        self.0.threads = Some(count.into());
        self
    }

    /// Allows the module's tasks to restart a total of `max` times in any period of length `within`.
    ///
    /// If the limit is exceeded, the whole module is restarted with its [`State`](crate::state::snapshot::State) preserved. After `max`
    /// consecutive module restarts, the module is moved to another node.
    ///
    /// Defaults to 3 restarts in 5 seconds. In a placement document, this option is named `restart`.
    ///
    /// Because a [`Fixed`](crate::StateClass::Fixed) module loses its in-memory state when it restarts, it is only
    /// restarted if this limit is set explicitly.
    pub fn restart_limit(mut self, max: u32, within: Duration) -> Self {
        self.0.restart = Some(RestartLimit { max: max.into(), within });
        self
    }

    /// Formats the budget for error messages, for example `concurrency = 8, queue = 100`.
    #[doc(hidden)]
    pub fn describe(&self) -> String {
        let values: Vec<_> = self.0.values().into_iter().map(|(key, value)| format!("{key} = {value}")).collect();
        values.join(", ")
    }
}
