//! Reads the clocks that tokio lacks: the wall clock, for timestamps and expiry dates, and cheap clocks, for checks on
//! every call. With `--cfg outpost_simulation`, they belong to a simulated machine.
//!
//! Durations use tokio's clock, which tests can pause.

#[cfg(not(outpost_simulation))]
use std::time::{SystemTime, UNIX_EPOCH};
use std::{ops::Add, time::Duration};

use outpost_proto::id::Timestamp;
#[cfg(not(outpost_simulation))]
use rustix::time::{ClockId, clock_gettime};

/// Returns the time by the wall clock.
pub(crate) fn wall() -> Timestamp {
    #[cfg(not(outpost_simulation))]
    let since = {
        #[expect(clippy::disallowed_methods, reason = "the one place that reads it")]
        let now = SystemTime::now();
        // A clock before 1970 was never set.
        now.duration_since(UNIX_EPOCH).unwrap_or_default()
    };
    #[cfg(outpost_simulation)]
    let since = super::simulated::machine().wall();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the CPU time of this process.
pub(crate) fn cpu() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Returns the CPU time of this thread, and how often it has blocked.
#[cfg(target_os = "linux")]
pub(crate) fn thread_usage() -> Option<(Duration, u64)> {
    use nix::sys::resource::{UsageWho, getrusage};

    // The times of `getrusage` lag by up to a tick.
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap_or_default();
    let blocked = getrusage(UsageWho::RUSAGE_THREAD).ok()?.voluntary_context_switches().try_into().ok()?;
    Some((cpu, blocked))
}

/// Returns `None`: only Linux reports the usage of a single thread.
#[cfg(not(target_os = "linux"))]
pub(crate) fn thread_usage() -> Option<(Duration, u64)> {
    None
}

/// Returns the time since some moment. It never goes back, and excludes the time for which the machine was suspended.
pub(crate) fn monotonic() -> Duration {
    #[cfg(outpost_simulation)]
    return super::simulated::machine().monotonic();
    #[cfg(not(outpost_simulation))]
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// Returns the time since some moment, including the time for which the machine was suspended, if the system has such a
/// clock.
#[cfg(not(outpost_simulation))]
pub(crate) fn boottime() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// Returns the time since some moment on the simulated machine, including its suspensions.
#[cfg(outpost_simulation)]
pub(crate) fn boottime() -> Duration {
    super::simulated::machine().boottime()
}

/// A moment by two cheap clocks, in nanoseconds: one never goes back, and one continues while the machine is
/// suspended.
///
/// On Linux, reading a clock costs a few nanoseconds, and the time is up to some milliseconds old. The kernel updates
/// the clocks, so they are right at once in a process that was stopped for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CoarseInstant {
    pub(crate) monotonic: u64,
    pub(crate) wall: u64,
}

impl CoarseInstant {
    #[cfg(not(outpost_simulation))]
    #[inline]
    pub(crate) fn now() -> Self {
        #[cfg(target_os = "linux")]
        const CLOCKS: [ClockId; 2] = [ClockId::MonotonicCoarse, ClockId::RealtimeCoarse];
        #[cfg(not(target_os = "linux"))]
        const CLOCKS: [ClockId; 2] = [ClockId::Monotonic, ClockId::Realtime];
        Self { monotonic: read_nanos(CLOCKS[0]), wall: read_nanos(CLOCKS[1]) }
    }

    /// Returns the time of the simulated machine.
    #[cfg(outpost_simulation)]
    pub(crate) fn now() -> Self {
        let machine = super::simulated::machine();
        Self { monotonic: nanos(machine.monotonic()), wall: nanos(machine.wall()) }
    }
}

impl Add<Duration> for CoarseInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        let ns = nanos(time);
        Self { monotonic: self.monotonic.saturating_add(ns), wall: self.wall.saturating_add(ns) }
    }
}

#[cfg(not(outpost_simulation))]
#[inline]
fn read_nanos(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    // Each call reads these clocks four times, so this neither divides nor checks. The values fit until 2554.
    (time.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(time.tv_nsec as u64)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
