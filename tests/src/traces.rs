//! Helpers for tests that check exported traces.

use tonic::Request;

use crate::{
    cluster::{Setup, TestCluster, nodes},
    collector::Collector,
};

/// The trace ID that [`traced`] sends.
pub const TRACE: &str = "000102030405060708090a0b0c0d0e0f";
/// The parent span ID that [`traced`] sends.
pub const PARENT: &str = "00000000000000aa";

/// Returns a request that continues a trace, with the given trace flags.
pub fn traced<T>(message: T, flags: &str) -> Request<T> {
    let mut request = Request::new(message);
    for (key, value) in
        [("traceparent", &*format!("00-{TRACE}-{PARENT}-{flags}")), ("tracestate", "a=b"), ("baggage", "c=d")]
    {
        request.metadata_mut().insert(key, value.parse().expect("value is valid ASCII"));
    }
    request
}

/// Returns a setup whose nodes export their spans to `collector`.
pub fn exporting(count: usize, collector: &Collector, sampler: &str) -> Setup {
    nodes(count)
        .set("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{}", collector.address))
        .set("OTEL_TRACES_SAMPLER", sampler)
}

/// Stops all nodes, which flushes their remaining spans to the collector.
pub async fn stop(mut cluster: TestCluster) {
    for name in cluster.node_names().iter().rev() {
        cluster.stop(name).await;
    }
}
