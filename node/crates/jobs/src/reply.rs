//! The [`Reply`] type, which reports the outcome of a call to the entity that sent it.

use std::{fmt, marker::PhantomData};

use bytes::Bytes;
use outpost_call::context::wire::Decode as _;
use outpost_module::service::{
    definition::RequestDefinition,
    envelope::{JsonRequest, JsonResponse, Returns},
};
use outpost_proto::v1::{self as wire, reply};
use prost::Message;
use tonic::{Code, Status};

use crate::delivery::outcome::Outcome;

/// The result of a call that was sent with [`Call::reply_to`](crate::call::Call::reply_to).
///
/// A reply is passed to a Rust entity method that takes this type, or to a protobuf one with the `reply_to` option. Each call gets exactly one reply, which changes
/// the entity exactly once (INV-25). If the reply method returns an error, it is rolled back and retried like any other
/// one-way call.
///
/// A reply belongs to the entity that sent the call, not to its key. Deleting the entity doesn't cancel its calls, but
/// their replies are dropped, even if the key has been used again.
///
/// # Examples
///
/// ```
/// use outpost::{Entity, Outcome, Reply};
/// use tonic::Status;
/// # type ChargeRequest = u64;
/// # type Charge = String;
///
/// fn charged(order: &mut Entity<String>, reply: Reply<ChargeRequest, Charge>) {
///     **order = match reply.outcome {
///         Outcome::Done(charge) => format!("paid with {charge}"),
///         Outcome::Failed(status) => format!("cancelled: {}", status.message()),
///         Outcome::Unknown(_) => format!("refunding {} cents", reply.request),
///     };
/// }
///
/// let mut order = Entity::detached("17", String::new());
/// charged(&mut order, Reply::new(500, Outcome::Failed(Status::failed_precondition("card declined"))));
/// assert_eq!(**order, "cancelled: card declined");
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Reply<Req, Res> {
    /// Path of the method that was called, such as `/shop.v1.Payment/Charge`.
    pub method: String,
    /// The request that was sent, which tells concurrent calls apart.
    pub request: Req,
    /// How the call ended.
    pub outcome: Outcome<Res>,
}

impl<Req, Res> Reply<Req, Res> {
    /// Creates a reply with an empty method path, for use in unit tests.
    pub fn new(request: Req, outcome: Outcome<Res>) -> Self {
        Self { method: String::new(), request, outcome }
    }
}

impl<Req: Message + Default, Res: Message + Default> Reply<Req, Res> {
    /// Decodes the request of a reply method. This is called by generated code.
    #[doc(hidden)]
    pub fn decode(reply: wire::Reply) -> Result<Self, Status> {
        decode(reply, Req::from_wire, Res::from_wire)
    }
}

fn decode<Req, Res>(
    wire::Reply { method, request, outcome, .. }: wire::Reply,
    decode_request: fn(Bytes) -> Result<Req, Status>,
    decode_response: fn(Bytes) -> Result<Res, Status>,
) -> Result<Reply<Req, Res>, Status> {
    let undecodable =
        |status: Status| Status::internal(format!("failed to decode reply from `{method}`: {}", status.message()));
    let outcome = match outcome {
        Some(reply::Outcome::Done(response)) => Outcome::Done(decode_response(response).map_err(undecodable)?),
        Some(reply::Outcome::Failed(error)) => Outcome::Failed(to_status(error)),
        Some(reply::Outcome::Unknown(error)) => Outcome::Unknown(to_status(error)),
        None => return Err(Status::internal(format!("reply from `{method}` has no outcome"))),
    };
    Ok(Reply { request: decode_request(request).map_err(undecodable)?, method, outcome })
}

/// Decodes the replies for a method of a Rust service.
pub struct ReplyCodec<Req, Res> {
    pub decode: fn(wire::Reply) -> Result<Reply<Req, Res>, Status>,
    pub request: RequestDefinition,
}

/// Creates the codec for replies from the Rust method that takes the arguments `A`.
pub const fn rust_replies<A: Returns<T>, T: Send + Sync>() -> ReplyCodec<A, T> {
    let request = RequestDefinition {
        check_stored: |stored| check_stored(stored, decode_rust::<A, T>),
        reply_to: Some(A::PATH),
        ..RequestDefinition::of::<A, T>()
    };
    ReplyCodec { decode: decode_rust, request }
}

fn decode_rust<A: Returns<T>, T: Send + Sync>(reply: wire::Reply) -> Result<Reply<A, T>, Status> {
    decode(
        reply,
        |bytes| Ok(JsonRequest::from_wire(bytes)?.args),
        |bytes| Ok(JsonResponse::<A, T>::from_wire(bytes)?.0),
    )
}

/// Creates the codec for replies from the protobuf method at `path`.
pub const fn protobuf_replies<Req, Res>(path: &'static str) -> ReplyCodec<Req, Res>
where
    Req: Message + Default,
    Res: Message + Default,
{
    let check_stored = |stored| check_stored(stored, Reply::<Req, Res>::decode);
    ReplyCodec {
        decode: Reply::decode,
        request: RequestDefinition { schemas: None, check_stored, reply_to: Some(path) },
    }
}

fn check_stored<R>(stored: Bytes, decode: fn(wire::Reply) -> Result<R, Status>) -> Result<(), String> {
    wire::Reply::from_wire(stored).and_then(decode).map(drop).map_err(|status| status.message().to_owned())
}

fn to_status(error: reply::Error) -> Status {
    Status::with_details(Code::from(error.code), error.message, error.details)
}

/// An entity method that receives the [`Reply`] to a [`Call`](crate::call::Call) with the same type parameters.
///
/// A function that returns this type is generated for every reply method. Pass that
/// function to [`Call::reply_to`](crate::call::Call::reply_to).
pub struct ReplyMethod<Req, Res, const METHOD: u32> {
    pub(crate) path: &'static str,
    _types: PhantomData<fn(Req, Res)>,
}

impl<Req, Res, const METHOD: u32> ReplyMethod<Req, Res, METHOD> {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(path: &'static str) -> Self {
        Self { path, _types: PhantomData }
    }
}

impl<Req, Res, const METHOD: u32> fmt::Debug for ReplyMethod<Req, Res, METHOD> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplyMethod").field(&self.path).finish()
    }
}
