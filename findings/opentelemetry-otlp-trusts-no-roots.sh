#!/usr/bin/env bash
# opentelemetry-otlp 0.33.1 over gRPC: HTTPS endpoints don't trust the system's root CAs, even with the `tls-roots` feature.
#
# The exporter builds without a warning, but every export fails. Setting OTEL_EXPORTER_OTLP_CERTIFICATE doesn't help.
# Observed: the default exporter sent nothing. With `.with_tls_config(ClientTlsConfig::new().with_enabled_roots())`, the
# export succeeded.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'T'
[package]
name = "finding"
edition = "2024"

[dependencies]
opentelemetry-otlp = { version = "=0.33.1", default-features = false, features = ["grpc-tonic", "tls-ring", "tls-roots", "trace"] }
opentelemetry-proto = { version = "=0.33.1", default-features = false, features = ["gen-tonic", "trace"] }
opentelemetry_sdk = { version = "=0.33.1", default-features = false }
tokio = { version = "=1.54.1", features = ["macros", "rt"] }
tonic = { version = "=0.14.9", default-features = false, features = ["server"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_proto::tonic::collector::trace::v1::{trace_service_server::*, *};
use opentelemetry_sdk::trace::SpanExporter as _;
use tonic::{Request, Response, Status, transport::*};

struct Collector;

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(&self, _: Request<ExportTraceServiceRequest>) -> Result<Response<ExportTraceServiceResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let incoming = server::TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("https://{}", incoming.local_addr().unwrap());
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(include_str!("../cert.pem"), include_str!("../key.pem")));
    tokio::spawn(Server::builder().tls_config(tls).unwrap().serve_with_incoming(TraceServiceServer::new(Collector), incoming));
    let plain = || SpanExporter::builder().with_tonic().with_endpoint(&url);
    for (has_roots, exporter) in [(false, plain()), (true, plain().with_tls_config(ClientTlsConfig::new().with_enabled_roots()))] {
        let sent = exporter.build().unwrap().export(Vec::new()).await;
        println!("opentelemetry-otlp 0.33.1, roots enabled explicitly: {has_roots}: {sent:?}");
        assert_eq!(sent.is_ok(), has_roots);
    }
}
R
openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out cert.pem -subj /CN=collector \
  -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE 2>/dev/null
cargo build --quiet --target-dir target
SSL_CERT_FILE=cert.pem OTEL_EXPORTER_OTLP_CERTIFICATE=cert.pem target/debug/finding
