//! Exports spans to an OTLP collector.

use std::{io, time::Duration};

use opentelemetry::{KeyValue, global::BoxedTracer, trace::TracerProvider as _};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SdkTracerProvider},
};
use outpost_call::context::trace::tracer::{Sampling, Tracer};
use outpost_core::{machine::disk, util::Opaque};
use percent_encoding::percent_decode_str;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::OtelEnv;

/// How long to wait for pending spans to be flushed during shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Error returned when the OpenTelemetry environment variables are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("unsupported value `{0}` for `OTEL_TRACES_EXPORTER`: expected `otlp` or `none`")]
    Exporter(String),
    #[error(
        "unsupported protocol `{protocol}` in `{variable}`; set it to `grpc` and use the collector's gRPC port \
         (usually 4317)"
    )]
    Protocol { variable: String, protocol: String },
    #[error("invalid URL `{url}` in `{variable}`: expected an `http://` or `https://` URL")]
    Endpoint { variable: String, url: String },
    #[error(
        "unsupported value `{0}` for `OTEL_TRACES_SAMPLER`: expected `always_on`, `always_off` or `traceidratio`, \
         optionally prefixed with `parentbased_`"
    )]
    Sampler(String),
    #[error("invalid value `{0}` for `OTEL_TRACES_SAMPLER_ARG`: expected a number between 0 and 1, such as 0.01")]
    Ratio(String),
    #[error("failed to read `{path}` (set by `{variable}`): {error}")]
    File { variable: String, path: String, error: io::Error },
    #[error("`OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE` and `OTEL_EXPORTER_OTLP_CLIENT_KEY` must be set together")]
    IncompleteIdentity,
    #[error("failed to create the OTLP exporter: {0}; check the `OTEL_EXPORTER_OTLP_*` environment variables")]
    Build(ExporterBuildError),
}

impl OtelEnv<'_> {
    fn sampling(self) -> Result<Sampling, ExportError> {
        let name = self.get("OTEL_TRACES_SAMPLER").unwrap_or("parentbased_always_on");
        let root = name.strip_prefix("parentbased_");
        let ratio = match (root.unwrap_or(name), self.get("OTEL_TRACES_SAMPLER_ARG").unwrap_or("1")) {
            ("always_on", _) => 1.0,
            ("always_off", _) => 0.0,
            ("traceidratio", text) => match text.parse() {
                Ok(ratio @ 0.0..=1.0) => ratio,
                _ => return Err(ExportError::Ratio(text.to_owned())),
            },
            _ => return Err(ExportError::Sampler(name.to_owned())),
        };
        Ok(Sampling { follows_parent: root.is_some(), ratio })
    }

    /// Reads the file that an OTLP exporter variable points to. Returns `None` if the variable is not set.
    fn file(self, suffix: &str) -> Result<Option<Vec<u8>>, ExportError> {
        let Some((variable, path)) = self.otlp(suffix) else { return Ok(None) };
        match std::fs::read(path) {
            Ok(contents) => Ok(Some(contents)),
            Err(error) => Err(ExportError::File { variable: variable.clone(), path: path.clone(), error }),
        }
    }

    fn tls(self) -> Result<ClientTlsConfig, ExportError> {
        // tonic cannot be given a provider. It uses the process-wide default if there is one, and ring otherwise.
        if cfg!(feature = "aws-lc") {
            outpost_credentials::crypto::install_default();
        }
        // opentelemetry-otlp 0.33.1 trusts no root certificates over gRPC, even with its `tls-roots` feature, and
        // ignores `OTEL_EXPORTER_OTLP_CERTIFICATE`.
        let tls = match self.file("CERTIFICATE")? {
            Some(authority) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        match (self.file("CLIENT_CERTIFICATE")?, self.file("CLIENT_KEY")?) {
            (Some(certificate), Some(key)) => Ok(tls.identity(Identity::from_pem(certificate, key))),
            (None, None) => Ok(tls),
            _ => Err(ExportError::IncompleteIdentity),
        }
    }

    /// Returns the resource attributes. If a key appears more than once, the last value takes precedence.
    fn attributes(self) -> Vec<KeyValue> {
        let pairs =
            self.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default().split(',').filter_map(|it| it.split_once('='));
        let name = self.get("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name.to_owned()));
        pairs.map(|(key, value)| KeyValue::new(decoded(key), decoded(value))).chain(name).collect()
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text.trim()).decode_utf8_lossy().into_owned()
}

/// A validated exporter configuration that can be started once the node name is known.
pub(crate) struct ExporterConfig {
    exporter: SpanExporter,
    sampling: Sampling,
    attributes: Vec<KeyValue>,
}

impl ExporterConfig {
    /// Validates the environment variables and builds the exporter, if they enable export.
    ///
    /// The connection is bound to the current runtime and is established when the first span is exported.
    ///
    /// # Errors
    /// Returns an error if a variable has an invalid value.
    pub(crate) fn from_env(variables: OtelEnv<'_>) -> Result<Option<Self>, ExportError> {
        if !variables.export() {
            return Ok(None);
        }
        if let Some(other) = variables.get("OTEL_TRACES_EXPORTER").filter(|name| *name != "otlp") {
            return Err(ExportError::Exporter(other.to_owned()));
        }
        if let Some((name, other)) = variables.otlp("PROTOCOL").filter(|(_, protocol)| *protocol != "grpc") {
            return Err(ExportError::Protocol { variable: name.clone(), protocol: other.clone() });
        }
        let exporter = SpanExporter::builder().with_tonic();
        let exporter = match variables.otlp("ENDPOINT") {
            None => exporter,
            Some((_, url)) if url.starts_with("http://") => exporter.with_endpoint(url),
            Some((_, url)) if url.starts_with("https://") => {
                exporter.with_endpoint(url).with_tls_config(variables.tls()?)
            }
            Some((name, url)) => return Err(ExportError::Endpoint { variable: name.clone(), url: url.clone() }),
        };
        let exporter = exporter.build().map_err(ExportError::Build)?;
        Ok(Some(Self { exporter, sampling: variables.sampling()?, attributes: variables.attributes() }))
    }

    /// Starts the background thread that exports spans in batches.
    pub(crate) fn start(self, application: &str, version: &str, node: &str) -> (Opaque<Tracer>, Exporter) {
        let own = [("service.name", application), ("service.version", version), ("service.instance.id", node)];
        let own = own.map(|(key, value)| KeyValue::new(key, value.to_owned()));
        let provider = SdkTracerProvider::builder()
            // Attributes from the environment are added last so that they override our defaults.
            .with_resource(Resource::builder().with_attributes(own).with_attributes(self.attributes).build())
            // Sampling is done by our own `Tracer`, so the SDK must record every span that it is given.
            .with_sampler(Sampler::AlwaysOn)
            .with_batch_exporter(self.exporter)
            .build();
        let spans = BoxedTracer::new(Box::new(provider.tracer("outpost")));
        let node = KeyValue::new("outpost.node", node.to_owned());
        (Opaque::new(Tracer { spans, sampling: self.sampling, node }), Exporter(provider))
    }
}

/// A running span exporter. Dropping it does not wait for pending spans to be flushed.
#[derive(Debug)]
pub(crate) struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Flushes pending spans and shuts down. Failures are logged by the OpenTelemetry SDK.
    pub(crate) async fn finish(self) {
        // The SDK blocks the calling thread while it flushes.
        let _ = disk::blocking(move || self.0.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        let _ = self.0.shutdown_with_timeout(Duration::ZERO);
    }
}
