//! The fast path for unary calls that arrive over HTTP and target a local module.
//!
//! The listener has already read the complete message, so the call can invoke the module's trait directly. It needs
//! neither a tonic server nor a wrapper around the response body.

use std::{mem, pin::pin, sync::Arc};

use arc_swap::Guard;
use bytes::{Buf as _, Bytes};
use http::header;
use tonic::{Status, metadata::MetadataMap};

use super::NOT_SENT;
use crate::{
    context::{
        direct_response::normalize_status,
        headers,
        message::{PREFIX, Request},
    },
    executor::CallTask,
    host::{
        admission::{AdmissionRequest, BufferedRequest},
        encoded::EncodedInvocation,
    },
    link::lane::Lane,
    routing::{
        attempt::{Attempt, AttemptResponse},
        slot::Slot,
        target::SlotTarget,
    },
};

/// The first attempt of a call to a module that was local when the slot was last checked.
pub(crate) struct LocalAttempt<'a> {
    pub(crate) slot: &'a Slot,
    pub(crate) admission: AdmissionRequest<'a, 'a>,
    /// Request message, including its length prefix.
    pub(crate) message: Bytes,
    /// Whether the call was forwarded by another node.
    pub(crate) is_forwarded: bool,
    /// Whether this node will retry the call if the response is lost.
    pub(crate) is_retryable: bool,
}

impl LocalAttempt<'_> {
    /// Runs the call.
    ///
    /// `request` is left intact if the module does not run or the call is retryable. The call runs inline in the
    /// connection's task only if the method is known to be fast, and moves to its own task as soon as it has to wait.
    ///
    /// # Errors
    ///
    /// Returns an error if the module is over budget or panics, if the call is cancelled, or if a layer rejects it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call.
    pub(crate) async fn make(self, request: &mut Request, task: &mut CallTask) -> Result<Attempt, Status> {
        // Large messages are slow to process regardless of the method, so they are neither timed nor run inline.
        let is_small = self.message.len() <= Lane::Small.max_size();
        let is_watched = is_small && task.is_watched();
        let inline_tracker = if is_watched { self.slot.service.inline_tracker(self.admission.path) } else { None };
        match inline_tracker {
            Some(method) if method.runs_inline() => task.run_inline().await,
            _ => task.leave().await,
        }
        let running = pin!(self.run(request));
        match inline_tracker {
            Some(method) => Arc::clone(method).around(running).await,
            None => running.await,
        }
    }

    async fn run(self, request: &mut Request) -> Result<Attempt, Status> {
        let Self { slot, admission, mut message, is_forwarded, is_retryable } = self;
        let target = Guard::into_inner(slot.target());
        let SlotTarget::Local(local) = &*target else { return Ok(NOT_SENT) };
        let size = message.len();
        let Some(service) = local.encoded(size - PREFIX, request.headers()) else { return Ok(NOT_SENT) };
        // A retry needs the original headers and extensions. Otherwise, we can take them and avoid the copy.
        let (mut fields, mut extensions) = match is_retryable {
            true => (request.headers().clone(), request.extensions().clone()),
            false => (mem::take(request.headers_mut()), mem::take(request.extensions_mut())),
        };
        let mut whole = BufferedRequest { headers: &mut fields, extensions: &mut extensions, size };
        let Some(mut execution) = slot.admit(local, &admission, &mut whole).await? else {
            // The call wasn't admitted, so restore the request for the general path.
            *request.headers_mut() = fields;
            *request.extensions_mut() = extensions;
            return Ok(NOT_SENT);
        };
        if !is_retryable {
            // Release our reference, so that a large message isn't kept in memory next to its decoded copy.
            drop(mem::take(request.body_mut()));
        }

        message.advance(PREFIX);
        let request = tonic::Request::from_parts(MetadataMap::from_headers(fields), extensions, message);
        let mut response = match execution.run(EncodedInvocation { service, path: admission.path, request }).await? {
            Ok(response) => response,
            Err(status) => {
                let attempt_response = AttemptResponse::of(normalize_status(status).into_http());
                return Ok(Attempt::Response(AttemptResponse { pass: Some(execution.pass), ..attempt_response }));
            }
        };
        let epoch = execution.pass.epoch();
        slot.shard().prepare_response(epoch, &mut response, |message| Some(message));
        let (metadata, body, _) = response.into_parts();
        let mut fields = metadata.into_headers();
        fields.remove(header::CONTENT_LENGTH);
        if is_forwarded {
            headers::write_epoch(&mut fields, epoch, slot.shard().fence());
        }
        Ok(Attempt::Message(fields, body))
    }
}
