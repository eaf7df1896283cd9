//! The Prometheus endpoint, which is served at `GET /metrics` if `metrics.listen` is set.
//!
//! ```text
//! counters (gates, links, policy, log) ──────────────┐
//! existing state (leases, gossip, placement, files) ─┴─▶ read on scrape ─▶ prometheus-client ─▶ OpenMetrics
//! ```
//!
//! Metrics are collected on demand: there is no background task, and values that can be derived from existing state are
//! not tracked separately. Like `outpost status`, a scrape runs the scheduler, so scrapes are serialized and their
//! output is cached for one second. Every metric must be documented in `docs/metrics.md`, which is enforced by a test.
//!
//! The endpoint has its own port because firewalls filter by port rather than by path.
//!
//! **Invariant:** label values are constants, names defined by the application, or node names. They never come from
//! callers, who could otherwise overwhelm the monitoring system with unbounded cardinality.

mod broadcast;
mod kinds;
mod live_pages;
mod methods;
mod page;
mod store;
mod supervision;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header, request::Parts};
use indexmap::IndexMap;
use outpost_call::{
    auth::callers::CallPolicy,
    host::shard::ShardUsage,
    link::Links,
    observe::{
        app_metrics::Metrics,
        counters::{CodeCounts, CompletedCalls},
    },
    routing::module::ModuleInfo,
};
use outpost_cluster::InstanceReport;
use outpost_core::{
    debug_fields,
    histogram::LatencyHistogram,
    machine::{LeaseExpiry, TcpListener},
};
use outpost_module::broadcast::hub::BroadcastHub;
use outpost_proto::{
    admin::v1 as admin,
    codes::NAMES,
    id::{ModuleName, Timestamp},
};
use outpost_security::{Acceptor, DatagramStats, GossipKeys, NodeTls, Reloadable, TrustSummary};
use outpost_store::node_store::NodeStore;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, prometheus_text, text},
    registry::{Registry, Unit},
};
use tokio::{sync::Mutex, time::Instant};

use crate::{
    admin::cluster_status,
    ingress::{Intake, web::sockets::SocketTracker},
    plain_http::{self, PlainResponse},
    view::{ClusterHandle, NodeInfo},
};
use page::{MetricDescriptor, MetricsEncoder};

/// The components from which a node's metrics are collected.
pub struct Telemetry {
    pub info: Arc<NodeInfo>,
    pub intake: Intake,
    pub callers: CallPolicy,
    pub trust: NodeTls,
    pub gossip_keys: Option<GossipKeys>,
    /// Watchers for the files that are reloaded at runtime.
    pub watched_files: Vec<Arc<dyn Reloadable>>,
    /// TLS acceptor for the ingress listener, if TLS is enabled.
    pub tls: Option<Acceptor>,
    pub joined: OnceLock<ClusterSources>,
}

debug_fields!(Telemetry { joined });

/// Metric sources that only exist after the node has joined its cluster.
#[derive(Debug)]
pub struct ClusterSources {
    pub view: ClusterHandle,
    pub lease: Arc<LeaseExpiry>,
    pub links: Arc<Links>,
    pub pauses: Arc<LatencyHistogram>,
    pub store: Option<Arc<NodeStore>>,
    pub topics: Arc<BroadcastHub>,
    pub sockets: Arc<SocketTracker>,
}

/// Content type of the OpenMetrics format, which is used if the scraper accepts it.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Content type of the classic Prometheus text format, which is the default.
const PLAIN: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Timeout for a scrape. This is generous to allow for slow networks and large clusters.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the output of a scrape is cached.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// Caches the most recent scrape output for each format. The lock is held while encoding so that concurrent scrapes
/// share the work.
#[derive(Debug, Default)]
struct ScrapeCache(Mutex<IndexMap<&'static str, (Instant, Bytes)>>);

impl ScrapeCache {
    async fn get(
        &self,
        content_type: &'static str,
        write: impl FnOnce(&mut String) -> fmt::Result,
    ) -> Result<(&'static str, Bytes), fmt::Error> {
        let mut last = self.0.lock().await;
        let page = match last.get(content_type) {
            Some((made, page)) if made.elapsed() < CACHE_TTL => page.clone(),
            _ => {
                let mut page = String::new();
                write(&mut page)?;
                let page = Bytes::from(page);
                last.insert(content_type, (Instant::now(), page.clone()));
                page
            }
        };
        Ok((content_type, page))
    }
}

/// Serves the metrics endpoint until the returned future is dropped.
pub async fn serve(listener: TcpListener, telemetry: Arc<Telemetry>, own: Metrics) {
    let mut registry = Registry::with_prefix("outpost");
    let info = Arc::clone(&telemetry.info);
    registry.register_collector(Box::new(telemetry));
    let served = Arc::new((ScrapeSources { info, registry, own }, ScrapeCache::default()));
    plain_http::serve(listener, "metrics.listen", REQUEST_TIMEOUT, move |request| {
        let served = Arc::clone(&served);
        async move { respond(&request, &served.0, &served.1).await }
    })
    .await;
}

/// Everything that is included in a scrape: Outpost's metrics and those registered by the application.
struct ScrapeSources {
    info: Arc<NodeInfo>,
    registry: Registry,
    own: Metrics,
}

impl ScrapeSources {
    fn open_metrics(&self, page: &mut String) -> fmt::Result {
        methods::durations(page, &self.info, true)?;
        text::encode_registry(page, &self.own.registry())?;
        // This must come last, because it writes the `# EOF` marker.
        text::encode(page, &self.registry)
    }

    fn plain(&self, page: &mut String) -> fmt::Result {
        methods::durations(page, &self.info, false)?;
        prometheus_text::encode(page, &self.own.registry())?;
        prometheus_text::encode(page, &self.registry)
    }
}

async fn respond(request: &Parts, sources: &ScrapeSources, pages: &ScrapeCache) -> PlainResponse {
    match (&request.method, request.uri.path()) {
        (&Method::GET | &Method::HEAD, "/metrics") => {
            let accepted = request.headers.get(header::ACCEPT).map(HeaderValue::as_bytes).unwrap_or_default();
            let page = if String::from_utf8_lossy(accepted).contains("application/openmetrics-text") {
                pages.get(OPENMETRICS, |page| sources.open_metrics(page)).await
            } else {
                pages.get(PLAIN, |page| sources.plain(page)).await
            };
            match page {
                Ok((content_type, text)) => PlainResponse { status: StatusCode::OK, content_type, text },
                Err(fmt::Error) => PlainResponse::text(StatusCode::INTERNAL_SERVER_ERROR, "failed to encode metrics\n"),
            }
        }
        (_, "/metrics") => PlainResponse::text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET\n"),
        _ => PlainResponse::text(StatusCode::NOT_FOUND, "not found; use /metrics\n"),
    }
}

impl Telemetry {
    fn node(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let node = self.info.describe().node.unwrap_or_default();
        page.info(
            MetricDescriptor("build", "Application name, application version and Outpost version."),
            [[
                ("application", &*node.application),
                ("version", &*node.version),
                ("outpost", env!("CARGO_PKG_VERSION")),
            ]],
        )?;
        page.gauge_in(
            Unit::Seconds,
            MetricDescriptor("start_time", "Start time of this node, in seconds since the Unix epoch."),
            [([], seconds(self.info.started_at))],
        )?;
        let descriptor = MetricDescriptor(
            "joined",
            "Whether this node has joined its cluster since startup (0 while waiting for the store).",
        );
        page.flag(descriptor, self.joined.get().is_some())?;
        let descriptor = MetricDescriptor("ingress_connections", "Number of open client connections.");
        page.gauge(descriptor, [([], node.connections)])?;
        let descriptor = MetricDescriptor(
            "request_bytes",
            "Memory reserved by requests awaiting a response, limited by `ingress.max_request_bytes`.",
        );
        page.gauge(descriptor, [([], self.intake.used())])?;
        let descriptor =
            MetricDescriptor("ingress_calls_in_flight", "Number of client calls in flight on this node's ingress.");
        page.gauge(descriptor, [([], node.calls_in_flight)])
    }

    fn calls(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let modules: Vec<&ModuleInfo> = self.info.modules().collect();
        let admitted: Vec<_> =
            modules.iter().map(|module| (module.name.as_str(), module.host.instances.admitted())).collect();
        page.counter(
            MetricDescriptor("module_calls", "Total number of calls served by the module on this node, by origin."),
            admitted.iter().flat_map(|(module, (ended, _))| {
                let origins = ["module", "client", "node"].into_iter().zip(*ended);
                origins.map(|(origin, ended)| ([("module", *module), ("from", origin)], ended))
            }),
        )?;
        page.counter(
            MetricDescriptor(
                "module_call_errors",
                "Total number of calls to the module on this node that failed, by gRPC status code.",
            ),
            modules.iter().flat_map(|module| errors(module)),
        )?;
        page.gauge(
            MetricDescriptor("module_calls_in_flight", "Number of calls currently running in the module on this node."),
            admitted.iter().map(|(module, (_, inside))| ([("module", *module)], *inside)),
        )?;
        page.counter(
            MetricDescriptor("module_panics", "Total number of calls that panicked in the module on this node."),
            modules.iter().map(|module| (of(&module.name), module.observer.metrics.panics.load(Ordering::Relaxed))),
        )?;
        page.gauge(
            MetricDescriptor(
                "module_calls_waiting",
                "Number of calls blocked on this node because the module is starting, moving or unplaced.",
            ),
            modules.iter().map(|module| (of(&module.name), module.waiting())),
        )?;
        page.counter(
            MetricDescriptor(
                "module_calls_waited",
                "Total number of calls delayed on this node because the module was starting, moving or unplaced.",
            ),
            modules.iter().map(|module| (of(&module.name), module.observer.metrics.waited.load(Ordering::Relaxed))),
        )?;
        fn write_completed_calls<'a>(
            page: &mut MetricsEncoder<'_>,
            modules: &[&'a ModuleInfo],
            calls: MetricDescriptor,
            durations: MetricDescriptor,
            of_module: fn(&ModuleInfo) -> &CompletedCalls,
        ) -> fmt::Result {
            page.counter(calls, modules.iter().flat_map(|module| by_code(&module.name, &of_module(module).codes)))?;
            // Skip empty histograms, which would each add about twenty lines of zeros.
            let used = modules.iter().map(|module| (of(&module.name), &of_module(module).durations));
            page.durations(durations, used.filter(|(_, durations)| !durations.is_empty()))
        }
        write_completed_calls(
            page,
            &modules,
            MetricDescriptor(
                "ingress_calls",
                "Total number of client calls completed by this node's ingress, including forwarded calls.",
            ),
            MetricDescriptor(
                "ingress_call_duration",
                "Latency of unary client calls, measured at this node's ingress.",
            ),
            |module| &module.observer.metrics.ingress,
        )?;
        write_completed_calls(
            page,
            &modules,
            MetricDescriptor("remote_calls", "Total number of calls that this node sent or forwarded to other nodes."),
            MetricDescriptor(
                "remote_call_duration",
                "Latency of unary calls that this node sent or forwarded to other nodes.",
            ),
            |module| &module.observer.metrics.remote,
        )
    }

    /// Writes shard metrics, summed per module. Per-shard labels would create thousands of series.
    fn shards(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        page.gauge(
            MetricDescriptor(
                "module_shards",
                "Number of the module's shards hosted on this node. An unsplit module counts as one.",
            ),
            self.sum_of_shards(|it| it.is_here().into()),
        )?;
        page.gauge(
            MetricDescriptor("module_entities", "Number of the module's entities loaded in memory on this node."),
            self.sum_of_shards(ShardUsage::entities),
        )?;
        page.gauge_in(
            Unit::Bytes,
            MetricDescriptor("module_state_size", "Reported size of the module's in-memory state on this node."),
            self.sum_of_shards(|it| it.bytes),
        )
    }

    /// Sums `value` over the shards of each module.
    fn sum_of_shards(&self, value: fn(&ShardUsage) -> u64) -> impl Iterator<Item = (page::Labels<'_, 1>, u64)> {
        self.info.modules().map(move |module| {
            (of(&module.name), module.whole.leaves().iter().map(|shard| value(&shard.usage())).sum())
        })
    }

    fn policy(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        page.counter(
            MetricDescriptor(
                "policy_rejected_calls",
                "Total number of calls rejected by authentication or authorization, by reason.",
            ),
            self.callers.counts().map(|(reason, refused, _)| ([("reason", reason)], refused)),
        )?;
        page.counter(
            MetricDescriptor(
                "policy_audited_calls",
                "Total number of calls that violated the authorization policy but were allowed by audit mode.",
            ),
            self.callers.counts().map(|(reason, _, audited)| ([("reason", reason)], audited)),
        )
    }

    fn trust(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let summary = TrustSummary::of(&self.trust, &self.watched_files);
        let of_node = (summary.expires != Timestamp(0)).then(|| ("node", seconds(summary.expires)));
        let of_ingress =
            self.tls.as_ref().and_then(Acceptor::expires).map(|expires| ("ingress", expires.as_secs_f64()));
        page.gauge_in(
            Unit::Seconds,
            MetricDescriptor(
                "certificate_expiry_timestamp",
                "Expiry time of the active certificate, in seconds since the Unix epoch.",
            ),
            of_node.into_iter().chain(of_ingress).map(|(whose, expires)| ([("certificate", whose)], expires)),
        )?;
        page.gauge_in(
            Unit::Seconds,
            MetricDescriptor(
                "certificate_renewal_timestamp",
                "Time at which the node certificate is due for renewal, in seconds since the Unix epoch.",
            ),
            (summary.expires != Timestamp(0)).then(|| ([("certificate", "node")], seconds(summary.renew))),
        )?;
        let unusable = self.watched_files.iter().filter(|files| files.fault().is_some()).count();
        page.gauge(
            MetricDescriptor(
                "trust_invalid_files",
                "Number of certificate, key or policy files that failed to reload. The previous version stays in use, \
                 but the node would fail to restart.",
            ),
            (!self.watched_files.is_empty()).then_some(([], unusable)),
        )?;
        let Some(GossipKeys { ciphers, datagrams }) = &self.gossip_keys else { return Ok(()) };
        let ids: Vec<String> = ciphers.ids().map(|id| id.to_string()).collect();
        let keys = ids.iter().enumerate();
        let keys = keys.map(|(at, id)| [("id", id.as_str()), ("use", if at == 0 { "encrypt" } else { "decrypt" })]);
        page.info(
            MetricDescriptor(
                "gossip_key",
                "Gossip encryption keys. One key is used to encrypt, and all keys are accepted for decryption.",
            ),
            keys,
        )?;
        let descriptor = MetricDescriptor("gossip_sent_datagrams", "Total number of gossip datagrams sent.");
        page.counter(descriptor, [([], datagrams.sent.load(Ordering::Relaxed))])?;
        let descriptor =
            MetricDescriptor("gossip_received_datagrams", "Total number of datagrams received on the gossip port.");
        page.counter(descriptor, [([], datagrams.received.load(Ordering::Relaxed))])?;
        page.counter(
            MetricDescriptor(
                "gossip_dropped_datagrams",
                "Total number of received gossip datagrams that were dropped, by reason.",
            ),
            DatagramStats::REASONS.map(|(drop_reason, reason)| ([("reason", reason)], datagrams.dropped(drop_reason))),
        )
    }
}

impl ClusterSources {
    fn placement(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let cluster = cluster_status(&self.view);
        let descriptor =
            MetricDescriptor("placement_leader", "Whether this node is the leader, which runs the scheduler.");
        page.flag(descriptor, cluster.leader == cluster.seen_by)?;
        let descriptor = MetricDescriptor(
            "placement_has_leader",
            "Whether this node knows a leader, which requires the store. Without one, moves and failover are blocked.",
        );
        page.flag(descriptor, !cluster.leader.is_empty())?;
        let descriptor =
            MetricDescriptor("placement_applied_index", "Index of the last placement log entry applied by this node.");
        page.gauge(descriptor, [([], cluster.index)])?;
        page.gauge(
            MetricDescriptor("placement_version", "Version of the current placement document."),
            [([], cluster.placement)],
        )?;
        page.counter(
            MetricDescriptor(
                "placement_changes",
                "Total number of committed module assignment changes proposed by this node, by type.",
            ),
            self.view.log.changes().map(|(change, count)| ([("change", change)], count)),
        )?;
        let descriptor = MetricDescriptor(
            "lease_held",
            "Whether this node holds a valid lease. Without one, it cannot serve exclusive modules or shards.",
        );
        page.flag(descriptor, self.lease.is_valid())?;
        page.gauge(
            MetricDescriptor("cluster_modules", "Number of modules in the cluster by state, as seen by this node."),
            count_by(
                "state",
                ["serving", "impaired", "starting", "moving", "degraded", "unplaced"],
                cluster.modules.iter().map(|module| &*module.state),
            ),
        )?;
        page.gauge(
            MetricDescriptor("cluster_nodes", "Number of nodes in the cluster by state, as seen by this node."),
            count_by(
                "state",
                ["joining", "ready", "unready", "no-lease", "draining", "leaving", "left", "dead"],
                listed(&cluster).map(|node| &*node.state),
            ),
        )?;
        self.moves(page, &cluster)
    }

    fn moves(&self, page: &mut MetricsEncoder<'_>, cluster: &admin::Cluster) -> fmt::Result {
        page.gauge(
            MetricDescriptor("cluster_moves", "Number of moves in progress by phase, as seen by this node."),
            count_by(
                "phase",
                ["starting", "copying", "draining", "sealed", "activating", "splitting"],
                cluster.placed().filter_map(|module| module.active_move.as_ref()).map(|moving| &*moving.phase),
            ),
        )?;
        page.durations(
            MetricDescriptor(
                "move_pause_duration",
                "Time for which calls were paused while a module moved off this node.",
            ),
            [([], &*self.pauses)],
        )
    }

    fn links(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let links = self.links.all();
        page.gauge(
            MetricDescriptor("link_calls_in_flight", "Number of calls in flight to the peer node."),
            links.iter().map(|link| ([("peer", link.node.as_str())], link.in_flight())),
        )?;
        let mut connections = Vec::new();
        for link in &links {
            for (kind, connection) in link.connections() {
                connections.push(([("peer", link.node.as_str()), ("connection", kind)], connection));
            }
        }
        page.gauge(
            MetricDescriptor(
                "link_up",
                "Whether the connection to the peer node is up. Connections are opened on first use, so 0 can also \
                 mean unused.",
            ),
            connections.iter().map(|(labels, connection)| (*labels, u64::from(connection.up))),
        )?;
        let descriptor = MetricDescriptor("link_connects", "Total number of connections established to the peer node.");
        page.counter(descriptor, connections.iter().map(|(labels, connection)| (*labels, connection.established)))?;
        let descriptor =
            MetricDescriptor("link_connect_failures", "Total number of failed connection attempts to the peer node.");
        page.counter(descriptor, connections.iter().map(|(labels, connection)| (*labels, connection.failed)))
    }
}

/// Returns the cluster's nodes, excluding crashed nodes whose gossip entries have expired.
fn listed(cluster: &admin::Cluster) -> impl Iterator<Item = &admin::ClusterNode> {
    cluster.nodes.iter().filter(|node| !cluster.crashed.contains(&node.name))
}

/// Writes the metrics for the module instances hosted on this node.
fn hosted(page: &mut MetricsEncoder<'_>, hosting: &BTreeMap<ModuleName, InstanceReport>) -> fmt::Result {
    page.gauge(
        MetricDescriptor(
            "module_instance",
            "State of each module instance on this node, given by the `state` label. The value is always 1.",
        ),
        hosting.iter().map(|(module, hosted)| ([("module", module.as_str()), ("state", hosted.state.as_str())], 1_u64)),
    )?;
    page.gauge(
        MetricDescriptor("module_epoch", "Ownership epoch of the module instance on this node."),
        hosting.iter().filter(|(_, hosted)| hosted.epoch.0 > 0).map(|(module, hosted)| (of(module), hosted.epoch.0)),
    )?;
    page.gauge_in(
        Unit::Bytes,
        MetricDescriptor(
            "module_state_received",
            "Size of the state received when the module last moved to this node.",
        ),
        hosting.iter().filter(|(_, hosted)| hosted.bytes > 0).map(|(module, hosted)| (of(module), hosted.bytes)),
    )
}

fn of(module: &ModuleName) -> page::Labels<'_, 1> {
    [("module", module.as_str())]
}

/// Returns the count for each status code. Zero counts are omitted because most modules use only a few of the 17 codes.
fn by_code<'a>(
    module: &'a ModuleName,
    codes: &CodeCounts,
) -> impl Iterator<Item = (page::Labels<'a, 2>, u64)> + use<'a> {
    let counted = NAMES.into_iter().zip(codes.counts()).filter(|(_, count)| *count > 0);
    counted.map(|(code, count)| ([("module", module.as_str()), ("code", code)], count))
}

/// Status codes that indicate a server-side fault. The alerts in the Helm chart depend on these.
const FAULTS: [&str; 5] = ["UNKNOWN", "DEADLINE_EXCEEDED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS"];

/// Returns the count for each error code that has occurred.
///
/// If the module has ever been hosted on this node, the codes in [`FAULTS`] are reported even while they are zero.
/// Otherwise, `rate()` would miss the first errors because the series would not have existed before them.
fn errors<'a>(info: &'a ModuleInfo) -> impl Iterator<Item = (page::Labels<'a, 2>, u64)> + use<'a> {
    let module = &info.name;
    let any = info.host.instances.any();
    let codes = NAMES.into_iter().zip(info.observer.metrics.errors.counts());
    let reported = codes.filter(move |(code, count)| *count > 0 || any && FAULTS.contains(code));
    reported.map(|(code, count)| ([("module", module.as_str()), ("code", code)], count))
}

/// Counts the occurrences of each label value in `words`, including zero counts.
fn count_by<'a, const N: usize>(
    label: &'static str,
    values: [&'static str; N],
    words: impl Iterator<Item = &'a str>,
) -> [(page::Labels<'static, 1>, usize); N] {
    let words: Vec<&str> = words.collect();
    values.map(|value| ([(label, value)], words.iter().filter(|word| **word == value).count()))
}

fn seconds(at: Timestamp) -> f64 {
    Duration::from_millis(at.0).as_secs_f64()
}

impl Collector for Telemetry {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = MetricsEncoder(encoder);
        self.node(&mut page)?;
        self.calls(&mut page)?;
        methods::calls(&mut page, &self.info)?;
        self.policy(&mut page)?;
        self.trust(&mut page)?;
        hosted(&mut page, &self.info.hosted_modules())?;
        self.shards(&mut page)?;
        let supervised = self.info.supervised();
        supervision::write(&mut page, &supervised)?;
        live_pages::write(&mut page, &supervised)?;
        let Some(joined) = self.joined.get() else { return Ok(()) };
        kinds::write(&mut page, &joined.view)?;
        joined.placement(&mut page)?;
        let state = Arc::clone(&joined.view.log.state().borrow());
        supervision::write_pauses(&mut page, &state)?;
        if let Some(store) = &joined.store {
            store::write(&mut page, store)?;
        }
        let descriptor =
            MetricDescriptor("ingress_sockets", "Number of open WebSockets and server-sent event streams.");
        page.gauge(descriptor, [([], joined.sockets.count() as u64)])?;
        broadcast::write(&mut page, &joined.topics)?;
        joined.links(&mut page)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fmt::Write as _};

    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn scrape_output_is_cached_for_one_second() {
        let pages = ScrapeCache::default();
        let made = Cell::new(0);
        let get = async |format| {
            let page = pages.get(format, |page| {
                made.set(made.get() + 1);
                write!(page, "{}", made.get())
            });
            page.await.map(|(_, page)| page)
        };
        let (first, second) = tokio::join!(get(PLAIN), get(PLAIN));
        assert_eq!((first, second), (Ok("1".into()), Ok("1".into())));
        sleep(CACHE_TTL / 2).await;
        assert_eq!(get(PLAIN).await, Ok("1".into()));
        assert_eq!(get(OPENMETRICS).await, Ok("2".into()), "each format should be cached separately");
        advance(CACHE_TTL / 2).await;
        assert_eq!(get(PLAIN).await, Ok("3".into()));
        assert_eq!(get(OPENMETRICS).await, Ok("2".into()));
        assert!(pages.get("text/broken", |_| Err(fmt::Error)).await.is_err());
        assert_eq!(get(PLAIN).await, Ok("3".into()), "a failed scrape should not affect later ones");
    }
}
