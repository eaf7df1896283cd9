//! Validates constraints that the setting types cannot express, such as ranges and dependencies between settings.

use std::net::SocketAddr;

use outpost_credentials::secret::ClusterSecret;
use tracing_subscriber::filter::LevelFilter;

use super::{AuthSettings, ClientCertificates, ClusterSettings, IngressSettings, Settings, TrustSettings};

/// Validation errors, as `(key, message)` pairs.
#[derive(Default)]
struct ValidationErrors(Vec<(String, String)>);

impl ValidationErrors {
    fn add(&mut self, key: &str, problem: &str) {
        self.0.push((key.to_owned(), problem.to_owned()));
    }
}

impl Settings {
    /// Validates the settings and returns a `(key, message)` pair for each error.
    pub(super) fn validate(&self) -> Vec<(String, String)> {
        let mut errors = ValidationErrors::default();
        self.check_durations(&mut errors);
        self.check_node(&mut errors);
        check_cluster(&self.cluster, &mut errors);
        self.check_listeners(&mut errors);
        check_trust(&self.trust, &mut errors);
        self.check_secret(&mut errors);
        check_auth(&self.auth, &mut errors);
        check_ingress(&self.ingress, &mut errors);
        self.check_log(&mut errors);
        if self.sql.max_connections < 2 {
            errors.add("sql.max_connections", "must be at least 2, so that jobs leave a connection for requests");
        }
        errors.0
    }

    fn check_durations(&self, errors: &mut ValidationErrors) {
        let Self { node, cluster, ingress, store, .. } = self;
        for (key, duration) in [
            ("node.start_timeout", node.start_timeout),
            ("store.timeout", store.timeout),
            ("store.dedupe_ttl", store.dedupe_ttl),
            ("cluster.move_timeout", cluster.move_timeout),
            ("ingress.keepalive_interval", ingress.keepalive_interval),
            ("ingress.keepalive_timeout", ingress.keepalive_timeout),
            // If no age is set, substitute the grace period, which must be nonzero anyway.
            ("ingress.max_connection_age", ingress.max_connection_age.unwrap_or(ingress.max_connection_age_grace)),
            ("ingress.max_connection_age_grace", ingress.max_connection_age_grace),
            ("ingress.handshake_timeout", ingress.handshake_timeout),
            ("ingress.preface_timeout", ingress.preface_timeout),
            ("ingress.idle_timeout", ingress.idle_timeout),
            ("ingress.message_timeout", ingress.message_timeout),
        ] {
            if duration.get().is_zero() {
                errors.add(key, "must be greater than zero");
            }
        }
        if ingress.stop_delay.get() > node.stop_timeout.get() / 2 {
            errors.add(
                "ingress.stop_delay",
                "must be at most half of `node.stop_timeout`, to leave time for in-flight calls to finish",
            );
        }
    }

    fn check_node(&self, errors: &mut ValidationErrors) {
        let Self { node, supervision, .. } = self;
        if node.max_concurrent_activations == 0 {
            errors.add("node.max_concurrent_activations", "must be at least 1");
        }
        if !(50..=3_600_000).contains(&supervision.stall_threshold.get().as_millis()) {
            errors.add(
                "supervision.stall_threshold",
                "must be between 50ms and 1h, because threads are sampled every 50ms",
            );
        }
        if supervision.stuck_threshold.get().as_secs() == 0
            || supervision.stuck_threshold.get() < supervision.stall_threshold.get()
        {
            errors.add(
                "supervision.stuck_threshold",
                "must be at least 1s and not less than `supervision.stall_threshold`",
            );
        }
        if node.worker_threads > 1024 {
            errors.add("node.worker_threads", "must be at most 1024; use 0 for one thread per core");
        }
        for (key, value) in &node.labels {
            if key.is_empty() || key.len() > 63 || value.len() > 255 {
                errors
                    .add("node.labels", "label keys must be 1 to 63 bytes long, and values must not exceed 255 bytes");
            }
        }
        if node.labels.len() > 64 {
            errors.add("node.labels", "a node can have at most 64 labels");
        }
    }

    fn check_listeners(&self, errors: &mut ValidationErrors) {
        let Self { cluster, ingress, admin, metrics, .. } = self;
        let open = !cluster.listen.is_loopback();
        if open && !cluster.allow_plaintext && !self.has_mutual_tls() {
            errors.add(
                "cluster.listen",
                "a non-loopback address without TLS lets anyone on the network read and modify calls and placement; \
                 set `cluster.secret`, or accept the risk with `cluster.allow_plaintext = true`",
            );
        }
        if cluster.advertise.as_deref().is_some_and(|address| !is_connectable(address)) {
            errors.add(
                "cluster.advertise",
                "expected a host and port that other nodes can connect to, such as \"node-1.example:7002\"",
            );
        }
        if cluster.listen.address().ip().is_unspecified() && cluster.advertise.is_none() {
            errors.add(
                "cluster.listen",
                "other nodes cannot connect to a wildcard address; set `cluster.advertise` to a reachable address",
            );
        }
        let open = !ingress.listen.is_loopback();
        if open && ingress.tls.is_none() && !ingress.allow_plaintext {
            errors.add(
                "ingress.listen",
                "a non-loopback address without TLS lets anyone on the network read and modify requests; set \
                 `ingress.tls.certificate` and `ingress.tls.key`, or accept the risk with `ingress.allow_plaintext = \
                 true`",
            );
        }
        if !admin.listen.is_loopback() && !self.has_mutual_tls() {
            errors.add(
                "admin.listen",
                "must be a loopback address, such as \"127.0.0.1:7001\", because the admin API is unauthenticated \
                 unless `cluster.secret` is set",
            );
        }
        let open = metrics.listen.is_some_and(|listen| !listen.is_loopback());
        if open && !metrics.allow_plaintext {
            errors.add(
                "metrics.listen",
                "a non-loopback address lets anyone on the network read the names and load of modules and nodes; \
                 accept the risk with `metrics.allow_plaintext = true`",
            );
        }
    }

    fn check_secret(&self, errors: &mut ValidationErrors) {
        if self.cluster.has_secret()
            && let Err(error) = ClusterSecret::parse(self.cluster.secret.expose())
        {
            errors.add("cluster.secret", &error.to_string());
        }
        if self.trust.certificate.is_some() && !self.cluster.has_secret() {
            errors.add(
                "cluster.secret",
                "must be set along with `trust.certificate`, because gossip is encrypted with a key that is derived from \
                 it; run `outpost secret generate` and give every node the same value",
            );
        }
    }

    fn check_log(&self, errors: &mut ValidationErrors) {
        let log = &self.log;
        if let Err(error) = tracing_subscriber::EnvFilter::try_new(&log.filter) {
            let problem = format!(
                "{error}; expected a level (error, warn, info, debug, trace) or a filter such as `warn,shop=debug`"
            );
            errors.add("log.filter", &problem);
        } else if let Some(word) = unknown_log_level(&log.filter) {
            let problem = format!("unknown log level `{word}`; use error, warn, info, debug, trace or TARGET=LEVEL");
            errors.add("log.filter", &problem);
        }
    }
}

/// Returns `true` if `address` has the form `HOST:PORT`, and neither part is a wildcard.
fn is_connectable(address: &str) -> bool {
    if let Ok(address) = address.parse::<SocketAddr>() {
        return !address.ip().is_unspecified() && address.port() != 0;
    }
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_name && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Returns the first directive in `filter` that is a bare word but not a log level.
///
/// `EnvFilter` treats such a word as a target, so a misspelled level would silently disable all other logs.
fn unknown_log_level(filter: &str) -> Option<&str> {
    let mut directives = filter.split(',').map(str::trim);
    directives.find(|directive| !directive.contains(['=', '[', ']']) && directive.parse::<LevelFilter>().is_err())
}

fn check_cluster(cluster: &ClusterSettings, errors: &mut ValidationErrors) {
    if cluster.name.len() > 63 {
        errors.add("cluster.name", "must not exceed 63 bytes");
    }
    if !(50..=10_000).contains(&cluster.gossip_interval.get().as_millis()) {
        errors.add("cluster.gossip_interval", "must be between 50ms and 10s");
    }
    if !(4.0..=100.0).contains(&cluster.phi_threshold) {
        errors.add(
            "cluster.phi_threshold",
            "must be between 4.0 and 100.0; 12.0 is recommended for a gossip interval of 500ms",
        );
    }
    if cluster.max_concurrent_moves == 0 {
        errors.add("cluster.max_concurrent_moves", "must be at least 1, otherwise modules cannot be moved");
    }
    if cluster.handover_timeout.get() <= cluster.seal_timeout.get() {
        errors.add(
            "cluster.handover_timeout",
            "must be longer than `cluster.seal_timeout`, because sealing is part of the handover",
        );
    }
    if !(1..=300).contains(&cluster.lease_duration.get().as_secs()) {
        errors.add("cluster.lease_duration", "must be between 1s and 5m");
    }
}

fn check_trust(trust: &TrustSettings, errors: &mut ValidationErrors) {
    for (key, path) in [("trust.certificate", &trust.certificate), ("trust.key", &trust.key), ("trust.ca", &trust.ca)] {
        if path.is_none() && (trust.certificate.is_some() || trust.key.is_some() || trust.ca.is_some()) {
            errors.add(key, "missing value; `trust.certificate`, `trust.key` and `trust.ca` must be set together");
        }
    }
}

fn check_auth(auth: &AuthSettings, errors: &mut ValidationErrors) {
    for (name, jwt) in &auth.jwt {
        let key = |setting| format!("auth.jwt.{name}.{setting}");
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            errors
                .add(&format!("auth.jwt.{name}"), "the name of an issuer must consist of letters, digits, `-` and `_`");
        }
        if jwt.issuer.is_empty() {
            errors.add(&key("issuer"), "must not be empty; set it to the `iss` claim of the tokens to accept");
        } else if auth.jwt.iter().any(|(other_name, other)| other_name < name && other.issuer == jwt.issuer) {
            errors.add(&key("issuer"), "another section has the same issuer; list all of its `audiences` in one");
        }
        if jwt.audiences.is_empty() || jwt.audiences.iter().any(String::is_empty) {
            errors.add(
                &key("audiences"),
                "must list at least one accepted value, and no empty strings; if the tokens have no `aud` claim, set \
                 `audience_claim` to the claim that names their client",
            );
        }
        if jwt.algorithms.is_empty() {
            errors.add(&key("algorithms"), "must list at least one algorithm, such as \"ES256\"");
        }
        if jwt.leeway.get().as_secs() > 600 {
            errors.add(&key("leeway"), "must be at most 10m");
        }
    }
}

fn check_ingress(ingress: &IngressSettings, errors: &mut ValidationErrors) {
    if let Some(tls) = &ingress.tls
        && tls.client_certificates == ClientCertificates::Required
        && tls.client_ca.is_none()
    {
        errors.add("ingress.tls.client_ca", "must be set when `ingress.tls.client_certificates` is `required`");
    }
    if ingress.max_connections == 0 {
        errors.add("ingress.max_connections", "must be at least 1, otherwise clients cannot connect");
    }
    if ingress.max_concurrent_streams == 0 {
        errors.add("ingress.max_concurrent_streams", "must be at least 1, otherwise clients cannot make calls");
    }
    if !(1..=u64::from(u32::MAX)).contains(&ingress.max_message_size.bytes()) {
        errors.add("ingress.max_message_size", "must be between 1 byte and 4GiB, the maximum length of a gRPC message");
    } else if ingress.max_request_bytes.bytes() < (4 * ingress.max_message_size.bytes()).max(1 << 20) {
        errors.add(
            "ingress.max_request_bytes",
            "must be at least 1MiB and at least four times `ingress.max_message_size`",
        );
    }
    if ingress.client_address_header.as_deref().is_some_and(|name| http::HeaderName::try_from(name).is_err()) {
        errors.add("ingress.client_address_header", "expected an HTTP header name, such as `x-forwarded-for`");
    }
    if !(1024..=16 << 20).contains(&ingress.max_header_list_size.bytes()) {
        errors.add("ingress.max_header_list_size", "must be between 1KiB and 16MiB");
    }
    for origin in &ingress.allowed_origins {
        let web = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
        if origin != "*" && !web.is_some_and(|host| !host.is_empty() && !host.contains('/')) {
            errors.add(
                "ingress.allowed_origins",
                "expected an origin without a path, such as \"https://shop.example\", or \"*\" to allow any origin",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_needs_a_host_and_a_port() {
        for good in ["node-1.example:7002", "10.0.0.1:7002", "[fd00::1]:7002"] {
            assert!(is_connectable(good), "{good}");
        }
        for bad in ["node-1", ":7002", "node-1:0", "10.0.0.1:0", "0.0.0.0:7002", "fd00::1:7002", "http://node-1:7002"] {
            assert!(!is_connectable(bad), "{bad}");
        }
    }

    #[test]
    fn bare_word_in_log_filter_must_be_a_level() {
        assert_eq!(unknown_log_level("warning"), Some("warning"));
        assert_eq!(unknown_log_level("shop=debug,verbose"), Some("verbose"));
        for filter in ["", "off", "INFO", "3", "warn,shop=debug", "info,outpost::=warn", "shop[request]"] {
            assert_eq!(unknown_log_level(filter), None, "{filter}");
        }
    }
}
