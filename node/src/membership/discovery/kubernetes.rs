//! Finds seeds in Kubernetes: the addresses in a Service's EndpointSlices, watched through the API.
//!
//! ```text
//! API server ─▶ watcher (kube): lists, then watches; lists again after an interruption ─▶ Slices ─▶ found
//! ```
//!
//! **Which endpoints count.** Nodes meet through a Service that publishes pods before they are ready. So `ready` is true of
//! all endpoints, even on a machine that is cut off. `serving` tells whether the pod itself is ready, so serving endpoints
//! are greeted. But nodes become ready only by meeting. So if no other endpoint serves, starting ones are greeted, too.
//! Otherwise a new cluster would never begin.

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
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tracing::{Dispatch, instrument::WithSubscriber as _};

use super::{Findings, REFRESH_INTERVAL, RETRY_INTERVAL};
use crate::{
    config::{Service, seed::Port},
    util::Backoff,
};

const BACKOFF: Backoff = Backoff::new(RETRY_INTERVAL, REFRESH_INTERVAL);

/// The time that the API server has to accept a connection. It is shorter than [`REFRESH_INTERVAL`], so a failure is
/// reported within that interval.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// The status with which the API server answers if it has forgotten the changes that are asked for.
const GONE: u16 = 410;

/// Watches a Service, and passes its addresses to `tell`, until the future is dropped. `own` are this node's addresses.
pub(super) async fn watch(service: Service, own: &[SocketAddr], tell: impl Fn(Findings)) {
    let client = loop {
        match connect().await {
            Ok(client) => break client,
            Err(error) => {
                let problem = format!("can't watch seed `{service}`: {error}; it is tried again");
                tell(Findings { problems: BTreeSet::from([problem]), ..Findings::default() });
            }
        }
        sleep(REFRESH_INTERVAL).await;
    };
    let namespace = service.namespace.as_deref().unwrap_or(client.default_namespace()).to_owned();
    let api: Api<EndpointSlice> = Api::namespaced(client, &namespace);
    let wanted = watcher::Config::default().labels(&format!("kubernetes.io/service-name={}", service.name));
    let mut events = pin!(watcher(api, wanted));
    let mut slices = Slices::default();
    let mut trouble = None;
    let mut failures = 0_u32;
    // kube's own log is off, since it would repeat a refusal at each attempt. The reader of `problems` logs each problem
    // once.
    loop {
        let event = match timeout(REFRESH_INTERVAL, events.next()).with_subscriber(Dispatch::none()).await {
            Ok(Some(event)) => event,
            Ok(None) => return,
            // kube restarts a broken watch without an event. An unreachable server would have caused an error by now, so
            // silence means that the watch works.
            Err(_quiet) => {
                if trouble.take().is_some() {
                    failures = 0;
                    tell(slices.found(&service, own));
                }
                continue;
            }
        };
        let failed = event.is_err();
        match event {
            Ok(event) => {
                // `Init` only begins a list, which may still fail. If it reset our backoff, as it resets kube's own,
                // the delay would never grow.
                if !matches!(event, Event::Init) {
                    trouble = None;
                    failures = 0;
                }
                slices.apply(event);
            }
            // The server has forgotten the watcher's place in the history. kube lists again.
            Err(watcher::Error::WatchError(status)) if status.code == GONE => {}
            Err(error) => {
                let error = describe(&error, &namespace);
                trouble = Some(format!("can't watch seed `{service}`: {error}; it is tried again"));
            }
        }
        // Known addresses stay while the API can't be reached: most likely the nodes are still there.
        let mut found = slices.found(&service, own);
        found.problems.extend(trouble.clone());
        tell(found);
        if failed {
            failures = failures.saturating_add(1);
            sleep(BACKOFF.jittered(failures)).await;
        }
    }
}

/// The reasons why there is no client for the Kubernetes API.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(
        "there is no way to Kubernetes' API: in a pod, have the token of its service account mounted \
         (`automountServiceAccountToken: true`); elsewhere, let KUBECONFIG name a file ({0})"
    )]
    Config(Box<InferConfigError>),
    #[error("{}", innermost(.0))]
    Client(Box<kube::Error>),
}

/// Connects as other clients do: by `KUBECONFIG`, by `~/.kube/config`, or as the pod's service account.
pub(crate) async fn connect() -> Result<Client, ConnectError> {
    // kube uses the process's default provider. If none was chosen and crates have brought several, rustls can't choose
    // one.
    let _ = aws_lc_rs::default_provider().install_default();
    let mut config = Config::infer().await.map_err(|error| ConnectError::Config(Box::new(error)))?;
    config.connect_timeout = Some(CONNECT_LIMIT);
    Client::try_from(config).map_err(|error| ConnectError::Client(Box::new(error)))
}

/// Describes an error in words that do not change from one attempt to the next.
fn describe(error: &watcher::Error, namespace: &str) -> String {
    use watcher::Error::{InitialListFailed, NoResourceVersion, WatchError, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(kube::Error::Api(status))
        | WatchStartFailed(kube::Error::Api(status))
        | WatchError(status) => refusal(status, namespace),
        InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) => innermost(error),
        NoResourceVersion => error.to_string(),
    }
}

fn refusal(Status { code, message, .. }: &Status, namespace: &str) -> String {
    match code {
        401 => format!(
            "Kubernetes' API does not know who asks ({message}): the pod needs the token of its service account \
             (`automountServiceAccountToken: true`)"
        ),
        403 => format!(
            "Kubernetes' API forbids it ({message}): the pod's service account needs a RoleBinding to a Role in namespace \
             `{namespace}` that allows `list` and `watch` on `endpointslices` of `discovery.k8s.io`"
        ),
        _ => format!("Kubernetes' API answers {code} ({message})"),
    }
}

/// Returns the innermost cause of an error. The errors around it only name the layers that it has passed.
fn innermost(error: &kube::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// The EndpointSlices of a Service, by name.
#[derive(Debug, Default)]
struct Slices {
    /// The known slices; `None` until they were listed once.
    known: Option<BTreeMap<String, EndpointSlice>>,
    /// The slices of a list that is not complete yet.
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

    fn found(&self, service: &Service, own: &[SocketAddr]) -> Findings {
        let Some(known) = &self.known else { return Findings::default() };
        let mut problems = BTreeSet::new();
        if known.is_empty() {
            problems
                .insert(format!("seed `{service}` has no EndpointSlices: is there such a Service? It is watched on"));
        }
        let mut serving = BTreeSet::new();
        let mut starting = BTreeSet::new();
        for (name, slice) in known {
            if !matches!(slice.address_type.as_str(), "IPv4" | "IPv6") {
                let kind = &slice.address_type;
                problems.insert(format!(
                    "EndpointSlice `{name}` of seed `{service}` is passed over: it has addresses of type {kind}, and a node \
                     is at an IPv4 or IPv6 address"
                ));
                continue;
            }
            // A slice without endpoints has no ports either.
            if slice.endpoints.is_empty() {
                continue;
            }
            let Some(port) = service.port.of(slice) else {
                let names: Vec<&str> = slice.ports.iter().flatten().filter_map(|port| port.name.as_deref()).collect();
                problems.insert(format!(
                    "EndpointSlice `{name}` of seed `{service}` is passed over: it has no such port, but {names:?}"
                ));
                continue;
            };
            for endpoint in &slice.endpoints {
                let conditions = endpoint.conditions.as_ref();
                // A missing `serving` means true, and a missing `terminating` means false.
                let serves = conditions.and_then(|conditions| conditions.serving).unwrap_or(true);
                let ends = conditions.and_then(|conditions| conditions.terminating).unwrap_or(false);
                let addresses = endpoint.addresses.iter().filter_map(|address| address.parse::<IpAddr>().ok());
                let addresses = addresses.map(|ip| SocketAddr::new(ip, port)).filter(|address| !own.contains(address));
                match (serves, ends) {
                    (true, _) => serving.extend(addresses),
                    (false, false) => starting.extend(addresses),
                    (false, true) => {}
                }
            }
        }
        Findings { addresses: if serving.is_empty() { starting } else { serving }, problems }
    }
}

impl Port {
    fn of(&self, slice: &EndpointSlice) -> Option<u16> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Name(name) => {
                let port = slice.ports.iter().flatten().find(|port| port.name.as_ref() == Some(name))?;
                port.port.and_then(|number| u16::try_from(number).ok())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(text: &str) -> Service {
        Service::parse(text).unwrap()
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
    fn endpoints_are_chosen_by_serving_and_not_by_ready() {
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
    fn starting_endpoints_count_if_no_other_serves() {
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
    fn ipv4_and_ipv6_endpoints_are_found_and_names_refused() {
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
        assert_eq!(slices.found(&service("nodes:1"), &[]), Findings::default(), "nothing is known yet");
        slices = listed([]);
        assert!(!slices.found(&service("nodes:1"), &[]).problems.is_empty(), "nobody made such a Service");
        slices.apply(Event::Apply(at("a", "10.0.0.1")));
        slices.apply(Event::Apply(at("b", "10.0.0.2")));
        slices.apply(Event::Apply(at("a", "10.0.0.3")));
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.2:1", "10.0.0.3:1"]);
        slices.apply(Event::Delete(at("b", "10.0.0.2")));
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.3:1"]);
        slices.apply(Event::Init);
        slices.apply(Event::InitApply(at("c", "10.0.0.4")));
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.3:1"], "half a list is none");
        slices.apply(Event::Init);
        slices.apply(Event::InitApply(at("d", "10.0.0.5")));
        slices.apply(Event::InitDone);
        assert_eq!(addresses(&slices, "nodes:1", &[]), ["10.0.0.5:1"]);
    }
}
