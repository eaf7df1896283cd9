//! The application that runs on every simulated node.
//!
//! It consists of the exclusive `register` module, the `desk` module that calls it, and the stateful modules in
//! [`state`].

use std::time::Duration;

use outpost::{App, BoxError, Budget, Context, Module, State, StateClass};
use tonic::{Request, Response, Status, service::Interceptor};

use crate::{
    book, couriers,
    machine::turn,
    pulse, replicas, shards,
    state::{self, LEDGER, PAD, SHELF},
    v1::{
        Appended, Entry, RegisterHandle,
        desk_server::{Desk, DeskServer},
        register_server::{Register, RegisterServer},
    },
};

/// Name of the exclusive module whose calls are monitored.
pub const REGISTER: &str = "register";
/// Service name of the `register` module.
pub const SERVICE: &str = "register.v1.Register";
/// Name of the module that forwards calls to `register`.
pub const DESK: &str = "desk";
/// Service name of the `desk` module.
pub const DESK_SERVICE: &str = "register.v1.Desk";
/// Names of the unsharded exclusive modules.
pub const MODULES: [&str; 5] = [REGISTER, DESK, PAD, SHELF, LEDGER];
/// Service names of [`MODULES`], in the same order.
pub const SERVICES: [&str; 5] = [SERVICE, DESK_SERVICE, "register.v1.Pad", "register.v1.Shelf", "register.v1.Ledger"];
/// Modules that the simulated operator moves.
pub const MOVED: [&str; 4] = [REGISTER, PAD, SHELF, LEDGER];
/// Metadata key that identifies a call before its body has arrived.
pub const CALL: &str = "call-id";

/// An interceptor that records each call as soon as a module admits it.
#[derive(Debug, Clone, Copy)]
pub struct Admit {
    /// The module's name.
    pub module: &'static str,
}

impl Admit {
    /// Records that the module is executing a call or running its background task.
    pub fn note(&self, call: &str) {
        let node = turn().map(|board| board.name().to_owned()).unwrap_or_default();
        book::admitted(call, self.module, &node);
    }
}

impl Interceptor for Admit {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.note(request.metadata().get(CALL).and_then(|call| call.to_str().ok()).unwrap_or_default());
        Ok(request)
    }
}

struct RegisterService;

#[tonic::async_trait]
impl Register for RegisterService {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        let Entry { id, work_ms } = request.into_inner();
        let node = turn().map(|board| board.name().to_owned()).unwrap_or_default();
        if work_ms > 0 {
            tokio::time::sleep(Duration::from_millis(work_ms.into())).await;
        }
        // The effect is recorded last, so that a call cancelled while sleeping has no effect.
        book::executed(&id, &node);
        Ok(Response::new(Appended { id, node, ..Appended::default() }))
    }
}

struct DeskService {
    register: RegisterHandle,
}

#[tonic::async_trait]
impl Desk for DeskService {
    async fn append(&self, request: Request<Entry>) -> Result<Response<Appended>, Status> {
        let call = request.metadata().get(CALL).cloned();
        let mut onwards = Request::new(request.into_inner());
        if let Some(call) = call {
            book::sent_on(call.to_str().unwrap_or_default());
            onwards.metadata_mut().insert(CALL, call);
        }
        self.register.append(onwards).await
    }
}

/// Builds the application for one process.
#[must_use]
pub fn app() -> App {
    let admit = |module| move |ctx: &Context| pulse::start(ctx, Admit { module });
    let register = admit(REGISTER);
    let pad = admit(PAD);
    let shelf = admit(SHELF);
    let ledger = admit(LEDGER);
    let register = move |ctx: Context| {
        let admit = register(&ctx);
        async move { Ok::<_, BoxError>(RegisterServer::with_interceptor(RegisterService, admit?)) }
    };
    let pad = move |ctx: Context, list: State<state::List<true>>| {
        let admit = pad(&ctx);
        async move { state::pad(admit?, ctx, list).await }
    };
    let shelf = move |ctx: Context, list: State<state::List<false>>| {
        let admit = shelf(&ctx);
        async move { state::shelf(admit?, ctx, list).await }
    };
    let ledger = move |ctx: Context| {
        let admit = ledger(&ctx);
        async move { state::ledger(admit?, ctx).await }
    };
    let modules = [
        Module::new(REGISTER, register).public(),
        Module::new(DESK, desk).public().stateless(),
        Module::new(PAD, pad).public(),
        Module::new(SHELF, shelf).public(),
    ];
    let budget = Budget::new().restart_limit(2, Duration::from_millis(500));
    let limited = |module: Module| module.budget(budget.clone());
    let ledger = Module::new(LEDGER, ledger)
        .public()
        .state(StateClass::Durable)
        .budget(budget.clone().threads(1).concurrency(64));
    let all = modules.map(limited).into_iter().chain([ledger]).chain(shards::modules().map(limited));
    all.chain(replicas::modules()).chain(couriers::modules()).fold(App::new("register", "1.0.0"), App::add)
}

async fn desk(register: RegisterHandle) -> Result<DeskServer<impl Desk>, BoxError> {
    Ok(DeskServer::new(DeskService { register }))
}
