//! Sends spans to a collector.

use std::{io, time::Duration};

use opentelemetry::{KeyValue, global::BoxedTracer, trace::TracerProvider as _};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SdkTracerProvider},
};
use percent_encoding::percent_decode_str;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::Variables;
use crate::{
    context::trace::tracer::{Sampling, Tracer},
    machine::disk,
    util::Opaque,
};

/// The time that a stop waits for the collector to take the last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// An invalid environment variable. The message names it, and the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("OTEL_TRACES_EXPORTER is `{0}`; write otlp or none")]
    Exporter(String),
    #[error("{variable} is `{protocol}`; write grpc, and name the collector's gRPC port, usually 4317")]
    Protocol { variable: String, protocol: String },
    #[error("{variable} is `{url}`; begin it with http:// or https://")]
    Endpoint { variable: String, url: String },
    #[error(
        "OTEL_TRACES_SAMPLER is `{0}`; write always_on, always_off or traceidratio, with or without \
         `parentbased_` before it"
    )]
    Sampler(String),
    #[error("OTEL_TRACES_SAMPLER_ARG is `{0}`; write a number from 0 to 1, such as 0.01")]
    Ratio(String),
    #[error("{variable} is `{path}`: {error}")]
    File { variable: String, path: String, error: io::Error },
    #[error("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY")]
    IncompleteIdentity,
    #[error("{0}; check the variables OTEL_EXPORTER_OTLP_*")]
    Build(ExporterBuildError),
}

impl Variables<'_> {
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

    /// Reads the file that an exporter's variable names, if the variable is set.
    fn file(self, suffix: &str) -> Result<Option<Vec<u8>>, ExportError> {
        let Some((variable, path)) = self.otlp(suffix) else { return Ok(None) };
        match std::fs::read(path) {
            Ok(contents) => Ok(Some(contents)),
            Err(error) => Err(ExportError::File { variable: variable.clone(), path: path.clone(), error }),
        }
    }

    fn tls(self) -> Result<ClientTlsConfig, ExportError> {
        // By itself, the exporter trusts no authority at all.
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

    /// Returns the attributes of the resource. Of two with one key, the later one counts.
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

/// A checked export, which waits for the node's name.
pub(crate) struct Export {
    exporter: SpanExporter,
    sampling: Sampling,
    attributes: Vec<KeyValue>,
}

impl Export {
    /// Checks the variables. The connection belongs to the current runtime, and opens with the first span.
    ///
    /// # Errors
    /// A variable is wrong. The text names it, and the remedy.
    pub(crate) fn new(variables: Variables<'_>) -> Result<Self, ExportError> {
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
        Ok(Self { exporter, sampling: variables.sampling()?, attributes: variables.attributes() })
    }

    /// Starts the thread that sends spans in batches.
    pub(crate) fn start(self, application: &str, version: &str, node: &str) -> (Opaque<Tracer>, Exporter) {
        let own = [("service.name", application), ("service.version", version), ("service.instance.id", node)];
        let own = own.map(|(key, value)| KeyValue::new(key, value.to_owned()));
        let provider = SdkTracerProvider::builder()
            .with_resource(Resource::builder().with_attributes(own).with_attributes(self.attributes).build())
            .with_sampler(Sampler::AlwaysOn)
            .with_batch_exporter(self.exporter)
            .build();
        let spans = BoxedTracer::new(Box::new(provider.tracer("outpost")));
        let node = KeyValue::new("outpost.node", node.to_owned());
        (Opaque::new(Tracer { spans, sampling: self.sampling, node }), Exporter(provider))
    }
}

/// A running export. Dropping it waits for no collector.
#[derive(Debug)]
pub(crate) struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Sends the last spans. The crates log a failure.
    pub(crate) async fn finish(self) {
        let _ = disk::blocking(move || self.0.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        let _ = self.0.shutdown_with_timeout(Duration::ZERO);
    }
}
