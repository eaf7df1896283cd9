//! Serves a client's request for a page by the web module on this node.
//!
//! Most requests have no body, and their module is here. Such a request does not take the form of a call: the router gets
//! it as it is, and the client gets the router's response. It passes the same admission, and is counted in the same way.

use std::{future::poll_fn, mem, pin::pin, sync::Arc, task::Poll};

use arc_swap::Guard;
use http::uri::PathAndQuery;
use tonic::{Code, Status, body::Body};

use crate::{
    call::{dispatch::response::CallBody, ending::InFlight, memory::Reservation, slot::Slot, target::Target},
    context::{
        CallContext,
        call_path::CallPath,
        caller::BaggageGuard,
        error::CallError,
        message::{Request, Response},
        origin::Origin,
        requester::Requester,
        web::{self, Page},
    },
    host::{fair_queue::Claim, gate::Pass, local::GrpcService},
    observe::{observation::Callee, recorder::CallLocation, stats::Source},
};

/// A request without a body, which the policy allows.
pub(crate) struct PageCall<'a> {
    pub(crate) slot: &'a Arc<Slot>,
    /// The method that the request has as a call.
    pub(crate) path: &'a PathAndQuery,
    pub(crate) requester: Requester,
    pub(crate) client: Option<BaggageGuard>,
    pub(crate) in_flight: InFlight,
    /// The request counts against the node's memory until its answer begins.
    pub(crate) _reservation: Reservation,
}

impl PageCall<'_> {
    /// Returns whether the module of a slot is here, and would take a request now.
    pub(crate) fn is_possible(slot: &Slot) -> bool {
        matches!(&**slot.target(), Target::Local(local) if !local.gate.is_closing())
    }

    /// Has the router answer. Returns `None` if it did not run, and the request has to take the general path.
    ///
    /// # Errors
    /// The module has no room, has panicked or was cut off, or a layer has refused the request.
    /// # Cancel safety
    /// Dropping the future, or the body of the response, ends the call.
    pub(crate) async fn serve(mut self, request: &mut Request) -> Result<Option<Response>, Status> {
        let Self { slot, path, requester, .. } = self;
        let verb = request.method().clone();
        let mut recorder = slot.recorder(path.path(), Origin::Client, true, Some(Source::Clients.as_str()));
        let baggage = self.client.as_ref().map(BaggageGuard::id);
        let context = CallContext::of_carried(0, CallPath::default(), baggage, None)?;
        let context = recorder.observe(path.path(), context, request.headers_mut(), || Callee::Here);

        self.in_flight.run();
        let ended = {
            let mut running = pin!(run(slot, path.path(), context, requester, recorder.location(), request));
            poll_fn(|cx| {
                let polled = running.as_mut().poll(cx);
                if polled.is_pending() && self.in_flight.poll_cut(cx).is_ready() {
                    return Poll::Ready(Err(CallError::NodeStopping { module: slot.module().clone() }.into()));
                }
                polled
            })
            .await
        };
        if let Err(status) = &ended {
            recorder.close(status.code());
        }
        let Some((response, pass)) = ended? else {
            recorder.withdraw(Code::Unavailable);
            return Ok(None);
        };

        let (mut head, body) = response.into_parts();
        let route = web::take_route(&mut head, &verb);
        let page = Page::of_response(&head, &verb, route.as_deref());
        recorder.responded(page, |route| slot.service.route(route));
        recorder.close(web::error::code_of(page.status));
        let mut body = CallBody::new(body, Arc::clone(slot), path.clone(), context);
        body.may_be_endless = page.is_endless;
        body.pass = Some(pass);
        body.in_flight = Some(self.in_flight);
        body.client = self.client;
        Ok(Some(Response::from_parts(head, Body::new(body))))
    }
}

/// Admits the request and runs it. Takes it only then.
async fn run(
    slot: &Slot,
    path: &str,
    context: CallContext,
    requester: Requester,
    location: &CallLocation,
    request: &mut Request,
) -> Result<Option<(Response, Pass)>, Status> {
    let target = Guard::into_inner(slot.target());
    let Some(local) = target.here() else { return Ok(None) };
    let Some(router) = local.local_trait::<dyn GrpcService>() else { return Ok(None) };
    let call = slot.admission(path, context, Origin::Client, Claim { requester, is_stream: false }, location);
    let Some(mut execution) = slot.admit(local, &call, request).await? else { return Ok(None) };
    let response = execution.call(router, mem::take(request)).await?;
    Ok(Some((response, execution.pass)))
}
