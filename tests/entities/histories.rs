//! Support code for the tests that check a history of calls in real processes.
//!
//! By default, these tests only inject a few faults. `.ci/slow` sets `TEST_SCALE=full` to run them at full size.

pub(crate) mod cluster;
