//! Exports spans by OTLP over gRPC, as OpenTelemetry's environment variables say.
//!
//! The crates read the variables for headers, compression, timeouts and batches from the process. This room reads the
//! others, since the crates ignore them, or fall back to recording everything when a value is wrong.

#[cfg(not(feature = "otlp"))]
mod absent;
#[cfg(feature = "otlp")]
mod otlp;

use std::collections::BTreeMap;

#[cfg(not(feature = "otlp"))]
pub(crate) use absent::{Export, Exporter};
#[cfg(feature = "otlp")]
pub(crate) use otlp::{Export, Exporter};

/// The environment variables that begin with `OTEL_`, and are not empty.
#[derive(Clone, Copy)]
pub(crate) struct Variables<'a>(pub(crate) &'a BTreeMap<String, String>);

impl<'a> Variables<'a> {
    fn get(self, name: &str) -> Option<&'a str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the name and value of an exporter's variable. The variable for traces wins over the general one.
    fn otlp(self, suffix: &str) -> Option<(&'a String, &'a String)> {
        ["TRACES_", ""].iter().find_map(|signal| self.0.get_key_value(&format!("OTEL_EXPORTER_OTLP_{signal}{suffix}")))
    }

    /// Returns whether the variables ask for an export.
    pub(crate) fn export(self) -> bool {
        !self.get("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
            && self.get("OTEL_TRACES_EXPORTER").map_or(self.otlp("ENDPOINT").is_some(), |value| value != "none")
    }
}
