//! Converts call errors into HTTP responses without exposing internal details.

use http::{HeaderValue, Response, StatusCode, header};
use outpost_core::util::LogThrottle;
use outpost_proto::keys::metadata as keys;
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::error::http_status;
use crate::context::{headers, refusal};

/// Log throttles indexed by gRPC code, so that a flood of one error does not suppress others.
static THROTTLES: [Mutex<LogThrottle>; 17] = [const { Mutex::new(LogThrottle::new()) }; 17];

/// The result of an HTTP handler.
pub type Result<T> = std::result::Result<T, Error>;

/// An error that becomes a plain-text HTTP response, so that handlers can use `?` on calls to other modules.
///
/// A `Refusal` gets the HTTP status that its variant declares, and its message is the response body.
/// A [`Status`] gets the HTTP status code that `google.rpc.Code` defines for it. Any other error becomes a
/// `500 Internal Server Error`.
///
/// The message of a `Status` is only included in the response if a module rejected the request with `InvalidArgument`,
/// `NotFound`, `AlreadyExists`, `FailedPrecondition`, `OutOfRange`, `PermissionDenied` or `Unauthenticated`.
///
/// Other messages could reveal internal details such as nodes, shards or libraries, so the response contains the HTTP
/// reason phrase instead and the message is logged. At most one warning per second is logged for each code, and the
/// remaining errors are logged at debug level.
///
/// With the `axum` feature, this type implements axum's `IntoResponse`. For other frameworks, convert it into an
/// `http::Response<String>`.
///
/// # Examples
///
/// ```
/// use axum::{Json, extract::State};
/// use outpost::web;
/// use tonic::Status;
/// # use outpost_docs::v1::{Count, CounterHandle, Name};
///
/// async fn add(State(counter): State<CounterHandle>, Json(name): Json<Name>) -> web::Result<Json<Count>> {
///     Ok(Json(counter.add(name).await?.into_inner()))
/// }
/// # let _: axum::routing::MethodRouter<CounterHandle> = axum::routing::post(add);
///
/// let response = http::Response::from(web::Error::from(Status::not_found("no such order")));
/// assert_eq!(response.body(), "no such order\n");
/// let response = http::Response::from(web::Error::from(Status::unavailable("db-2 is down")));
/// assert_eq!(response.body(), "Service Unavailable\n");
/// ```
#[derive(Debug)]
pub struct Error(Status);

impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for Error {
    fn from(error: E) -> Self {
        Self(refusal::status_of(error.into()))
    }
}

impl From<Error> for Status {
    fn from(Error(status): Error) -> Self {
        status
    }
}

impl From<Error> for Response<String> {
    fn from(Error(status): Error) -> Self {
        error(status)
    }
}

#[cfg(feature = "axum")]
impl axum::response::IntoResponse for Error {
    fn into_response(self) -> axum::response::Response {
        error(self.0).map(axum::body::Body::from)
    }
}

/// Reasons whose messages only describe a part of the request, which usually comes from the user.
const INVALID_INPUT: [&str; 4] = [
    headers::INVALID_KEY,
    headers::INVALID_IDEMPOTENCY_KEY,
    headers::IDEMPOTENCY_KEY_REUSED,
    headers::IDEMPOTENCY_KEY_TAKEN,
];

/// Converts a status into the response that [`Error`] describes.
pub fn error(status: Status) -> Response<String> {
    let reason = status.metadata().as_ref().get(keys::REASON);
    // These errors have a more specific HTTP status than their gRPC code maps to.
    let http = match reason.map(HeaderValue::as_bytes) {
        Some(b"request-timeout") => StatusCode::REQUEST_TIMEOUT,
        Some(b"request-too-large") => StatusCode::PAYLOAD_TOO_LARGE,
        Some(b"headers-too-large") => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        Some(b"entity-busy") => StatusCode::SERVICE_UNAVAILABLE,
        _ => refusal::http_status(&status).unwrap_or_else(|| http_status(status.code())),
    };
    let is_invalid_input = reason.is_some_and(|reason| INVALID_INPUT.iter().any(|known| reason == known));
    let text = if is_safe_to_expose(&status) || is_invalid_input {
        status.message()
    } else if reason.is_some_and(|reason| reason == headers::UNIQUE_VIOLATION) {
        // The user has caused this error, but its message names an index.
        "this value is already in use"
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
    if let Some(challenge) = status.metadata().as_ref().get(header::WWW_AUTHENTICATE) {
        fields.insert(header::WWW_AUTHENTICATE, challenge.clone());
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
    // Each of the application's own errors may be a different one.
    let is_own = status.code() == Code::Internal && !headers::is_framework_error(status.metadata().as_ref());
    let may_warn = is_own || THROTTLES[status.code() as usize].lock().may_log();
    if may_warn {
        tracing::warn!(status = http.as_u16(), error = status.message(), "web request failed");
    } else {
        tracing::debug!(status = http.as_u16(), error = status.message(), "web request failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::error::CallError;

    #[test]
    fn busy_entity_does_not_look_like_a_conflict() {
        assert_eq!(error(CallError::EntityBusy(String::new()).into()).status(), StatusCode::SERVICE_UNAVAILABLE);
    }

    #[test]
    fn client_learns_what_is_wrong_with_its_idempotency_key() {
        let page = |cause: CallError| error(cause.into()).into_body();
        assert!(page(CallError::IdempotencyKeyReused).contains("already used for a different request"));
        assert!(page(CallError::InvalidIdempotencyKey { max: 255 }).contains("`Idempotency-Key`"));
    }
}
