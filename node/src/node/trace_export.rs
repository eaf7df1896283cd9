//! Exports spans over OTLP/gRPC, configured by the standard OpenTelemetry environment variables.
//!
//! The OpenTelemetry crates handle the variables for headers, compression, timeouts and batching. We parse the rest
//! ourselves, because the crates either ignore them or fall back to sampling everything when a value is invalid.

#[cfg(not(feature = "otlp"))]
mod disabled;
#[cfg(feature = "otlp")]
mod otlp;

use std::collections::BTreeMap;

#[cfg(not(feature = "otlp"))]
pub(crate) use disabled::{Exporter, ExporterConfig};
#[cfg(feature = "otlp")]
pub(crate) use otlp::{Exporter, ExporterConfig};

/// The non-empty `OTEL_*` environment variables.
#[derive(Clone, Copy)]
pub(crate) struct OtelEnv<'a>(pub(crate) &'a BTreeMap<String, String>);

impl<'a> OtelEnv<'a> {
    fn get(self, name: &str) -> Option<&'a str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the name and value of an OTLP exporter variable, preferring the trace-specific variant.
    fn otlp(self, suffix: &str) -> Option<(&'a String, &'a String)> {
        ["TRACES_", ""].iter().find_map(|signal| self.0.get_key_value(&format!("OTEL_EXPORTER_OTLP_{signal}{suffix}")))
    }

    /// Returns `true` if the variables enable trace export.
    pub(crate) fn export(self) -> bool {
        !self.get("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
            && self.get("OTEL_TRACES_EXPORTER").map_or(self.otlp("ENDPOINT").is_some(), |value| value != "none")
    }
}
