//! Writes errors: as the Connect protocol has them, or as the clients of `google.api.http` rules read them.

use data_encoding::{BASE64, BASE64_NOPAD};
use http::StatusCode;
use outpost_json::{Api, CODE_NAMES};
use prost::Message as _;
use serde_json::{Value, json};
use tonic::{Code, Status, body::Body};

use crate::{context::message::Response, server::plain_http::PlainResponse};

fn details(status: &Status) -> Vec<prost_types::Any> {
    tonic_types::Status::decode(status.details()).unwrap_or_default().details
}

/// Returns the JSON of a `google.rpc.Status`. A detail of an unknown type keeps its bytes.
pub(super) fn rpc_status(api: &Api, status: &Status) -> Value {
    let details: Vec<Value> = details(status).iter().map(|detail| rpc_detail(api, detail)).collect();
    json!({"code": status.code() as i32, "message": status.message(), "details": details})
}

fn rpc_detail(api: &Api, any: &prost_types::Any) -> Value {
    api.detail(any).unwrap_or_else(|| json!({"@type": any.type_url, "value": BASE64.encode(&any.value)}))
}

/// Returns the body of a rule's error. Clients of grpc-gateway and Envoy read a `google.rpc.Status`. Google's own
/// libraries read the member `error` (<https://google.aip.dev/193>). Each ignores the other's part.
pub(super) fn of_rule(api: &Api, status: &Status, http: StatusCode) -> Value {
    let mut body = rpc_status(api, status);
    let mut error = body.clone();
    error["code"] = http.as_u16().into();
    error["status"] = CODE_NAMES[status.code() as usize].replace("canceled", "cancelled").to_uppercase().into();
    body["error"] = error;
    body
}

/// Returns an error of the Connect protocol.
pub(super) fn of_connect(status: &Status) -> Value {
    let mut error = json!({"code": CODE_NAMES[status.code() as usize], "message": status.message()});
    let details = details(status);
    if !details.is_empty() {
        error["details"] = details.iter().map(connect_detail).collect();
    }
    error
}

fn connect_detail(any: &prost_types::Any) -> Value {
    json!({"type": any.type_url.rsplit('/').next(), "value": BASE64_NOPAD.encode(&any.value)})
}

/// Returns the answer to a request that is no call of any method. With an `api`, the request has the path of a rule.
pub(super) fn no_call(api: Option<&Api>, http: StatusCode, message: String) -> Response {
    let code = if api.is_some() && http == StatusCode::NOT_FOUND { Code::NotFound } else { Code::Unimplemented };
    let status = Status::new(code, message);
    json_response(http, &api.map_or_else(|| of_connect(&status), |api| of_rule(api, &status, http)))
}

/// Returns the response to a Connect GET that has a body.
pub(super) fn get_with_body() -> Response {
    no_call(None, StatusCode::UNSUPPORTED_MEDIA_TYPE, "a GET has no body; send a POST".to_owned())
}

/// Returns the answer to a page that may not call.
pub(in crate::server::ingress) fn foreign_page(refusal: &Status) -> Response {
    json_response(StatusCode::FORBIDDEN, &of_connect(refusal))
}

fn json_response(status: StatusCode, body: &Value) -> Response {
    PlainResponse { status, content_type: "application/json", text: body.to_string().into() }
        .into_response()
        .map(Body::new)
}
