//! Begins and ends the call of a handle that has an [`Observation`](crate::observe::observation::Observation). This code is compiled once, and
//! not for each method.

use std::sync::Arc;

use outpost_proto::graph::PROGRAM;
use tonic::{Code, Extensions, Status, metadata::MetadataMap};

use super::{HandleCall, Route};
use crate::{
    call::slot::Slot,
    context::{CallContext, origin::Origin},
    observe::{
        interceptor::Interceptor,
        observation::{CallStart, Sample},
        stats::{Locality, Source, sample},
    },
};

impl Route {
    /// Returns this route with one more interceptor, which runs after the others.
    pub(crate) fn intercepted(&self, interceptor: Arc<dyn Interceptor>) -> Self {
        let all = self.interceptors.iter().flat_map(|all| all.iter()).cloned().chain([interceptor]);
        Self { interceptors: Some(Arc::new(all.collect())), is_intercepted: true, ..self.clone() }
    }

    pub(super) fn source(&self) -> Source {
        self.from.as_ref().map_or(Source::Program, |from| Source::Module(from.module.clone()))
    }

    /// Returns the name of [`Route::source`].
    pub(super) fn caller(&self) -> &str {
        self.from.as_ref().map_or(PROGRAM, |from| from.module.as_str())
    }

    /// Counts a call that fails before any module admits it.
    #[cold]
    pub(super) fn refused(&self, path: &str, error: impl Into<Status>) -> Status {
        let status = error.into();
        self.slot.service.series(path, self.caller()).at(Locality::Direct).codes.count(status.code());
        status
    }

    /// Begins a call as [`Route::begin`] does, and returns the extensions that layers have added.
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
            module: &slot.facts().observer,
            path,
            origin: Origin::Here,
            baggage: outer.baggage,
            headers: metadata.as_mut(),
        };
        let unary = slot.service.deliveries.of(path).unary;
        let sample = Sample { series: slot.service.series(path, self.caller()), weight, unary };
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
    /// Runs the layers for a direct call that the gate has admitted.
    pub(super) fn serve_directly(&self, metadata: &mut MetadataMap) -> Result<Extensions, Status> {
        let Some(observation) = &self.observation else { return Ok(Extensions::default()) };
        // A direct call reports only its failure.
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

    /// Notes the code that the call has if it ends now.
    pub(super) fn outcome(&self, code: Code) {
        if let Some(observation) = &self.observation {
            observation.outcome(code);
        }
    }

    /// Counts a direct call that has failed.
    #[cold]
    pub(super) fn failed(&self, code: Code) {
        self.outcome(code);
        self.slot.service.failed(self.path, self.route.caller(), code);
    }
}
