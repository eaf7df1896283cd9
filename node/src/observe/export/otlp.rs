//! Sends spans to a collector.

use std::time::Duration;

use opentelemetry::{KeyValue, global::BoxedTracer, trace::TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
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

impl Variables<'_> {
    fn sampling(self) -> Result<Sampling, String> {
        let name = self.get("OTEL_TRACES_SAMPLER").unwrap_or("parentbased_always_on");
        let root = name.strip_prefix("parentbased_");
        let ratio = match (root.unwrap_or(name), self.get("OTEL_TRACES_SAMPLER_ARG").unwrap_or("1")) {
            ("always_on", _) => 1.0,
            ("always_off", _) => 0.0,
            ("traceidratio", ratio) => {
                (ratio.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio))).ok_or_else(|| {
                    format!("OTEL_TRACES_SAMPLER_ARG is `{ratio}`; write a number from 0 to 1, such as 0.01")
                })?
            }
            _ => {
                return Err(format!(
                    "OTEL_TRACES_SAMPLER is `{name}`; write always_on, always_off or traceidratio, with or without \
                     `parentbased_` before it"
                ));
            }
        };
        Ok(Sampling { follows_parent: root.is_some(), ratio })
    }

    fn tls(self) -> Result<ClientTlsConfig, String> {
        let file = |suffix| {
            let read = |(name, path)| std::fs::read(path).map_err(|error| format!("{name} is `{path}`: {error}"));
            self.otlp(suffix).map(read).transpose()
        };
        // By itself, the exporter trusts no authority at all.
        let tls = match file("CERTIFICATE")? {
            Some(authority) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        match (file("CLIENT_CERTIFICATE")?, file("CLIENT_KEY")?) {
            (Some(certificate), Some(key)) => Ok(tls.identity(Identity::from_pem(certificate, key))),
            (None, None) => Ok(tls),
            _ => Err("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY".to_owned()),
        }
    }

    /// Returns the attributes of the resource. Of two with one key, the later one counts.
    fn attributes(self) -> Vec<KeyValue> {
        let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
        let pairs =
            self.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default().split(',').filter_map(|it| it.split_once('='));
        let name = self.get("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name.to_owned()));
        pairs.map(|(key, value)| KeyValue::new(decoded(key), decoded(value))).chain(name).collect()
    }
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
    pub(crate) fn new(variables: Variables<'_>) -> Result<Self, String> {
        if let Some(other) = variables.get("OTEL_TRACES_EXPORTER").filter(|name| *name != "otlp") {
            return Err(format!("OTEL_TRACES_EXPORTER is `{other}`; write otlp or none"));
        }
        if let Some((name, other)) = variables.otlp("PROTOCOL").filter(|(_, protocol)| *protocol != "grpc") {
            return Err(format!("{name} is `{other}`; write grpc, and name the collector's gRPC port, usually 4317"));
        }
        let exporter = SpanExporter::builder().with_tonic();
        let exporter = match variables.otlp("ENDPOINT") {
            None => exporter,
            Some((_, url)) if url.starts_with("http://") => exporter.with_endpoint(url),
            Some((_, url)) if url.starts_with("https://") => {
                exporter.with_endpoint(url).with_tls_config(variables.tls()?)
            }
            Some((name, url)) => return Err(format!("{name} is `{url}`; begin it with http:// or https://")),
        };
        let exporter =
            exporter.build().map_err(|error| format!("{error}; check the variables OTEL_EXPORTER_OTLP_*"))?;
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
