//! Defines [`Budget`].

use std::time::Duration;

use outpost_placement::RestartLimit;

/// The share of a node that a module may use, and how often the module may fail. The argument of
/// [`Module::budget`](crate::Module::budget).
///
/// ```
/// use outpost::{Budget, Module};
///
/// fn limited(images: Module) -> Module {
///     images.budget(Budget::new().threads(2).concurrency(8).queue(100))
/// }
/// ```
///
/// Each value holds for each host of the module, and for all its shards there together. A placement document overrides each
/// value. A value that is out of range fails the start of the application.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct Budget(pub(super) outpost_placement::Budget);

impl Budget {
    /// Creates a budget with the defaults: no limit on calls, and no threads of the module's own.
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the calls that the module runs at once. A stream counts until it ends. Further calls wait in a queue. A call
    /// that the queue has no room or no time for fails with RESOURCE_EXHAUSTED, and has not run.
    pub fn concurrency(mut self, calls: u32) -> Self {
        self.0.concurrency = Some(calls.into());
        self
    }

    /// Limits the calls that wait behind [`Budget::concurrency`]. The default is `cluster.max_waiting_calls`.
    pub fn queue(mut self, calls: u32) -> Self {
        self.0.queue = Some(calls.into());
        self
    }

    /// Limits how long a call waits behind [`Budget::concurrency`]. The default is 5 seconds.
    pub fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.0.queue_timeout = Some(timeout);
        self
    }

    /// Limits the bytes of the requests that wait behind [`Budget::concurrency`]. The default is
    /// `cluster.max_waiting_bytes`.
    pub fn queue_bytes(mut self, bytes: u64) -> Self {
        self.0.queue_bytes = Some(bytes);
        self
    }

    /// Gives the module threads of its own, for code that computes or blocks. The factory, the calls and the tasks of the
    /// module run there. On Linux, these threads have a lower priority than the shared ones.
    ///
    /// A task of `tokio::spawn` runs on the shared threads. Use [`Context::spawn`](crate::Context::spawn) for one that
    /// computes.
    pub fn threads(mut self, count: u16) -> Self {
        self.0.threads = Some(count.into());
        self
    }

    /// Lets the module's tasks restart `max` times `within` this time, all together. One more failure restarts the module
    /// with its [`State`](crate::State). After `max` such restarts in a row, the module moves to another node. The default
    /// is 3 in 5 seconds. A placement document calls this value `restart`.
    ///
    /// A module of the class [`Fixed`](crate::StateClass::Fixed) loses its memory in a restart. So it restarts only if it
    /// sets this limit.
    pub fn restart_limit(mut self, max: u32, within: Duration) -> Self {
        self.0.restart = Some(RestartLimit { max: max.into(), within });
        self
    }

    /// Describes the values for an error: `concurrency = 8, queue = 100`.
    pub(super) fn describe(&self) -> String {
        let values: Vec<_> = self.0.values().into_iter().map(|(key, value)| format!("{key} = {value}")).collect();
        values.join(", ")
    }
}
