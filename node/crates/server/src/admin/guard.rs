//! Authenticates and authorizes requests to the admin listener before their bodies are read.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _};
use http::header::AUTHORIZATION;
use outpost_call::{
    auth::callers::bearer,
    context::{
        CallContext,
        marks::PollSite,
        message::{Request, Response},
    },
    host::{bulkhead::executor::Executor, local::GrpcService},
    routing::{
        cancellation::{CallCanceller, InFlight},
        incoming::IncomingCall,
        slot::Slot,
        table::ServiceTable,
    },
};
use outpost_core::{BoxError, machine::Threads, util::LogThrottle};
use outpost_credentials::Role;
use outpost_proto::id::ModuleName;
use outpost_security::{
    Operator, OperatorAdmission, OperatorDenial, Peer,
    operators::{PresentedCredentials, Scope},
};
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;
use tonic::{
    Status,
    transport::server::{TcpConnectInfo, TlsConnectInfo},
};

use super::error::AdminError;

/// Fully qualified name of the admin gRPC service.
const ADMIN: &str = "outpost.admin.v1.Admin";

/// The permission required to call a service.
enum Permission {
    /// Permission to call the requested admin API method. Module-level checks are left to the handler.
    Method,
    Read,
    /// Full access to the given module, since a call can both read and modify the module's state.
    Call(ModuleName),
}

impl Permission {
    fn check(&self, operator: &Operator, method: &str) -> Result<(), OperatorDenial> {
        match self {
            Self::Method => operator.may_call(method),
            Self::Read => operator.needs(Scope::Read),
            Self::Call(module) => operator.needs(Scope::Admin).and_then(|()| operator.may_change(module)),
        }
    }
}

/// A service wrapper that only lets authorized operators through.
struct GuardedService {
    service: Box<dyn GrpcService>,
    permission: Permission,
    admission: OperatorAdmission,
    /// Rate limits log messages about unauthenticated clients so that they cannot flood the log.
    log_throttle: Arc<Mutex<LogThrottle>>,
}

/// Forwards an operator's calls to an application service, wherever its module is hosted.
///
/// Calls are treated as if they came from this node's `main`, so they can reach private methods. Graceful shutdown
/// waits for them just as it does for client calls.
struct ModuleProxy {
    slot: Arc<Slot>,
    in_flight: TaskTracker,
    /// Executor for the shared workers. The admin listener runs on the control threads, which must never run module
    /// code.
    workers: Executor,
}

impl GrpcService for ModuleProxy {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let in_flight = Some(InFlight::new(Some(self.in_flight.token()), CallCanceller::default()));
        let call = IncomingCall { in_flight, ..IncomingCall::new(Arc::clone(&self.slot), request) };
        let workers = self.workers.clone();
        let future = call.serve().map(|response| Ok((response, ())));
        async move { workers.respond(PollSite::default(), CallContext::default(), future).await }.boxed()
    }
}

/// Builds the service table for the admin listener.
///
/// The table contains the admin API, the application's services, and the `reflection` services that describe them.
/// Calls are tracked in `in_flight` so that graceful shutdown can wait for them.
pub fn table(
    api: impl GrpcService + 'static,
    program: &ServiceTable,
    reflection: [Arc<Slot>; 2],
    admission: &OperatorAdmission,
    in_flight: &TaskTracker,
    workers: &Threads,
) -> ServiceTable {
    let workers = Executor::new(workers.clone(), workers.clone());
    let log_throttle = Arc::default();
    let mut services: Vec<(&str, Permission, Box<dyn GrpcService>)> = vec![(ADMIN, Permission::Method, Box::new(api))];
    let modules = program.slots().filter(|slot| !slot.is_built_in() && !slot.service.is_web);
    let modules = modules.map(|slot| (slot, Permission::Call(slot.module().clone())));
    for (slot, permission) in reflection.iter().map(|slot| (slot, Permission::Read)).chain(modules) {
        let program = ModuleProxy { slot: Arc::clone(slot), in_flight: in_flight.clone(), workers: workers.clone() };
        services.push((slot.service(), permission, Box::new(program)));
    }
    ServiceTable::new(services.into_iter().map(|(name, permission, service)| {
        let guarded = GuardedService {
            service,
            permission,
            admission: admission.clone(),
            log_throttle: Arc::clone(&log_throttle),
        };
        Arc::new(Slot::built_in(name, Box::new(guarded)))
    }))
}

impl GrpcService for GuardedService {
    fn call(&self, mut request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let path = request.uri().path().to_owned();
        let method = path.rsplit('/').next().unwrap_or_default();
        let credentials = credentials(&request);
        let from = credentials.from.clone();
        let admitted = self.admission.admit(credentials);
        match admitted.and_then(|operator| self.permission.check(&operator, method).map(|()| operator)) {
            Ok(operator) => {
                if let Permission::Call(module) = &self.permission {
                    tracing::info!(operator = operator.name, from, %module, path, "operator called module");
                }
                // Strip the token so that it is never exposed to modules. Only the operator's identity is needed from
                // here on.
                request.headers_mut().remove(AUTHORIZATION);
                request.extensions_mut().insert(operator);
                self.service.call(request)
            }
            Err(forbidden) => {
                // Only authentication failures are throttled. All other denials are always logged.
                if !matches!(forbidden, OperatorDenial::Unauthenticated(_)) || self.log_throttle.lock().may_log() {
                    tracing::warn!(from, method, error = %forbidden, "rejected admin request");
                }
                Box::pin(async move { Ok(Status::from(AdminError::Forbidden(forbidden)).into_http()) })
            }
        }
    }
}

/// Extracts the credentials that the client presented with a request.
fn credentials(request: &Request) -> PresentedCredentials<'_> {
    let headers = request.headers();
    let extensions = request.extensions();
    let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>().map(TlsConnectInfo::get_ref);
    let info = extensions.get::<TcpConnectInfo>().or(tls);
    let address = info.and_then(TcpConnectInfo::remote_addr);
    PresentedCredentials {
        certificate: extensions.get::<Peer>().and_then(|Peer(identity)| match &identity.role {
            Role::Operator(name) => Some(name.as_str()),
            Role::Node(_) => None,
        }),
        // Treat a malformed header as an invalid token rather than a missing one.
        token: headers.contains_key(AUTHORIZATION).then(|| bearer(headers).ok().flatten().unwrap_or_default()),
        private: tls.is_some() || address.is_some_and(|address| address.ip().is_loopback()),
        from: address.map(|address| address.to_string()).unwrap_or_default(),
    }
}
