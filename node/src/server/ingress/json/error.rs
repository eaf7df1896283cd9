//! Writes errors as the Connect protocol has them.

use data_encoding::BASE64_NOPAD;
use http::StatusCode;
use outpost_json::CODE_NAMES;
use prost::Message as _;
use serde_json::{Value, json};
use tonic::{Code, Status, body::Body};

use crate::{context::message::Response, server::http1::Answer};

pub(super) fn to_json(status: &Status) -> Value {
    let mut error = json!({"code": CODE_NAMES[status.code() as usize], "message": status.message()});
    let details = tonic_types::Status::decode(status.details()).unwrap_or_default().details;
    if !details.is_empty() {
        let detail = |any: &prost_types::Any| json!({"type": any.type_url.rsplit('/').next(), "value": BASE64_NOPAD.encode(&any.value)});
        error["details"] = details.iter().map(detail).collect();
    }
    error
}

pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Cancelled => StatusCode::from_u16(499).expect("the number has three digits"),
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

/// Returns the answer to a request that is no call of any method.
pub(super) fn no_call(status: StatusCode, message: String) -> Response {
    let text = to_json(&Status::unimplemented(message)).to_string();
    Answer { status, content_type: "application/json", text: text.into() }.into_response().map(Body::new)
}
