//! Checks what the types of settings can't express: bounds, and settings that need or exclude each other.

use std::{collections::BTreeSet, net::SocketAddr};

use url::Url;

use super::{
    AuthSettings, ClientCertificates, ClusterSettings, IngressSettings, PlaintextGossip, Seed, Settings, TrustSettings,
};

/// The key of each invalid setting, with the problem.
#[derive(Default)]
struct Faults(Vec<(&'static str, String)>);

impl Faults {
    fn add(&mut self, key: &'static str, problem: &str) {
        self.0.push((key, problem.to_owned()));
    }
}

impl Settings {
    /// Returns the key of each invalid setting, with the problem.
    pub(super) fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Faults::default();
        self.check_times(&mut faults);
        self.check_node(&mut faults);
        check_cluster(&self.cluster, &mut faults);
        self.check_listeners(&mut faults);
        check_trust(&self.trust, &mut faults);
        check_auth(&self.auth, &mut faults);
        check_ingress(&self.ingress, &mut faults);
        self.check_output(&mut faults);
        faults.0
    }

    fn check_times(&self, faults: &mut Faults) {
        let Self { node, cluster, ingress, store, checkpoints, .. } = self;
        for (key, span) in [
            ("node.start_timeout", node.start_timeout),
            ("store.timeout", store.timeout),
            ("store.dedupe_ttl", store.dedupe_ttl),
            ("checkpoints.timeout", checkpoints.timeout),
            ("cluster.move_timeout", cluster.move_timeout),
            ("ingress.keepalive_interval", ingress.keepalive_interval),
            ("ingress.keepalive_timeout", ingress.keepalive_timeout),
            ("ingress.max_connection_age", ingress.max_connection_age.unwrap_or(ingress.max_connection_age_grace)),
            ("ingress.max_connection_age_grace", ingress.max_connection_age_grace),
            ("ingress.handshake_timeout", ingress.handshake_timeout),
            ("ingress.preface_timeout", ingress.preface_timeout),
            ("ingress.idle_timeout", ingress.idle_timeout),
            ("ingress.message_timeout", ingress.message_timeout),
        ] {
            if span.get().is_zero() {
                faults.add(key, "must be longer than zero");
            }
        }
        if ingress.stop_delay.get() > node.stop_timeout.get() / 2 {
            faults.add(
                "ingress.stop_delay",
                "must be at most half of `node.stop_timeout`, or calls in flight have no time left",
            );
        }
    }

    fn check_node(&self, faults: &mut Faults) {
        let Self { node, supervision, .. } = self;
        if node.max_concurrent_activations == 0 {
            faults.add("node.max_concurrent_activations", "must be at least 1");
        }
        if !(50..=3_600_000).contains(&supervision.stall_threshold.get().as_millis()) {
            faults.add(
                "supervision.stall_threshold",
                "must be from 50ms to 1h: the node looks at its threads every 50ms",
            );
        }
        if supervision.stuck_threshold.get().as_secs() == 0
            || supervision.stuck_threshold.get() < supervision.stall_threshold.get()
        {
            faults.add(
                "supervision.stuck_threshold",
                "must be at least 1s, and no shorter than `supervision.stall_threshold`",
            );
        }
        if node.worker_threads > 1024 {
            faults.add("node.worker_threads", "must be 1024 at the most; 0 is one thread a core");
        }
        for (key, value) in &node.labels {
            if key.is_empty() || key.len() > 63 || value.len() > 255 {
                faults.add("node.labels", "a label is a key of 1 to 63 bytes and a value of 255 bytes at the most");
            }
        }
        if node.labels.len() > 64 {
            faults.add("node.labels", "there may be 64 labels at the most");
        }
    }

    fn check_listeners(&self, faults: &mut Faults) {
        let Self { cluster, trust, ingress, admin, metrics, .. } = self;
        let open = !cluster.listen.is_loopback();
        if open && !cluster.allow_plaintext && trust.is_set() && !trust.seals() {
            faults.add(
                "cluster.listen",
                "is reachable from other machines, and everybody on the way can read and forge gossip; set \
                 `trust.gossip_keys` and leave `trust.plaintext_gossip` alone, or accept the risk with \
                 `cluster.allow_plaintext = true`",
            );
        }
        if open && !cluster.allow_plaintext && !trust.is_set() {
            faults.add(
                "cluster.listen",
                "is reachable from other machines, and everybody on the way can read and change calls and placement; \
                 set `trust.certificate`, `trust.key` and `trust.ca`, or accept the risk with \
                 `cluster.allow_plaintext = true`",
            );
        }
        if let Some(advertise) = &cluster.advertise {
            let unspecified = advertise.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified());
            if unspecified || !matches!(Seed::parse(advertise), Ok(Seed::Host(_))) {
                faults.add(
                    "cluster.advertise",
                    "must be an address or a name that other nodes can connect to, with its port: \"node-1.example:7002\"",
                );
            }
        }
        if cluster.listen.address().ip().is_unspecified() && cluster.advertise.is_none() {
            faults
                .add("cluster.listen", "is not an address that other nodes can reach; set `cluster.advertise` to one");
        }
        let open = !ingress.listen.is_loopback();
        if open && ingress.tls.is_none() && !ingress.allow_plaintext {
            faults.add(
                "ingress.listen",
                "is reachable from other machines, and without TLS everybody on the way can read and change calls; \
                 set `ingress.tls.certificate` and `ingress.tls.key`, or accept the risk with \
                 `ingress.allow_plaintext = true`",
            );
        }
        if !admin.listen.is_loopback() && !trust.is_set() {
            faults.add(
                "admin.listen",
                "must be a loopback address, such as \"127.0.0.1:7001\": without certificates (`trust.certificate`), \
                 whoever reaches it is trusted",
            );
        }
        let open = metrics.listen.is_some_and(|listen| !listen.is_loopback());
        if open && !metrics.allow_plaintext {
            faults.add(
                "metrics.listen",
                "is reachable from other machines, and whoever reaches it can read the names of modules and nodes, and how \
                 busy they are; accept that with `metrics.allow_plaintext = true`",
            );
        }
    }

    fn check_output(&self, faults: &mut Faults) {
        let Self { checkpoints, log, .. } = self;
        if !checkpoints.url.is_empty() && Url::parse(&checkpoints.url).is_err() {
            faults.add(
                "checkpoints.url",
                "is not a valid URL; write \"file:///var/lib/shop/checkpoints\" or \"s3://bucket/prefix\"",
            );
        }
        if let Err(error) = tracing_subscriber::EnvFilter::try_new(&log.filter) {
            let problem = format!("{error}; write a level (error, warn, info, debug, trace), or `warn,shop=debug`");
            faults.add("log.filter", &problem);
        }
    }
}

fn check_cluster(cluster: &ClusterSettings, faults: &mut Faults) {
    if cluster.name.len() > 63 {
        faults.add("cluster.name", "must be 63 bytes at the most");
    }
    if !matches!(cluster.max_voters, 1 | 3 | 5) {
        faults.add("cluster.max_voters", "must be 1, 3 or 5: with an even number, one more can fail no more nodes");
    }
    if !(50..=10_000).contains(&cluster.gossip_interval.get().as_millis()) {
        faults.add("cluster.gossip_interval", "must be from 50ms to 10s");
    }
    if !(4.0..=100.0).contains(&cluster.phi_threshold) {
        faults.add("cluster.phi_threshold", "must be from 4.0 to 100.0; 12.0 suits an interval of 500ms");
    }
    if cluster.max_concurrent_moves == 0 {
        faults.add("cluster.max_concurrent_moves", "must be at least 1, or nothing can move");
    }
    if cluster.handover_timeout.get() <= cluster.seal_timeout.get() {
        faults.add(
            "cluster.handover_timeout",
            "must be longer than `cluster.seal_timeout`, which is a part of it: raise both",
        );
    }
    if !(1..=300).contains(&cluster.lease_duration.get().as_secs()) {
        faults.add("cluster.lease_duration", "must be from 1s to 5m");
    }
    for seed in &cluster.seeds {
        if let Err(error) = Seed::parse(seed) {
            faults.add("cluster.seeds", &format!("`{seed}` is not a valid seed: {error}"));
        }
    }
    let voters: BTreeSet<_> = cluster.initial_voters.iter().collect();
    if voters.len() != cluster.initial_voters.len() || !matches!(voters.len(), 0 | 1 | 3 | 5) {
        faults.add("cluster.initial_voters", "must be the names of 1, 3 or 5 different nodes");
    }
}

fn check_trust(trust: &TrustSettings, faults: &mut Faults) {
    for (key, path) in [("trust.certificate", &trust.certificate), ("trust.key", &trust.key), ("trust.ca", &trust.ca)] {
        if path.is_none() && (trust.certificate.is_some() || trust.key.is_some() || trust.ca.is_some()) {
            faults.add(key, "is missing: a certificate, its key and the authorities go together");
        }
    }
    if trust.crl.is_some() && trust.ca.is_none() {
        faults.add("trust.crl", "is of use only with `trust.ca`");
    }
    if trust.plaintext_gossip != PlaintextGossip::Reject && trust.gossip_keys.is_none() {
        faults.add("trust.plaintext_gossip", "is of use only with `trust.gossip_keys`");
    }
}

fn check_auth(auth: &AuthSettings, faults: &mut Faults) {
    if let Some(jwt) = &auth.jwt {
        if jwt.issuer.is_empty() {
            faults.add("auth.jwt.issuer", "must name the one whose tokens are believed, as their claim `iss` does");
        }
        if jwt.audiences.is_empty() || jwt.audiences.iter().any(String::is_empty) {
            faults.add("auth.jwt.audiences", "must name whom tokens have to be for, as their claim `aud` does");
        }
        if jwt.algorithms.is_empty() {
            faults.add("auth.jwt.algorithms", "must name one at least, such as \"ES256\"");
        }
        if jwt.leeway.get().as_secs() > 600 {
            faults.add("auth.jwt.leeway", "must be 10m at the most");
        }
    }
}

fn check_ingress(ingress: &IngressSettings, faults: &mut Faults) {
    if let Some(tls) = &ingress.tls
        && tls.client_certificates == ClientCertificates::Required
        && tls.client_ca.is_none()
    {
        faults.add("ingress.tls.client_ca", "is missing: nobody could show a certificate that is believed");
    }
    if let Some(tls) = &ingress.tls
        && tls.client_crl.is_some()
        && tls.client_ca.is_none()
    {
        faults.add("ingress.tls.client_crl", "is of use only with `ingress.tls.client_ca`");
    }
    if ingress.max_connections == 0 {
        faults.add("ingress.max_connections", "must be at least 1, or no client can connect");
    }
    if ingress.max_concurrent_streams == 0 {
        faults.add("ingress.max_concurrent_streams", "must be at least 1, or no client can call");
    }
    if !(1..=u64::from(u32::MAX)).contains(&ingress.max_message_size.bytes()) {
        faults.add("ingress.max_message_size", "must be from 1 byte to 4 GiB, what a gRPC message can announce");
    } else if ingress.max_request_bytes.bytes() < (4 * ingress.max_message_size.bytes()).max(1 << 20) {
        faults.add("ingress.max_request_bytes", "must be at least 1MiB, and four times `ingress.max_message_size`");
    }
    if ingress.client_address_header.as_deref().is_some_and(|name| http::HeaderName::try_from(name).is_err()) {
        faults.add("ingress.client_address_header", "is not the name of a header; write `x-forwarded-for`, say");
    }
    if !(1024..=16 << 20).contains(&ingress.max_header_list_size.bytes()) {
        faults.add("ingress.max_header_list_size", "must be from 1 KiB to 16 MiB");
    }
    for origin in &ingress.allowed_origins {
        let web = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
        if origin != "*" && !web.is_some_and(|host| !host.is_empty() && !host.contains('/')) {
            faults.add(
                "ingress.allowed_origins",
                "an origin is a scheme, a host and perhaps a port, without a path: \"https://shop.example\"; \
                 or \"*\" for every origin",
            );
        }
    }
}
