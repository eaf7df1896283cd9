//! Support code for the tests that check a history of calls in real processes.
//!
//! By default, these tests only inject a few faults. `.ci/slow` sets `TEST_SCALE=full` to run them at full size.

pub(crate) mod cluster;

/// Returns `full` if `TEST_SCALE` asks for the full size, or `small` if it is not set.
pub(crate) fn scaled(small: usize, full: usize) -> usize {
    match std::env::var("TEST_SCALE").unwrap_or_default().as_str() {
        "" => small,
        "full" => full,
        other => panic!("invalid value `{other}` for `TEST_SCALE`: expected `full`"),
    }
}
