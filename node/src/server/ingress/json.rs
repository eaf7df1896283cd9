//! Serves calls by the Connect protocol (<https://connectrpc.com/docs/protocol>), and by `google.api.http` rules.
//!
//! ```text
//! HTTP request ─▶ request: which method, which codec ─▶ policy ─▶ intake ─▶ gRPC call, to wherever the module is ─▶ response
//! ```
//! **Invariant:** the policy admits a call before its body is read. From there on, it is a gRPC call like any other.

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
use outpost_json::{Api, HttpRule, Method, UnknownNames};
use outpost_proto::descriptors::decode;

use super::calls::{Calls, Peer};
use crate::{
    call::call_response::CallResponse,
    config::IngressSettings,
    context::{
        error::CallError,
        message::{Request, Response},
    },
};
pub(super) use error::foreign_page;
use request::Translation;

/// The door for clients that do not speak gRPC.
#[derive(Debug)]
pub(super) struct JsonIngress {
    descriptors: BTreeMap<String, &'static [u8]>,
    /// The tables, which the first request builds. A program without JSON clients never pays for them.
    api: OnceLock<Arc<Api>>,
    unknown: UnknownNames,
}

/// The encoding of a call's messages.
#[derive(Clone)]
enum Codec {
    Proto,
    Json(Arc<Api>, Arc<Method>),
    Rule(Arc<Api>, Arc<HttpRule>),
}

impl Codec {
    /// Appends a response, as the client reads it. Returns its content type, if the response itself names one.
    fn write(&self, message: &[u8], out: &mut Vec<u8>) -> Result<Option<HeaderValue>, CallError> {
        match self {
            Self::Proto => out.extend_from_slice(message),
            Self::Json(api, method) => api.write(method, None, message, out).map_err(CallError::InvalidResponse)?,
            Self::Rule(api, rule) if rule.gives_bytes => {
                let body = api.body_of(rule, message).map_err(CallError::InvalidResponse)?;
                out.extend_from_slice(body.data);
                if body.content_type.is_empty() {
                    return Ok(Some(response::BYTES));
                }
                return match HeaderValue::from_bytes(body.content_type.as_bytes()) {
                    Ok(content_type) => Ok(Some(content_type)),
                    Err(_) => Err(CallError::InvalidResponse("its `content_type` can't be a header".to_owned())),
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
    /// Offers the services that have these encoded descriptors. Other services take binary messages only.
    pub(super) fn new(descriptors: BTreeMap<String, &'static [u8]>, settings: &IngressSettings) -> Self {
        Self { descriptors, api: OnceLock::new(), unknown: settings.json_unknown_names }
    }

    fn api(&self) -> &Arc<Api> {
        self.api.get_or_init(|| {
            let mut api = Api::new(&self.descriptors, decode);
            // The standard details of errors are in no file of the program.
            if let Ok(details) = decode(tonic_types::pb::FILE_DESCRIPTOR_SET) {
                api.add_messages(&details);
            }
            for problem in api.problems.iter() {
                tracing::warn!("{problem}");
            }
            Arc::new(api)
        })
    }

    /// Returns whether some `google.api.http` rule has a path, for any verb.
    pub(super) fn has_rule(&self, path: &str) -> bool {
        self.api().rule("", path).map_or_else(|verbs| !verbs.is_empty(), |_| true)
    }

    /// Answers a request. Dropping the future, or the body of the response, ends the call.
    pub(super) async fn serve(&self, calls: &Calls, mut request: Request, peer: Peer) -> Response {
        let translation = match Translation::of(self, &calls.table, &mut request) {
            Ok(translation) => translation,
            Err(refused) => return refused,
        };
        let unused_body = translation.take_unused_body(&mut request);
        let mut admitted = calls.admit(&mut request, |request| translation.apply(request));
        // A proxy may end an empty body in a frame of its own, so only a byte shows that there is a body.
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
            // The rest is boxed, so that calls of the fast path do not carry its size.
            call_response => Box::pin(response::translate(codec, streams, gzip, call_response.into_response())).await,
        };
        if is_get {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding, origin"));
        }
        response
    }
}
