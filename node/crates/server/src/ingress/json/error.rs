//! Serializes errors for Connect clients and for clients of `google.api.http` rules.

use data_encoding::{BASE64, BASE64_NOPAD};
use http::StatusCode;
use outpost_call::context::{headers, message::Response, refusal};
use outpost_json::{CODE_NAMES, JsonApi};
use prost::Message as _;
use serde_json::{Value, json};
use tonic::{Code, Status, body::Body};

use crate::plain_http::PlainResponse;

fn details(status: &Status) -> Vec<prost_types::Any> {
    tonic_types::Status::decode(status.details()).unwrap_or_default().details
}

/// Serializes a status as `google.rpc.Status` JSON. Details of an unknown type are included as base64.
pub(super) fn rpc_status(api: &JsonApi, status: &Status) -> Value {
    let details: Vec<Value> = details(status).iter().map(|detail| rpc_detail(api, detail)).collect();
    json!({"code": status.code() as i32, "message": status.message(), "details": details})
}

fn rpc_detail(api: &JsonApi, any: &prost_types::Any) -> Value {
    api.detail(any).unwrap_or_else(|| json!({"@type": any.type_url, "value": BASE64.encode(&any.value)}))
}

/// Builds the error body for a request that matched an HTTP rule.
///
/// Clients of grpc-gateway and Envoy expect a top-level `google.rpc.Status`, while Google's client libraries expect it
/// under an `error` key (<https://google.aip.dev/193>). The body contains both, since each client ignores the other
/// format.
pub(super) fn of_rule(api: &JsonApi, status: &Status, http: StatusCode) -> Value {
    let mut body = rpc_status(api, status);
    let mut error = body.clone();
    error["code"] = http.as_u16().into();
    // Connect spells this code `canceled`, while Google APIs use `CANCELLED`.
    error["status"] = CODE_NAMES[status.code() as usize].replace("canceled", "cancelled").to_uppercase().into();
    body["error"] = error;
    body
}

/// Builds the error body for a Connect request.
pub(super) fn of_connect(status: &Status) -> Value {
    let mut error = json!({"code": CODE_NAMES[status.code() as usize], "message": status.message()});
    let details = details(status);
    if !details.is_empty() {
        error["details"] = details.iter().map(connect_detail).collect();
    }
    error
}

/// Returns the HTTP status and the error body for a Rust method. `http` is the status that goes with the gRPC code.
pub(super) fn of_rust_method(status: &Status, http: StatusCode) -> (StatusCode, Value) {
    // gRPC prescribes a code that maps to 429, which would make clients retry.
    if headers::is_request_too_large(status) {
        return (StatusCode::PAYLOAD_TOO_LARGE, of_connect(&Status::invalid_argument(status.message())));
    }
    let Some(refusal) = refusal::of(status) else { return (http, of_connect(status)) };
    let mut error = of_connect(&Status::new(status.code(), status.message()));
    // An oversized refusal has no value.
    if let Ok(value) = serde_json::from_str(&refusal.json) {
        error["refusal"] = value;
    }
    (refusal::http_status(status).unwrap_or(http), error)
}

fn connect_detail(any: &prost_types::Any) -> Value {
    json!({"type": any.type_url.rsplit('/').next(), "value": BASE64_NOPAD.encode(&any.value)})
}

/// Builds the response to a request that cannot be mapped to a call. Uses the HTTP rule error format if `api` is
/// provided, and the Connect format otherwise.
pub(super) fn unroutable(api: Option<&JsonApi>, http: StatusCode, message: String) -> Response {
    let code = if api.is_some() && http == StatusCode::NOT_FOUND { Code::NotFound } else { Code::Unimplemented };
    let status = Status::new(code, message);
    json_response(http, &api.map_or_else(|| of_connect(&status), |api| of_rule(api, &status, http)))
}

/// Builds the response to a Connect `GET` request that has a body.
pub(super) fn get_with_body() -> Response {
    unroutable(
        None,
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "GET requests must not have a body; use POST instead".to_owned(),
    )
}

/// Builds the response to a rejected cross-origin request.
pub(in crate::ingress) fn cross_origin_denied(refusal: &Status) -> Response {
    json_response(StatusCode::FORBIDDEN, &of_connect(refusal))
}

fn json_response(status: StatusCode, body: &Value) -> Response {
    PlainResponse { status, content_type: "application/json", text: body.to_string().into() }
        .into_response()
        .map(Body::new)
}
