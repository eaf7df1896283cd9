//! Stub implementation used when the `otlp` feature is disabled.

use std::convert::Infallible;

use outpost_call::context::trace::tracer::Tracer;
use outpost_core::util::Opaque;

use super::OtelEnv;

/// Uninhabited placeholder for the exporter configuration.
pub(crate) enum ExporterConfig {}

impl ExporterConfig {
    /// Only warns if the variables enable export, because they may be meant for the application's own exporter.
    pub(crate) fn from_env(variables: OtelEnv<'_>) -> Result<Option<Self>, Infallible> {
        if variables.export() {
            tracing::warn!(
                "Outpost's spans are not exported; to export them, enable the `otlp` feature of `outpost-rs`"
            );
        }
        Ok(None)
    }

    pub(crate) fn start(self, _: &str, _: &str, _: &str) -> (Opaque<Tracer>, Exporter) {
        match self {}
    }
}

/// Uninhabited placeholder for a running exporter.
#[derive(Debug)]
pub(crate) enum Exporter {}

impl Exporter {
    pub(crate) async fn finish(self) {}
}
