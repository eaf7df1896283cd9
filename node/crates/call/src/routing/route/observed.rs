//! Handle calls that have an [`Observation`](crate::observe::observation::Observation).
//!
//! This code is kept out of the generic call path so that it is compiled only once instead of once per method.

use std::sync::Arc;

use outpost_proto::graph::PROGRAM;
use tonic::{Code, Extensions, Status, metadata::MetadataMap};

use super::{HandleCall, Route};
use crate::{
    context::{CallContext, origin::CallOrigin},
    observe::{
        interceptor::Interceptor,
        observation::{CallStart, DirectCallSample},
        stats::{CallSource, Locality, sample},
    },
    routing::slot::Slot,
};

impl Route {
    /// Returns a copy of this route with `interceptor` appended to its interceptor chain.
    pub(crate) fn intercepted(&self, interceptor: Arc<dyn Interceptor>) -> Self {
        let all = self.interceptors.iter().flat_map(|all| all.iter()).cloned().chain([interceptor]);
        Self { interceptors: Some(Arc::new(all.collect())), is_intercepted: true, ..self.clone() }
    }

    pub(super) fn source(&self) -> CallSource {
        self.from.as_ref().map_or(CallSource::Program, |from| CallSource::Module(from.module.clone()))
    }

    /// Returns [`Route::source`] as a string, without cloning the module name.
    pub(super) fn caller(&self) -> &str {
        self.from.as_ref().map_or(PROGRAM, |from| from.module.as_str())
    }

    /// Records a call that failed before being admitted by a module.
    #[cold]
    pub(super) fn refused(&self, path: &str, error: impl Into<Status>) -> Status {
        let status = error.into();
        self.slot.service.series(path, self.caller()).at(Locality::Direct).codes.count(status.code());
        status
    }

    /// Starts an observed call. Like [`Route::begin`], but also returns the extensions added by layers.
    #[cold]
    #[inline(never)]
    pub(super) fn begin_observed<'a>(
        &'a self,
        slot: &'a Arc<Slot>,
        path: &'static str,
        metadata: &mut MetadataMap,
        is_direct: fn(&HandleCall<'_>) -> bool,
    ) -> Result<(HandleCall<'a>, Extensions), Status> {
        let weight = sample::take();
        let outer = CallContext::current();
        let observed = CallStart {
            module: &slot.module_info().observer,
            path,
            origin: CallOrigin::Here,
            baggage: outer.baggage,
            headers: metadata.as_mut(),
        };
        let unary = slot.service.deliveries.of(path).unary;
        let sample = DirectCallSample { series: slot.service.series(path, self.caller()), weight, unary };
        let observation = observed.of_handle(sample, || slot.target().callee());
        let started = observation.context(outer).enter(|| {
            if let Some(interceptors) = &self.interceptors {
                observation
                    .intercept(interceptors, metadata.as_mut(), Extensions::default())
                    .map_err(|status| self.refused(path, status))?;
            }
            self.enter(slot, path, Some(&mut *metadata).filter(|metadata| !metadata.is_empty()))
        });
        if let Err(status) = &started {
            observation.outcome(status.code());
        }
        let mut call = started?;
        call.observation = Some(observation);
        let extensions = if is_direct(&call) { call.serve_directly(metadata)? } else { Extensions::default() };
        Ok((call, extensions))
    }
}

impl HandleCall<'_> {
    /// Runs the module's layers for a direct call that has passed the gate.
    pub(super) fn serve_directly(&self, metadata: &mut MetadataMap) -> Result<Extensions, Status> {
        let Some(observation) = &self.observation else { return Ok(Extensions::default()) };
        // Assume success, because direct calls report only failures.
        observation.outcome(Code::Ok);
        let served = observation.serve(
            self.slot.shard().place(Locality::Direct),
            self.context,
            metadata.as_mut(),
            Extensions::default(),
        );
        if let Err(status) = &served {
            self.failed(status.code());
        }
        served
    }

    /// Sets the status code to record when the call ends, replacing any code that was set earlier.
    pub(super) fn outcome(&self, code: Code) {
        if let Some(observation) = &self.observation {
            observation.outcome(code);
        }
    }

    /// Records a failed direct call.
    #[cold]
    pub(super) fn failed(&self, code: Code) {
        self.outcome(code);
        self.slot.service.failed(self.path, self.route.caller(), code);
    }
}
