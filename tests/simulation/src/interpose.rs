//! Makes randomness and time deterministic for code that bypasses the node's abstractions, such as `rand`, `HashMap`,
//! tokio's seeds and uses of `Instant` in dependencies.
//!
//! This module overrides two libc functions. On threads that are not running a simulation, the overrides fall back to
//! the system call.
//!
//! The `mad-turmoil` crate takes the same approach, but it has a single process-wide generator that can only be seeded
//! once, and it reports a time of 0 outside the simulation.

use std::cell::Cell;

use tokio::{runtime::Handle, time::Instant};

/// Maps a reading of a runtime's clock to a simulated time.
#[derive(Debug, Clone, Copy)]
pub struct ClockBase {
    /// Reading of the runtime's clock.
    pub shown: Instant,
    /// Corresponding simulated time, in nanoseconds.
    pub at: u64,
}

thread_local! {
    /// Generator state, or `None` to use the kernel's randomness.
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
    /// Simulated time in nanoseconds, or `None` to use the kernel's clock.
    static NOW: Cell<Option<u64>> = const { Cell::new(None) };
    /// Clock base of the runtime that is currently running.
    static BASE: Cell<Option<ClockBase>> = const { Cell::new(None) };
}

/// Seeds all subsequent randomness on this thread.
pub fn seed(seed: u64) {
    RANDOM.set(Some(seed));
}

/// Sets the time, in nanoseconds, that is seen outside a runtime and at which a new runtime's clock starts.
pub fn set_now(now: u64) {
    NOW.set(Some(now));
}

/// Sets the clock of the runtime that runs next.
pub fn set_base(base: Option<ClockBase>) {
    BASE.set(base);
}

/// Returns the simulated time according to the current runtime's clock, in nanoseconds.
pub fn now() -> Option<u64> {
    let now = NOW.get()?;
    let Some(ClockBase { shown: base, at: then }) = BASE.get() else { return Some(now) };
    if Handle::try_current().is_err() {
        return Some(now);
    }
    // A paused tokio clock never calls `clock_gettime`, so this cannot recurse.
    let since = Instant::now().saturating_duration_since(base);
    Some(then + u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

/// SplitMix64 (Steele, Lea and Flood, 2014).
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[expect(unsafe_code, reason = "overriding libc functions requires unsafe code")]
mod functions {
    use super::{RANDOM, next, now};

    /// Overrides libc's `getrandom`. `buffer` must be valid for writes of `length` bytes.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
        let Ok(Some(mut state)) = RANDOM.try_with(std::cell::Cell::get) else {
            // SAFETY: the system call has the same requirements as this function.
            return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize };
        };
        if buffer.is_null() {
            return if length == 0 { 0 } else { -1 };
        }
        // SAFETY: the caller guarantees that `buffer` is valid for writes of `length` bytes.
        let buffer = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
        for chunk in buffer.chunks_mut(8) {
            chunk.copy_from_slice(&next(&mut state).to_le_bytes()[..chunk.len()]);
        }
        RANDOM.set(Some(state));
        isize::try_from(length).unwrap_or(isize::MAX)
    }

    /// Overrides libc's `clock_gettime`. `time` must be valid for writes.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
        let simulated = super::NOW.try_with(std::cell::Cell::get).ok().flatten().and_then(|_| now());
        let Some(now) = simulated else {
            // SAFETY: the system call has the same requirements as this function.
            return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int };
        };
        let now = libc::timespec {
            tv_sec: i64::try_from(now / 1_000_000_000).unwrap_or(i64::MAX),
            tv_nsec: (now % 1_000_000_000) as libc::c_long,
        };
        // SAFETY: the caller guarantees that `time` is valid for writes.
        unsafe { time.write(now) };
        0
    }
}
