//! The `grpc.health.v1.Health` service, which the ingress exposes to gRPC clients and load balancers.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::{Code, Request, Response, Status};
use tonic_health::{
    pb::{
        HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server::Health,
        health_server::HealthServer,
    },
    server::{HealthReporter, HealthService},
};

/// A wrapper around tonic's health service that handles `Watch` calls for unknown services.
///
/// Instead of failing the call, it sends `SERVICE_UNKNOWN` and keeps the stream open, as required by the [health
/// checking protocol](https://github.com/grpc/grpc/blob/master/doc/health-checking.md).
#[derive(Debug)]
pub struct GrpcHealth(HealthService);

impl GrpcHealth {
    /// Creates a health server that reports the statuses set through `reporter`.
    pub fn server(reporter: &HealthReporter) -> HealthServer<Self> {
        HealthServer::new(Self(HealthService::from_health_reporter(reporter.clone())))
    }
}

#[tonic::async_trait]
impl Health for GrpcHealth {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.check(request).await
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        match self.0.watch(request).await {
            Ok(known) => Ok(known.map(|statuses| statuses.boxed())),
            // The set of services is fixed at startup, so this status never needs to be updated.
            Err(status) if status.code() == Code::NotFound => {
                let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
                Ok(Response::new(stream::iter([Ok(unknown)]).chain(stream::pending()).boxed()))
            }
            Err(status) => Err(status),
        }
    }
}
