//! Turns the error of a call into a response for a visitor, and keeps internal details in the log.

use http::{HeaderValue, Response, StatusCode, header};
use outpost_proto::keys::metadata as keys;
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::error::http_status;
use crate::{context::headers, util::LogThrottle};

/// One throttle for each gRPC code, so that a flood of one error does not hide another.
static THROTTLES: [Mutex<LogThrottle>; 17] = [const { Mutex::new(LogThrottle::new()) }; 17];

/// Turns the error of a call into a plain-text response, with the HTTP status that `google.rpc.Code` names.
///
/// The visitor sees the message only if a module has rejected the request, with one of these codes: `InvalidArgument`,
/// `NotFound`, `AlreadyExists`, `FailedPrecondition`, `OutOfRange`, `PermissionDenied` and `Unauthenticated`.
///
/// Any other message may name nodes, shards or libraries. The visitor gets the name of the HTTP status instead, and the
/// message is logged: as a warning once a second for each code, and otherwise at the debug level.
///
/// ```
/// use http::Response;
/// use tonic::Status;
/// # async fn total() -> Result<u64, Status> { Ok(0) }
///
/// async fn page() -> Result<String, Response<String>> {
///     let total = total().await.map_err(outpost::web::error)?;
///     Ok(format!("{total} cents"))
/// }
///
/// assert_eq!(outpost::web::error(Status::not_found("no such order")).body(), "no such order\n");
/// assert_eq!(outpost::web::error(Status::unavailable("db-2 is down")).body(), "Service Unavailable\n");
/// ```
#[must_use]
pub fn error(status: Status) -> Response<String> {
    let reason = status.metadata().as_ref().get(keys::REASON);
    let http = match reason.map(HeaderValue::as_bytes) {
        Some(b"request-timeout") => StatusCode::REQUEST_TIMEOUT,
        Some(b"request-too-large") => StatusCode::PAYLOAD_TOO_LARGE,
        Some(b"headers-too-large") => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        _ => http_status(status.code()),
    };
    let text = if is_for_visitors(&status) {
        status.message()
    } else {
        log(&status, http);
        http.canonical_reason().unwrap_or("Request Cancelled")
    };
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

/// The node's marker is not enough: an error loses it when a module returns it from a call of its own.
fn is_for_visitors(status: &Status) -> bool {
    let is_rejection = matches!(
        status.code(),
        Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::PermissionDenied
            | Code::Unauthenticated
    );
    is_rejection && !headers::is_of_a_node(status.metadata().as_ref())
}

fn log(status: &Status, http: StatusCode) {
    let may_warn = THROTTLES[status.code() as usize].lock().may_log();
    if may_warn {
        tracing::warn!(status = http.as_u16(), error = status.message(), "a web request failed");
    } else {
        tracing::debug!(status = http.as_u16(), error = status.message(), "a web request failed");
    }
}
