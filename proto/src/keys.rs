//! Keys of gossip and of call metadata, on which nodes of different versions have to agree.

/// Keys of the values that a node gossips about itself. Values are text. An object that is too large for one value
/// continues under `KEY.1`, `KEY.2` and so on.
pub mod gossip {
    /// The node's lifecycle: `joining`, `ready`, `draining` or `leaving`.
    pub const LIFECYCLE: &str = "lifecycle";
    /// `true` once the process was told to end. Module state that can't be moved is lost with the process.
    pub const ENDS: &str = "ends";
    /// The address of the ingress, `HOST:PORT`.
    pub const INGRESS: &str = "ingress";
    /// `true` if the ingress speaks TLS.
    pub const INGRESS_TLS: &str = "ingress.tls";
    /// The address of the admin API, `HOST:PORT`.
    pub const ADMIN: &str = "admin";
    /// The application's name.
    pub const APPLICATION: &str = "app";
    /// The application's version.
    pub const VERSION: &str = "app.version";
    /// The node's [protocol level](crate::protocol), in decimal.
    pub const PROTOCOL: &str = "protocol";
    /// The node's number in the placement log's consensus.
    pub const RAFT_ID: &str = "raft.id";
    /// `true` if the node's log outlives its process.
    pub const PERSISTENT: &str = "persistent";
    /// The id of the cluster that the node belongs to.
    pub const CLUSTER: &str = "cluster";
    /// The reason why the node does not trust its wall clock; empty if it does.
    pub const CLOCK: &str = "clock";
    /// The health of the node's lease: a JSON string.
    pub const LEASE: &str = "lease";
    /// The reason why a starting node is not ready: a JSON object, or `null`.
    pub const UNREADY: &str = "unready";
    /// The node's labels: a JSON object.
    pub const LABELS: &str = "labels";
    /// The modules that the node hosts: a JSON object, from module to instance.
    pub const HOSTING: &str = "hosting";
    /// The modules that fail or stall on the node: a JSON object, from module to trouble.
    pub const TROUBLES: &str = "troubles";
    /// The measured load of the node's shards: a JSON object, from shard to calls a second and KiB.
    pub const SHARD_LOADS: &str = "shard-loads";
    /// The health of each external module: a JSON object.
    pub const EXTERNALS: &str = "externals";
    /// The node's demand for each pool: a JSON object.
    pub const POOLS: &str = "pools";
    /// The node's load: a JSON object.
    pub const LOAD: &str = "load";
    /// The expiry of the node's certificate, the ids of its gossip keys, and problems with either: a JSON object.
    pub const TRUST: &str = "trust";
}

/// Keys of metadata that nodes add to calls. All begin with `outpost-`. Nodes drop such metadata when it comes from
/// outside, except for [`CALL_ID`](metadata::CALL_ID).
pub mod metadata {
    /// The prefix of all keys.
    pub const PREFIX: &str = "outpost-";
    /// The id of an event or a one-way call. It is the same in each attempt.
    pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
    /// The number of times that nodes have forwarded the call, in decimal.
    pub const HOPS: &str = "outpost-hops";
    /// The epoch of a module. On a call, it is the epoch that the call was routed by. On an answer, it is the epoch that
    /// the call was served at. On an error, it is the epoch that the error is about.
    pub const EPOCH: &str = "outpost-epoch";
    /// The fence, on an answer. Answers of lower epochs do not count any more, as far as the answering node knows.
    pub const FENCE: &str = "outpost-fence";
    /// The modules that a call has passed through: a set of 128 bits in hexadecimal. Each module's name sets one bit.
    pub const CHAIN: &str = "outpost-chain";
    /// The client that has begun a call, if the node that received the call knows it: an `outpost.cluster.v1.Client`.
    pub const CLIENT: &str = "outpost-client-bin";
    /// The entities that a call is inside: an `outpost.cluster.v1.EntityChain`.
    pub const ENTITIES: &str = "outpost-entities-bin";
    /// The range of hashes that a call without a key is for: `1100-11ff`.
    pub const RANGE: &str = "outpost-range";
    /// The client and the connection that a call has come from, as one number in decimal.
    pub const REQUESTER: &str = "outpost-requester";
    /// The number of calls that a call is nested in.
    pub const DEPTH: &str = "outpost-depth";
    /// The module's new place, on an answer of a node that it has left: `EPOCH NODE`.
    pub const MOVED: &str = "outpost-moved";
    /// The outcome, on an error of the framework's own: `not-executed` or `unknown`. The module may have run only if it is
    /// `unknown`.
    pub const OUTCOME: &str = "outpost-outcome";
    /// The reason, on an error of the framework's own. It is a stable word: `moved`, `connection-lost` and so on.
    pub const REASON: &str = "outpost-reason";
    /// Present if a method has returned an error and still committed its changes.
    pub const COMMITTED: &str = "outpost-committed";
    /// The node or the external server whose connection has broken, on an error with the reason `connection-lost`.
    pub const LOST_HOST: &str = "outpost-lost-host";
    /// The id of a call, which stays the same when the call is made again. A client may set its own.
    pub const CALL_ID: &str = "outpost-call-id";
    /// On a node's repeat of a `DEDUPE` call: the lowest epoch at which an earlier try may have run.
    pub const REPEAT: &str = "outpost-repeat";
}

/// Names of fields that calls between nodes often have. A field travels as its position in this list, counted from 1. The
/// list changes only with the [protocol level](crate::protocol).
pub const KNOWN_FIELDS: [&str; 18] = [
    "content-type",
    "user-agent",
    "grpc-timeout",
    "grpc-accept-encoding",
    "grpc-encoding",
    "grpc-status",
    "grpc-message",
    "grpc-status-details-bin",
    metadata::HOPS,
    metadata::EPOCH,
    metadata::FENCE,
    metadata::CHAIN,
    metadata::DEPTH,
    metadata::MOVED,
    metadata::OUTCOME,
    metadata::REASON,
    metadata::CALL_ID,
    "date",
];

/// The labels that have a meaning to nodes.
pub mod labels {
    /// The only module that the node hosts. An operator sets it, for the machines of a pool.
    pub const DEDICATED: &str = "outpost-only";
    /// The architecture: `x86_64`, `aarch64`.
    pub const ARCH: &str = "arch";
    /// The operating system: `linux`.
    pub const OS: &str = "os";
    /// The number of cores that the process may use.
    pub const CPUS: &str = "cpus";
    /// The prefix of a feature of the CPU: `cpu-avx2 = "true"`.
    pub const CPU_FEATURE: &str = "cpu-";
    /// The memory that the process may use, in whole GiB.
    pub const MEMORY: &str = "memory-gib";
    /// Whether the process has a GPU.
    pub const GPU: &str = "gpu";
    /// The number of GPUs.
    pub const GPUS: &str = "gpus";
    /// The maker of the GPUs: `nvidia`, `amd`, `intel`.
    pub const GPU_VENDOR: &str = "gpu-vendor";
    /// The number of accelerators that are no GPUs.
    pub const ACCELERATORS: &str = "accelerators";

    /// Returns whether nearly each node has a label by itself, so that a short list leaves the label out.
    #[must_use]
    pub fn is_usual(label: &str, value: &str) -> bool {
        [ARCH, OS, CPUS, MEMORY].contains(&label)
            || label.starts_with(CPU_FEATURE)
            || matches!((label, value), (GPU, "false") | (GPUS | ACCELERATORS, "0"))
    }
}
