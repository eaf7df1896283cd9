//! Serves a node's metrics to Prometheus: `GET /metrics`, if `metrics.listen` is set.
//!
//! ```text
//! counted where it happens (gates, links, policy, log) ─┐
//! known anyhow (leases, gossip, placement, files) ──────┴─▶ read when asked ─▶ prometheus-client ─▶ OpenMetrics
//! ```
//!
//! Without requests, metrics cost nothing: no task runs for them, and nothing is counted that could be read. A page
//! costs a plan of the placement, as `outpost status` does. So one page is made at a time, and all requests within a
//! second get the same page. Every metric is in `docs/metrics.md`, and a test compares the two.
//!
//! **Invariant:** a label is a constant, a name from the program, or a node's name. It never comes from a caller,
//! because callers could then fill the memory of the monitoring.

mod broadcast;
mod kinds;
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
use outpost_proto::{
    admin::v1 as admin,
    codes::NAMES,
    id::{ModuleName, Timestamp},
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, prometheus_text, text},
    registry::{Registry, Unit},
};
use tokio::{sync::Mutex, time::Instant};

use super::{
    admin::seen,
    ingress::{Intake, web::sockets::Sockets},
    plain_http::{self, PlainResponse},
    view::{Facts, View},
};
use crate::{
    broadcast::hub::Hub,
    call::module::ModuleFacts,
    consensus::Role,
    host::shard::Usage,
    link::Links,
    machine::{LeaseEnd, TcpListener},
    membership::InstanceReport,
    observe::{
        counters::{Codes, Durations, Endings},
        own_metrics::Metrics,
    },
    security::{Acceptor, CallPolicy, Datagrams, FileFollower, GossipKeys, NodeTls, TrustSummary},
    store::node_store::NodeStore,
};
use page::{Description, Page};

/// The sources of a node's metrics.
pub(crate) struct Telemetry {
    pub(crate) facts: Arc<Facts>,
    pub(crate) intake: Intake,
    pub(crate) callers: CallPolicy,
    pub(crate) trust: NodeTls,
    pub(crate) seal: Option<GossipKeys>,
    /// The objects that reload files.
    pub(crate) followed: Vec<Arc<dyn FileFollower>>,
    /// The acceptor of the ingress.
    pub(crate) tls: Option<Acceptor>,
    pub(crate) joined: OnceLock<ClusterSources>,
}

debug_fields!(Telemetry { joined });

/// The sources that exist once the node has joined its cluster.
#[derive(Debug)]
pub(crate) struct ClusterSources {
    pub(crate) view: View,
    pub(crate) lease: Arc<LeaseEnd>,
    pub(crate) links: Arc<Links>,
    pub(crate) pauses: Arc<Durations>,
    pub(crate) store: Option<Arc<NodeStore>>,
    pub(crate) topics: Arc<Hub>,
    pub(crate) sockets: Arc<Sockets>,
}

/// The content type of OpenMetrics, the standard, for clients that ask for it.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The content type of Prometheus' older text format, which everything reads.
const PLAIN: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Time limit for a request and its page: the client may be far away, and the cluster large.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a page is served again.
const FRESH: Duration = Duration::from_secs(1);

/// The last page of each format, and when it was made. Requests wait while a page is being made.
#[derive(Debug, Default)]
struct Pages(Mutex<BTreeMap<&'static str, (Instant, Bytes)>>);

impl Pages {
    async fn get(
        &self,
        content_type: &'static str,
        write: impl FnOnce(&mut String) -> fmt::Result,
    ) -> Result<(&'static str, Bytes), fmt::Error> {
        let mut last = self.0.lock().await;
        let page = match last.get(content_type) {
            Some((made, page)) if made.elapsed() < FRESH => page.clone(),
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

/// Answers requests until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, telemetry: Arc<Telemetry>, own: Metrics) {
    let mut registry = Registry::with_prefix("outpost");
    let facts = Arc::clone(&telemetry.facts);
    registry.register_collector(Box::new(telemetry));
    let served = Arc::new((Sources { facts, registry, own }, Pages::default()));
    plain_http::serve(listener, "metrics.listen", REQUEST_TIMEOUT, move |asked| {
        let served = Arc::clone(&served);
        async move { respond(&asked, &served.0, &served.1).await }
    })
    .await;
}

/// The parts of a page.
struct Sources {
    facts: Arc<Facts>,
    registry: Registry,
    own: Metrics,
}

impl Sources {
    fn open_metrics(&self, page: &mut String) -> fmt::Result {
        methods::durations(page, &self.facts, true)?;
        text::encode_registry(page, &self.own.registry())?;
        text::encode(page, &self.registry)
    }

    fn plain(&self, page: &mut String) -> fmt::Result {
        methods::durations(page, &self.facts, false)?;
        prometheus_text::encode(page, &self.own.registry())?;
        prometheus_text::encode(page, &self.registry)
    }
}

async fn respond(asked: &Parts, sources: &Sources, pages: &Pages) -> PlainResponse {
    match (&asked.method, asked.uri.path()) {
        (&Method::GET | &Method::HEAD, "/metrics") => {
            let accepted = asked.headers.get(header::ACCEPT).map(HeaderValue::as_bytes).unwrap_or_default();
            let page = if String::from_utf8_lossy(accepted).contains("application/openmetrics-text") {
                pages.get(OPENMETRICS, |page| sources.open_metrics(page)).await
            } else {
                pages.get(PLAIN, |page| sources.plain(page)).await
            };
            match page {
                Ok((content_type, text)) => PlainResponse { status: StatusCode::OK, content_type, text },
                Err(fmt::Error) => {
                    PlainResponse::text(StatusCode::INTERNAL_SERVER_ERROR, "the metrics can't be written\n")
                }
            }
        }
        (_, "/metrics") => PlainResponse::text(StatusCode::METHOD_NOT_ALLOWED, "ask by GET\n"),
        _ => PlainResponse::text(StatusCode::NOT_FOUND, "not found; use /metrics\n"),
    }
}

impl Telemetry {
    fn node(&self, page: &mut Page<'_>) -> fmt::Result {
        let node = self.facts.describe().node.unwrap_or_default();
        page.info(
            Description("build", "The program of this node, and the version of Outpost in it."),
            [[
                ("application", &*node.application),
                ("version", &*node.version),
                ("outpost", env!("CARGO_PKG_VERSION")),
            ]],
        )?;
        page.gauge_in(
            Unit::Seconds,
            Description("start_time", "When this node started, since 1970."),
            [([], seconds(self.facts.started_at))],
        )?;
        let about = Description("joined", "Whether this node has joined its cluster since it started.");
        page.flag(about, self.joined.get().is_some())?;
        let about = Description("ingress_connections", "Open connections of clients.");
        page.gauge(about, [([], node.connections)])?;
        let about =
            Description("request_bytes", "The memory that unanswered requests of clients and nodes have reserved.");
        page.gauge(about, [([], self.intake.used())])?;
        let about = Description("ingress_calls_in_flight", "Calls of clients that have not ended.");
        page.gauge(about, [([], node.calls_in_flight)])
    }

    fn calls(&self, page: &mut Page<'_>) -> fmt::Result {
        let modules: Vec<&ModuleFacts> = self.facts.modules().collect();
        let admitted: Vec<_> =
            modules.iter().map(|module| (module.name.as_str(), module.host.instances.admitted())).collect();
        page.counter(
            Description("module_calls", "Calls that instances on this node have admitted, and that have ended."),
            admitted.iter().flat_map(|(module, (ended, _))| {
                let origins = ["module", "client", "node"].into_iter().zip(*ended);
                origins.map(|(origin, ended)| ([("module", *module), ("from", origin)], ended))
            }),
        )?;
        page.counter(
            Description("module_call_errors", "Of those calls, the ones that did not end with OK."),
            modules.iter().flat_map(|module| errors(module)),
        )?;
        page.gauge(
            Description("module_calls_in_flight", "Calls that are inside an instance on this node."),
            admitted.iter().map(|(module, (_, inside))| ([("module", *module)], *inside)),
        )?;
        page.counter(
            Description("module_panics", "Calls that panicked in an instance on this node."),
            modules.iter().map(|module| (of(&module.name), module.observer.metrics.panics.load(Ordering::Relaxed))),
        )?;
        page.gauge(
            Description("module_calls_waiting", "Calls that wait on this node for the module to be somewhere."),
            modules.iter().map(|module| (of(&module.name), module.waiting())),
        )?;
        page.counter(
            Description("module_calls_waited", "Calls that have waited on this node for the module to be somewhere."),
            modules.iter().map(|module| (of(&module.name), module.observer.metrics.waited.load(Ordering::Relaxed))),
        )?;
        fn endings<'a>(
            page: &mut Page<'_>,
            modules: &[&'a ModuleFacts],
            calls: Description,
            durations: Description,
            of_module: fn(&ModuleFacts) -> &Endings,
        ) -> fmt::Result {
            page.counter(calls, modules.iter().flat_map(|module| by_code(&module.name, &of_module(module).codes)))?;
            // An unused histogram would be twenty lines of nothing.
            let used = modules.iter().map(|module| (of(&module.name), &of_module(module).durations));
            page.durations(durations, used.filter(|(_, durations)| !durations.is_empty()))
        }
        endings(
            page,
            &modules,
            Description("ingress_calls", "Calls of clients that have ended, wherever the module is."),
            Description("ingress_call_duration", "How long unary calls of clients took."),
            |module| &module.observer.metrics.ingress,
        )?;
        endings(
            page,
            &modules,
            Description("remote_calls", "Calls that this node made at, or passed on to, other nodes."),
            Description("remote_call_duration", "How long unary calls took that other nodes answered."),
            |module| &module.observer.metrics.remote,
        )
    }

    /// Writes sums over the shards of each module. A series for each shard would be thousands.
    fn shards(&self, page: &mut Page<'_>) -> fmt::Result {
        page.gauge(
            Description("module_shards", "Shards of a module on this node; a module that is not split is one."),
            self.sum_of_shards(|it| it.is_here().into()),
        )?;
        page.gauge(
            Description("module_entities", "Entities in the memory of this node."),
            self.sum_of_shards(Usage::entities),
        )?;
        page.gauge_in(
            Unit::Bytes,
            Description("module_state_size", "The size that the states on this node report."),
            self.sum_of_shards(|it| it.bytes),
        )
    }

    /// Returns, for each module, the sum of a value over its shards.
    fn sum_of_shards(&self, value: fn(&Usage) -> u64) -> impl Iterator<Item = (page::Labels<'_, 1>, u64)> {
        self.facts.modules().map(move |module| {
            (of(&module.name), module.whole.leaves().iter().map(|shard| value(&shard.usage())).sum())
        })
    }

    fn policy(&self, page: &mut Page<'_>) -> fmt::Result {
        page.counter(
            Description("policy_rejected_calls", "Calls that were refused for who made them."),
            self.callers.counts().map(|(reason, refused, _)| ([("reason", reason)], refused)),
        )?;
        page.counter(
            Description("policy_audited_calls", "Calls that were served, and would be refused without audit mode."),
            self.callers.counts().map(|(reason, _, audited)| ([("reason", reason)], audited)),
        )
    }

    fn trust(&self, page: &mut Page<'_>) -> fmt::Result {
        let shown = TrustSummary::of(&self.trust, self.seal.as_ref(), &self.followed);
        let of_node = (shown.expires != Timestamp(0)).then(|| ("node", seconds(shown.expires)));
        let of_ingress =
            self.tls.as_ref().and_then(Acceptor::expires).map(|expires| ("ingress", expires.as_secs_f64()));
        page.gauge_in(
            Unit::Seconds,
            Description("certificate_expiry_timestamp", "When a certificate in force expires, since 1970."),
            of_node.into_iter().chain(of_ingress).map(|(whose, expires)| ([("certificate", whose)], expires)),
        )?;
        page.gauge_in(
            Unit::Seconds,
            Description(
                "certificate_renewal_timestamp",
                "From when on a certificate in force should be replaced, since 1970.",
            ),
            (shown.expires != Timestamp(0)).then(|| ([("certificate", "node")], seconds(shown.renew))),
        )?;
        let unusable = self.followed.iter().filter(|files| files.fault().is_some()).count();
        page.gauge(
            Description("trust_invalid_files", "Files that have changed and can't be used: what was in force stays."),
            (!self.followed.is_empty()).then_some(([], unusable)),
        )?;
        let keys = shown.keys.iter().enumerate();
        let keys = keys.map(|(at, id)| [("id", id.as_str()), ("use", if at == 0 { "encrypt" } else { "decrypt" })]);
        page.info(Description("gossip_key", "The keys of gossip; one of them seals, all of them open."), keys)?;
        let Some(GossipKeys { datagrams, .. }) = &self.seal else { return Ok(()) };
        let about = Description("gossip_sent_datagrams", "Datagrams of gossip that were sent.");
        page.counter(about, [([], datagrams.sent.load(Ordering::Relaxed))])?;
        let about = Description("gossip_received_datagrams", "Datagrams that came to the address of gossip.");
        page.counter(about, [([], datagrams.received.load(Ordering::Relaxed))])?;
        page.counter(
            Description("gossip_dropped_datagrams", "Of those, the ones that were dropped."),
            Datagrams::REASONS.map(|(why, reason)| ([("reason", reason)], datagrams.dropped(why))),
        )
    }
}

impl ClusterSources {
    fn placement(&self, page: &mut Page<'_>) -> fmt::Result {
        let cluster = seen(&self.view);
        let role = self.view.log.leadership().borrow().role;
        page.flag(Description("placement_leader", "Whether this node leads the placement log."), role == Role::Leader)?;
        let votes = matches!(role, Role::Leader | Role::Voter);
        page.flag(Description("placement_voter", "Whether this node votes on the placement log."), votes)?;
        let about = Description("placement_has_leader", "Whether this node knows who leads the placement log.");
        page.flag(about, !cluster.leader.is_empty())?;
        page.gauge(
            Description("placement_voters", "Nodes that vote on the placement log, as this node sees them."),
            count_by("state", ["leader", "follower", "unreachable"], cluster.voters.iter().map(|voter| &*voter.state)),
        )?;
        page.gauge(Description("placement_term", "The term of the placement log."), [([], cluster.term)])?;
        let about =
            Description("placement_applied_index", "The last entry of the placement log that this node has applied.");
        page.gauge(about, [([], cluster.index)])?;
        page.gauge(
            Description("placement_version", "The version of the placement in force."),
            [([], cluster.placement)],
        )?;
        page.counter(
            Description(
                "placement_changes",
                "Changes of a module's record that this node proposed, and that were made.",
            ),
            self.view.log.changes().map(|(change, count)| ([("change", change)], count)),
        )?;
        let about = Description("lease_held", "Whether this node may serve modules that one node hosts at a time.");
        page.flag(about, self.lease.holds_now())?;
        page.gauge(
            Description("cluster_modules", "Modules of the cluster, as this node sees them."),
            count_by(
                "state",
                ["serving", "impaired", "starting", "moving", "degraded", "unplaced"],
                cluster.modules.iter().map(|module| &*module.state),
            ),
        )?;
        page.gauge(
            Description("cluster_nodes", "Nodes of the cluster, as this node sees them."),
            count_by(
                "state",
                ["joining", "ready", "unready", "no-lease", "draining", "leaving", "left", "dead"],
                listed(&cluster).map(|node| &*node.state),
            ),
        )?;
        self.moves(page, &cluster)
    }

    fn moves(&self, page: &mut Page<'_>, cluster: &admin::Cluster) -> fmt::Result {
        page.gauge(
            Description("cluster_moves", "Moves of modules that are under way, as this node sees them."),
            count_by(
                "phase",
                ["starting", "copying", "draining", "sealed", "activating", "splitting"],
                cluster.placed().filter_map(|module| module.active_move.as_ref()).map(|moving| &*moving.phase),
            ),
        )?;
        page.durations(
            Description(
                "move_pause_duration",
                "For how long the gates of modules were closed that moved away from this node.",
            ),
            [([], &*self.pauses)],
        )
    }

    fn links(&self, page: &mut Page<'_>) -> fmt::Result {
        let links = self.links.all();
        page.gauge(
            Description("link_calls_in_flight", "Calls that are under way to another node."),
            links.iter().map(|link| ([("peer", link.node.as_str())], link.in_flight())),
        )?;
        let mut connections = Vec::new();
        for link in &links {
            for (kind, connection) in link.connections() {
                connections.push(([("peer", link.node.as_str()), ("connection", kind)], connection));
            }
        }
        page.gauge(
            Description("link_up", "Whether a connection to another node is there."),
            connections.iter().map(|(labels, connection)| (*labels, u64::from(connection.up))),
        )?;
        let about = Description("link_connects", "How often a connection to another node was made.");
        page.counter(about, connections.iter().map(|(labels, connection)| (*labels, connection.made)))?;
        let about = Description("link_connect_failures", "How often a connection to another node could not be made.");
        page.counter(about, connections.iter().map(|(labels, connection)| (*labels, connection.failed)))
    }
}

/// Returns the nodes without those that crashed long ago.
fn listed(cluster: &admin::Cluster) -> impl Iterator<Item = &admin::ClusterNode> {
    cluster.nodes.iter().filter(|node| !cluster.crashed.contains(&node.name))
}

/// Writes the metrics of the instances on this node.
fn hosted(page: &mut Page<'_>, hosting: &BTreeMap<ModuleName, InstanceReport>) -> fmt::Result {
    page.gauge(
        Description("module_instance", "1 for an instance that this node has, by its state."),
        hosting.iter().map(|(module, hosted)| ([("module", module.as_str()), ("state", hosted.state.as_str())], 1_u64)),
    )?;
    page.gauge(
        Description("module_epoch", "The epoch that an instance on this node serves at."),
        hosting.iter().filter(|(_, hosted)| hosted.epoch.0 > 0).map(|(module, hosted)| (of(module), hosted.epoch.0)),
    )?;
    page.gauge_in(
        Unit::Bytes,
        Description(
            "module_state_received",
            "How much state an instance on this node has taken over, in the move that made it.",
        ),
        hosting.iter().filter(|(_, hosted)| hosted.bytes > 0).map(|(module, hosted)| (of(module), hosted.bytes)),
    )
}

fn of(module: &ModuleName) -> page::Labels<'_, 1> {
    [("module", module.as_str())]
}

/// Returns the codes that were counted. A module uses only a few of the seventeen.
fn by_code<'a>(module: &'a ModuleName, codes: &Codes) -> impl Iterator<Item = (page::Labels<'a, 2>, u64)> + use<'a> {
    let counted = NAMES.into_iter().zip(codes.counts()).filter(|(_, count)| *count > 0);
    counted.map(|(code, count)| ([("module", module.as_str()), ("code", code)], count))
}

/// The codes that point to a fault of the server. The chart's alerts use them.
const FAULTS: [&str; 5] = ["UNKNOWN", "DEADLINE_EXCEEDED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS"];

/// Returns the error codes that were counted. For a module that has or had an instance here, the codes of [`FAULTS`]
/// are reported from 0 on. Otherwise nobody could see the rate of the first errors.
fn errors<'a>(facts: &'a ModuleFacts) -> impl Iterator<Item = (page::Labels<'a, 2>, u64)> + use<'a> {
    let module = &facts.name;
    let any = facts.host.instances.any();
    let codes = NAMES.into_iter().zip(facts.observer.metrics.errors.counts());
    let told = codes.filter(move |(code, count)| *count > 0 || any && FAULTS.contains(code));
    told.map(|(code, count)| ([("module", module.as_str()), ("code", code)], count))
}

/// Counts how often each value of a label is among `words`. A value that is not among them counts 0.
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
        let mut page = Page(encoder);
        self.node(&mut page)?;
        self.calls(&mut page)?;
        methods::calls(&mut page, &self.facts)?;
        self.policy(&mut page)?;
        self.trust(&mut page)?;
        hosted(&mut page, &self.facts.hosted_modules())?;
        self.shards(&mut page)?;
        supervision::write(&mut page, &self.facts.supervised())?;
        let Some(joined) = self.joined.get() else { return Ok(()) };
        kinds::write(&mut page, &joined.view)?;
        joined.placement(&mut page)?;
        if let Some(store) = &joined.store {
            store::write(&mut page, store)?;
        }
        let about = Description("ingress_sockets", "The open WebSockets and event streams of web modules.");
        page.gauge(about, [([], joined.sockets.count() as u64)])?;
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
    async fn metrics_page_is_reused_within_a_second() {
        let pages = Pages::default();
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
        sleep(FRESH / 2).await;
        assert_eq!(get(PLAIN).await, Ok("1".into()));
        assert_eq!(get(OPENMETRICS).await, Ok("2".into()), "another format is another page");
        advance(FRESH / 2).await;
        assert_eq!(get(PLAIN).await, Ok("3".into()));
        assert_eq!(get(OPENMETRICS).await, Ok("2".into()));
        assert!(pages.get("text/broken", |_| Err(fmt::Error)).await.is_err());
        assert_eq!(get(PLAIN).await, Ok("3".into()), "who could not be answered is in nobody's way");
    }
}
