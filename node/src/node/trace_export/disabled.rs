//! Stub implementation used when the `otlp` feature is disabled.

use outpost_call::context::trace::tracer::Tracer;
use outpost_core::util::Opaque;

use super::OtelEnv;

/// Error returned when trace export is configured but the `otlp` feature is disabled.
#[derive(Debug, thiserror::Error)]
#[error(
    "`OTEL_*` environment variables enable trace export, but the application was built without the `otlp` feature of \
     `outpost-rs`; enable the feature or set `OTEL_SDK_DISABLED=true`"
)]
pub(crate) struct ExportError;

/// Uninhabited placeholder for the exporter configuration.
pub(crate) enum ExporterConfig {}

impl ExporterConfig {
    /// Always returns an error, so that the export configuration is not silently ignored.
    pub(crate) fn new(_: OtelEnv<'_>) -> Result<Self, ExportError> {
        Err(ExportError)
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
