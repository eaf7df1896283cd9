//! Counts the open pages and renders of a module's live routes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use outpost_proto::admin::v1::LiveRoute;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct LiveRoutes(Mutex<BTreeMap<Arc<str>, Arc<RouteCounters>>>);

#[derive(Debug, Default)]
pub struct RouteCounters {
    pub open_pages: AtomicU64,
    pub renders: AtomicU64,
    pub failures: AtomicU64,
}

impl LiveRoutes {
    /// Returns the counters of the route with the given pattern.
    pub fn get(&self, route: &str) -> Arc<RouteCounters> {
        Arc::clone(self.0.lock().entry(route.into()).or_default())
    }

    /// Returns a known pattern that `path` matches, or an empty one if there is none yet.
    pub fn find(&self, path: &str) -> Arc<str> {
        self.0.lock().keys().find(|pattern| is_match(pattern, path)).cloned().unwrap_or_default()
    }

    pub fn report(&self) -> Vec<LiveRoute> {
        let mut routes = Vec::new();
        for (route, counters) in &*self.0.lock() {
            routes.push(LiveRoute {
                route: route.to_string(),
                open_pages: counters.open_pages.load(Relaxed),
                renders: counters.renders.load(Relaxed),
                failures: counters.failures.load(Relaxed),
            });
        }
        routes
    }
}

fn is_match(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        match segments.next() {
            Some(_) if expected.starts_with("{*") => return true,
            Some(segment) if segment == expected || expected.contains('{') => {}
            _ => return false,
        }
    }
    segments.next().is_none()
}
