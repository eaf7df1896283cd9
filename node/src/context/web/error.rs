//! Translates between the codes of gRPC and the statuses of HTTP. Pure.

use http::{HeaderValue, Response, StatusCode, header};
use outpost_proto::keys::metadata as keys;
use tonic::{Code, Status};

pub(crate) fn http_status(code: Code) -> StatusCode {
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

/// Returns the code under which the metrics count a response.
pub(crate) fn code_of(status: StatusCode) -> Code {
    match status.as_u16() {
        ..=399 => Code::Ok,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 | 410 => Code::NotFound,
        409 => Code::Aborted,
        429 => Code::ResourceExhausted,
        400..=499 => Code::InvalidArgument,
        501 => Code::Unimplemented,
        503 => Code::Unavailable,
        504 => Code::DeadlineExceeded,
        _ => Code::Internal,
    }
}

/// Turns the error of a call into a response in plain text. Its status is the one that `google.rpc.Code` names.
///
/// The text is the error's message, except with status 500: such a message is not written for visitors.
///
/// ```
/// use http::Response;
/// # async fn total() -> Result<u64, tonic::Status> { Ok(0) }
///
/// async fn page() -> Result<String, Response<String>> {
///     let total = total().await.map_err(outpost::web::error)?;
///     Ok(format!("{total} cents"))
/// }
///
/// assert_eq!(outpost::web::error(tonic::Status::not_found("no such order")).status(), 404);
/// ```
#[must_use]
pub fn error(status: Status) -> Response<String> {
    let reason = status.metadata().as_ref().get(keys::REASON);
    let http = match reason.map(HeaderValue::as_bytes) {
        Some(b"slow-request") => StatusCode::REQUEST_TIMEOUT,
        Some(b"too-large") => StatusCode::PAYLOAD_TOO_LARGE,
        Some(b"headers-too-large") => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        _ => http_status(status.code()),
    };
    let text = if http == StatusCode::INTERNAL_SERVER_ERROR { "internal error" } else { status.message() };
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = http;
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    // A message may quote the request.
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Some(reason) = reason {
        fields.insert(keys::REASON, reason.clone());
    }
    response
}
