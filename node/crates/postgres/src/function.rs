//! Builds calls to the store's SQL functions.

use std::ops::Range;

use outpost_core::config::SchemaName;

/// Returns a statement that calls `function` with the parameters `$1` to `$parameter_count`.
pub(crate) fn call(schema: &SchemaName, function: &str, parameter_count: usize) -> String {
    format!("SELECT * FROM \"{schema}\".{function}({})", placeholders(0..parameter_count))
}

/// Returns the list of placeholders for the parameters with the given zero-based indices.
pub(crate) fn placeholders(indices: Range<usize>) -> String {
    indices.map(|index| format!("${}", index + 1)).collect::<Vec<_>>().join(", ")
}
