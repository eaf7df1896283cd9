//! The builder method for the queues of stored calls.

use std::sync::Arc;

use outpost_jobs::queue::{self, Queue};

use super::Module;

impl Module {
    /// Sets the timeout, retry policy and limits for the stored calls to one of the module's methods.
    ///
    /// The application fails to start if a value in the [`Queue`] is out of range.
    #[must_use]
    pub fn queue<R>(mut self, queue: Queue<R>) -> Self {
        let mut options = queue::options(queue);
        options.inherit_limits(&self.queues);
        self.queues.push(Arc::new(options));
        self
    }
}
