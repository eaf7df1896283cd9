//! Defines the size of a pool, and decides how many hosts the pool wants.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// The rules of a pool, as far as a document gives them.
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

    /// Returns the time for which a host stays after the pool last needed it.
    pub fn idle(self) -> Duration {
        self.idle.unwrap_or(Duration::from_secs(60))
    }

    pub fn clamp(self, hosts: u16) -> u16 {
        hosts.clamp(self.min(), self.max())
    }
}

/// The memory of a pool's demand. The pool grows at once, and shrinks after `idle`, as with the stabilization window of
/// Kubernetes' autoscaler.
#[derive(Debug, Default)]
pub struct Autoscaler {
    /// The time at which each number of hosts was last needed.
    needed: BTreeMap<u16, Duration>,
}

impl Autoscaler {
    /// Returns the hosts that the pool wants. `demand` is the mean number of calls that run or wait, in hundredths.
    pub fn hosts(&mut self, now: Duration, demand: u64, concurrency: u64, size: PoolSize) -> u16 {
        // Nodes measure at different times. A tenth of a host's work is no reason for another host.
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
    fn a_pool_grows_at_once_and_shrinks_after_its_idle_time() {
        let mut scaler = Autoscaler::default();
        let size = PoolSize { max: Some(5), ..PoolSize::default() };
        let steps =
            [(0, 0, 0), (1, 1, 1), (2, 210, 1), (3, 300, 2), (4, 9000, 5), (30, 600, 5), (64, 0, 3), (90, 0, 0)];
        for (second, demand, hosts) in steps {
            assert_eq!(scaler.hosts(Duration::from_secs(second), demand, 2, size), hosts, "second {second}");
        }
    }
}
