//! A stock tonic server outside any node, for external modules.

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
    Obedient,
    deliveries::{self, Ledger},
    v1::kinds_server::KindsServer,
};

/// A running server of `Kinds`, `Deliveries` and gRPC's health service. Dropping this value is a crash.
#[derive(Debug)]
pub struct Outside {
    /// The address of the server.
    pub address: SocketAddr,
    /// The service `Kinds`.
    pub kinds: Obedient,
    /// The health that the server reports.
    pub health: HealthReporter,
    calls: Arc<Mutex<Vec<HeaderMap>>>,
    runtime: Option<Runtime>,
}

impl Outside {
    /// Starts a server without TLS on a free port.
    #[must_use]
    pub fn start() -> Self {
        Self::at(crate::ports::reserve(), Server::builder(), &Arc::default())
    }

    /// Starts a server at an address. Its runs of `Deliveries` enter the ledger under that address.
    ///
    /// # Panics
    /// When the address is in use.
    #[must_use]
    pub fn at(address: SocketAddr, server: Server, ledger: &Arc<Ledger>) -> Self {
        let kinds = Obedient::default();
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
                // This server answers reflection with UNIMPLEMENTED.
                _ => checks.oneshot(request).boxed(),
            }
        });
        let listener = TcpListener::bind(address).unwrap_or_else(|error| panic!("{address}: {error}"));
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a thread");
        runtime.spawn(async move {
            listener.set_nonblocking(true).expect("a socket");
            let incoming = TcpIncoming::from(tokio::net::TcpListener::from_std(listener).expect("a socket"));
            let router = router.map_err(|never: Infallible| never);
            server.serve_with_incoming(router, incoming.with_nodelay(Some(true))).await
        });
        Self { address, kinds, health, calls, runtime: Some(runtime) }
    }

    /// Returns the address for a placement.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the headers of each call of `Kinds` so far.
    #[must_use]
    pub fn calls(&self) -> Vec<HeaderMap> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Outside {
    fn drop(&mut self) {
        // A runtime may be dropped only outside of another one. The port is closed once this returns.
        let runtime = self.runtime.take();
        std::thread::spawn(move || drop(runtime)).join().expect("the server ends");
    }
}
