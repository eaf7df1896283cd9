//! Converts call errors into HTTP responses without exposing internal details.

use http::{HeaderValue, Response, StatusCode, header};
use outpost_proto::keys::metadata as keys;
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::error::http_status;
use crate::{context::headers, util::LogThrottle};

/// Log throttles indexed by gRPC code, so that a flood of one error does not suppress others.
static THROTTLES: [Mutex<LogThrottle>; 17] = [const { Mutex::new(LogThrottle::new()) }; 17];

/// Converts a gRPC status into a plain-text HTTP response.
///
/// The HTTP status code follows the standard mapping defined by `google.rpc.Code`.
///
/// The error message is only included in the response if a module rejected the request with `InvalidArgument`,
/// `NotFound`, `AlreadyExists`, `FailedPrecondition`, `OutOfRange`, `PermissionDenied` or `Unauthenticated`.
///
/// Other messages could reveal internal details such as nodes, shards or libraries, so the response contains the HTTP
/// reason phrase instead and the message is logged. At most one warning per second is logged for each code, and the
/// remaining errors are logged at debug level.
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
    // These errors have a more specific HTTP status than their gRPC code maps to.
    let http = match reason.map(HeaderValue::as_bytes) {
        Some(b"request-timeout") => StatusCode::REQUEST_TIMEOUT,
        Some(b"request-too-large") => StatusCode::PAYLOAD_TOO_LARGE,
        Some(b"headers-too-large") => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        _ => http_status(status.code()),
    };
    let text = if is_safe_to_expose(&status) {
        status.message()
    } else {
        log(&status, http);
        // Status 499 is nonstandard, so it has no canonical reason phrase.
        http.canonical_reason().unwrap_or("Request Cancelled")
    };
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = http;
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    // The message may echo user input, so prevent browsers from sniffing it as HTML.
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Some(reason) = reason {
        fields.insert(keys::REASON, reason.clone());
    }
    response
}

/// Returns `true` if the status message is safe to show to end users.
///
/// Checking for framework headers is not sufficient, because they are stripped when a module propagates the error of a
/// nested call.
fn is_safe_to_expose(status: &Status) -> bool {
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
    is_rejection && !headers::is_framework_error(status.metadata().as_ref())
}

fn log(status: &Status, http: StatusCode) {
    let may_warn = THROTTLES[status.code() as usize].lock().may_log();
    if may_warn {
        tracing::warn!(status = http.as_u16(), error = status.message(), "web request failed");
    } else {
        tracing::debug!(status = http.as_u16(), error = status.message(), "web request failed");
    }
}
