//! Checks who asks, and whether the request is allowed, before any of the request is read.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt as _};
use http::header::AUTHORIZATION;
use outpost_identity::Role;
use outpost_proto::id::ModuleName;
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;
use tonic::{
    Status,
    transport::server::{TcpConnectInfo, TlsConnectInfo},
};

use crate::{
    BoxError,
    call::{
        ending::{CutOff, InFlight},
        incoming::IncomingCall,
        slot::Slot,
        table::Table,
    },
    context::{
        CallContext,
        marks::Site,
        message::{Request, Response},
    },
    host::{bulkhead::executor::Executor, local::GrpcService},
    machine::Threads,
    security::{
        Operator, OperatorAdmission, OperatorDenial, Peer,
        callers::bearer,
        operators::{Scope, ShownCredentials},
    },
    util::LogThrottle,
};

/// The name of the admin API.
const ADMIN: &str = "outpost.admin.v1.Admin";

/// The right that a request needs.
enum Right {
    /// The right to call the method of the admin API. The API checks by itself what the operator may change.
    Method,
    Read,
    /// All rights for this module: a call may read and change what the module has.
    Call(ModuleName),
}

impl Right {
    fn check(&self, operator: &Operator, method: &str) -> Result<(), OperatorDenial> {
        match self {
            Self::Method => operator.may_call(method),
            Self::Read => operator.needs(Scope::Read),
            Self::Call(module) => operator.needs(Scope::Admin).and_then(|()| operator.may_change(module)),
        }
    }
}

/// A service for operators.
struct GuardedService {
    service: Box<dyn GrpcService>,
    right: Right,
    admission: OperatorAdmission,
    /// Limits the log lines about strangers, who must not fill the log.
    strangers: Arc<Mutex<LogThrottle>>,
}

/// A service of the program, wherever its module is. A call counts as one of this node's main program, so it reaches
/// private methods. A stop waits for the call as for those of clients.
struct Program {
    slot: Arc<Slot>,
    in_flight: TaskTracker,
    /// The shared workers. The listener runs on the control threads, and a module must not.
    workers: Executor,
}

impl GrpcService for Program {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let in_flight = Some(InFlight::new(Some(self.in_flight.token()), CutOff::default()));
        let call = IncomingCall { in_flight, ..IncomingCall::new(Arc::clone(&self.slot), request) };
        let workers = self.workers.clone();
        let future = call.serve().map(|response| Ok((response, ())));
        async move { workers.respond(Site::default(), CallContext::default(), future).await }.boxed()
    }
}

/// Returns the services of the listener for operators: the admin API, and all services of the program with `reflection`
/// on them. `in_flight` counts the calls that a stop waits for.
pub(crate) fn table(
    api: impl GrpcService + 'static,
    program: &Table,
    reflection: [Arc<Slot>; 2],
    admission: &OperatorAdmission,
    in_flight: &TaskTracker,
    workers: &Threads,
) -> Table {
    let workers = Executor::new(workers.clone(), workers.clone());
    let strangers = Arc::default();
    let mut services: Vec<(&str, Right, Box<dyn GrpcService>)> = vec![(ADMIN, Right::Method, Box::new(api))];
    let modules = program.slots().filter(|slot| !slot.is_built_in() && !slot.service.is_web);
    let modules = modules.map(|slot| (slot, Right::Call(slot.module().clone())));
    for (slot, right) in reflection.iter().map(|slot| (slot, Right::Read)).chain(modules) {
        let program = Program { slot: Arc::clone(slot), in_flight: in_flight.clone(), workers: workers.clone() };
        services.push((slot.service(), right, Box::new(program)));
    }
    Table::new(services.into_iter().map(|(name, right, service)| {
        let guarded =
            GuardedService { service, right, admission: admission.clone(), strangers: Arc::clone(&strangers) };
        Arc::new(Slot::built_in(name, Box::new(guarded)))
    }))
}

impl GrpcService for GuardedService {
    fn call(&self, mut request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let path = request.uri().path().to_owned();
        let method = path.rsplit('/').next().unwrap_or_default();
        let shown = shown(&request);
        let from = shown.from.clone();
        let admitted = self.admission.admit(shown);
        match admitted.and_then(|operator| self.right.check(&operator, method).map(|()| operator)) {
            Ok(operator) => {
                if let Right::Call(module) = &self.right {
                    tracing::info!(operator = operator.name, from, %module, path, "an operator calls a module");
                }
                // From here on, only the operator's name counts. Nobody needs the token.
                request.headers_mut().remove(AUTHORIZATION);
                request.extensions_mut().insert(operator);
                self.service.call(request)
            }
            Err(forbidden) => {
                if !matches!(forbidden, OperatorDenial::Stranger(_)) || self.strangers.lock().may_log() {
                    tracing::warn!(from, method, error = %forbidden, "refused an operator");
                }
                Box::pin(async move { Ok(Status::from(forbidden).into_http()) })
            }
        }
    }
}

fn shown(request: &Request) -> ShownCredentials<'_> {
    let headers = request.headers();
    let extensions = request.extensions();
    let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>().map(TlsConnectInfo::get_ref);
    let info = extensions.get::<TcpConnectInfo>().or(tls);
    let address = info.and_then(TcpConnectInfo::remote_addr);
    ShownCredentials {
        certificate: extensions.get::<Peer>().and_then(|Peer(identity)| match &identity.role {
            Role::Operator(name) => Some(name.as_str()),
            Role::Node(_) => None,
        }),
        // A header that can't be read counts as a wrong token, not as a missing one.
        token: headers.contains_key(AUTHORIZATION).then(|| bearer(headers).ok().flatten().unwrap_or_default()),
        private: tls.is_some() || address.is_some_and(|address| address.ip().is_loopback()),
        from: address.map(|address| address.to_string()).unwrap_or_default(),
    }
}
