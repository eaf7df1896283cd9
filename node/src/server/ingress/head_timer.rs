//! Splits the wait for an HTTP/1.1 request in two: the idle time before it, and the time for its head.
//!
//! hyper has one timeout for both, which starts when the previous response ends. An idle connection must outlast the
//! keep-alive time of a load balancer, but a head that has begun must arrive within seconds. So hyper gets the idle
//! timeout, and a timer that changes its deadline when the first byte arrives.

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

/// The timer of one HTTP/1.1 connection. hyper uses it only while it waits for a request head.
#[derive(Clone)]
pub(super) struct HeadTimer {
    /// Whether the connection has received a byte since it became idle.
    pub(super) has_read: Arc<AtomicBool>,
    pub(super) head_timeout: Duration,
}

impl Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    /// Begins the wait for the first request. Its first bytes were read to detect the HTTP version, so it is never idle.
    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(HeadWait { timer: self.clone(), sleep: Box::pin(sleep_until(deadline.into())), is_idle: true })
    }

    /// Begins the wait for a later request.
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

    /// hyper polls this after each read that leaves the head incomplete, so a read needs no waker of its own.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_idle && self.timer.has_read.load(Ordering::Relaxed) {
            self.is_idle = false;
            let deadline = Instant::now() + self.timer.head_timeout;
            self.sleep.as_mut().reset(deadline);
        }
        self.sleep.as_mut().poll(cx)
    }
}
