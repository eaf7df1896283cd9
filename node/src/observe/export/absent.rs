//! Stands in for the export in a program without the feature `otlp`.

use super::Variables;
use crate::{context::trace::tracer::Tracer, util::Opaque};

/// The reason why this program can't export traces.
#[derive(Debug, thiserror::Error)]
#[error(
    "the variables OTEL_* ask for traces, but this program lacks the feature `otlp` of outpost-rs; build it with that \
     feature, or set OTEL_SDK_DISABLED=true"
)]
pub(crate) struct ExportError;

/// An export, which this program can't make.
pub(crate) enum Export {}

impl Export {
    /// Refuses the variables, so that nobody waits for traces that never come.
    pub(crate) fn new(_: Variables<'_>) -> Result<Self, ExportError> {
        Err(ExportError)
    }

    pub(crate) fn start(self, _: &str, _: &str, _: &str) -> (Opaque<Tracer>, Exporter) {
        match self {}
    }
}

/// A running export, which this program never has.
#[derive(Debug)]
pub(crate) enum Exporter {}

impl Exporter {
    pub(crate) async fn finish(self) {}
}
