//! Pool size limits and autoscaling.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// The scaling rules for a pool, as specified in the placement document. Accessors supply defaults for unset values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolSize {
    pub min: Option<u16>,
    pub max: Option<u16>,
    pub idle: Option<Duration>,
}

impl PoolSize {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn min(self) -> u16 {
        self.min.unwrap_or(0)
    }

    pub fn max(self) -> u16 {
        self.max.unwrap_or(10).max(self.min())
    }

    /// Returns how long an idle host is kept before it is removed from the pool.
    pub fn idle(self) -> Duration {
        self.idle.unwrap_or(Duration::from_secs(60))
    }

    pub fn clamp(self, hosts: u16) -> u16 {
        hosts.clamp(self.min(), self.max())
    }
}

/// Computes the desired size of a pool from its recent demand.
///
/// The pool scales up immediately, but only scales down after the idle timeout has elapsed. This is similar to the
/// stabilization window of the Kubernetes Horizontal Pod Autoscaler.
#[derive(Debug, Default)]
pub struct Autoscaler {
    /// Maps each pool size to the last time that demand required that many hosts.
    needed: BTreeMap<u16, Duration>,
}

impl Autoscaler {
    /// Records the current demand and returns the desired number of hosts.
    ///
    /// `demand` is the average number of running and queued calls, multiplied by 100.
    pub fn hosts(&mut self, now: Duration, demand: u64, concurrency: u64, size: PoolSize) -> u16 {
        // Nodes sample their demand at different times, so the total is noisy. Allow 10% of one host's capacity as
        // slack before adding a host, but always use at least one host if there is any demand.
        let hosts = demand.saturating_sub(10 * concurrency).div_ceil(100 * concurrency).max(demand.min(1));
        self.needed.retain(|_, at| now.saturating_sub(*at) < size.idle());
        self.needed.insert(size.clamp(u16::try_from(hosts).unwrap_or(u16::MAX)), now);
        size.clamp(self.needed.keys().last().copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_scales_up_immediately_and_down_after_idle_timeout() {
        let mut scaler = Autoscaler::default();
        let size = PoolSize { max: Some(5), ..PoolSize::default() };
        let steps =
            [(0, 0, 0), (1, 1, 1), (2, 210, 1), (3, 300, 2), (4, 9000, 5), (30, 600, 5), (64, 0, 3), (90, 0, 0)];
        for (second, demand, hosts) in steps {
            assert_eq!(scaler.hosts(Duration::from_secs(second), demand, 2, size), hosts, "second {second}");
        }
    }
}
