//! Exposes individual parts of the call path for Outpost's benchmarks. Not part of the public API.

use std::{collections::BTreeMap, fs, future::ready, path::Path, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_call::{
    auth::callers::{CallPolicy, CallingModule},
    context::{
        arrival::ForwardedContext,
        call_path::{CallPath, SealingModules},
        message::{PREFIX, message_of},
        origin::CallOrigin,
    },
    host::gate::Gate,
    link::frame::{self, EncodedCall},
    routing::{module::ModuleInfo, slot::Slot, table::ServiceTable},
};
use outpost_core::{
    BoxError,
    config::{AuthSettings, Settings},
    machine::{clock::CoarseInstant, lease_end::LeaseExpiry},
};
use outpost_module::BuiltService;
use outpost_proto::{
    cluster::v1::{
        MultiplexRequest, MultiplexResponse, MuxCall, MuxOwner, MuxReply, multiplex_request, multiplex_response,
        mux_reply::Trailers,
    },
    id::{Epoch, ModuleName},
};
use outpost_security::TrustError;
use outpost_server::{Intake, ingress::Frontend};
use prost::Message as _;

use crate::{Context, Module, Node, ServiceSet};
pub use outpost_call::observe::stats::sample::force_max_sample_weight;

/// Creates a module whose service is registered under the name `service`. This allows a benchmark to register many
/// services of the same type.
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

/// Benchmark fixture for an admission gate that checks the node's lease.
#[derive(Debug)]
pub struct LeasedGate(Gate);

impl LeasedGate {
    /// Creates an open gate with a lease that is valid for one hour.
    #[must_use]
    pub fn open() -> Self {
        let lease = Arc::new(LeaseExpiry::default());
        let term = lease.grant(CoarseInstant::now() + Duration::from_secs(3600), lease.revocations());
        let gate = Gate::closed(lease, Arc::new(SealingModules::default()));
        gate.open(Epoch(1), term.expect("a new lease has not been revoked"));
        Self(gate)
    }

    /// Passes one call through the gate. Returns `true` if it was admitted and allowed to respond.
    #[inline]
    #[must_use]
    pub fn pass(&self) -> bool {
        let Some(entered) = self.0.enter(CallPath::NONE, CallOrigin::Here) else { return false };
        let counts = self.0.may_respond().is_ok();
        self.0.leave(entered);
        counts
    }
}

/// Benchmark fixture for an authorization policy with a calling module and a target module.
#[derive(Debug)]
pub struct PolicyFixture {
    policy: CallPolicy,
    from: CallingModule,
    to: ModuleName,
}

impl PolicyFixture {
    /// Writes a policy file for modules `m0` through `m9` to `dir` and loads it.
    ///
    /// # Errors
    /// Returns an error if the policy fails to load.
    pub fn in_dir(dir: &Path) -> Result<Self, TrustError> {
        let path = dir.join("policy.toml");
        let rules: String = (0..10).map(|number| format!("[m{number}]\nmodules = [\"m0\", \"m1\"]\n")).collect();
        fs::write(&path, rules).expect("the directory should be writable");
        let known: BTreeMap<_, _> = (0..10).map(|number| (module(&format!("m{number}")), BTreeMap::new())).collect();
        let settings = AuthSettings { policy: Some(path), ..AuthSettings::default() };
        let policy = CallPolicy::load(&settings, known, false)?;
        Ok(Self { policy, from: CallingModule::new(module("m0")), to: module("m7") })
    }

    /// Returns `true` if the policy allows `m0` to call `m7`.
    #[inline]
    #[must_use]
    pub fn admits(&self) -> bool {
        self.policy.authorize_caller(&self.from, &self.to, "/shop.v1.Orders/Get").is_ok()
    }
}

/// Benchmark fixture for the table that routes incoming calls to services.
#[derive(Debug)]
pub struct RouteTableFixture(ServiceTable);

impl RouteTableFixture {
    /// Creates a table containing the given services.
    #[must_use]
    pub fn of(services: &[&str]) -> Self {
        let info = ModuleInfo::plain(module("m0"));
        let slots =
            services.iter().map(|&service| Slot::starting(service.to_owned(), Arc::clone(&info), Arc::default()));
        Self(ServiceTable::new(slots.map(Arc::new)))
    }

    /// Returns `true` if `path` resolves to a service in the table.
    #[inline]
    #[must_use]
    pub fn finds(&self, path: &str) -> bool {
        self.0.find(path).is_ok()
    }
}

/// Benchmark fixture for encoding and decoding the frames of a multiplexed stream.
#[derive(Debug)]
pub struct FrameFixture {
    fields: HeaderMap,
    body: Bytes,
    buffer: BytesMut,
}

impl FrameFixture {
    /// Creates a fixture with a payload of `bytes` bytes and one metadata entry.
    #[must_use]
    pub fn of(bytes: usize) -> Self {
        let id = (HeaderName::from_static("x-request-id"), HeaderValue::from_static("0b5dd2a2-66f8-4f6e-9f0e"));
        Self { fields: HeaderMap::from_iter([id]), body: vec![7u8; bytes].into(), buffer: BytesMut::new() }
    }

    /// Encodes and decodes a call frame. Returns `true` if decoding succeeded.
    #[must_use]
    pub fn round_trip_call(&mut self) -> bool {
        let call = round_trip_call("/shop.v1.Cart/Add", &self.fields, &self.body, &mut self.buffer);
        call.is_some_and(|call| frame::request(call).is_ok())
    }

    /// Encodes and decodes a response frame. Returns `true` if decoding succeeded.
    #[must_use]
    pub fn round_trip_response(&mut self) -> bool {
        let response = MuxReply {
            id: 9,
            http_status: 0,
            headers: frame::fields(&self.fields),
            body: self.body.clone(),
            trailers: Some(Trailers::Ok(true)),
            owner: Some(MuxOwner { epoch: 7, fence: 5 }),
        };
        round_trip_response(response, &mut self.buffer).is_some_and(|response| frame::response(response).is_ok())
    }
}

/// Benchmark fixture for a node that serves calls from other nodes.
#[derive(Debug)]
pub struct HostFixture {
    front: Frontend,
    buffer: BytesMut,
}

impl HostFixture {
    /// Creates a fixture that serves the modules of `node`.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self {
            front: Frontend::for_nodes(node.table()).with_intake(Intake::new(&Settings::default().ingress)),
            buffer: BytesMut::new(),
        }
    }

    /// Performs a remote call end to end, except for the transport.
    ///
    /// Returns `None` if the call fails or does not complete on the first poll.
    #[inline]
    #[must_use]
    pub fn call<Req: prost::Message, Res: prost::Message + Default>(
        &mut self,
        path: &'static str,
        request: &Req,
    ) -> Option<Res> {
        let call = round_trip_call(path, &HeaderMap::new(), request, &mut self.buffer)?;
        let (mut execution, in_flight) = self.front.enter(call).ok()?;
        let response = pin!(execution.run()).now_or_never()??;
        drop((execution, in_flight));
        let response = round_trip_response(response, &mut self.buffer)?;
        let _fields = frame::headers(response.headers).ok()?;
        Res::decode(message_of(&response.body)?).ok()
    }
}

/// Encodes a call as the calling node would, and decodes it as the host would.
fn round_trip_call(
    path: &'static str,
    fields: &HeaderMap,
    message: &impl prost::Message,
    to: &mut BytesMut,
) -> Option<MuxCall> {
    let forwarded = ForwardedContext {
        hops: 1,
        epoch: Epoch(7),
        depth: 1,
        call_path: CallPath::of("cart"),
        ..ForwardedContext::default()
    };
    let call = MuxCall {
        path: Bytes::from_static(path.as_bytes()),
        fields: frame::fields(fields),
        head: Some(frame::head(forwarded, Some(Duration::from_secs(5)))),
        ..MuxCall::default()
    };
    EncodedCall::with(message, &call).put(9, to);
    match MultiplexRequest::decode(to.split().freeze().slice(PREFIX..)).ok()?.frame? {
        multiplex_request::Frame::Call(call) => Some(call),
        multiplex_request::Frame::Cancelled(_) => None,
    }
}

/// Encodes a response as the host would, and decodes it as the calling node would.
fn round_trip_response(response: MuxReply, to: &mut BytesMut) -> Option<MuxReply> {
    frame::put_response(multiplex_response::Frame::Reply(response), to);
    match MultiplexResponse::decode(to.split().freeze().slice(PREFIX..)).ok()?.frame? {
        multiplex_response::Frame::Reply(response) => Some(response),
        _ => None,
    }
}

fn module(name: &str) -> ModuleName {
    ModuleName::parse(name).expect("the module name is valid")
}
