//! Clocks that tokio does not provide.
//!
//! This includes the wall clock, used for timestamps and expiry times, and coarse clocks that are cheap enough to read
//! on every call. With `--cfg outpost_simulation`, they are backed by the simulated machine.
//!
//! To measure durations, use tokio's clock instead, since tests can pause it.

#[cfg(not(outpost_simulation))]
use std::time::{SystemTime, UNIX_EPOCH};
use std::{ops::Add, time::Duration};

use outpost_proto::id::Timestamp;
#[cfg(not(outpost_simulation))]
use rustix::time::{ClockId, clock_gettime};

/// Returns the current wall-clock time.
pub fn wall() -> Timestamp {
    #[cfg(not(outpost_simulation))]
    let since = {
        #[expect(clippy::disallowed_methods, reason = "this is the wrapper that all other code must use")]
        let now = SystemTime::now();
        // A time before 1970 means that the clock was never set.
        now.duration_since(UNIX_EPOCH).unwrap_or_default()
    };
    #[cfg(outpost_simulation)]
    let since = super::simulated::machine().wall();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the CPU time consumed by this process.
pub fn cpu() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Returns the current thread's CPU time and its number of voluntary context switches.
#[cfg(target_os = "linux")]
pub fn thread_usage() -> Option<(Duration, u64)> {
    use nix::sys::resource::{UsageWho, getrusage};

    // Use `clock_gettime` for the CPU time, because the value from `getrusage` can lag by up to one tick.
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap_or_default();
    let blocked = getrusage(UsageWho::RUSAGE_THREAD).ok()?.voluntary_context_switches().try_into().ok()?;
    Some((cpu, blocked))
}

/// Always returns `None`, because per-thread usage is only available on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) fn thread_usage() -> Option<(Duration, u64)> {
    None
}

/// Returns the monotonic time since an arbitrary starting point, excluding any time that the machine was suspended.
pub(crate) fn monotonic() -> Duration {
    #[cfg(outpost_simulation)]
    return super::simulated::machine().monotonic();
    #[cfg(not(outpost_simulation))]
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// Returns the time since an arbitrary starting point, including any time that the machine was suspended.
///
/// Falls back to the monotonic clock on platforms other than Linux.
#[cfg(not(outpost_simulation))]
pub(crate) fn boottime() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// Returns the simulated time since an arbitrary starting point, including any time spent suspended.
#[cfg(outpost_simulation)]
pub(crate) fn boottime() -> Duration {
    super::simulated::machine().boottime()
}

/// A low-resolution reading of both the monotonic clock and the wall clock, in nanoseconds.
///
/// The monotonic clock never goes backwards, while the wall clock keeps running when the machine is suspended.
///
/// On Linux, reading these clocks takes a few nanoseconds and the result may be a few milliseconds stale. Because the
/// kernel updates them, they are accurate as soon as a stopped process resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoarseInstant {
    pub(crate) monotonic: u64,
    pub(crate) wall: u64,
}

impl CoarseInstant {
    #[cfg(not(outpost_simulation))]
    #[inline]
    pub fn now() -> Self {
        #[cfg(target_os = "linux")]
        const CLOCKS: [ClockId; 2] = [ClockId::MonotonicCoarse, ClockId::RealtimeCoarse];
        #[cfg(not(target_os = "linux"))]
        const CLOCKS: [ClockId; 2] = [ClockId::Monotonic, ClockId::Realtime];
        Self { monotonic: read_nanos(CLOCKS[0]), wall: read_nanos(CLOCKS[1]) }
    }

    /// Returns the current time on the simulated machine.
    #[cfg(outpost_simulation)]
    pub fn now() -> Self {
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
    // This runs four times per call, so we avoid divisions and overflow checks. The result does not overflow until the
    // year 2554.
    (time.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(time.tv_nsec as u64)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
