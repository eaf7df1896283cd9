//! Tests that a pool scales its Deployment, against a fake Kubernetes API server. `deploy/exercise.py` does the same on
//! a real cluster.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{convert::Infallible, net::Ipv4Addr, path::PathBuf};

use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::{
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use outpost_proto::admin::v1::{ApplyRequest, Document};
use outpost_testkit::within;
use outpost_tests::{authority::Authority, processes::Fleet};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::watch, task::JoinSet};
use tokio_rustls::TlsAcceptor;

const FLEET: &str = env!("CARGO_BIN_EXE_kubernetes-node");
const TOKEN: &str = "service-account-token";
const SCALE_PATH: &str = "/apis/apps/v1/namespaces/shop/deployments/gpus/scale";

/// A fake API server that can only scale the Deployment `gpus` in the namespace `shop`.
struct ApiServer {
    replicas: watch::Receiver<u64>,
    kubeconfig: PathBuf,
    _authority: Authority,
    _tasks: JoinSet<()>,
}

impl ApiServer {
    async fn start() -> Self {
        let authority = Authority::new();
        let acceptor = TlsAcceptor::from(authority.server_files().server());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let server = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let ca = authority.write("ca.pem", authority.pem());
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": ca}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "shop"}}],
            "current-context": "test",
        });
        let kubeconfig = authority.write("kubeconfig", &kubeconfig.to_string());
        let (sender, replicas) = watch::channel(1);
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, acceptor, sender));
        Self { replicas, kubeconfig, _authority: authority, _tasks: tasks }
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, replicas: watch::Sender<u64>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        let replicas = replicas.clone();
        connections.spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let service = service_fn(|request| scale(replicas.clone(), request));
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn scale(replicas: watch::Sender<u64>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let is_authorized =
        head.headers.get(header::AUTHORIZATION).is_some_and(|value| value == &format!("Bearer {TOKEN}"));
    if !is_authorized || head.method != Method::PATCH || head.uri.path() != SCALE_PATH {
        return Ok(Response::builder().status(StatusCode::FORBIDDEN).body(Full::default()).unwrap());
    }
    let patch: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
    replicas.send_replace(patch["spec"]["replicas"].as_u64().unwrap());
    let scale = json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {}, "spec": patch["spec"]});
    Ok(Response::new(Full::from(scale.to_string())))
}

#[tokio::test]
async fn deployment_scales_to_desired_pool_size() {
    let mut server = ApiServer::start().await;
    let mut fleet = Fleet::of(FLEET, 1, &["pools.kinds.deployment=gpus"]);
    fleet.node_mut(0).wrapper = vec!["env".to_owned(), format!("KUBECONFIG={}", server.kubeconfig.display())];
    fleet.start_all().await;
    for hosts in [3, 0] {
        let text = format!("[module.kinds]\nkind = 'pool'\nmin = {hosts}\nidle_timeout = '100ms'");
        let document = Some(Document { text, format: "toml".to_owned(), name: String::new() });
        fleet.admin(0).apply(ApplyRequest { document, ..ApplyRequest::default() }).await.unwrap();
        within("the Deployment to be scaled", server.replicas.wait_for(|replicas| *replicas == hosts)).await.unwrap();
    }
}
