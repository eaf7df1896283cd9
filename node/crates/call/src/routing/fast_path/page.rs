//! The fast path for HTTP requests to a local web module.
//!
//! Most web requests have no body and target a local module. These are passed to the router unchanged instead of being
//! converted into a call, and the router's response goes straight back to the client. Admission control and metrics are
//! the same as on the general path.

use std::{future::poll_fn, mem, pin::pin, sync::Arc, task::Poll};

use arc_swap::Guard;
use http::uri::PathAndQuery;
use tonic::{Code, Status, body::Body};

use crate::{
    context::{
        CallContext,
        call_path::CallPath,
        caller::BaggageGuard,
        error::CallError,
        message::{Request, Response},
        origin::CallOrigin,
        requester::Requester,
    },
    host::{fair_queue::QueueClaim, gate::GateGuard, local::GrpcService},
    observe::{observation::CalleeLocation, recorder::CallLocation, stats::CallSource},
    routing::{
        cancellation::InFlight, dispatch::response::CallBody, memory::Reservation, slot::Slot, target::SlotTarget,
    },
    web::{self, WebResponseInfo},
};

/// An authorized web request that has no body.
pub struct WebCall<'a> {
    pub slot: &'a Arc<Slot>,
    /// Method path that the request would have if it were converted into a call.
    pub path: &'a PathAndQuery,
    pub requester: Requester,
    pub client: Option<BaggageGuard>,
    pub in_flight: InFlight,
    /// Counts the request against the node's memory limit until the response starts.
    pub _reservation: Reservation,
}

impl WebCall<'_> {
    /// Returns `true` if the slot's module is local and currently accepting requests.
    pub fn is_possible(slot: &Slot) -> bool {
        matches!(&**slot.target(), SlotTarget::Local(local) if !local.gate.is_closing())
    }

    /// Passes the request to the module's router.
    ///
    /// Returns `None` if the router was not invoked, in which case the request must take the general path.
    ///
    /// # Errors
    ///
    /// Returns an error if the module is over budget or panics, if the call is cancelled, or if a layer rejects it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future or the response body cancels the call.
    pub async fn serve(mut self, request: &mut Request) -> Result<Option<Response>, Status> {
        let Self { slot, path, requester, .. } = self;
        let verb = request.method().clone();
        let mut recorder = slot.recorder(path.path(), CallOrigin::Client, true, Some(CallSource::Clients.as_str()));
        let baggage = self.client.as_ref().map(BaggageGuard::id);
        let context = CallContext::for_mux_call(0, CallPath::default(), baggage, None)?;
        let context = recorder.observe(path.path(), context, request.headers_mut(), || CalleeLocation::Here);

        self.in_flight.run();
        let ended = {
            let mut running = pin!(run(slot, path.path(), context, requester, recorder.location(), request));
            poll_fn(|cx| {
                let polled = running.as_mut().poll(cx);
                if polled.is_pending() && self.in_flight.poll_cancelled(cx).is_ready() {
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
        let page = WebResponseInfo::of_response(&head, &verb, route.as_deref());
        recorder.responded(page, |route| slot.service.route(route));
        recorder.close(web::error::code_of(page.status));
        if page.is_endless {
            self.in_flight.mark_long_lived(false);
        }
        let mut body = CallBody::new(body, Arc::clone(slot), path.clone(), context);
        body.may_be_long_lived = page.is_endless;
        body.pass = Some(pass);
        body.in_flight = Some(self.in_flight);
        body.client = self.client;
        Ok(Some(Response::from_parts(head, Body::new(body))))
    }
}

/// Admits and runs the request. `request` is consumed only if it is admitted.
async fn run(
    slot: &Slot,
    path: &str,
    context: CallContext,
    requester: Requester,
    location: &CallLocation,
    request: &mut Request,
) -> Result<Option<(Response, GateGuard)>, Status> {
    let target = Guard::into_inner(slot.target());
    let Some(local) = target.here() else { return Ok(None) };
    let Some(router) = local.local_trait::<dyn GrpcService>() else { return Ok(None) };
    let call = slot.admission(path, context, CallOrigin::Client, QueueClaim { requester, is_stream: false }, location);
    let Some(mut execution) = slot.admit(local, &call, request).await? else { return Ok(None) };
    let response = execution.call(router, mem::take(request)).await?;
    Ok(Some((response, execution.pass)))
}
