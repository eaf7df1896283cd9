//! The facts that the shards of one service share.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use outpost_proto::options::MethodDelivery;
use tonic::Code;

use super::retry::RetryBudget;
use crate::{
    context::{
        delivery::Deliveries,
        web::{self, Exchange},
    },
    executor::InlineTracker,
    observe::{
        module::ModuleObserver,
        stats::{Locality, Series, Source},
    },
};

/// The most series of a web module. Further routes are counted with those that have no name.
const MAX_ROUTES: usize = 500;

/// The methods of a service: how they are delivered, and where their calls are counted.
#[derive(Debug)]
pub(crate) struct ServiceFacts {
    /// The full name: `shop.v1.Cart`.
    pub(crate) name: String,
    /// The delivery of each method, which says what happens to a call whose answer was lost.
    pub(crate) deliveries: Deliveries,
    pub(crate) retries: RetryBudget,
    /// Whether this is the service of a web module.
    pub(crate) is_web: bool,
    observer: Arc<ModuleObserver>,
    /// The time below which a call is quick. With zero, no method has a record.
    inline_threshold: Duration,
    /// The record of each unary method, once the methods are known.
    inline_tracker: OnceLock<HashMap<String, Arc<InlineTracker>, foldhash::fast::FixedState>>,
}

impl ServiceFacts {
    pub(crate) fn new(name: String, observer: Arc<ModuleObserver>, inline_threshold: Duration) -> Arc<Self> {
        let is_web = web::is_service(&name);
        let deliveries = Deliveries::known(&name);
        Arc::new(Self {
            deliveries,
            name,
            retries: RetryBudget::default(),
            is_web,
            observer,
            inline_threshold,
            inline_tracker: OnceLock::new(),
        })
    }

    /// Returns the record of a unary method.
    #[inline]
    pub(crate) fn inline_tracker(&self, path: &str) -> Option<&Arc<InlineTracker>> {
        if let Some(methods) = self.inline_tracker.get() {
            return methods.get(path);
        }
        let paths = Some(self.deliveries.paths()).filter(|paths| !paths.is_empty())?;
        let unary = paths.into_iter().filter(|path| self.deliveries.of(path).unary && !self.inline_threshold.is_zero());
        let records = unary.map(|path| (path, Arc::new(InlineTracker::new(self.inline_threshold))));
        self.inline_tracker.get_or_init(|| records.collect()).get(path)
    }

    /// Counts a direct call that an instance here has admitted, and that has failed.
    #[cold]
    pub(crate) fn failed(&self, path: &str, from: &str, code: Code) {
        self.observer.metrics.errors.count(code);
        self.series(path, from).at(Locality::Direct).codes.count(code);
    }

    /// Counts a client's call that was refused before it began.
    pub(crate) fn refused_client(&self, path: &str, code: Code) {
        self.observer.metrics.refused(code);
        self.series(path, Source::Clients.as_str()).at(Locality::Local).codes.count(code);
    }

    /// Returns whether a client decides how long a call keeps its share of the budget.
    pub(crate) fn is_stream(&self, path: &str, method: MethodDelivery) -> bool {
        if self.is_web { Exchange::of(path) == Some(Exchange::Upload) } else { !method.unary }
    }

    /// Returns the series of a web module's route.
    pub(crate) fn route(&self, route: &str) -> Option<Arc<Series>> {
        let methods = &self.observer.methods;
        let from = Source::Clients.as_str();
        match methods.find(route, from) {
            None if methods.len() < MAX_ROUTES => Some(methods.open(route, from)),
            found => found,
        }
    }

    /// Returns the series of a method and a caller. Unknown methods share one, so callers can't add series.
    pub(crate) fn series(&self, path: &str, from: &str) -> Arc<Series> {
        let methods = &self.observer.methods;
        methods
            .find(path, from)
            .unwrap_or_else(|| methods.open(if self.deliveries.knows(path) { path } else { &self.name }, from))
    }
}
