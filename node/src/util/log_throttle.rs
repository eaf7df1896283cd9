//! Keeps a flood of equal events from filling the log.

use std::time::Duration;

use tokio::time::Instant;

/// A filter that lets one line a second into the log.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    last: Option<Instant>,
}

impl LogThrottle {
    pub(crate) const fn new() -> Self {
        Self { last: None }
    }

    pub(crate) fn may_log(&mut self) -> bool {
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
    async fn a_flood_is_logged_once_a_second() {
        let mut seldom = LogThrottle::default();
        assert!(seldom.may_log());
        assert!(!seldom.may_log());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(seldom.may_log());
    }
}
