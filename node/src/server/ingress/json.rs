//! Serves calls by the Connect protocol (<https://connectrpc.com/docs/protocol>), and by `google.api.http` rules.
//!
//! ```text
//! HTTP request ─▶ request: which method, which codec ─▶ policy ─▶ gRPC call, to wherever the module is ─▶ response
//! ```
//! **Invariant:** the policy admits a call before its body is read. From there on, it is a gRPC call like any other.

mod envelope;
mod error;
mod request;
mod response;

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use http::{HeaderValue, header};
use outpost_json::{Api, HttpRule, Method};

use super::calls::Calls;
use crate::{
    call::ending::CutOff,
    config::IngressSettings,
    context::{
        error::CallError,
        message::{Request, Response},
    },
};
use request::Translation;

/// The door for clients that do not speak gRPC.
#[derive(Debug)]
pub(super) struct JsonIngress {
    descriptors: BTreeMap<String, &'static [u8]>,
    /// The tables, which the first request builds. A program without JSON clients never pays for them.
    api: OnceLock<Arc<Api>>,
    max_message: usize,
}

/// The encoding of a call's messages.
#[derive(Clone)]
enum Codec {
    Proto,
    Json(Arc<Api>, Arc<Method>),
    Rule(Arc<Api>, Arc<HttpRule>),
}

impl Codec {
    /// Appends a response, as the client reads it.
    fn write(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), CallError> {
        match self {
            Self::Proto => out.extend_from_slice(message),
            Self::Json(api, method) => api.write(method, None, message, out).map_err(CallError::BadResponse)?,
            Self::Rule(api, rule) => {
                api.write(&rule.method, rule.response_field, message, out).map_err(CallError::BadResponse)?
            }
        }
        Ok(())
    }
}

impl JsonIngress {
    /// Offers the services that have these encoded descriptors. Other services take binary messages only.
    pub(super) fn new(descriptors: BTreeMap<String, &'static [u8]>, settings: &IngressSettings) -> Self {
        let max_message = usize::try_from(settings.max_message_size.bytes()).unwrap_or(usize::MAX);
        Self { descriptors, api: OnceLock::new(), max_message }
    }

    fn api(&self) -> &Arc<Api> {
        self.api.get_or_init(|| {
            let api = Api::new(&self.descriptors, outpost_proto::descriptors::decode);
            for problem in api.problems.iter() {
                tracing::warn!("{problem}");
            }
            Arc::new(api)
        })
    }

    /// Answers a request. Dropping the future, or the body of the response, ends the call.
    pub(super) async fn serve(&self, calls: &Calls, mut request: Request, cut: CutOff) -> Response {
        let translation = match Translation::of(self, &calls.table, &mut request) {
            Ok(translation) => translation,
            Err(refused) => return refused,
        };
        let called = async {
            let admitted = calls.admit(&request)?;
            match translation.apply(&mut request).await {
                Ok(()) => Ok(calls.serve(admitted, request, None, cut).await),
                Err(status) => Err(admitted.refuse(&request, status)),
            }
        };
        let answer = called.await.unwrap_or_else(tonic::Status::into_http);
        let Translation { codec, streams, gzip, is_get, .. } = translation;
        // A plain HTTP client learns of an early error by the status.
        let fails = matches!(codec, Codec::Rule(..))
            && answer.headers().get(tonic::Status::GRPC_STATUS).is_some_and(|code| code != "0");
        let mut response = if streams && !fails {
            response::stream(codec, answer)
        } else {
            response::unary(&codec, gzip, answer).await
        };
        if is_get {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding, origin"));
        }
        response
    }
}
