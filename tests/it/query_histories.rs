//! Checks indexes (INV-21), unique values (INV-22) and followers (INV-23) in real processes, while shards move and
//! split and nodes crash.
//!
//! By default, the tests only inject a few faults. `.ci/slow queries` sets `TEST_SCALE=full` to run them at full size.

mod cluster;
mod followers;
mod indexes;
mod model;

/// Returns `full` if `TEST_SCALE` asks for the full size, or `small` if it is not set.
fn scaled(small: usize, full: usize) -> usize {
    match std::env::var("TEST_SCALE").unwrap_or_default().as_str() {
        "" => small,
        "full" => full,
        other => panic!("invalid value `{other}` for `TEST_SCALE`: expected `full`"),
    }
}
