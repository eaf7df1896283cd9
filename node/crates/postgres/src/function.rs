//! Builds calls to the store's SQL functions.

use std::fmt::Write as _;

use outpost_core::config::SchemaName;

/// Returns a statement that calls `function` with the parameters `$1` to `$parameter_count`.
pub(crate) fn call(schema: &SchemaName, function: &str, parameter_count: usize) -> String {
    let mut statement = format!("SELECT * FROM \"{schema}\".{function}($1");
    for number in 2..=parameter_count {
        let _ = write!(statement, ", ${number}");
    }
    statement + ")"
}
