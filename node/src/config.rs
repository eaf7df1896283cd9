//! Reads settings from a TOML file, then from the environment, then from flags. Later sources override earlier ones.
//!
//! ```text
//! file ───────┐
//! OUTPOST_* ──┼─▶ layers: one tree, each value with its origin ─▶ Settings (checked, in units)
//! --set, -… ──┘                                               └─▶ modules.NAME: each module's own type
//! ```
//!
//! A module's own type may use [`Secret`], [`HumanDuration`] and [`ByteSize`]. The node's settings are no part of the API: `docs/configuration.md`
//! lists their keys.

mod check;
mod external_and_pool;
mod layers;
mod secret;
pub(crate) mod seed;
mod units;

use std::{any::Any, collections::BTreeMap, fmt, path::PathBuf};

use outpost_json::UnknownNames;
use outpost_placement::Override;
use outpost_proto::id::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use toml::{Table, Value};

pub(crate) use external_and_pool::{ExternalSettings, PoolSettings};
pub use layers::{ConfigSources, Origin};
use layers::{Layers, flatten, join};
pub use secret::Secret;
pub(crate) use seed::{Seed, Service};
pub(crate) use units::Listen;
pub use units::{ByteSize, HumanDuration};

/// The settings of a node. `docs/configuration.md` lists the keys with their defaults.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    /// `[node]`
    pub(crate) node: NodeSettings,
    /// `[cluster]`
    pub(crate) cluster: ClusterSettings,
    /// `[supervision]`
    pub(crate) supervision: SupervisionSettings,
    /// `[trust]`
    pub(crate) trust: TrustSettings,
    /// `[ingress]`
    pub(crate) ingress: IngressSettings,
    /// `[auth]`
    pub(crate) auth: AuthSettings,
    /// `[admin]`
    pub(crate) admin: AdminSettings,
    /// `[health]`
    pub(crate) health: HealthSettings,
    /// `[metrics]`
    pub(crate) metrics: MetricsSettings,
    /// `[store]`
    pub(crate) store: StoreSettings,
    /// `[delivery]`
    pub(crate) delivery: DeliverySettings,
    /// `[checkpoints]`
    pub(crate) checkpoints: CheckpointSettings,
    /// `[external.MODULE]`
    pub(crate) external: BTreeMap<String, ExternalSettings>,
    /// `[pools.MODULE]`
    pub(crate) pools: BTreeMap<String, PoolSettings>,
    /// `[log]`
    pub(crate) log: LogSettings,
}

/// Settings of the process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSettings {
    /// The node's name: stable over restarts, and unique in its cluster.
    pub(crate) name: NodeId,
    /// Folder for the node's identity and the placement log. Without it, both are lost when the process ends.
    pub(crate) data_dir: Option<PathBuf>,
    /// Labels that placement rules can select, such as `zone = "a"`.
    pub(crate) labels: BTreeMap<String, String>,
    /// Number of threads that run modules. 0 is one per core.
    pub(crate) worker_threads: usize,
    /// Time limit for each run of a factory.
    pub(crate) start_timeout: HumanDuration,
    /// The most shards of one module that read their checkpoint or run their `on_activate` hooks at once.
    pub(crate) max_concurrent_activations: u16,
    /// How long calls in flight may continue after the node is told to stop. The node has half of this time to hand
    /// over its modules.
    pub(crate) stop_timeout: HumanDuration,
}

/// Settings of the cluster that the node belongs to. A node without seeds forms a cluster alone, which others may join.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterSettings {
    /// Name of the cluster. Nodes join only clusters of the same name. Empty: the application's name.
    pub(crate) name: String,
    /// Address for other nodes, TCP and UDP.
    pub(crate) listen: Listen,
    /// Address that the node announces to other nodes, `HOST:PORT`, if it differs from `listen`. The host may be a name. If
    /// the name gets another address, the node ends with exit code 5, so that it starts again with that address.
    pub(crate) advertise: Option<String>,
    /// Allows listening beyond loopback without certificates (`[trust]`): everybody on the network can read and change
    /// calls and placement.
    pub(crate) allow_plaintext: bool,
    /// Addresses of other nodes, `HOST:PORT`. A name may have several addresses, and the node resolves it repeatedly.
    /// With the cargo feature `kubernetes`, also `kubernetes://SERVICE.NAMESPACE:PORT`, which watches the Service's
    /// EndpointSlices.
    pub(crate) seeds: Vec<String>,
    /// A file with more seeds, one per line. The node reads it again when it changes.
    pub(crate) seeds_file: Option<PathBuf>,
    /// Names of the nodes that form a new cluster. Each of them waits for all others. If empty, a node without seeds
    /// forms a cluster alone.
    pub(crate) initial_voters: Vec<NodeId>,
    /// Maximum number of nodes that vote on placement: 1, 3 or 5.
    pub(crate) max_voters: u32,
    /// How often a node gossips.
    pub(crate) gossip_interval: HumanDuration,
    /// A node counts as dead after a silence of this many usual gossip intervals. Raise it if `gossip_interval` is
    /// short.
    pub(crate) phi_threshold: f64,
    /// Other nodes may take over a node's modules this long after the leader last heard from the node.
    pub(crate) lease_duration: HumanDuration,
    /// How long lists show a node that has left in an orderly way. After that, the cluster forgets the node.
    pub(crate) forget_after: HumanDuration,
    /// How long the target of a move may take to start the module and copy its state.
    pub(crate) move_timeout: HumanDuration,
    /// How long calls inside a module's old instance may continue after a move.
    pub(crate) drain_timeout: HumanDuration,
    /// How long a call may wait for a module that is being placed. A take-over needs `lease_duration`, and five seconds more if
    /// the leader has crashed.
    pub(crate) max_call_wait: HumanDuration,
    /// How long response streams may delay the move of their module, or the stop of a node that they pass through. Then
    /// the node ends them, and callers can reopen them.
    pub(crate) stream_grace_period: HumanDuration,
    /// How long running calls may delay the move of a module with state. Then the node cuts them off. New callers wait
    /// meanwhile.
    pub(crate) seal_timeout: HumanDuration,
    /// How long a module's gate may stay closed while its state moves. After that, the module stays where it is. Calls
    /// that wait longer than `max_call_wait` fail.
    pub(crate) handover_timeout: HumanDuration,
    /// Maximum size of a module's state for moves and checkpoints.
    pub(crate) max_state_size: ByteSize,
    /// Maximum number of calls that wait for one module.
    pub(crate) max_waiting_calls: usize,
    /// Maximum size of the requests of waiting calls in the node's memory. The node reads up to 64 KiB of each waiting
    /// call. The rest stays with the caller, except for what HTTP/2 lets the caller send ahead.
    pub(crate) max_waiting_bytes: ByteSize,
    /// Whether calls of a replicated module stay on this node if it has an instance.
    pub(crate) prefer_local: bool,
    /// The label that names a node's zone. Calls of a replicated module prefer hosts in the caller's zone. Empty: no
    /// preference.
    pub(crate) zone_label: String,
    /// The checks that a rollout may skip. A refusal prints the value, which covers one check of one module in that
    /// rollout only.
    pub(crate) allow_incompatible: Vec<Override>,
    /// The cluster begins no move for balance while this many moves are under way, or while nodes run different
    /// versions of the program.
    pub(crate) max_rebalance_moves: usize,
    /// The cluster begins no move by itself, not even for a drain, while this many are under way.
    pub(crate) max_concurrent_moves: usize,
    /// Epochs begin above this number. Set it for a new cluster if the modules' stores remember an earlier cluster's
    /// epochs.
    pub(crate) epoch_offset: u64,
    /// Whether other nodes take over from a node with a stuck module (`supervision.stuck_threshold`), and its process ends. If not,
    /// the node only reports the module.
    pub(crate) abort_when_stuck: bool,
    /// How many answers an instance of a module keeps for methods with `(outpost.v1.delivery) = DEDUPE`.
    pub(crate) dedupe_entries: usize,
    /// Maximum size of all answers that an instance of a module keeps.
    pub(crate) dedupe_bytes: ByteSize,
}

impl ClusterSettings {
    pub(crate) fn has_seeds(&self) -> bool {
        !self.seeds.is_empty() || self.seeds_file.is_some()
    }
}

/// Settings for modules that hold threads, and for overload. The budget of a single module is in its registration, or in
/// the placement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SupervisionSettings {
    /// The node reports a method or task that holds a shared thread for this long without an `await`.
    pub(crate) stall_threshold: HumanDuration,
    /// Whether the cluster moves a module away whose stalls add up to four times `stall_threshold` within a minute.
    pub(crate) evict_on_stall: bool,
    /// A module is stuck once it has held a shared thread, or all of its own threads, for this long.
    pub(crate) stuck_threshold: HumanDuration,
    /// Whether an overloaded node refuses calls that it would not answer within their deadlines.
    pub(crate) load_shedding: bool,
    /// A method whose calls compute for less than this may run in the task of a connection. With `"0s"`, none does.
    pub(crate) inline_threshold: HumanDuration,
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

/// The node's certificate and keys, and the authorities that it trusts. The node reads these files again when they
/// change. If a certificate is set, other nodes and operators need certificates too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrustSettings {
    /// The node's certificate chain, in PEM, for `spiffe://DOMAIN/outpost/CLUSTER/node/NAME`.
    pub(crate) certificate: Option<PathBuf>,
    /// The private key of the certificate, in PEM.
    pub(crate) key: Option<PathBuf>,
    /// Certificates of the trusted authorities, in PEM.
    pub(crate) ca: Option<PathBuf>,
    /// Certificate revocation lists (RFC 5280) of the `ca`, in PEM, one for each authority that has one.
    pub(crate) crl: Option<PathBuf>,
    /// A file with the keys that encrypt gossip, one per line. The first key encrypts; all keys decrypt.
    /// `outpost keyring generate` makes a key.
    pub(crate) gossip_keys: Option<PathBuf>,
    /// Treatment of unencrypted gossip while a running cluster introduces keys.
    pub(crate) plaintext_gossip: PlaintextGossip,
}

/// Treatment of unencrypted gossip by a node that has gossip keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PlaintextGossip {
    /// Drops unencrypted gossip.
    #[default]
    Reject,
    /// Reads unencrypted gossip, but sends only encrypted gossip: the second step of introducing keys.
    Accept,
    /// Sends unencrypted gossip, and reads both kinds: the first step of introducing keys.
    Send,
}

impl TrustSettings {
    /// Whether gossip is encrypted, and unencrypted gossip is dropped.
    pub(crate) fn seals(&self) -> bool {
        self.gossip_keys.is_some() && self.plaintext_gossip == PlaintextGossip::Reject
    }

    /// Whether nodes and operators need certificates.
    pub(crate) fn is_set(&self) -> bool {
        self.certificate.is_some() && self.key.is_some() && self.ca.is_some()
    }
}

/// Settings of the listener for clients.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IngressSettings {
    /// Address for clients.
    pub(crate) listen: Listen,
    /// Allows listening beyond loopback without TLS: everybody on the network can read and change calls.
    pub(crate) allow_plaintext: bool,
    /// TLS for clients. Without it, the listener speaks plain text.
    pub(crate) tls: Option<TlsSettings>,
    /// Maximum number of open connections. A further one displaces a connection that has run no call for a second, or is
    /// closed at once.
    pub(crate) max_connections: usize,
    /// Maximum number of open WebSockets and event streams of web modules. A further one gets status 503. A WebSocket of
    /// HTTP/1.1 does not count as a connection.
    pub(crate) max_sockets: usize,
    /// Maximum number of concurrent calls on one connection.
    pub(crate) max_concurrent_streams: u32,
    /// The largest message of a request from a client or another node, after decompression. A larger one fails with
    /// RESOURCE_EXHAUSTED. A server that `outpost-build` did not generate keeps its own limit too, 4 MiB by default.
    pub(crate) max_message_size: ByteSize,
    /// The most bytes of all unanswered requests on this node, from clients and from other nodes. Further calls fail with
    /// RESOURCE_EXHAUSTED.
    pub(crate) max_request_bytes: ByteSize,
    /// The most bytes of answers that wait for clients to read them. Beyond that, the node closes the connections on which
    /// an answer makes no progress.
    pub(crate) max_response_bytes: ByteSize,
    /// How long a message of a request may take to come. The pauses between the messages of a stream do not count.
    pub(crate) message_timeout: HumanDuration,
    /// The header in which a proxy names the client's address, such as `x-forwarded-for`. The last address counts. Set it
    /// only if all calls come through that proxy. Without it, all anonymous clients of a proxy count as one.
    pub(crate) client_address_header: Option<String>,
    /// How long the port stays open after the health checks have begun to report a stop, so that balancers can react.
    pub(crate) stop_delay: HumanDuration,
    /// Maximum size of the headers of one call. A call with larger headers fails with RESOURCE_EXHAUSTED.
    pub(crate) max_header_list_size: ByteSize,
    /// How often the node pings an idle connection.
    pub(crate) keepalive_interval: HumanDuration,
    /// How long the answer to a ping may take.
    pub(crate) keepalive_timeout: HumanDuration,
    /// How long a connection is used before the node asks its client to connect again, so that a balancer can choose
    /// another node. Each connection lasts up to 10 % longer or shorter. Without it, connections do not end by age.
    pub(crate) max_connection_age: Option<HumanDuration>,
    /// How long calls may continue on a connection that has reached its age.
    pub(crate) max_connection_age_grace: HumanDuration,
    /// How long a TLS handshake may take.
    pub(crate) handshake_timeout: HumanDuration,
    /// How long a new connection may take to send the beginning of its HTTP, and an HTTP/1.1 request its head.
    pub(crate) preface_timeout: HumanDuration,
    /// How long an HTTP/1.1 connection stays open between two requests. Keep it longer than the keep-alive time of a load
    /// balancer in front.
    pub(crate) idle_timeout: HumanDuration,
    /// Whether browsers can call by gRPC-Web.
    pub(crate) grpc_web: bool,
    /// Whether clients can call by the Connect protocol, and by `google.api.http` rules.
    pub(crate) json: bool,
    /// Treatment of unknown names in JSON. `ignore-fields` refuses only the values of enums, `reject` the fields too, and
    /// `ignore` neither.
    pub(crate) json_unknown_names: UnknownNames,
    /// The origins (`https://shop.example`) whose pages may call services, and send forms and open WebSockets to web
    /// modules, in addition to the node's own. `*` allows every origin, but only for services.
    pub(crate) allowed_origins: Vec<String>,
    /// Whether the node offers server reflection to clients.
    pub(crate) reflection: bool,
}

/// Settings for the identity and the rights of callers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AuthSettings {
    /// A file with rules for which clients and modules may call what. The node reads it again when it changes.
    pub(crate) policy: Option<PathBuf>,
    /// Treatment of calls that fail because of the policy, a bad token or an undeclared dependency.
    pub(crate) mode: AuthMode,
    /// Verification of clients' tokens. Without it, the node does not check tokens, and modules can read them.
    pub(crate) jwt: Option<JwtSettings>,
}

/// Values of [`AuthSettings::mode`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AuthMode {
    /// Refuses the calls.
    #[default]
    Enforce,
    /// Serves the calls, and logs what `Enforce` would refuse.
    Audit,
}

/// Settings for the verification of JSON Web Tokens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct JwtSettings {
    /// A JWK Set with the issuer's keys. The node reads it again when it changes.
    pub(crate) keys: PathBuf,
    /// The accepted issuer of tokens: the claim `iss`.
    pub(crate) issuer: String,
    /// The accepted audiences. A token needs one of them in its claim `aud`.
    pub(crate) audiences: Vec<String>,
    /// The accepted signature algorithms.
    #[serde(default = "TokenAlgorithm::usual")]
    pub(crate) algorithms: Vec<TokenAlgorithm>,
    /// The claim with a token's scopes: a list, or text separated by spaces.
    #[serde(default = "scope")]
    pub(crate) scopes_claim: String,
    /// Tolerated difference between the clocks of the issuer and the node.
    #[serde(default = "half_a_minute")]
    pub(crate) leeway: HumanDuration,
}

/// Signature algorithms of tokens, by their names in RFC 7518 and RFC 8037. Algorithms with a shared secret are
/// excluded, since whoever can verify such a signature can also forge it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TokenAlgorithm {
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
    fn usual() -> Vec<Self> {
        vec![Self::ES256, Self::EdDSA, Self::RS256]
    }
}

fn scope() -> String {
    "scope".to_owned()
}

fn half_a_minute() -> HumanDuration {
    HumanDuration::seconds(30)
}

/// TLS settings of the ingress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TlsSettings {
    /// The certificate chain, in PEM.
    pub(crate) certificate: PathBuf,
    /// The private key, in PEM.
    pub(crate) key: PathBuf,
    /// Certificates of the authorities for client certificates, in PEM. Without it, the node asks clients for no
    /// certificate.
    pub(crate) client_ca: Option<PathBuf>,
    /// Certificate revocation lists of the `client_ca`, in PEM, one for each authority that has one.
    pub(crate) client_crl: Option<PathBuf>,
    /// Whether clients need a certificate.
    #[serde(default)]
    pub(crate) client_certificates: ClientCertificates,
}

/// Values of [`TlsSettings::client_certificates`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientCertificates {
    /// Clients may show a certificate.
    #[default]
    Optional,
    /// Clients must show a certificate, or the node closes the connection.
    Required,
}

/// Settings of the listener for the operator's tool. It must be on loopback unless the node has a certificate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AdminSettings {
    /// Whether the operator's tool can connect.
    pub(crate) enabled: bool,
    /// Address for the operator's tool.
    pub(crate) listen: Listen,
    /// A file with the rights of each operator, and the hashes of their tokens. The node reads it again when it
    /// changes. Without it, every operator's certificate has all rights.
    pub(crate) operators: Option<PathBuf>,
}

/// Settings of the listener for an orchestrator's probes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthSettings {
    /// Address for `/livez` and `/readyz`, plain HTTP and read-only. Without it, the node answers no probes.
    pub(crate) listen: Option<Listen>,
    /// Whether a starting node runs the factory of each module that it may host, before `/readyz` reports it as ready.
    pub(crate) check_modules: bool,
}

impl Default for HealthSettings {
    fn default() -> Self {
        Self { listen: None, check_modules: true }
    }
}

/// Settings of the listener for Prometheus.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MetricsSettings {
    /// Address for `/metrics`, plain HTTP. Without it, the node offers no metrics.
    pub(crate) listen: Option<Listen>,
    /// Allows listening beyond loopback: everybody on the network can read the names and the load of modules and nodes.
    pub(crate) allow_plaintext: bool,
}

/// Settings of the database that has the state of durable modules, and the checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoreSettings {
    /// `sqlite:PATH` for the nodes of one machine, or `postgres://USER@HOST/DATABASE`. It may have a password. Empty: the
    /// file `store.db` in the node's `data_dir`.
    pub(crate) url: Secret,
    /// A file with the password for PostgreSQL. The node reads it for each new connection.
    pub(crate) password_file: Option<PathBuf>,
    /// Time limit for each request to the store. Calls wait as long for a store that is away.
    pub(crate) timeout: HumanDuration,
    /// How long the store keeps the answer of a `DEDUPE` call. Within this time, a call with the same id has no effect.
    pub(crate) dedupe_ttl: HumanDuration,
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            url: Secret::default(),
            password_file: None,
            timeout: HumanDuration::seconds(5),
            dedupe_ttl: HumanDuration::seconds(3600),
        }
    }
}

/// Settings of events, one-way calls, reminders and jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeliverySettings {
    /// The attempts of a delivery, after which it is a dead letter. 20 take about an hour.
    pub(crate) max_attempts: u32,
    /// The time limit of one attempt.
    pub(crate) timeout: HumanDuration,
    /// The maximum number of calls that wait in one shard for one module. Further ones are refused when they are sent.
    pub(crate) max_backlog: u64,
}

impl Default for DeliverySettings {
    fn default() -> Self {
        Self { max_attempts: 20, timeout: HumanDuration::seconds(60), max_backlog: 2_000_000 }
    }
}

/// Settings of the checkpoints of modules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CheckpointSettings {
    /// URL of an object store that every node reaches: `s3://bucket/prefix`, or `file:///var/lib/shop/checkpoints` on a
    /// shared file system. Empty: the checkpoints are in the node's store.
    pub(crate) url: String,
    /// Time limit for each request to the store, and for a module to write or to read a checkpoint.
    pub(crate) timeout: HumanDuration,
}

/// Settings of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LogSettings {
    /// Log level, or levels by target: `info`, or `warn,shop=debug`.
    pub(crate) filter: String,
    /// Format of log lines.
    pub(crate) format: LogFormat,
}

/// Formats of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    /// Text for people.
    Text,
    /// A JSON object per line, for programs.
    Json,
}

impl Default for CheckpointSettings {
    fn default() -> Self {
        Self { url: String::new(), timeout: HumanDuration::seconds(30) }
    }
}

impl Default for NodeSettings {
    fn default() -> Self {
        Self {
            name: NodeId::parse("node-1").expect("a good name"),
            data_dir: None,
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
            listen: Listen::loopback(7002),
            advertise: None,
            allow_plaintext: false,
            seeds: Vec::new(),
            seeds_file: None,
            initial_voters: Vec::new(),
            max_voters: 5,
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
            epoch_offset: 0,
            abort_when_stuck: true,
            dedupe_entries: 10_000,
            dedupe_bytes: ByteSize::mebibytes(16),
        }
    }
}

impl Default for IngressSettings {
    fn default() -> Self {
        Self {
            listen: Listen::loopback(7000),
            allow_plaintext: false,
            tls: None,
            max_connections: 10_000,
            max_sockets: 10_000,
            max_concurrent_streams: 256,
            max_message_size: ByteSize::mebibytes(4),
            max_request_bytes: ByteSize::mebibytes(128),
            max_response_bytes: ByteSize::mebibytes(128),
            message_timeout: HumanDuration::seconds(30),
            client_address_header: None,
            stop_delay: HumanDuration::seconds(0),
            max_header_list_size: ByteSize::kibibytes(16),
            keepalive_interval: HumanDuration::seconds(10),
            keepalive_timeout: HumanDuration::seconds(5),
            max_connection_age: None,
            max_connection_age_grace: HumanDuration::seconds(300),
            handshake_timeout: HumanDuration::seconds(5),
            preface_timeout: HumanDuration::seconds(5),
            // Google Cloud's load balancers keep a connection for 600 seconds.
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
        Self { enabled: true, listen: Listen::loopback(7001), operators: None }
    }
}

impl Default for LogSettings {
    fn default() -> Self {
        Self { filter: "info".to_owned(), format: LogFormat::Text }
    }
}

/// A wrong setting, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A file can't be read.
    #[error("can't read the configuration file {}: {error}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error message.
        error: String,
    },
    /// A file is not TOML.
    #[error("{}:{line}:{column}: {problem}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The column, from 1.
        column: usize,
        /// The problem.
        problem: String,
    },
    /// No setting has this key.
    #[error("{origin}: there is no setting `{key}`{}", suggested(.suggestion))]
    Unknown {
        /// The place where the key was set.
        origin: Origin,
        /// The key, with dots.
        key: String,
        /// A known key that is similar.
        suggestion: Option<String>,
    },
    /// A value is invalid.
    #[error("{origin}: `{key}{}`: {problem}", shown(.value))]
    Value {
        /// The place where the key was set.
        origin: Origin,
        /// The key, with dots.
        key: String,
        /// The value as TOML, if it may be shown.
        value: Option<String>,
        /// The problem, and the remedy.
        problem: String,
    },
}

fn suggested(suggestion: &Option<String>) -> String {
    suggestion.as_ref().map(|key| format!("; did you mean `{key}`?")).unwrap_or_default()
}

fn shown(value: &Option<String>) -> String {
    value.as_ref().map(|value| format!(" = {value}")).unwrap_or_default()
}

type ModuleReader = fn(Table) -> Result<Reading<Box<dyn Any + Send>>, Fault>;

/// The function that reads one module's configuration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ModuleConfig {
    read: ModuleReader,
}

impl ModuleConfig {
    pub(crate) fn of<T>() -> Self
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        Self {
            read: |table| {
                let Reading { value, effective, unknown } = read::<T>(table)?;
                Ok(Reading { value: Box::new(value) as Box<dyn Any + Send>, effective, unknown })
            },
        }
    }

    /// Returns a reader that takes any table, and needs none.
    pub(crate) fn ignored() -> Self {
        Self { read: |_| Ok(Reading { value: Box::new(()), effective: Table::new(), unknown: Vec::new() }) }
    }
}

/// The settings and every module's configuration, read and checked.
#[derive(Debug)]
pub(crate) struct Configuration {
    pub(crate) settings: Settings,
    pub(crate) modules: ModuleValues,
    pub(crate) resources: ModuleValues,
    /// Every setting in force, with its origin.
    pub(crate) entries: Vec<Setting>,
    /// The environment variables of OpenTelemetry, without the headers, which may hold secrets.
    pub(crate) otel: BTreeMap<String, String>,
}

/// A setting in force, as `APP config` prints it.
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
    /// The key, with dots.
    pub key: String,
    /// The value, as TOML.
    pub value: String,
    /// The place where the value was set.
    pub origin: String,
}

impl Configuration {
    /// Reads all sources. Each module and each resource comes with the reader of its configuration, if it has one.
    ///
    /// # Errors
    /// All faults that were found. Their correction may reveal more.
    pub(crate) fn load(
        sources: &ConfigSources,
        modules: &[Configured<'_>],
        resources: &[Configured<'_>],
    ) -> Result<Self, Vec<ConfigError>> {
        let names: Vec<&str> = modules.iter().map(|(name, _)| *name).collect();
        let all_names: Vec<&str> = modules.iter().chain(resources).map(|(name, _)| *name).collect();
        let (mut tree, layers) = Layers::merge(sources, &all_names)?;
        let mut errors = Vec::new();
        let mut effective = Table::new();

        let module_tables = tree.remove("modules");
        let resource_tables = tree.remove("resources");
        let settings = match read_leniently(tree, "", &layers, read::<Settings>) {
            Ok(read) => {
                errors.extend(read.unknown.iter().map(|key| layers.unknown("", key, &read.effective)));
                effective = read.effective;
                Some(read.value)
            }
            Err(fault) => {
                errors.push(layers.fault("", fault.without_url()));
                None
            }
        };
        if let Some(settings) = &settings {
            errors.extend(
                settings
                    .faults_by_module(&names)
                    .into_iter()
                    .map(|(key, problem)| layers.value_error(&key, None, problem)),
            );
            errors.extend(settings.faults().into_iter().map(|(key, problem)| {
                let value = flatten(&effective).into_iter().find(|(known, _)| known == key).map(|(_, value)| value);
                layers.value_error(key, value.as_ref(), problem)
            }));
        }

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
                Ok(Self { otel: otel.cloned().collect(), settings, modules, resources, entries })
            }
            _ => Err(errors),
        }
    }

    /// Returns the place where a setting was set.
    pub(crate) fn origin(&self, key: &str) -> String {
        self.entries.iter().find(|entry| entry.key == key).map_or_else(String::new, |entry| entry.origin.clone())
    }
}

/// The configuration of each module or resource that has one.
pub(crate) type ModuleValues = BTreeMap<String, Box<dyn Any + Send>>;

/// The name of a module or a resource, and the reader of its configuration.
pub(crate) type Configured<'a> = (&'a str, Option<ModuleConfig>);

/// Reads `[modules.NAME]` or `[resources.NAME]`. `kind` is the singular.
fn read_section(
    kind: &str,
    tables: Option<Value>,
    owners: &[Configured<'_>],
    layers: &Layers,
    errors: &mut Vec<ConfigError>,
) -> (ModuleValues, Table) {
    let section = format!("{kind}s");
    let mut tables = match tables {
        None => Table::new(),
        Some(Value::Table(tables)) => tables,
        Some(other) => {
            let problem = format!("expected a table for each {kind}: [{section}.NAME], not {}", other.type_str());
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
                let problem = format!("expected a table: [{prefix}], not {}", other.type_str());
                errors.push(layers.value_error(&prefix, None, problem));
                continue;
            }
        };
        let Some(config) = config else {
            if !table.is_empty() {
                let problem = format!("{kind} `{name}` takes no configuration; remove it");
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
            Err(fault) => errors.push(layers.fault(&prefix, fault.without_values())),
        }
    }
    let known: Table = owners.iter().map(|(name, _)| ((*name).to_owned(), Value::Boolean(true))).collect();
    errors.extend(tables.keys().map(|name| layers.unknown(&section, name, &known)));
    (values, effective)
}

/// A value that was read. `effective` is the value as a table with all defaults. `unknown` has the keys that the type
/// lacks.
struct Reading<T> {
    value: T,
    effective: Table,
    unknown: Vec<String>,
}

/// An error of serde, with its key and the value found there.
pub(crate) struct Fault {
    key: String,
    value: Option<Value>,
    problem: String,
}

impl Fault {
    /// Removes the value that was found: a module's values may be secret, and serde's messages show them.
    fn without_values(self) -> Self {
        let problem = match (self.problem.strip_prefix("invalid "), self.problem.rsplit_once(", expected ")) {
            (Some(_), Some((_, expected))) => format!("expected {expected}"),
            _ => self.problem,
        };
        Self { value: None, problem, ..self }
    }

    /// Removes the value that was found if it is the URL of a database, which may have a password.
    fn without_url(self) -> Self {
        let is_url = self.value.as_ref().is_some_and(|value| value.to_string().contains("postgres"));
        if is_url { self.without_values() } else { self }
    }
}

/// Reads a table. If a value from the environment or a flag has the wrong type, reads it as text instead.
fn read_leniently<T>(
    mut table: Table,
    prefix: &str,
    layers: &Layers,
    read: impl Fn(Table) -> Result<Reading<T>, Fault>,
) -> Result<Reading<T>, Fault> {
    loop {
        match read(table.clone()) {
            Err(fault) if layers.as_text(prefix, &fault.key, &mut table) => {}
            read => return read,
        }
    }
}

fn read<T: Serialize + DeserializeOwned>(table: Table) -> Result<Reading<T>, Fault> {
    let mut unknown = Vec::new();
    let mut track = serde_path_to_error::Track::new();
    let tracked = serde_path_to_error::Deserializer::new(Value::Table(table.clone()), &mut track);
    let value: Result<T, _> = serde_ignored::deserialize(tracked, |path| unknown.push(key_of(&path.to_string())));
    let value = value.map_err(|error: toml::de::Error| {
        let key = key_of(&track.path().to_string());
        let value = flatten(&table).into_iter().find(|(known, _)| *known == key).map(|(_, value)| value);
        Fault { key, value, problem: with_near_key(error.message(), &unknown) }
    })?;
    // TOML can't print some values, such as a number above its largest. They are in force all the same.
    let effective = Table::try_from(&value).unwrap_or_default();
    Ok(Reading { value, effective, unknown })
}

/// Adds the key that was probably meant, if a field is missing. `unknown` has the keys that the type lacks.
fn with_near_key(problem: &str, unknown: &[String]) -> String {
    let Some(missing) = problem.strip_prefix("missing field `").and_then(|rest| rest.strip_suffix('`')) else {
        return problem.to_owned();
    };
    let mut names = unknown.iter().map(|key| key.rsplit('.').next().unwrap_or_default());
    match names.find(|name| strsim::jaro_winkler(name, missing) > 0.8) {
        Some(near) => format!("`{missing}` is missing, and `{near}` is an unknown key; did you mean `{missing}`?"),
        None => format!("{problem}; set it in the file, by `--set`, or in the environment"),
    }
}

/// Returns the key of a path from serde's trackers, which write `?` for the inside of an `Option`, and `.` for no key.
fn key_of(path: &str) -> String {
    path.split('.').filter(|part| !matches!(*part, "" | "?")).collect::<Vec<_>>().join(".")
}

impl Settings {
    /// Returns the settings of a listener for other nodes or for operators, whose certificates are in `trust`.
    /// `server::ingress::http` lifts the limits that are meant for single clients.
    pub(crate) fn private_listener(&self) -> IngressSettings {
        // A node that takes few clients still needs several connections for each other node.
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

/// Returns the file to read when none is named: `APP.toml` in the working directory, if it exists.
pub(crate) fn default_file(application: &str) -> Option<PathBuf> {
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
    fn missing_field_names_the_key_that_was_probably_meant() {
        let problem = |unknown: &str| with_near_key("missing field `peak`", &[unknown.to_owned()]);
        assert_eq!(problem("hours.peek"), "`peak` is missing, and `peek` is an unknown key; did you mean `peak`?");
        assert!(problem("colour").starts_with("missing field `peak`; set it"));
    }
}
