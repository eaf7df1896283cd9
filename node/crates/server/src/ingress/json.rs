//! Support for the [Connect protocol](https://connectrpc.com/docs/protocol) and for `google.api.http` transcoding.
//! Methods that are defined in Rust have a simpler mapping of their own, in which the body passes through.
//!
//! ```text
//! HTTP request ─▶ resolve method and codec ─▶ policy ─▶ intake ─▶ gRPC call (local or remote) ─▶ response
//! ```
//!
//! **Invariant:** a call is authorized before its body is read. After that, it is handled like any other gRPC call.

mod connect_head;
mod envelope;
mod error;
mod request;
mod response;

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use http::{HeaderValue, header};
use outpost_call::{
    context::{
        error::CallError,
        message::{Request, Response},
    },
    routing::response::CallResponse,
};
use outpost_core::config::IngressSettings;
use outpost_json::{HttpRule, JsonApi, JsonMethod, UnknownNames, unwrap_json};
use outpost_proto::descriptors::decode;

use super::calls::{CallPeer, CallRouter};
pub(super) use error::cross_origin_denied;
use request::Translation;

/// Transcodes Connect and REST requests to gRPC calls.
#[derive(Debug)]
pub struct JsonIngress {
    descriptors: BTreeMap<String, &'static [u8]>,
    /// Transcoding tables. These are built on first use so that applications without JSON clients don't pay for them.
    api: OnceLock<Arc<JsonApi>>,
    unknown: UnknownNames,
}

/// The encoding of a call's messages.
#[derive(Clone)]
enum TranscodingCodec {
    Proto,
    Json(Arc<JsonApi>, Arc<JsonMethod>),
    Rule(Arc<JsonApi>, Arc<HttpRule>),
    /// The plain JSON of a Rust method, which only has to be wrapped in its envelope.
    Rust(Arc<JsonMethod>),
}

impl TranscodingCodec {
    /// Returns `true` if the client uses the Connect protocol, as opposed to plain HTTP.
    fn is_connect(&self) -> bool {
        matches!(self, Self::Proto | Self::Json(..))
    }

    /// Encodes a response message and appends it to `out`. Returns the content type if the message specifies one.
    fn write(&self, message: &[u8], out: &mut Vec<u8>) -> Result<Option<HeaderValue>, CallError> {
        match self {
            Self::Proto => out.extend_from_slice(message),
            Self::Json(api, method) => api.write(method, None, message, out).map_err(CallError::InvalidResponse)?,
            Self::Rust(_) => out.extend_from_slice(unwrap_json(message).map_err(CallError::InvalidResponse)?),
            Self::Rule(api, rule) if rule.has_raw_response => {
                let body = api.raw_response_body(rule, message).map_err(CallError::InvalidResponse)?;
                out.extend_from_slice(body.data);
                if body.content_type.is_empty() {
                    return Ok(Some(response::BYTES));
                }
                return match HeaderValue::from_bytes(body.content_type.as_bytes()) {
                    Ok(content_type) => Ok(Some(content_type)),
                    Err(_) => Err(CallError::InvalidResponse("`content_type` is not a valid header value".to_owned())),
                };
            }
            Self::Rule(api, rule) => {
                api.write(&rule.method, rule.response_field, message, out).map_err(CallError::InvalidResponse)?
            }
        }
        Ok(None)
    }
}

impl JsonIngress {
    /// Creates a transcoder from the encoded descriptors of each service. Services without descriptors only accept
    /// binary protobuf.
    pub fn new(descriptors: BTreeMap<String, &'static [u8]>, settings: &IngressSettings) -> Self {
        Self { descriptors, api: OnceLock::new(), unknown: settings.json_unknown_names }
    }

    fn api(&self) -> &Arc<JsonApi> {
        self.api.get_or_init(|| {
            let mut api = JsonApi::new(&self.descriptors, decode);
            // The standard error detail types are not part of the application's descriptors.
            if let Ok(details) = decode(tonic_types::pb::FILE_DESCRIPTOR_SET) {
                api.add_messages(&details);
            }
            for problem in api.problems.iter() {
                tracing::warn!("{problem}");
            }
            Arc::new(api)
        })
    }

    /// Returns the path of the method that a `google.api.http` rule maps a request to.
    pub(super) fn method_of_rule(&self, verb: &str, path: &str) -> Option<&str> {
        Some(&self.api().rule(verb, path).ok()?.method.path)
    }

    /// Removes the key from the path of a call to a Rust method. Other paths are returned unchanged.
    pub(super) fn without_key<'a>(&'a self, path: &'a str) -> &'a str {
        match self.api().rust_method(path) {
            Some(method) => &method.path,
            None => path,
        }
    }

    /// Serves a request. Dropping the returned future or the response body cancels the call.
    pub async fn serve(&self, calls: &CallRouter, mut request: Request, peer: CallPeer) -> Response {
        let translation = match Translation::of(self, &calls.table, &mut request) {
            Ok(translation) => translation,
            Err(refused) => return refused,
        };
        let unused_body = translation.take_unused_body(&mut request);
        let mut admitted = calls.admit(&mut request, |request| translation.apply(request));
        // A proxy can end an empty body with a separate frame, so we have to read it to find out whether it is empty.
        if admitted.is_ok()
            && let Some(body) = unused_body
            && let Some(intake) = &calls.intake
        {
            match Box::pin(intake.is_empty(body)).await {
                Ok(true) => {}
                Ok(false) => return error::get_with_body(),
                Err(status) => admitted = Err(status),
            }
        }
        let call_response = match admitted {
            Ok(admitted) => calls.serve(admitted, request, None, peer).await,
            Err(status) => CallResponse::Response(status.into_http()),
        };
        let Translation { codec, streams, gzip, is_get, .. } = translation;
        let mut response = match call_response {
            CallResponse::Message { fields, message, .. } if !streams => {
                response::message(&codec, gzip, fields, &message)
            }
            // Box the slow path to keep the future small for fast-path calls.
            call_response => Box::pin(response::translate(codec, streams, gzip, call_response.into_response())).await,
        };
        // Responses to `GET` can be cached, and they depend on these request headers.
        if is_get {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding, origin"));
        }
        response
    }
}
