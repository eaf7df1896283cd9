//! Node and module configuration.
//!
//! Settings are read from a TOML file, environment variables and command-line flags, in that order. Later sources
//! override earlier ones.
//!
//! ```text
//! file ───────┐
//! OUTPOST_* ──┼─▶ merged tree that tracks each value's origin ─┬─▶ Settings (parsed and validated)
//! --set, -… ──┘                                                └─▶ modules.NAME (the module's config type)
//! ```
//!
//! [`Secret`], [`HumanDuration`] and [`ByteSize`] are available for use in a module's configuration type. The node's
//! own settings are not exposed as Rust types; see `docs/configuration.md` for the list of keys.

mod check;
mod external_and_pool;
mod layers;
pub mod platform;
mod reader;
mod schema_name;
mod secret;
mod units;

use std::{any::Any, collections::BTreeMap, fmt, path::PathBuf};

use outpost_credentials::secret::ClusterSecret;
use outpost_json::UnknownNames;
use outpost_placement::Override;
use outpost_proto::id::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use toml::{Table, Value};

pub use external_and_pool::{ExternalSettings, PoolSettings, parse_external_address};
pub use layers::{ConfigSources, Origin};
use layers::{Layers, flatten, join};
pub use schema_name::{SchemaName, SchemaNameError};
pub use secret::Secret;
pub use units::{ByteSize, HumanDuration, ListenAddr};

/// Default port of the cluster listener.
const CLUSTER_PORT: u16 = 7002;

/// All node settings. The keys and their defaults are documented in `docs/configuration.md`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// `[node]`
    pub node: NodeSettings,
    /// `[cluster]`
    pub cluster: ClusterSettings,
    /// `[supervision]`
    pub supervision: SupervisionSettings,
    /// `[trust]`
    pub trust: TrustSettings,
    /// `[ingress]`
    pub ingress: IngressSettings,
    /// `[auth]`
    pub auth: AuthSettings,
    /// `[admin]`
    pub admin: AdminSettings,
    /// `[health]`
    pub health: HealthSettings,
    /// `[metrics]`
    pub metrics: MetricsSettings,
    /// `[store]`
    pub store: StoreSettings,
    /// `[sql]`
    pub sql: SqlSettings,
    /// `[delivery]`
    pub delivery: DeliverySettings,
    /// `[external.MODULE]`
    pub external: BTreeMap<String, ExternalSettings>,
    /// `[pools.MODULE]`
    pub pools: BTreeMap<String, PoolSettings>,
    /// `[log]`
    pub log: LogSettings,
}

/// Process-level settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSettings {
    /// Name of the node. Must be unique within the cluster.
    pub name: NodeId,
    /// Labels for placement rules to match on, such as `zone = "a"`.
    pub labels: BTreeMap<String, String>,
    /// Number of worker threads that run modules, or 0 for one per core.
    pub worker_threads: usize,
    /// Timeout for reaching the store at startup, and for a single run of a module's factory.
    pub start_timeout: HumanDuration,
    /// Maximum number of shards per module that can run `on_activate` hooks concurrently.
    pub max_concurrent_activations: u16,
    /// How long to wait for in-flight calls during a graceful shutdown. Up to half of this time is spent handing
    /// modules over to other nodes. If this is set, it also limits the wait for running jobs, which can otherwise use
    /// their whole timeouts.
    pub stop_timeout: HumanDuration,
}

/// Cluster settings.
///
/// All nodes that use the same store form a cluster, and find each other's addresses there.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterSettings {
    /// Name of the cluster. A node only joins a cluster with the same name. Defaults to the application name if empty.
    pub name: String,
    /// Random string from which nodes and the CLI derive their certificates and gossip keys. During a rotation, this is a
    /// comma-separated list.
    pub secret: Secret,
    /// Address to listen on for other nodes, over both TCP and UDP.
    pub listen: ListenAddr,
    /// Address to advertise to other nodes as `HOST:PORT`, if it differs from `listen`.
    ///
    /// The host can be a DNS name. If that name later resolves to a different address, the node exits with code 5 so
    /// that it can be restarted with the new address.
    pub advertise: Option<String>,
    /// Whether to allow a non-loopback address without a `secret`. Anyone on the network can then read
    /// and modify calls and placement.
    pub allow_plaintext: bool,
    /// Interval between gossip rounds.
    pub gossip_interval: HumanDuration,
    /// Failure detector threshold. A node is considered dead after it has been silent for this many typical gossip
    /// intervals. Increase this value if `gossip_interval` is short.
    pub phi_threshold: f64,
    /// How long a node must go without renewing its lease in the store before its modules fail over to other nodes.
    pub lease_duration: HumanDuration,
    /// How long a node that left gracefully remains listed before it is removed from the cluster.
    pub forget_after: HumanDuration,
    /// How long the destination node of a move has to start the module and copy its state.
    pub move_timeout: HumanDuration,
    /// How long in-flight calls can keep running in a module's old instance after a move.
    pub drain_timeout: HumanDuration,
    /// How long a call waits for its module to be placed. A failover takes about `lease_duration`.
    pub max_call_wait: HumanDuration,
    /// How long open response streams can delay a module move, or delay the shutdown of a node that is forwarding them.
    /// After this period the streams are closed, and callers can reopen them.
    pub stream_grace_period: HumanDuration,
    /// How long in-flight calls can delay the move of a stateful module before they are cancelled. New calls are queued
    /// during this time.
    pub seal_timeout: HumanDuration,
    /// How long a module's gate can stay closed while its state is transferred. If the transfer takes longer, the move
    /// is aborted. Calls that are queued for longer than `max_call_wait` fail.
    pub handover_timeout: HumanDuration,
    /// Maximum size of a module's state in a move.
    pub max_state_size: ByteSize,
    /// Maximum number of queued calls per module.
    pub max_waiting_calls: usize,
    /// Maximum memory used to buffer the requests of queued calls. The node reads up to 64 KiB of each request, and
    /// HTTP/2 flow control holds back the rest.
    pub max_waiting_bytes: ByteSize,
    /// Whether calls to a replicated module use the local instance when there is one.
    pub prefer_local: bool,
    /// Name of the label that holds a node's zone. Calls to a replicated module prefer hosts in the caller's zone. An
    /// empty string disables zone-aware routing.
    pub zone_label: String,
    /// Compatibility checks to skip during a rollout. When a check fails, the error includes the value to add here.
    /// Each value applies to a single check of a single module, and only for that rollout.
    pub allow_incompatible: Vec<Override>,
    /// The cluster starts no new rebalancing moves while at least this many moves are in progress. Rebalancing is also
    /// paused while nodes run different program versions.
    pub max_rebalance_moves: usize,
    /// The cluster starts no new automatic moves while at least this many moves are in progress. This includes moves
    /// that drain a node.
    pub max_concurrent_moves: usize,
    /// Whether a node with a stuck module (see `supervision.stuck_threshold`) hands its modules over and exits. If
    /// `false`, the stuck module is only reported.
    pub abort_when_stuck: bool,
}

impl ClusterSettings {
    /// Returns the parsed secret, or `None` if it is not set. Validation rejects an invalid one.
    pub fn secret(&self) -> Option<ClusterSecret> {
        ClusterSecret::parse(self.secret.expose()).ok()
    }

    fn has_secret(&self) -> bool {
        !self.secret.expose().is_empty()
    }
}

/// Settings for stall detection and overload protection.
///
/// Per-module budgets are configured in the module's registration or in the placement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SupervisionSettings {
    /// How long a method or task can block a shared thread without yielding before it is reported as a stall.
    pub stall_threshold: HumanDuration,
    /// Whether to move a module to another node when its stalls add up to four times `stall_threshold` within a minute.
    pub evict_on_stall: bool,
    /// How long a module can block a shared thread, or all of its dedicated threads, before it is considered stuck.
    pub stuck_threshold: HumanDuration,
    /// Whether an overloaded node rejects calls that it cannot complete before their deadline.
    pub load_shedding: bool,
    /// Methods that typically run for less than this are eligible to run inline on the connection's task. `"0s"`
    /// disables inline calls.
    pub inline_threshold: HumanDuration,
}

impl Default for SupervisionSettings {
    fn default() -> Self {
        Self {
            stall_threshold: HumanDuration::milliseconds(250),
            evict_on_stall: false,
            stuck_threshold: HumanDuration::seconds(60),
            load_shedding: true,
            inline_threshold: HumanDuration::microseconds(100),
        }
    }
}

/// Files from your own CA, which replace the certificates that are derived from `cluster.secret`.
///
/// The files are reloaded when they change. The secret is still required, because it encrypts gossip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TrustSettings {
    /// Path to the node's PEM-encoded certificate chain, issued for `spiffe://DOMAIN/outpost/CLUSTER/node/NAME`.
    pub certificate: Option<PathBuf>,
    /// Path to the certificate's PEM-encoded private key.
    pub key: Option<PathBuf>,
    /// Path to the PEM-encoded certificates of the trusted CAs.
    pub ca: Option<PathBuf>,
}

/// Settings for the client-facing listener.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IngressSettings {
    /// Address to listen on for clients.
    pub listen: ListenAddr,
    /// Whether to allow a non-loopback address without TLS. Anyone on the network can then read and modify requests.
    pub allow_plaintext: bool,
    /// TLS settings for client connections. If unset, the listener uses plaintext.
    pub tls: Option<TlsSettings>,
    /// Maximum number of open connections. At the limit, a new connection replaces one that has been idle for at least
    /// a second. If there is no such connection, the new one is closed.
    pub max_connections: usize,
    /// Maximum number of open WebSockets and event streams across web modules. Requests over the limit receive a 503
    /// response. HTTP/1.1 WebSockets do not count toward `max_connections`.
    pub max_sockets: usize,
    /// Maximum number of concurrent calls per connection.
    pub max_concurrent_streams: u32,
    /// Maximum decompressed size of a request message from a client or another node. Larger messages are rejected with
    /// `RESOURCE_EXHAUSTED`. Servers that were not generated by `outpost-build` also enforce their own limit, which
    /// defaults to 4 MiB.
    pub max_message_size: ByteSize,
    /// Maximum total size of all in-flight requests from clients and other nodes. Calls over the limit are rejected
    /// with `RESOURCE_EXHAUSTED`.
    pub max_request_bytes: ByteSize,
    /// Maximum total size of the responses that clients have not read yet. Above this limit, the node closes
    /// connections whose responses are stalled.
    pub max_response_bytes: ByteSize,
    /// Timeout for receiving a single request message. Idle time between the messages of a stream is not counted.
    pub message_timeout: HumanDuration,
    /// Header from which to read the client's address, such as `x-forwarded-for`. If the header contains several
    /// addresses, the last one is used.
    ///
    /// Only set this if all traffic passes through a proxy that sets the header. If unset, all anonymous clients behind
    /// a proxy are treated as a single client.
    pub client_address_header: Option<String>,
    /// How long to keep accepting connections after health checks start reporting shutdown, which gives load balancers
    /// time to react.
    pub stop_delay: HumanDuration,
    /// Maximum size of a request's headers. Requests over the limit are rejected with `RESOURCE_EXHAUSTED`.
    pub max_header_list_size: ByteSize,
    /// Interval between keepalive pings on an idle connection.
    pub keepalive_interval: HumanDuration,
    /// How long to wait for a keepalive ping to be acknowledged.
    pub keepalive_timeout: HumanDuration,
    /// Age at which a client is asked to reconnect, so that a load balancer can route it to another node. Each
    /// connection gets up to 10% of jitter. If unset, connections have no maximum age.
    pub max_connection_age: Option<HumanDuration>,
    /// How long in-flight calls can continue after their connection reaches `max_connection_age`.
    pub max_connection_age_grace: HumanDuration,
    /// Timeout for the TLS handshake.
    pub handshake_timeout: HumanDuration,
    /// Timeout for receiving the HTTP preface on a new connection, or the headers of an HTTP/1.1 request.
    pub preface_timeout: HumanDuration,
    /// How long an idle HTTP/1.1 connection is kept open. This should be longer than the keep-alive timeout of any load
    /// balancer in front of the node.
    pub idle_timeout: HumanDuration,
    /// Whether to accept gRPC-Web requests.
    pub grpc_web: bool,
    /// Whether to accept Connect requests and requests that match `google.api.http` rules.
    pub json: bool,
    /// How to handle unknown names in JSON requests. `ignore-fields` ignores unknown fields but rejects unknown enum
    /// values, `reject` rejects both, and `ignore` ignores both.
    pub json_unknown_names: UnknownNames,
    /// Additional allowed origins, such as `https://shop.example`. These origins can call services, submit forms to web
    /// modules and open WebSockets to them. `*` allows any origin, but applies only to services.
    pub allowed_origins: Vec<String>,
    /// Whether to enable gRPC server reflection for clients.
    pub reflection: bool,
}

/// Settings for authenticating and authorizing callers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthSettings {
    /// Path to a policy file that defines which clients and modules can call which methods. The file is reloaded when
    /// it changes.
    pub policy: Option<PathBuf>,
    /// How to handle calls that violate the policy, carry an invalid token or use an undeclared dependency.
    pub mode: AuthMode,
    /// The issuers of JWTs, each under a name of your choice. Without any, tokens reach modules unverified.
    pub jwt: BTreeMap<String, JwtSettings>,
}

/// How authorization failures are handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthMode {
    /// Reject the call.
    #[default]
    Enforce,
    /// Allow the call, but log that `Enforce` would have rejected it.
    Audit,
}

/// Settings for verifying the JSON Web Tokens of one issuer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JwtSettings {
    /// Path or URL of a JWK Set containing the issuer's keys. If empty, the URL is discovered from the issuer.
    #[serde(default)]
    pub keys: String,
    /// Whether keys can be fetched over plain HTTP from a host other than loopback.
    #[serde(default)]
    pub allow_plaintext: bool,
    /// Required value of the `iss` claim.
    pub issuer: String,
    /// Accepted audiences. A token's audience claim must contain at least one of them.
    pub audiences: Vec<String>,
    /// Path of the claim that names the token's audience.
    #[serde(default = "default_audience_claim")]
    pub audience_claim: String,
    /// Accepted signature algorithms.
    #[serde(default = "TokenAlgorithm::defaults")]
    pub algorithms: Vec<TokenAlgorithm>,
    /// Path of the claim that holds the token's scopes, either as an array or as a space-separated string.
    #[serde(default = "default_scopes_claim")]
    pub scopes_claim: String,
    /// The claims that modules and policies can read, or `None` for all of them.
    pub claims: Option<Vec<String>>,
    /// Prefix of the keys that this issuer's users own under `owner` and `tenant` rules. Issuers that have such rules for
    /// the same module only share their keys if this says so.
    pub key_prefix: Option<String>,
    /// Allowed clock skew between the issuer and this node.
    #[serde(default = "default_leeway")]
    pub leeway: HumanDuration,
}

impl JwtSettings {
    /// Returns the path of the key set, or `None` if the keys are fetched from the issuer.
    pub fn key_file(&self) -> Option<&std::path::Path> {
        if self.keys.is_empty() || self.keys.contains("://") { None } else { Some(self.keys.as_ref()) }
    }
}

/// A JWT signature algorithm, as named in RFC 7518 and RFC 8037.
///
/// Symmetric algorithms are not supported, because anyone who can verify such a signature can also forge one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenAlgorithm {
    ES256,
    ES384,
    #[serde(alias = "Ed25519")]
    EdDSA,
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
}

impl TokenAlgorithm {
    fn defaults() -> Vec<Self> {
        vec![Self::ES256, Self::EdDSA, Self::RS256]
    }
}

fn default_audience_claim() -> String {
    "aud".to_owned()
}

fn default_scopes_claim() -> String {
    "scope".to_owned()
}

fn default_leeway() -> HumanDuration {
    HumanDuration::seconds(30)
}

/// TLS settings for the ingress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// Path to the PEM-encoded certificate chain.
    pub certificate: PathBuf,
    /// Path to the PEM-encoded private key.
    pub key: PathBuf,
    /// Path to the PEM-encoded CA certificates used to verify clients. If unset, the node does not request client
    /// certificates.
    pub client_ca: Option<PathBuf>,
    /// Whether clients are required to present a certificate.
    #[serde(default)]
    pub client_certificates: ClientCertificates,
}

/// Whether the ingress requires client certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    /// Clients can connect with or without a certificate.
    #[default]
    Optional,
    /// Connections without a client certificate are closed.
    Required,
}

/// Settings for the admin listener, which must use a loopback address unless the node has a certificate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminSettings {
    /// Whether to serve the admin API.
    pub enabled: bool,
    /// Address to serve the admin API on.
    pub listen: ListenAddr,
    /// Path to a file that lists each operator's permissions and token hashes. The file is reloaded when it changes. If
    /// unset, any operator certificate grants full access.
    pub operators: Option<PathBuf>,
}

/// Settings for liveness and readiness probes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HealthSettings {
    /// Address to serve `/livez` and `/readyz` on, over plain HTTP. If unset, the probes are disabled.
    pub listen: Option<ListenAddr>,
    /// Whether `/readyz` waits until the node has successfully run the factory of every module it could host.
    pub check_modules: bool,
}

impl Default for HealthSettings {
    fn default() -> Self {
        Self { listen: None, check_modules: true }
    }
}

/// Settings for the Prometheus endpoint.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MetricsSettings {
    /// Address to serve `/metrics` on, over plain HTTP. If unset, the endpoint is disabled.
    pub listen: Option<ListenAddr>,
    /// Whether to allow a non-loopback address. Anyone on the network can then read the names and load of modules and
    /// nodes.
    pub allow_plaintext: bool,
}

/// Settings for the database that stores durable state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreSettings {
    /// Database URL, which may include a password. Use `postgres://USER@HOST/DATABASE`, or `sqlite:PATH` if all nodes
    /// run on one machine. If empty, the store is a file in `.outpost-data` if a module is durable, or else in memory.
    pub url: Secret,
    /// The PostgreSQL schema that holds the store's tables and functions.
    pub schema: SchemaName,
    /// Path to a file containing the PostgreSQL password. The file is read each time a connection is opened.
    pub password_file: Option<PathBuf>,
    /// Path to the certificate of the CA that signed the PostgreSQL server's. This is the default for `sslrootcert`.
    pub ca_file: Option<PathBuf>,
    /// Timeout for each store request. This is also how long a call waits for an unreachable store.
    pub timeout: HumanDuration,
    /// How long the store retains the response to a durable entity call that has an idempotency key or a call ID.
    /// Retrying the call during this time has no further effect. A response is kept for longer while a job or an event
    /// that may have made the call can still be retried.
    pub dedupe_ttl: HumanDuration,
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            url: Secret::default(),
            schema: SchemaName::default(),
            password_file: None,
            ca_file: None,
            timeout: HumanDuration::seconds(5),
            dedupe_ttl: HumanDuration::seconds(3600),
        }
    }
}

/// Settings for the application's own tables, which are in the same database as the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SqlSettings {
    /// Size of each node's connection pool. The transactions of jobs and events use at most three quarters of it.
    pub max_connections: u32,
    /// One migration to apply although it breaks a query of the running release, as `VERSION` or `SCHEMA/VERSION`.
    pub allow_breaking_migration: String,
    /// Whether to keep modules out of each other's schemas, by giving each its own role and pool. This is meant for
    /// `outpost dev` and the test kit, which turn it on.
    pub enforce_schemas: bool,
}

impl Default for SqlSettings {
    fn default() -> Self {
        Self { max_connections: 10, allow_breaking_migration: String::new(), enforce_schemas: false }
    }
}

/// Settings for delivering events, one-way calls, reminders and jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeliverySettings {
    /// Number of attempts after which a delivery is dead-lettered. With backoff, 20 attempts take about an hour.
    pub max_attempts: u32,
    /// Timeout for a single attempt.
    pub timeout: HumanDuration,
    /// Maximum number of pending deliveries from one shard to one module. Sending fails once the limit is reached.
    pub max_backlog: u64,
}

impl Default for DeliverySettings {
    fn default() -> Self {
        Self { max_attempts: 20, timeout: HumanDuration::seconds(60), max_backlog: 2_000_000 }
    }
}

/// Logging settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSettings {
    /// Log level or per-target filter, such as `info` or `warn,shop=debug`.
    pub filter: String,
    /// Output format for log lines.
    pub format: LogFormat,
}

/// The output format for log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Default for NodeSettings {
    fn default() -> Self {
        Self {
            name: NodeId::parse("node-1").expect("the default node name is valid"),
            labels: BTreeMap::new(),
            worker_threads: 0,
            start_timeout: HumanDuration::seconds(60),
            max_concurrent_activations: 8,
            stop_timeout: HumanDuration::seconds(20),
        }
    }
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            name: String::new(),
            secret: Secret::default(),
            listen: ListenAddr::loopback(CLUSTER_PORT),
            advertise: None,
            allow_plaintext: false,
            gossip_interval: HumanDuration::milliseconds(500),
            phi_threshold: 12.0,
            lease_duration: HumanDuration::seconds(8),
            forget_after: HumanDuration::seconds(3600),
            move_timeout: HumanDuration::seconds(30),
            drain_timeout: HumanDuration::seconds(20),
            stream_grace_period: HumanDuration::seconds(2),
            seal_timeout: HumanDuration::seconds(2),
            handover_timeout: HumanDuration::seconds(4),
            max_state_size: ByteSize::mebibytes(1024),
            max_call_wait: HumanDuration::seconds(20),
            max_waiting_calls: 10_000,
            max_waiting_bytes: ByteSize::mebibytes(64),
            prefer_local: true,
            zone_label: "zone".to_owned(),
            allow_incompatible: Vec::new(),
            max_rebalance_moves: 2,
            max_concurrent_moves: 32,
            abort_when_stuck: true,
        }
    }
}

impl Default for IngressSettings {
    fn default() -> Self {
        Self {
            listen: ListenAddr::loopback(7000),
            allow_plaintext: false,
            tls: None,
            max_connections: 12_000,
            max_sockets: 10_000,
            max_concurrent_streams: 256,
            max_message_size: ByteSize::mebibytes(4),
            max_request_bytes: ByteSize::mebibytes(128),
            max_response_bytes: ByteSize::mebibytes(128),
            message_timeout: HumanDuration::seconds(30),
            client_address_header: None,
            stop_delay: HumanDuration::seconds(0),
            max_header_list_size: ByteSize::kibibytes(128),
            keepalive_interval: HumanDuration::seconds(10),
            keepalive_timeout: HumanDuration::seconds(5),
            max_connection_age: None,
            max_connection_age_grace: HumanDuration::seconds(300),
            handshake_timeout: HumanDuration::seconds(5),
            preface_timeout: HumanDuration::seconds(5),
            // Must exceed the 600-second keep-alive timeout of Google Cloud's load balancers.
            idle_timeout: HumanDuration::seconds(620),
            grpc_web: true,
            json: true,
            json_unknown_names: UnknownNames::default(),
            allowed_origins: Vec::new(),
            reflection: true,
        }
    }
}

impl Default for AdminSettings {
    fn default() -> Self {
        Self { enabled: true, listen: ListenAddr::loopback(7001), operators: None }
    }
}

impl Default for LogSettings {
    fn default() -> Self {
        Self { filter: "info".to_owned(), format: LogFormat::Text }
    }
}

/// An error in the configuration of a node, module or resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The configuration file could not be read.
    #[error("failed to read configuration file `{}`: {error}", path.display())]
    Unreadable {
        /// Path to the file.
        path: PathBuf,
        /// Message of the underlying I/O error.
        error: String,
    },
    /// The configuration file is not valid TOML.
    #[error("{}:{line}:{column}: {problem}", path.display())]
    Syntax {
        /// Path to the file.
        path: PathBuf,
        /// Line number of the error, starting at 1.
        line: usize,
        /// Column number of the error, starting at 1.
        column: usize,
        /// Message from the TOML parser.
        problem: String,
    },
    /// A key does not match any known setting.
    #[error("{origin}: unknown setting `{key}`{}", suggested(.key, .suggestion, .origin))]
    Unknown {
        /// The source that set the key.
        origin: Origin,
        /// The unknown key, as a dotted path.
        key: String,
        /// The most similar known key, if there is a close match.
        suggestion: Option<String>,
    },
    /// A setting has an invalid value.
    #[error("{origin}: invalid setting `{key}{}`: {problem}", shown(.value))]
    Value {
        /// The source that set the key.
        origin: Origin,
        /// The setting's key, as a dotted path.
        key: String,
        /// The value formatted as TOML, or `None` if it is missing or could be a secret.
        value: Option<String>,
        /// Description of what is wrong with the value and how to fix it.
        problem: String,
    },
}

fn suggested(unknown: &str, suggestion: &Option<String>, origin: &Origin) -> String {
    // Deleting this setting of Outpost 0.2 would leave the store behind.
    if unknown == "node.data_dir" {
        return "; if that directory has a `store.db`, set `store.url = \"sqlite:DIR/store.db\"` instead, or the node will \
                start empty (see \"Upgrading from 0.2\" in docs/upgrades.md)"
            .to_owned();
    }
    let Some(key) = suggestion else { return String::new() };
    match origin {
        Origin::Environment(_) => format!("; did you mean `{key}`? Its variable is `{}`", layers::variable_of(key)),
        _ => format!("; did you mean `{key}`?"),
    }
}

fn shown(value: &Option<String>) -> String {
    value.as_ref().map(|value| format!(" = {value}")).unwrap_or_default()
}

type ModuleReader = fn(Table) -> Result<Deserialized<Box<dyn Any + Send>>, DeserializeError>;

/// A type-erased deserializer for a module's configuration.
#[derive(Debug, Clone, Copy)]
pub struct ModuleConfig {
    read: ModuleReader,
}

impl ModuleConfig {
    pub fn of<T>() -> Self
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        Self {
            read: |table| {
                let Deserialized { value, effective, unknown } = read::<T>(table)?;
                Ok(Deserialized { value: Box::new(value) as Box<dyn Any + Send>, effective, unknown })
            },
        }
    }

    /// Returns a deserializer that accepts any table, including an empty one, and discards it.
    pub fn ignored() -> Self {
        Self { read: |_| Ok(Deserialized { value: Box::new(()), effective: Table::new(), unknown: Vec::new() }) }
    }
}

/// The validated node settings, along with the configuration of every module and resource.
#[derive(Debug)]
pub struct Configuration {
    pub settings: Settings,
    pub modules: ModuleValues,
    pub resources: ModuleValues,
    /// All effective settings and their origins.
    pub entries: Vec<Setting>,
    /// The `OTEL_*` environment variables, except for `*_HEADERS`, which may contain secrets.
    pub otel: BTreeMap<String, String>,
    /// The `PG*` environment variables.
    pub postgres: BTreeMap<String, Secret>,
}

/// The effective value of a setting, as printed by `APP config`.
///
/// ```
/// use outpost::{App, ConfigSources};
///
/// let settings = App::new("shop", "1.0.0").settings(&ConfigSources::default().set("cluster.lease_duration", "5s")).unwrap();
/// let lease = settings.iter().find(|setting| setting.key == "cluster.lease_duration").unwrap();
/// assert_eq!(lease.value, r#""5s""#);
/// assert_eq!(lease.origin, "flag --set cluster.lease_duration");
/// ```
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Setting {
    /// The setting's key, as a dotted path.
    pub key: String,
    /// The value, formatted as TOML.
    pub value: String,
    /// The source of the value, such as a file and line, an environment variable or a flag.
    pub origin: String,
}

impl Configuration {
    /// Loads and validates the configuration from `sources`.
    ///
    /// # Errors
    /// Returns every error that was found. Some errors mask others, so fixing them may reveal more.
    pub fn load(
        sources: &ConfigSources,
        modules: &[ConfigOwner<'_>],
        resources: &[ConfigOwner<'_>],
    ) -> Result<Self, Vec<ConfigError>> {
        let names: Vec<&str> = modules.iter().map(|(name, _)| *name).collect();
        let all_names: Vec<&str> = modules.iter().chain(resources).map(|(name, _)| *name).collect();
        let (mut tree, mut layers) = Layers::merge(sources, &all_names)?;
        for (key, value, origin) in platform::defaults(&tree, &sources.environment) {
            layers.set(&mut tree, key, &value, origin).map_err(|error| vec![error])?;
        }
        let mut errors = Vec::new();
        let mut effective = Table::new();

        // These tables are deserialized into the application's own types. Remove them first, or `Settings` would report
        // them as unknown keys.
        let module_tables = tree.remove("modules");
        let resource_tables = tree.remove("resources");
        let settings = match read_leniently(tree, "", &layers, reader::read_settings) {
            Ok(read) => {
                // Include the sections that were removed above, so that they can be suggested too.
                let mut known = read.effective.clone();
                known.insert("modules".to_owned(), Value::Table(Table::new()));
                known.insert("resources".to_owned(), Value::Table(Table::new()));
                errors.extend(read.unknown.iter().map(|key| layers.unknown("", key, &known)));
                effective = read.effective;
                Some(read.value)
            }
            Err(fault) => {
                errors.push(layers.fault("", fault.redact_url().in_toml_terms()));
                None
            }
        };
        if let Some(settings) = &settings {
            errors.extend(
                settings
                    .validate_module_tables(&names)
                    .into_iter()
                    .map(|(key, problem)| layers.value_error(&key, None, problem)),
            );
            errors.extend(settings.validate().into_iter().map(|(key, problem)| {
                let value = flatten(&effective).into_iter().find(|(known, _)| *known == key).map(|(_, value)| value);
                layers.value_error(&key, value.as_ref(), problem)
            }));
        }

        // Continue even if the node's settings are invalid, so that all errors are reported at once.
        let (modules, tables) = read_section("module", module_tables, modules, &layers, &mut errors);
        effective.insert("modules".to_owned(), Value::Table(tables));
        let (resources, tables) = read_section("resource", resource_tables, resources, &layers, &mut errors);
        effective.insert("resources".to_owned(), Value::Table(tables));
        match settings {
            Some(settings) if errors.is_empty() => {
                let entries = flatten(&effective)
                    .into_iter()
                    .map(|(key, value)| Setting {
                        origin: layers.origin(&key).to_string(),
                        value: value.to_string(),
                        key,
                    })
                    .collect();
                let otel = sources.environment.iter().filter(|(name, value)| {
                    name.starts_with("OTEL_") && !name.ends_with("_HEADERS") && !value.is_empty()
                });
                let postgres = sources.environment.iter().filter(|(name, _)| name.starts_with("PG"));
                let postgres = postgres.map(|(name, value)| (name.clone(), Secret::new(value))).collect();
                Ok(Self { otel: otel.cloned().collect(), postgres, settings, modules, resources, entries })
            }
            _ => Err(errors),
        }
    }

    /// Returns a description of where `key` was set.
    pub fn origin(&self, key: &str) -> String {
        self.entries.iter().find(|entry| entry.key == key).map_or_else(String::new, |entry| entry.origin.clone())
    }

    /// Returns `true` if the value of a setting comes from anywhere but Outpost's own defaults.
    #[doc(hidden)]
    #[must_use]
    pub fn is_set(&self, key: &str) -> bool {
        self.origin(key) != Origin::Default.to_string()
    }
}

/// Deserialized configuration values, keyed by module or resource name.
pub type ModuleValues = BTreeMap<String, Box<dyn Any + Send>>;

/// A module or resource name, with the deserializer for its configuration if it takes one.
pub type ConfigOwner<'a> = (&'a str, Option<ModuleConfig>);

/// Deserializes the `[modules.NAME]` or `[resources.NAME]` tables. `kind` is either `"module"` or `"resource"`.
fn read_section(
    kind: &str,
    tables: Option<Value>,
    owners: &[ConfigOwner<'_>],
    layers: &Layers,
    errors: &mut Vec<ConfigError>,
) -> (ModuleValues, Table) {
    let section = format!("{kind}s");
    let mut tables = match tables {
        None => Table::new(),
        Some(Value::Table(tables)) => tables,
        Some(other) => {
            let problem = format!("expected a `[{section}.NAME]` table for each {kind}, found {}", other.type_str());
            errors.push(layers.value_error(&section, None, problem));
            Table::new()
        }
    };
    let mut values = ModuleValues::new();
    let mut effective = Table::new();
    for (name, config) in owners {
        let prefix = join(&section, name);
        let table = match tables.remove(*name) {
            None => Table::new(),
            Some(Value::Table(table)) => table,
            Some(other) => {
                let problem = format!("expected a `[{prefix}]` table, found {}", other.type_str());
                errors.push(layers.value_error(&prefix, None, problem));
                continue;
            }
        };
        let Some(config) = config else {
            if !table.is_empty() {
                let problem = format!("{kind} `{name}` does not take any configuration; remove this table");
                errors.push(layers.value_error(&prefix, None, problem));
            }
            continue;
        };
        match read_leniently(table, &prefix, layers, config.read) {
            Ok(read) => {
                errors.extend(read.unknown.iter().map(|key| layers.unknown(&prefix, key, &read.effective)));
                values.insert((*name).to_owned(), read.value);
                effective.insert((*name).to_owned(), Value::Table(read.effective));
            }
            Err(fault) => errors.push(layers.fault(&prefix, fault.redact_value())),
        }
    }
    // Any tables that are left don't belong to a known module or resource.
    let known: Table = owners.iter().map(|(name, _)| ((*name).to_owned(), Value::Boolean(true))).collect();
    errors.extend(tables.keys().map(|name| layers.unknown(&section, name, &known)));
    (values, effective)
}

/// The result of deserializing a configuration table.
struct Deserialized<T> {
    value: T,
    /// The value serialized back to a table, with all defaults filled in.
    effective: Table,
    /// Input keys that do not correspond to any field of `T`.
    unknown: Vec<String>,
}

/// A deserialization error, with the key and value that caused it.
pub(crate) struct DeserializeError {
    key: String,
    value: Option<Value>,
    problem: String,
}

impl DeserializeError {
    /// Returns `true` if the value is rightly an array, but has an invalid element.
    fn is_in_array(&self) -> bool {
        matches!(self.value, Some(Value::Array(_))) && !self.problem.starts_with("invalid type: sequence")
    }

    /// Removes the offending value from the error.
    ///
    /// Module configuration can contain secrets, and serde includes the value in its error messages.
    fn redact_value(self) -> Self {
        let problem = match (self.problem.strip_prefix("invalid "), self.problem.rsplit_once(", expected ")) {
            (Some(_), Some((_, expected))) => format!("expected {expected}"),
            _ => self.problem,
        };
        Self { value: None, problem, ..self }
    }

    /// Replaces serde's terms for structs and sequences in an error about the node's own settings.
    fn in_toml_terms(mut self) -> Self {
        if self.problem.contains("expected a sequence") {
            self.problem = self.problem.replace("expected a sequence", "expected a list, such as `[\"...\"]`");
        } else if self.problem.contains("expected struct ") {
            let defaults = reader::read_settings(Table::new()).map(|read| read.effective).unwrap_or_default();
            let prefix = format!("{}.", self.key);
            self.problem = match flatten(&defaults).into_iter().find(|(key, _)| key.starts_with(&prefix)) {
                Some((key, _)) => format!("`{}` is a section; set one of its keys, such as `{key}`", self.key),
                None if self.key.starts_with("auth.jwt.") => {
                    "each issuer needs a name, as in `[auth.jwt.NAME]`".to_owned()
                }
                None => "expected a section with keys, not a single value".to_owned(),
            };
        }
        self
    }

    /// Removes the offending value if it looks like a database URL, which may contain a password.
    fn redact_url(self) -> Self {
        let is_url = self.value.as_ref().is_some_and(|value| value.to_string().contains("postgres"));
        if is_url { self.redact_value() } else { self }
    }
}

/// Deserializes a table, retrying with a plain string for any environment or flag value that has the wrong type.
fn read_leniently<T>(
    mut table: Table,
    prefix: &str,
    layers: &Layers,
    read: impl Fn(Table) -> Result<Deserialized<T>, DeserializeError>,
) -> Result<Deserialized<T>, DeserializeError> {
    // This terminates because each retry converts one more value to a string.
    loop {
        match read(table.clone()) {
            Err(fault) if !fault.is_in_array() && layers.as_text(prefix, &fault.key, &mut table) => {}
            read => return read,
        }
    }
}

/// Deserializes one of the application's types, which cannot be expected to reject unknown keys itself.
fn read<T: Serialize + DeserializeOwned>(table: Table) -> Result<Deserialized<T>, DeserializeError> {
    let mut unknown = Vec::new();
    let mut track = serde_path_to_error::Track::new();
    let tracked = serde_path_to_error::Deserializer::new(Value::Table(table.clone()), &mut track);
    let value: Result<T, _> = serde_ignored::deserialize(tracked, |path| unknown.push(key_of(&path.to_string())));
    let value = value.map_err(|error: toml::de::Error| {
        let key = key_of(&track.path().to_string());
        let value = flatten(&table).into_iter().find(|(known, _)| *known == key).map(|(_, value)| value);
        DeserializeError { key, value, problem: with_key_hint(error.message(), &unknown) }
    })?;
    // Some valid values cannot be serialized as TOML, such as integers above `i64::MAX`. They still take effect, so
    // this is not an error.
    let effective = Table::try_from(&value).unwrap_or_default();
    Ok(Deserialized { value, effective, unknown })
}

/// Extends serde's "missing field" error with a hint, suggesting a fix if one of the `unknown` keys looks like a typo.
fn with_key_hint(problem: &str, unknown: &[String]) -> String {
    let Some(missing) = problem.strip_prefix("missing field `").and_then(|rest| rest.strip_suffix('`')) else {
        return problem.to_owned();
    };
    let mut names = unknown.iter().map(|key| key.rsplit('.').next().unwrap_or_default());
    match names.find(|name| strsim::jaro_winkler(name, missing) > 0.8) {
        Some(near) => format!("missing field `{missing}`, found unknown key `{near}`; did you mean `{missing}`?"),
        None => format!("{problem}; set it in the configuration file, with `--set` or through an environment variable"),
    }
}

/// Converts a serde path to a dotted key.
///
/// The path trackers use `?` for the contents of an `Option` and `.` for the root, both of which are dropped.
fn key_of(path: &str) -> String {
    path.split('.').filter(|part| !matches!(*part, "" | "?")).collect::<Vec<_>>().join(".")
}

impl Settings {
    /// Returns `true` if nodes and operators use mutual TLS, and gossip is encrypted.
    pub fn has_mutual_tls(&self) -> bool {
        self.cluster.has_secret()
    }

    /// Returns the settings for the cluster and admin listeners, derived from the ingress settings.
    ///
    /// These listeners take their certificates from `trust` instead. Per-client limits are lifted separately, in
    /// `server::ingress::http`.
    pub fn private_listener(&self) -> IngressSettings {
        // Each peer needs several connections, no matter how low the limit for clients is.
        let max_connections = self.ingress.max_connections.max(IngressSettings::default().max_connections);
        IngressSettings {
            tls: None,
            max_connection_age: None,
            grpc_web: false,
            max_connections,
            ..self.ingress.clone()
        }
    }
}

/// Returns the default configuration file, `APP.toml` in the working directory, if it exists.
pub fn default_file(application: &str) -> Option<PathBuf> {
    let path = PathBuf::from(format!("{application}.toml"));
    path.is_file().then_some(path)
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_field_error_suggests_similar_key() {
        let problem = |unknown: &str| with_key_hint("missing field `peak`", &[unknown.to_owned()]);
        assert_eq!(problem("hours.peek"), "missing field `peak`, found unknown key `peek`; did you mean `peak`?");
        assert!(problem("colour").starts_with("missing field `peak`; set it"));
    }
}
