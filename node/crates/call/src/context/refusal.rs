//! The wire format of a refusal, which is an error of the application's own type.
//!
//! A refusal is a gRPC status with an `outpost.v1.Refusal` detail. Clients that know nothing about the detail still
//! receive a fitting code and the error's message.

use std::error::Error;

use http::StatusCode;
use outpost_core::BoxError;
use outpost_proto::{text::with_causes, v1::Refusal};
use prost::Message as _;
use prost_types::Any;
use tonic::{Code, Status};

const TYPE_URL: &str = "type.googleapis.com/outpost.v1.Refusal";

/// Maximum sizes of a refusal's JSON and message, in bytes. They are sent in a header, and stored with a reply.
const MAX_JSON_SIZE: usize = 10 << 10;
const MAX_MESSAGE_SIZE: usize = 1 << 10;

/// The `google.rpc.Status` message.
#[derive(prost::Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// Returns the status for a refusal.
///
/// Refusals often quote their input. One that is too large loses its value, but remains a refusal, so that a client cannot
/// make a saga step retry.
pub fn to_status(mut message: String, mut json: String, http_status: u16) -> Status {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_SIZE));
    if json.len() > MAX_JSON_SIZE {
        tracing::warn!(
            size = json.len(),
            limit = MAX_JSON_SIZE,
            "a refusal is too large to be sent, so callers only receive its status and message; make its value smaller"
        );
        json.clear();
    }
    // No code is used that a client or a node might respond to with a retry.
    let code = match http_status {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 | 410 => Code::NotFound,
        422 => Code::InvalidArgument,
        _ => Code::FailedPrecondition,
    };
    let value = Refusal { json, http_status: http_status.into() }.encode_to_vec();
    let details = vec![Any { type_url: TYPE_URL.to_owned(), value }];
    let details = RpcStatus { code: code.into(), message: message.clone(), details }.encode_to_vec();
    Status::with_details(code, message, details.into())
}

/// Returns the refusal that a status carries, if any.
pub fn of(status: &Status) -> Option<Refusal> {
    let details = RpcStatus::decode(status.details()).ok()?.details;
    Refusal::decode(&*details.iter().find(|detail| detail.type_url == TYPE_URL)?.value).ok()
}

/// Returns the HTTP status that the application chose, if `status` is a refusal.
pub fn http_status(status: &Status) -> Option<StatusCode> {
    let http_status = StatusCode::from_u16(of(status)?.http_status.try_into().ok()?).ok()?;
    http_status.is_client_error().then_some(http_status)
}

/// Recognizes the errors of one refusal type. `#[derive(Refusal)]` registers one of these.
///
/// `?` has to accept any error, so by the time that one is converted, its type has been erased.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "constructed by generated code in a const context")]
pub struct RefusalType(pub fn(&(dyn Error + 'static)) -> Option<Status>);

inventory::collect!(RefusalType);

/// Returns the status for a refusal, or for the error of a call through a Rust service's handle.
pub fn recognize(error: &(dyn Error + 'static)) -> Option<Status> {
    inventory::iter::<RefusalType>().find_map(|known| known.0(error))
}

/// Converts any error into a status. An error that doesn't have one becomes `INTERNAL`, with its causes as the message.
pub fn status_of(error: BoxError) -> Status {
    match error.downcast::<Status>() {
        Ok(status) => *status,
        Err(error) => recognize(&*error).unwrap_or_else(|| Status::internal(with_causes(&*error))),
    }
}
