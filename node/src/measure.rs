//! Exposes single pieces of the call path to this project's own benchmarks. Not a public API.

use std::{collections::BTreeMap, fs, future::ready, path::Path, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_proto::{
    cluster::v1::{
        CarryRequest, CarryResponse, MuxCall, MuxOwner, MuxReply, carry_request, carry_response, mux_reply::Trailers,
    },
    id::{Epoch, ModuleName},
};
use prost::Message as _;

pub use crate::observe::stats::sample::sample_as_at_full_speed;
use crate::{
    BoxError, Context, Module, Node, ServiceSet,
    call::{module::ModuleFacts, slot::Slot, table::Table},
    config::{AuthSettings, Settings},
    context::{
        arrival::Arrival,
        call_path::{CallPath, SealingModules},
        message::{PREFIX, message_of},
        origin::Origin,
    },
    host::gate::Gate,
    link::frame::{self, EncodedCall},
    machine::{clock::CoarseInstant, lease_end::LeaseEnd},
    module::BuiltService,
    security::{
        TrustError,
        callers::{CallPolicy, CallingModule},
    },
    server::{Intake, ingress::Front},
};

/// Returns a module whose one service has the name `service`. So a program can have many services of one type.
pub fn renamed<S: ServiceSet>(
    name: &str,
    service: &'static str,
    factory: impl Fn(Context) -> S + Send + Sync + 'static,
) -> Module {
    let mut module = Module::new(name, move |context| ready(Ok::<_, BoxError>(Renamed(service, factory(context)))));
    module.services = vec![service.to_owned()];
    module
}

struct Renamed<S>(&'static str, S);

impl<S: ServiceSet> ServiceSet for Renamed<S> {
    fn names() -> Vec<&'static str> {
        Vec::new()
    }

    fn into_built(self) -> Vec<BuiltService> {
        self.1.into_built().into_iter().map(|built| BuiltService { service: self.0.to_owned(), ..built }).collect()
    }
}

/// A gate that is open while a lease holds.
#[derive(Debug)]
pub struct LeasedGate(Gate);

impl LeasedGate {
    /// Opens a gate for an hour.
    #[must_use]
    pub fn open() -> Self {
        let lease = Arc::new(LeaseEnd::default());
        let term = lease.grant(CoarseInstant::now() + Duration::from_secs(3600), lease.revocations());
        let gate = Gate::closed(lease, Arc::new(SealingModules::default()));
        gate.open(Epoch(1), term.expect("a new lease is granted"));
        Self(gate)
    }

    /// Admits one call, checks whether its answer counts, and ends it. Returns whether the answer counts.
    #[inline]
    #[must_use]
    pub fn pass(&self) -> bool {
        let Some(entered) = self.0.enter(CallPath::NONE, Origin::Here) else { return false };
        let counts = self.0.may_respond().is_ok();
        self.0.leave(entered);
        counts
    }
}

/// A policy, and two modules of which one calls the other.
#[derive(Debug)]
pub struct PolicyFixture {
    policy: CallPolicy,
    from: CallingModule,
    to: ModuleName,
}

impl PolicyFixture {
    /// Writes a policy for modules `m0` to `m9` into a folder, and reads it.
    ///
    /// # Errors
    /// An invalid policy file.
    pub fn by_a_file_in(dir: &Path) -> Result<Self, TrustError> {
        let path = dir.join("policy.toml");
        let rules: String = (0..10).map(|number| format!("[m{number}]\nmodules = [\"m0\", \"m1\"]\n")).collect();
        fs::write(&path, rules).expect("a place for a policy");
        let known: BTreeMap<_, _> = (0..10).map(|number| (module(&format!("m{number}")), Vec::new())).collect();
        let settings = AuthSettings { policy: Some(path), ..AuthSettings::default() };
        let policy = CallPolicy::load(&settings, known, false)?;
        Ok(Self { policy, from: CallingModule::new(module("m0")), to: module("m7") })
    }

    /// Whether `m0` may call `m7`.
    #[inline]
    #[must_use]
    pub fn admits(&self) -> bool {
        self.policy.admits_caller(&self.from, &self.to, "/shop.v1.Orders/Get").is_ok()
    }
}

/// The table that finds the service of each incoming call.
#[derive(Debug)]
pub struct Routes(Table);

impl Routes {
    /// Makes a table of these services.
    #[must_use]
    pub fn of(services: &[&str]) -> Self {
        let facts = ModuleFacts::plain(module("m0"));
        let slots =
            services.iter().map(|&service| Slot::starting(service.to_owned(), Arc::clone(&facts), Arc::default()));
        Self(Table::new(slots.map(Arc::new)))
    }

    /// Whether a path belongs to a service of this table.
    #[inline]
    #[must_use]
    pub fn finds(&self, path: &str) -> bool {
        self.0.find(path).is_ok()
    }
}

/// Calls and answers, as they travel in the shared stream between two nodes.
#[derive(Debug)]
pub struct Frames {
    fields: HeaderMap,
    body: Bytes,
    buffer: BytesMut,
}

impl Frames {
    /// Makes messages of this many bytes, with one field of metadata.
    #[must_use]
    pub fn of(bytes: usize) -> Self {
        let id = (HeaderName::from_static("x-request-id"), HeaderValue::from_static("0b5dd2a2-66f8-4f6e-9f0e"));
        Self { fields: HeaderMap::from_iter([id]), body: vec![7u8; bytes].into(), buffer: BytesMut::new() }
    }

    /// Writes a call as the caller's node does, and reads it as its host does. Returns whether the call has arrived.
    #[must_use]
    pub fn carry_call(&mut self) -> bool {
        let call = written_call("/shop.v1.Cart/Add", &self.fields, &self.body, &mut self.buffer);
        call.is_some_and(|call| frame::request(call).is_ok())
    }

    /// Writes an answer as the host does, and reads it as the caller's node does. Returns whether the answer has
    /// arrived.
    #[must_use]
    pub fn carry_response_frame(&mut self) -> bool {
        let response = MuxReply {
            id: 9,
            http_status: 0,
            headers: frame::fields(&self.fields),
            body: self.body.clone(),
            trailers: Some(Trailers::Ok(true)),
            owner: Some(MuxOwner { epoch: 7, fence: 5 }),
        };
        written_response(response, &mut self.buffer).is_some_and(|response| frame::response(response).is_ok())
    }
}

/// A node that serves calls of other nodes.
#[derive(Debug)]
pub struct Host {
    front: Front,
    buffer: BytesMut,
}

impl Host {
    /// Makes a host of a node's modules.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self {
            front: Front::for_nodes(node.table()).with_intake(Intake::new(&Settings::default().ingress)),
            buffer: BytesMut::new(),
        }
    }

    /// Makes a call as a handle on another node does, and runs it. This covers everything but the stream. Returns the
    /// answer if the call ends at once.
    #[inline]
    #[must_use]
    pub fn call<Req: prost::Message, Res: prost::Message + Default>(
        &mut self,
        path: &'static str,
        request: &Req,
    ) -> Option<Res> {
        let call = written_call(path, &HeaderMap::new(), request, &mut self.buffer)?;
        let (mut execution, in_flight) = self.front.enter(call).ok()?;
        let response = pin!(execution.run()).now_or_never()??;
        drop((execution, in_flight));
        let response = written_response(response, &mut self.buffer)?;
        let _fields = frame::headers(response.headers).ok()?;
        Res::decode(message_of(&response.body)?).ok()
    }
}

/// Writes a call as the caller's node does, and returns it as its host reads it.
fn written_call(
    path: &'static str,
    fields: &HeaderMap,
    message: &impl prost::Message,
    to: &mut BytesMut,
) -> Option<MuxCall> {
    let way = Arrival { hops: 1, epoch: Epoch(7), depth: 1, call_path: CallPath::of("cart"), ..Arrival::default() };
    let call = MuxCall {
        path: Bytes::from_static(path.as_bytes()),
        fields: frame::fields(fields),
        head: Some(frame::head(way, Some(Duration::from_secs(5)))),
        ..MuxCall::default()
    };
    EncodedCall::with(message, &call).put(9, to);
    match CarryRequest::decode(to.split().freeze().slice(PREFIX..)).ok()?.frame? {
        carry_request::Frame::Call(call) => Some(call),
        carry_request::Frame::Cancelled(_) => None,
    }
}

/// Writes an answer as the host does, and returns it as the caller's node reads it.
fn written_response(response: MuxReply, to: &mut BytesMut) -> Option<MuxReply> {
    frame::put_response(carry_response::Frame::Reply(response), to);
    match CarryResponse::decode(to.split().freeze().slice(PREFIX..)).ok()?.frame? {
        carry_response::Frame::Reply(response) => Some(response),
        _ => None,
    }
}

fn module(name: &str) -> ModuleName {
    ModuleName::parse(name).expect("a good name")
}
