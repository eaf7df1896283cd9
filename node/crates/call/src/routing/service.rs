//! Per-service state shared by all of a service's shards.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use outpost_proto::options::MethodDelivery;
use tonic::Code;

use super::retry::RetryBudget;
use crate::{
    context::delivery::DeliveryModes,
    executor::InlineTracker,
    observe::{
        module::ModuleObserver,
        stats::{CallSource, Locality, Series},
    },
    web::{self, WebMethod},
};

/// Maximum number of metric series per web module. Additional routes are counted together with unnamed routes.
const MAX_ROUTES: usize = 500;

/// The delivery options, retry budget and metrics for a service's methods.
#[derive(Debug)]
pub struct ServiceInfo {
    /// Fully qualified service name, such as `shop.v1.Cart`.
    pub name: String,
    /// Delivery options of each method, which determine whether a call is retried if its response is lost.
    pub deliveries: DeliveryModes,
    pub(crate) retries: RetryBudget,
    /// Whether the service belongs to a web module.
    pub is_web: bool,
    observer: Arc<ModuleObserver>,
    /// Maximum duration of a call that can run inline. Zero disables inline calls.
    inline_threshold: Duration,
    /// Inline tracker for each unary method, initialized once the methods are known.
    inline_tracker: OnceLock<HashMap<String, Arc<InlineTracker>, foldhash::fast::FixedState>>,
}

impl ServiceInfo {
    pub(crate) fn new(name: String, observer: Arc<ModuleObserver>, inline_threshold: Duration) -> Arc<Self> {
        let is_web = web::is_service(&name);
        let deliveries = DeliveryModes::known(&name);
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

    /// Returns the inline tracker for a unary method, or `None` if the method is not tracked.
    #[inline]
    pub fn inline_tracker(&self, path: &str) -> Option<&Arc<InlineTracker>> {
        if let Some(methods) = self.inline_tracker.get() {
            return methods.get(path);
        }
        // Don't initialize the map until the methods are known, or it would stay empty forever.
        let paths = Some(self.deliveries.paths()).filter(|paths| !paths.is_empty())?;
        let unary = paths.into_iter().filter(|path| self.deliveries.of(path).unary && !self.inline_threshold.is_zero());
        let records = unary.map(|path| (path, Arc::new(InlineTracker::new(self.inline_threshold))));
        self.inline_tracker.get_or_init(|| records.collect()).get(path)
    }

    /// Records the failure of a direct call that was admitted by a local instance.
    #[cold]
    pub fn failed(&self, path: &str, from: &str, code: Code) {
        self.observer.metrics.errors.count(code);
        self.series(path, from).at(Locality::Direct).codes.count(code);
    }

    /// Records a client call that was rejected before it started.
    pub fn record_client_rejection(&self, path: &str, code: Code) {
        self.observer.metrics.refused(code);
        self.series(path, CallSource::Clients.as_str()).at(Locality::Local).codes.count(code);
    }

    /// Returns `true` if this is a streaming call, in which case the client controls how long the budget permit is
    /// held.
    pub(crate) fn is_stream(&self, path: &str, method: MethodDelivery) -> bool {
        if self.is_web { WebMethod::of(path) == Some(WebMethod::Upload) } else { !method.unary }
    }

    /// Returns the metric series for a web route, or `None` if the series limit has been reached.
    pub fn route(&self, route: &str) -> Option<Arc<Series>> {
        let methods = &self.observer.methods;
        let from = CallSource::Clients.as_str();
        match methods.find(route, from) {
            None if methods.len() < MAX_ROUTES => Some(methods.open(route, from)),
            found => found,
        }
    }

    /// Returns the metric series for a method and caller.
    ///
    /// Unknown methods share a single series, so that callers cannot inflate metric cardinality.
    pub(crate) fn series(&self, path: &str, from: &str) -> Arc<Series> {
        let methods = &self.observer.methods;
        methods
            .find(path, from)
            .unwrap_or_else(|| methods.open(if self.deliveries.contains(path) { path } else { &self.name }, from))
    }
}
