//! A fake Kubernetes API server that supports what discovery and pools need: objects, lists, watches and their failure
//! modes.
//!
//! Objects are stored verbatim, without validation, defaulting or reconciliation. The expected behavior is defined by
//! the contract test in `tests/kubernetes/tests/kubernetes.rs`, which can also be run against a real server.

use std::{collections::BTreeMap, convert::Infallible, io, net::Ipv4Addr, path::PathBuf, time::Duration};

use futures_util::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::{
    body::{Bytes, Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tokio_rustls::TlsAcceptor;

use outpost_tests::authority::Authority;

/// Default namespace for clients that use [`ApiServer::kubeconfig`].
pub const NAMESPACE: &str = "shop";
const TOKEN: &str = "a-token-of-a-service-account";

/// A fake Kubernetes API server. Dropping it closes all connections.
#[derive(Debug)]
pub struct ApiServer {
    store: watch::Sender<Store>,
    kubeconfig: PathBuf,
    _authority: Authority,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Store {
    /// Resource version of the latest change.
    version: u64,
    /// Stored objects, keyed by collection path and name.
    objects: BTreeMap<(String, String), Value>,
    history: Vec<Change>,
    /// Oldest version that a watch can resume from. Earlier history has been compacted.
    oldest: u64,
    forbidden: bool,
    /// Number of requests rejected while `forbidden` was set.
    refused: usize,
    /// Number of times that all watches have been disconnected.
    cuts: u64,
}

#[derive(Debug)]
struct Change {
    version: u64,
    collection: String,
    before: Option<Value>,
    after: Option<Value>,
}

impl Store {
    fn put(&mut self, collection: &str, name: &str, object: Option<Value>) -> Option<Value> {
        self.version += 1;
        let key = (collection.to_owned(), name.to_owned());
        let versioned = |mut object: Value, version: u64| {
            object["metadata"]["resourceVersion"] = version.to_string().into();
            object
        };
        let after = object.map(|object| versioned(object, self.version));
        let before = match after.clone() {
            Some(after) => self.objects.insert(key, after),
            None => self.objects.remove(&key),
        };
        let last = before.map(|before| versioned(before, self.version));
        let collection = collection.to_owned();
        self.history.push(Change { version: self.version, collection, before: last.clone(), after: after.clone() });
        after.or(last)
    }
}

/// A label selector.
#[derive(Debug, Default)]
struct Selector(Vec<(String, String)>);

impl Selector {
    fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|(key, value)| object["metadata"]["labels"][key] == **value)
    }
}

impl ApiServer {
    /// Starts a TLS server on a loopback address.
    ///
    /// # Panics
    /// Panics if the server cannot be started.
    pub async fn start() -> Self {
        let authority = Authority::new();
        let acceptor = TlsAcceptor::from(authority.server_files().server());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind");
        let port = listener.local_addr().expect("listener is bound").port();

        let ca = authority.write("ca.pem", authority.pem());
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "it", "cluster": {
                "server": format!("https://localhost:{port}"), "certificate-authority": ca,
            }}],
            "users": [{"name": "it", "user": {"token": TOKEN}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it", "namespace": NAMESPACE}}],
            "current-context": "it",
        });
        let kubeconfig = authority.write("kubeconfig", &kubeconfig.to_string());
        // Start at version 1 so that even an empty list returns a version that can be watched from.
        let store = watch::Sender::new(Store { version: 1, ..Store::default() });
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, acceptor, store.clone()));
        Self { store, kubeconfig, _authority: authority, _tasks: tasks }
    }

    /// Returns the path to a kubeconfig file with the server's address and the client credentials.
    #[must_use]
    pub fn kubeconfig(&self) -> &std::path::Path {
        &self.kubeconfig
    }

    /// Sets whether requests are rejected with 403, as if the client's Role were missing.
    pub fn forbid(&self, forbidden: bool) {
        self.store.send_modify(|store| store.forbidden = forbidden);
    }

    /// Waits until at least `times` requests have been rejected with 403.
    pub async fn refused(&self, times: usize) {
        let mut store = self.store.subscribe();
        let waited = tokio::time::timeout(Duration::from_secs(30), store.wait_for(|store| store.refused >= times));
        assert!(waited.await.is_ok(), "timed out waiting for {times} rejected requests");
    }

    /// Abruptly disconnects all watches.
    pub fn cut(&self) {
        self.store.send_modify(|store| store.cuts += 1);
    }

    /// Disconnects all watches and discards the history, which forces clients to list again.
    pub fn cut_and_compact(&self) {
        self.store.send_modify(|store| {
            store.cuts += 1;
            store.version += 1;
            store.oldest = store.version;
            store.history.clear();
        });
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, store: watch::Sender<Store>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        let store = store.clone();
        connections.spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let response = service_fn(move |request| {
                let store = store.clone();
                async move { Ok::<_, Infallible>(respond(&store, request).await) }
            });
            // An error is expected here when a watch is disconnected on purpose.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), response).await;
        });
        while connections.try_join_next().is_some() {}
    }
}

type Body = BoxBody<Bytes, io::Error>;

fn reply(code: StatusCode, value: &Value) -> Response<Body> {
    let body = Full::new(Bytes::from(value.to_string())).map_err(|never| match never {}).boxed();
    let response = Response::builder().status(code).header(header::CONTENT_TYPE, "application/json");
    response.body(body).expect("headers are valid")
}

fn status(code: StatusCode, reason: &str, message: &str) -> Value {
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "code": code.as_u16(), "reason": reason, "message": message,
    })
}

fn failure(code: StatusCode, reason: &str, message: &str) -> Response<Body> {
    reply(code, &status(code, reason, message))
}

async fn respond(store: &watch::Sender<Store>, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    if head.headers.get(header::AUTHORIZATION).is_none_or(|shown| shown != &format!("Bearer {TOKEN}")) {
        return failure(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized");
    }
    let path = head.uri.path().trim_end_matches('/');
    let (path, is_scale) = path.strip_suffix("/scale").map_or((path, false), |path| (path, true));
    let (parent, last) = path.rsplit_once('/').unwrap_or_default();
    let (collection, name) = match last {
        "namespaces" | "services" | "endpointslices" | "deployments" => (path, None),
        name => (parent, Some(name)),
    };
    let resource = collection.rsplit('/').next().unwrap_or_default();
    let query: BTreeMap<String, String> = head
        .uri
        .query()
        .map(|query| url::form_urlencoded::parse(query.as_bytes()).into_owned().collect())
        .unwrap_or_default();

    if store.borrow().forbidden {
        store.send_modify(|store| store.refused += 1);
        let verb = if query.contains_key("watch") { "watch" } else { "list" };
        let message = format!(
            "{resource}.discovery.k8s.io is forbidden: User \"system:serviceaccount:{NAMESPACE}:default\" cannot \
             {verb} resource \"{resource}\" in API group \"discovery.k8s.io\" in the namespace \"{NAMESPACE}\""
        );
        return failure(StatusCode::FORBIDDEN, "Forbidden", &message);
    }
    let missing = |name: &str| failure(StatusCode::NOT_FOUND, "NotFound", &format!("{resource} \"{name}\" not found"));
    let known = |name: &str| store.borrow().objects.get(&(collection.to_owned(), name.to_owned())).cloned();
    match (head.method, name) {
        (Method::GET, None) => {
            let pairs = query
                .get("labelSelector")
                .map_or("", String::as_str)
                .split(',')
                .filter_map(|pair| pair.split_once('='));
            let selector = Selector(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect());
            if query.get("watch").is_some_and(|watch| watch == "true") {
                OpenWatch::new(store, collection, selector, &query).into_response()
            } else {
                list(&store.borrow(), collection, &selector)
            }
        }
        (Method::GET, Some(name)) => known(name).map_or_else(|| missing(name), |object| reply(StatusCode::OK, &object)),
        (Method::DELETE, Some(name)) => {
            let mut gone = None;
            if known(name).is_some() {
                store.send_modify(|store| gone = store.put(collection, name, None));
            }
            gone.map_or_else(|| missing(name), |object| reply(StatusCode::OK, &object))
        }
        (Method::PATCH, Some(name)) if is_scale => {
            let Some(mut object) = known(name) else { return missing(name) };
            let patch =
                body.collect().await.ok().and_then(|body| serde_json::from_slice::<Value>(&body.to_bytes()).ok());
            let spec = json!({"replicas": patch.unwrap_or_default()["spec"]["replicas"]});
            object["spec"]["replicas"] = spec["replicas"].clone();
            store.send_modify(|store| drop(store.put(collection, name, Some(object))));
            reply(
                StatusCode::OK,
                &json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {"name": name}, "spec": spec}),
            )
        }
        (method @ (Method::POST | Method::PUT), name) => {
            let Ok(body) = body.collect().await else {
                return failure(StatusCode::BAD_REQUEST, "BadRequest", "incomplete request body");
            };
            let Ok(object) = serde_json::from_slice::<Value>(&body.to_bytes()) else {
                return failure(StatusCode::BAD_REQUEST, "BadRequest", "invalid JSON");
            };
            let given = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            match (name, known(&given)) {
                (None, Some(_)) => {
                    let message = format!("{resource} \"{given}\" already exists");
                    return failure(StatusCode::CONFLICT, "AlreadyExists", &message);
                }
                (Some(name), None) => return missing(name),
                _ => {}
            }
            let mut kept = None;
            store.send_modify(|store| kept = store.put(collection, &given, Some(object)));
            let code = if method == Method::POST { StatusCode::CREATED } else { StatusCode::OK };
            reply(code, &kept.unwrap_or_default())
        }
        (method, _) => failure(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", method.as_str()),
    }
}

fn list(store: &Store, collection: &str, selector: &Selector) -> Response<Body> {
    let objects = store.objects.iter().filter(|((in_it, _), object)| in_it == collection && selector.matches(object));
    let items: Vec<&Value> = objects.map(|(_, object)| object).collect();
    let metadata = json!({"resourceVersion": store.version.to_string()});
    reply(StatusCode::OK, &json!({"kind": "List", "apiVersion": "v1", "metadata": metadata, "items": items}))
}

/// State of an active watch request.
#[derive(Debug)]
struct OpenWatch {
    updates: watch::Receiver<Store>,
    collection: String,
    selector: Selector,
    /// Latest version that has been sent to the client.
    sent_version: u64,
    bookmarks: bool,
    until: Instant,
    cuts: u64,
    over: bool,
}

impl OpenWatch {
    fn new(
        store: &watch::Sender<Store>,
        collection: &str,
        selector: Selector,
        query: &BTreeMap<String, String>,
    ) -> Self {
        let number = |key: &str| query.get(key).and_then(|value| value.parse::<u64>().ok());
        let updates = store.subscribe();
        let cuts = updates.borrow().cuts;
        let oldest = updates.borrow().oldest;
        Self {
            updates,
            collection: collection.to_owned(),
            selector,
            sent_version: number("resourceVersion").unwrap_or(oldest),
            bookmarks: query.get("allowWatchBookmarks").is_some_and(|wanted| wanted == "true"),
            until: Instant::now() + Duration::from_secs(number("timeoutSeconds").unwrap_or(1800)),
            cuts,
            over: false,
        }
    }

    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        while !self.over {
            if let Some(now) = self.now() {
                return Some(now);
            }
            if timeout_at(self.until, self.updates.changed()).await.is_err() {
                break;
            }
        }
        None
    }

    /// Returns the events that are ready to be sent, if any.
    fn now(&mut self) -> Option<io::Result<Bytes>> {
        let store = self.updates.borrow_and_update();
        if store.cuts != self.cuts {
            self.over = true;
            return Some(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let line = |kind: &str, object: &Value| format!("{}\n", json!({"type": kind, "object": object}));
        if self.sent_version < store.oldest {
            self.over = true;
            let message = format!("too old resource version: {} ({})", self.sent_version, store.oldest);
            return Some(Ok(line("ERROR", &status(StatusCode::GONE, "Expired", &message)).into()));
        }
        let changes =
            store.history.iter().filter(|it| it.version > self.sent_version && it.collection == self.collection);
        // An object that no longer matches the selector is reported as deleted.
        let seen = |object: &Option<Value>| object.clone().filter(|object| self.selector.matches(object));
        let mut lines: String = changes
            .filter_map(|change| match (seen(&change.before), seen(&change.after)) {
                (None, Some(after)) => Some(line("ADDED", &after)),
                (Some(_), Some(after)) => Some(line("MODIFIED", &after)),
                (Some(before), None) => Some(line("DELETED", &before)),
                (None, None) => None,
            })
            .collect();
        if lines.is_empty() && self.bookmarks && self.sent_version < store.version {
            let metadata = json!({"resourceVersion": store.version.to_string()});
            let object = json!({"kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1", "metadata": metadata});
            lines = line("BOOKMARK", &object);
        }
        self.sent_version = store.version;
        (!lines.is_empty()).then(|| Ok(lines.into()))
    }

    fn into_response(self) -> Response<Body> {
        let events = stream::unfold(self, async |mut watching| Some((watching.next().await?, watching)));
        let body = BodyExt::boxed(StreamBody::new(events.map(|event| event.map(Frame::data))));
        let response = Response::builder().header(header::CONTENT_TYPE, "application/json");
        response.body(body).expect("headers are valid")
    }
}
