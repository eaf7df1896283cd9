//! Rate limiting for repetitive log messages.

use std::time::Duration;

use tokio::time::Instant;

/// A rate limiter that allows at most one log message per second.
#[derive(Debug, Default)]
pub struct LogThrottle {
    last: Option<Instant>,
}

impl LogThrottle {
    pub const fn new() -> Self {
        Self { last: None }
    }

    pub fn may_log(&mut self) -> bool {
        let now = Instant::now();
        let may = self.last.is_none_or(|last| now - last >= Duration::from_secs(1));
        if may {
            self.last = Some(now);
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_one_message_per_second() {
        let mut throttle = LogThrottle::default();
        assert!(throttle.may_log());
        assert!(!throttle.may_log());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(throttle.may_log());
    }
}
