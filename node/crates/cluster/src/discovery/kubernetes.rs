//! Discovers seeds by watching the EndpointSlices of a Kubernetes Service.
//!
//! ```text
//! API server ─▶ kube watcher (list, then watch; relist after an interruption) ─▶ Slices ─▶ seed addresses
//! ```
//!
//! # Endpoint selection
//!
//! The discovery Service publishes pods before they are ready, so the `ready` condition is true for every endpoint,
//! even one on an unreachable machine. The `serving` condition reflects the pod's actual readiness and is used instead.
//! However, nodes only become ready after they have found each other, so starting endpoints are used as a fallback when
//! no other endpoint is serving. Without the fallback, a new cluster could never form.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    mem,
    net::{IpAddr, SocketAddr},
    pin::pin,
    time::Duration,
};

use futures_util::StreamExt as _;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{
    Api, Client, Config, ResourceExt as _,
    config::InferConfigError,
    core::Status,
    runtime::watcher::{self, Event, watcher},
};
use outpost_core::{
    config::{KubernetesService, seed::ServicePort},
    util::Backoff,
};
use outpost_identity::crypto;
use tokio::time::{sleep, timeout};
use tracing::{Dispatch, instrument::WithSubscriber as _};

use super::{REFRESH_INTERVAL, RETRY_INTERVAL, ResolvedSeeds};

const BACKOFF: Backoff = Backoff::new(RETRY_INTERVAL, REFRESH_INTERVAL);

/// Timeout for connecting to the API server.
///
/// This is shorter than [`REFRESH_INTERVAL`] so that a connection failure is reported within that interval.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP status returned by the API server when the requested resource version has expired.
const GONE: u16 = 410;

/// Watches a Service and passes its addresses to the callback. Runs until the future is dropped.
///
/// The local node's addresses, given in `own`, are excluded.
pub(super) async fn watch(service: KubernetesService, own: &[SocketAddr], publish: impl Fn(ResolvedSeeds)) {
    let client = loop {
        match connect().await {
            Ok(client) => break client,
            Err(error) => {
                let problem = format!("failed to watch seed `{service}`: {error}; retrying");
                publish(ResolvedSeeds { problems: BTreeSet::from([problem]), ..ResolvedSeeds::default() });
            }
        }
        sleep(REFRESH_INTERVAL).await;
    };
    let namespace = service.namespace.as_deref().unwrap_or(client.default_namespace()).to_owned();
    let api: Api<EndpointSlice> = Api::namespaced(client, &namespace);
    let selector = watcher::Config::default().labels(&format!("kubernetes.io/service-name={}", service.name));
    let mut events = pin!(watcher(api, selector));
    let mut slices = Slices::default();
    let mut last_error = None;
    let mut failures = 0_u32;
    // Suppress kube's logging, which would repeat the same error on every attempt. The caller logs each distinct
    // problem once.
    loop {
        let event = match timeout(REFRESH_INTERVAL, events.next()).with_subscriber(Dispatch::none()).await {
            Ok(Some(event)) => event,
            Ok(None) => return,
            // kube resumes a broken watch without emitting an event. An unreachable server would have produced an error
            // by now, so a quiet period means that the watch has recovered.
            Err(_quiet) => {
                if last_error.take().is_some() {
                    failures = 0;
                    publish(slices.found(&service, own));
                }
                continue;
            }
        };
        let failed = event.is_err();
        match event {
            Ok(event) => {
                // `Init` only marks the start of a list request, which can still fail. If we reset the backoff here, as
                // kube does, the delay would never increase.
                if !matches!(event, Event::Init) {
                    last_error = None;
                    failures = 0;
                }
                slices.apply(event);
            }
            // The resource version has expired. kube recovers from this by listing again.
            Err(watcher::Error::WatchError(status)) if status.code == GONE => {}
            Err(error) => {
                let error = describe(&error, &namespace);
                last_error = Some(format!("failed to watch seed `{service}`: {error}; retrying"));
            }
        }
        // Keep the last known addresses while the API is unreachable, since the nodes are most likely still there.
        let mut found = slices.found(&service, own);
        found.problems.extend(last_error.clone());
        publish(found);
        if failed {
            failures = failures.saturating_add(1);
            sleep(BACKOFF.jittered(failures)).await;
        }
    }
}

/// Error returned when a Kubernetes API client cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum KubeClientError {
    #[error(
        "failed to load Kubernetes client configuration: {0}; check that `KUBECONFIG` is set or that the pod has \
         `automountServiceAccountToken: true`"
    )]
    Config(Box<InferConfigError>),
    #[error("{}", root_cause(.0))]
    Client(Box<kube::Error>),
}

/// Creates a Kubernetes client from `KUBECONFIG`, `~/.kube/config`, or the pod's service account.
pub async fn connect() -> Result<Client, KubeClientError> {
    // kube only uses the process-wide default provider.
    crypto::install_default();
    let mut config = Config::infer().await.map_err(|error| KubeClientError::Config(Box::new(error)))?;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    Client::try_from(config).map_err(|error| KubeClientError::Client(Box::new(error)))
}

/// Formats an error so that the text is the same across retries, which allows repeats to be deduplicated.
fn describe(error: &watcher::Error, namespace: &str) -> String {
    use watcher::Error::{InitialListFailed, NoResourceVersion, WatchError, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(kube::Error::Api(status))
        | WatchStartFailed(kube::Error::Api(status))
        | WatchError(status) => describe_status(status, namespace),
        InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) => root_cause(error),
        NoResourceVersion => error.to_string(),
    }
}

fn describe_status(Status { code, message, .. }: &Status, namespace: &str) -> String {
    match code {
        401 => format!(
            "Kubernetes API authentication failed ({message}); mount the pod's service account token \
             (`automountServiceAccountToken: true`)"
        ),
        403 => format!(
            "Kubernetes API denied access ({message}); the pod's service account needs a RoleBinding to a Role in \
             namespace `{namespace}` that allows `list` and `watch` on `endpointslices` in the `discovery.k8s.io` API \
             group"
        ),
        _ => format!("Kubernetes API returned status {code} ({message})"),
    }
}

/// Returns the root cause of an error. The outer errors only identify the layers that it passed through.
fn root_cause(error: &kube::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// The EndpointSlices of a Service, keyed by name.
#[derive(Debug, Default)]
struct Slices {
    /// The current slices, or `None` until the initial list has completed.
    known: Option<BTreeMap<String, EndpointSlice>>,
    /// Slices received from a list request that is still in progress.
    listing: BTreeMap<String, EndpointSlice>,
}

impl Slices {
    fn apply(&mut self, event: Event<EndpointSlice>) {
        match event {
            Event::Init => self.listing.clear(),
            Event::InitApply(slice) => drop(self.listing.insert(slice.name_any(), slice)),
            Event::InitDone => self.known = Some(mem::take(&mut self.listing)),
            Event::Apply(slice) => drop(self.known.get_or_insert_default().insert(slice.name_any(), slice)),
            Event::Delete(slice) => drop(self.known.get_or_insert_default().remove(&slice.name_any())),
        }
    }

    fn found(&self, service: &KubernetesService, own: &[SocketAddr]) -> ResolvedSeeds {
        let Some(known) = &self.known else { return ResolvedSeeds::default() };
        let mut problems = BTreeSet::new();
        if known.is_empty() {
            problems.insert(format!("no EndpointSlices found for seed `{service}`; check that the Service exists"));
        }
        let mut serving = BTreeSet::new();
        let mut starting = BTreeSet::new();
        for (name, slice) in known {
            if !matches!(slice.address_type.as_str(), "IPv4" | "IPv6") {
                let kind = &slice.address_type;
                problems.insert(format!(
                    "ignoring EndpointSlice `{name}` of seed `{service}`: unsupported address type {kind} (expected \
                     IPv4 or IPv6)"
                ));
                continue;
            }
            // An empty slice does not list any ports, so skip it before reporting a missing port.
            if slice.endpoints.is_empty() {
                continue;
            }
            let Some(port) = port_number(&service.port, slice) else {
                let names: Vec<&str> = slice.ports.iter().flatten().filter_map(|port| port.name.as_deref()).collect();
                problems.insert(format!(
                    "ignoring EndpointSlice `{name}` of seed `{service}`: port not found (available ports: {names:?})"
                ));
                continue;
            };
            for endpoint in &slice.endpoints {
                let conditions = endpoint.conditions.as_ref();
                // The Kubernetes API defines an unset `serving` as true and an unset `terminating` as false.
                let is_serving = conditions.and_then(|conditions| conditions.serving).unwrap_or(true);
                let is_terminating = conditions.and_then(|conditions| conditions.terminating).unwrap_or(false);
                let addresses = endpoint.addresses.iter().filter_map(|address| address.parse::<IpAddr>().ok());
                let addresses = addresses.map(|ip| SocketAddr::new(ip, port)).filter(|address| !own.contains(address));
                match (is_serving, is_terminating) {
                    (true, _) => serving.extend(addresses),
                    (false, false) => starting.extend(addresses),
                    (false, true) => {}
                }
            }
        }
        ResolvedSeeds { addresses: if serving.is_empty() { starting } else { serving }, problems }
    }
}

/// Returns the number of `port` in an EndpointSlice, or `None` if the slice has no port with that name.
fn port_number(port: &ServicePort, slice: &EndpointSlice) -> Option<u16> {
    match port {
        ServicePort::Number(number) => Some(*number),
        ServicePort::Name(name) => {
            let port = slice.ports.iter().flatten().find(|port| port.name.as_ref() == Some(name))?;
            port.port.and_then(|number| u16::try_from(number).ok())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(text: &str) -> KubernetesService {
        KubernetesService::parse(text).unwrap()
    }

    fn slice(name: &str, kind: &str, endpoints: Value) -> EndpointSlice {
        let ports = json!([{"name": "cluster", "port": 7002}, {"name": "gossip", "port": 7002, "protocol": "UDP"}]);
        let slice = json!({"metadata": {"name": name}, "addressType": kind, "endpoints": endpoints, "ports": ports});
        serde_json::from_value(slice).unwrap()
    }

    fn listed(slices: impl IntoIterator<Item = EndpointSlice>) -> Slices {
        let mut listed = Slices::default();
        listed.apply(Event::Init);
        for slice in slices {
            listed.apply(Event::InitApply(slice));
        }
        listed.apply(Event::InitDone);
        listed
    }

    fn addresses(slices: &Slices, seed: &str, own: &[&str]) -> Vec<String> {
        let own: Vec<SocketAddr> = own.iter().map(|own| own.parse().unwrap()).collect();
        slices.found(&service(seed), &own).addresses.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn endpoints_are_selected_by_serving_condition() {
        let slices = listed([slice(
            "a",
            "IPv4",
            json!([
                {"addresses": ["10.0.0.1"], "conditions": {"ready": true, "serving": false, "terminating": false}},
                {"addresses": ["10.0.0.2"], "conditions": {"ready": false, "serving": true, "terminating": true}},
                {"addresses": ["10.0.0.3"], "conditions": {"ready": false}},
                {"addresses": ["10.0.0.4"]},
            ]),
        )]);
        let expected = ["10.0.0.2:7002", "10.0.0.3:7002", "10.0.0.4:7002"];
        assert_eq!(addresses(&slices, "nodes:cluster", &[]), expected);
        assert_eq!(addresses(&slices, "nodes:7002", &[]), expected);
    }

    #[test]
    fn starting_endpoints_are_used_if_none_is_serving() {
        let slices = listed([slice(
            "a",
            "IPv4",
            json!([
                {"addresses": ["10.0.0.1"], "conditions": {"ready": true, "serving": true}},
                {"addresses": ["10.0.0.2"], "conditions": {"ready": true, "serving": false}},
                {"addresses": ["10.0.0.3"], "conditions": {"ready": true, "serving": false, "terminating": true}},
            ]),
        )]);
        assert_eq!(addresses(&slices, "nodes:7002", &["10.0.0.1:7002"]), ["10.0.0.2:7002"]);
        assert_eq!(addresses(&slices, "nodes:7002", &["10.0.0.2:7002"]), ["10.0.0.1:7002"]);
    }

    #[test]
    fn ipv4_and_ipv6_endpoints_are_found_and_fqdn_is_rejected() {
        let slices = listed([
            slice("four", "IPv4", json!([{"addresses": ["10.0.0.1"]}])),
            slice("six", "IPv6", json!([{"addresses": ["fd00::1"]}])),
            slice("names", "FQDN", json!([{"addresses": ["node-1.example.org"]}])),
        ]);
        assert_eq!(addresses(&slices, "nodes:cluster", &[]), ["10.0.0.1:7002", "[fd00::1]:7002"]);
        let problems = slices.found(&service("nodes:cluster"), &[]).problems;
        assert_eq!(problems.len(), 1);
        assert!(problems.iter().any(|problem| problem.contains("`names`") && problem.contains("FQDN")), "{problems:?}");
        let problems = slices.found(&service("nodes:http"), &[]).problems;
        assert!(problems.iter().any(|problem| problem.contains(r#"["cluster", "gossip"]"#)), "{problems:?}");
    }

    #[test]
    fn endpoint_changes_apply_and_a_full_list_replaces_all() {
        let at = |name: &str, ip: &str| slice(name, "IPv4", json!([{"addresses": [ip]}]));
        let mut slices = Slices::default();
        assert_eq!(
            slices.found(&service("nodes:1"), &[]),
            ResolvedSeeds::default(),
            "expected no results before the initial list"
        );
        slices = listed([]);
        assert!(!slices.found(&service("nodes:1"), &[]).problems.is_empty(), "a missing Service should be reported");
        slices.apply(Event::Apply(at("a", "10.0.0.1")));
        slices.apply(Event::Apply(at("b", "10.0.0.2")));
        slices.apply(Event::Apply(at("a", "10.0.0.3")));
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.2:1", "10.0.0.3:1"]);
        slices.apply(Event::Delete(at("b", "10.0.0.2")));
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.3:1"]);
        slices.apply(Event::Init);
        slices.apply(Event::InitApply(at("c", "10.0.0.4")));
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.3:1"], "an incomplete list should be ignored");
        slices.apply(Event::Init);
        slices.apply(Event::InitApply(at("d", "10.0.0.5")));
        slices.apply(Event::InitDone);
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.5:1"]);
    }
}
