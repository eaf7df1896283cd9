//! A standalone tonic server for testing external modules.

use std::{
    convert::Infallible,
    net::{SocketAddr, TcpListener},
    sync::{Arc, Mutex, PoisonError},
};

use futures_util::FutureExt as _;
use http::{HeaderMap, Request};
use tokio::runtime::{Builder, Runtime};
use tonic::{
    body::Body,
    transport::{Server, server::TcpIncoming},
};
use tonic_health::server::{HealthReporter, HealthService};
use tower::{ServiceExt as _, service_fn};

use crate::{
    ScriptedService,
    deliveries::{self, Ledger},
    v1::kinds_server::KindsServer,
};

/// A server for `Kinds`, `Deliveries` and the gRPC health service. Dropping it simulates a crash.
#[derive(Debug)]
pub struct ExternalServer {
    /// The address of the server.
    pub address: SocketAddr,
    /// The `Kinds` implementation.
    pub kinds: ScriptedService,
    /// Controls the health status that the server reports.
    pub health: HealthReporter,
    calls: Arc<Mutex<Vec<HeaderMap>>>,
    runtime: Option<Runtime>,
}

impl ExternalServer {
    /// Starts a server without TLS on a free port.
    #[must_use]
    pub fn start() -> Self {
        Self::at(crate::ports::reserve(), Server::builder(), &Arc::default())
    }

    /// Starts a server on `address`, which is also the name that its `Deliveries` runs are recorded under.
    ///
    /// # Panics
    /// Panics if the address is in use.
    #[must_use]
    pub fn at(address: SocketAddr, server: Server, ledger: &Arc<Ledger>) -> Self {
        let kinds = ScriptedService::default();
        let health = HealthReporter::new();
        let calls = Arc::<Mutex<Vec<_>>>::default();
        let checks =
            tonic_health::pb::health_server::HealthServer::new(HealthService::from_health_reporter(health.clone()));
        let services = (KindsServer::new(kinds.clone()), deliveries::server(&address.to_string(), ledger), checks);
        let seen = Arc::clone(&calls);
        let router = service_fn(move |request: Request<Body>| {
            let (kinds, deliveries, checks) = services.clone();
            let note = || seen.lock().unwrap_or_else(PoisonError::into_inner).push(request.headers().clone());
            match request.uri().path().split('.').next() {
                Some("/kinds") => {
                    note();
                    kinds.oneshot(request).boxed()
                }
                Some("/delivery") => deliveries.oneshot(request).boxed(),
                // Reflection requests end up here and fail with `UNIMPLEMENTED`.
                _ => checks.oneshot(request).boxed(),
            }
        });
        let listener = TcpListener::bind(address).unwrap_or_else(|error| panic!("{address}: {error}"));
        let runtime =
            Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("failed to build runtime");
        runtime.spawn(async move {
            listener.set_nonblocking(true).expect("failed to set up socket");
            let incoming =
                TcpIncoming::from(tokio::net::TcpListener::from_std(listener).expect("failed to set up socket"));
            let router = router.map_err(|never: Infallible| never);
            server.serve_with_incoming(router, incoming.with_nodelay(Some(true))).await
        });
        Self { address, kinds, health, calls, runtime: Some(runtime) }
    }

    /// Returns the URL to use in a placement document.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the headers of every `Kinds` call received so far.
    #[must_use]
    pub fn calls(&self) -> Vec<HeaderMap> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for ExternalServer {
    fn drop(&mut self) {
        // A runtime cannot be dropped from async context, so use a thread. Joining it ensures that the port is closed.
        let runtime = self.runtime.take();
        std::thread::spawn(move || drop(runtime)).join().expect("failed to shut down server");
    }
}
