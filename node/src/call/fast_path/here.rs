//! Serves a unary call that has come as a request of HTTP, by the trait of the module on this node.
//!
//! The listener has read the whole message. So the call needs no tonic server, and its answer no body that watches over it.

use std::{mem, pin::pin, sync::Arc};

use arc_swap::Guard;
use bytes::{Buf as _, Bytes};
use http::header;
use tonic::{Status, metadata::MetadataMap};

use super::NOT_SENT;
use crate::{
    call::{
        attempt::{Attempt, AttemptResponse},
        slot::Slot,
        target::Target,
    },
    context::{
        direct_response::as_from_wire,
        headers,
        message::{PREFIX, Request},
    },
    executor::CallTask,
    host::{
        admission::{AdmissionRequest, WholeRequest},
        encoded::EncodedWork,
    },
    link::lane::Lane,
};

/// The first attempt of a call whose module was here a moment ago.
pub(crate) struct LocalAttempt<'a> {
    pub(crate) slot: &'a Slot,
    pub(crate) admission: AdmissionRequest<'a, 'a>,
    /// The message, with its prefix.
    pub(crate) message: Bytes,
    /// Whether another node has sent the call.
    pub(crate) is_forwarded: bool,
    /// Whether this node makes the call again if its answer is lost.
    pub(crate) may_repeat: bool,
}

impl LocalAttempt<'_> {
    /// Runs the call. Leaves `request` whole if the module does not run, or if the call may be repeated. The call stays
    /// in the task of its connection only if it is quick, and does not wait.
    ///
    /// # Errors
    /// The module has no room, has panicked or was cut off, or a layer has refused the call.
    /// # Cancel safety
    /// Dropping the future ends the call.
    pub(crate) async fn make(self, request: &mut Request, task: &mut CallTask) -> Result<Attempt, Status> {
        // A large message takes long in any method.
        let is_small = self.message.len() <= Lane::Small.max_size();
        let is_watched = is_small && task.is_watched();
        let inline_tracker = if is_watched { self.slot.service.inline_tracker(self.admission.path) } else { None };
        match inline_tracker {
            Some(method) if method.runs_inline() => task.step_aside().await,
            _ => task.leave().await,
        }
        let running = pin!(self.run(request));
        match inline_tracker {
            Some(method) => Arc::clone(method).around(running).await,
            None => running.await,
        }
    }

    async fn run(self, request: &mut Request) -> Result<Attempt, Status> {
        let Self { slot, admission, mut message, is_forwarded, may_repeat } = self;
        let target = Guard::into_inner(slot.target());
        let Target::Local(local) = &*target else { return Ok(NOT_SENT) };
        let size = message.len();
        let Some(service) = local.encoded(size - PREFIX, request.headers()) else { return Ok(NOT_SENT) };
        let (mut fields, mut extensions) = match may_repeat {
            true => (request.headers().clone(), request.extensions().clone()),
            false => (mem::take(request.headers_mut()), mem::take(request.extensions_mut())),
        };
        let mut whole = WholeRequest { headers: &mut fields, extensions: &mut extensions, size };
        let Some(mut execution) = slot.admit(local, &admission, &mut whole).await? else {
            *request.headers_mut() = fields;
            *request.extensions_mut() = extensions;
            return Ok(NOT_SENT);
        };
        if !may_repeat {
            // The module need not keep a large message beside its own copy.
            drop(mem::take(request.body_mut()));
        }

        message.advance(PREFIX);
        let request = tonic::Request::from_parts(MetadataMap::from_headers(fields), extensions, message);
        let mut response = match execution.run(EncodedWork { service, path: admission.path, request }).await? {
            Ok(response) => response,
            Err(status) => {
                let attempt_response = AttemptResponse::of(as_from_wire(status).into_http());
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
