//! Separates the HTTP/1.1 idle timeout from the timeout for reading a request head.
//!
//! hyper uses a single timeout for both, starting when the previous response ends. An idle connection has to outlive
//! the load balancer's keep-alive, but once a request has started, its head must arrive within seconds. We therefore
//! configure hyper with the idle timeout and give it a timer that switches to the head timeout when the first byte
//! arrives.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use hyper::rt::{Sleep, Timer};
use tokio::time::{Instant, sleep_until};

/// Timer for a single HTTP/1.1 connection. hyper only uses it while waiting for a request head.
#[derive(Clone)]
pub(super) struct HeadTimer {
    /// Whether any data has been received since the connection became idle.
    pub(super) has_read: Arc<AtomicBool>,
    pub(super) head_timeout: Duration,
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    /// Starts the timer for the first request. Version detection has already read some bytes, so the head timeout
    /// applies immediately.
    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(HeadWait { timer: self.clone(), sleep: Box::pin(sleep_until(deadline.into())), is_idle: true })
    }

    /// Restarts the timer for a subsequent request.
    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: std::time::Instant) {
        self.has_read.store(false, Ordering::Relaxed);
        if let Some(mut wait) = sleep.as_mut().downcast_mut_pin::<HeadWait>() {
            wait.is_idle = true;
            wait.sleep.as_mut().reset(deadline.into());
        }
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

struct HeadWait {
    timer: HeadTimer,
    sleep: Pin<Box<tokio::time::Sleep>>,
    is_idle: bool,
}

impl Sleep for HeadWait {}

impl Future for HeadWait {
    type Output = ();

    /// Polls the timer. hyper calls this after every read that leaves the head incomplete, so reads don't need to wake
    /// it.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_idle && self.timer.has_read.load(Ordering::Relaxed) {
            self.is_idle = false;
            let deadline = Instant::now() + self.timer.head_timeout;
            self.sleep.as_mut().reset(deadline);
        }
        self.sleep.as_mut().poll(cx)
    }
}
