//! An OTLP trace collector built on the official OpenTelemetry protocol definitions.

use std::{collections::BTreeMap, net::SocketAddr};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value::Value},
    trace::v1 as otlp,
};
use tokio::{net::TcpListener, sync::watch, task::JoinSet};
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};

/// A running collector.
#[derive(Debug)]
pub struct Collector {
    /// The address of the OTLP endpoint.
    pub address: SocketAddr,
    spans: watch::Receiver<Vec<Span>>,
    _tasks: JoinSet<Result<(), tonic::transport::Error>>,
}

/// A span's attributes and resource attributes as strings, plus `name`, `kind`, `status`, `state`, `trace`, `id` and
/// `parent`.
pub type Span = BTreeMap<String, String>;

impl Collector {
    /// Starts a collector using the given server builder, which may be configured for TLS.
    ///
    /// # Panics
    /// Panics if no port is available.
    pub async fn start(server: Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind");
        let address = listener.local_addr().expect("listener is bound");
        let (sender, spans) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(server.serve_with_incoming(TraceServiceServer::new(Receiver(sender)), TcpIncoming::from(listener)));
        Self { address, spans, _tasks: tasks }
    }

    /// Returns the spans received so far. Nodes flush their remaining spans on shutdown.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        self.spans.borrow().clone()
    }

    /// Renders the descendants of `parent` as a tree, showing the values of `keys`. Siblings are sorted.
    #[must_use]
    pub fn tree(&self, parent: &str, keys: &[&str]) -> String {
        let draw = |span: &Span| {
            let values: Vec<_> = keys.iter().filter_map(|key| span.get(*key).cloned()).collect();
            self.tree(&span["id"], keys).lines().fold(values.join(" ") + "\n", |text, line| format!("{text}  {line}\n"))
        };
        let mut children: Vec<String> = self.spans().iter().filter(|span| span["parent"] == parent).map(draw).collect();
        children.sort();
        children.concat()
    }
}

struct Receiver(watch::Sender<Vec<Span>>);

#[tonic::async_trait]
impl TraceService for Receiver {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for batch in request.into_inner().resource_spans {
            let resource = batch.resource.unwrap_or_default().attributes;
            let spans = batch.scope_spans.iter().flat_map(|scope| &scope.spans).map(|span| flat(span, &resource));
            self.0.send_modify(|all| all.extend(spans));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn flat(span: &otlp::Span, resource: &[KeyValue]) -> Span {
    let hex = |id: &[u8]| id.iter().map(|byte| format!("{byte:02x}")).collect();
    let own = [
        ("name", span.name.clone()),
        ("kind", format!("{:?}", span.kind())),
        ("status", format!("{:?}", span.status.clone().unwrap_or_default().code())),
        ("state", span.trace_state.clone()),
        ("trace", hex(&span.trace_id)),
        ("id", hex(&span.span_id)),
        ("parent", hex(&span.parent_span_id)),
    ];
    let attributes = resource.iter().chain(&span.attributes).filter_map(|it| match it.value.clone()?.value? {
        Value::StringValue(text) => Some((&*it.key, text)),
        Value::IntValue(number) => Some((&*it.key, number.to_string())),
        _ => None,
    });
    attributes.chain(own).map(|(key, value)| (key.to_owned(), value)).collect()
}
