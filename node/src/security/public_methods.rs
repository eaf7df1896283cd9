//! The set of methods that a module has declared public.
//!
//! **Invariant (INV-16):** a client reaches only the methods in this set. The caller policy can narrow it, but never widen it.

use std::collections::HashSet;

/// The method name that stands for every method of a service whose descriptors are unknown.
const ANY_METHOD: &str = "*";

/// The methods of one module that clients may call. The default has none.
///
/// This is an allowlist even for a module that is public as a whole. During a rollout, a node forwards calls to newer nodes,
/// and must not expose an internal method just because its own version does not know it.
#[derive(Debug, Clone, Default)]
pub(crate) struct PublicMethods(HashSet<String, foldhash::fast::FixedState>);

impl PublicMethods {
    /// Adds a method by its path: `/shop.v1.Cart/Add`.
    pub(crate) fn add(&mut self, path: String) {
        self.0.insert(path);
    }

    /// Adds every method of a service whose descriptors are unknown.
    pub(crate) fn add_service(&mut self, service: &str) {
        self.add(format!("/{service}/{ANY_METHOD}"));
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        if self.0.contains(path) {
            return true;
        }
        path.rsplit_once('/').is_some_and(|(service, _)| self.0.contains(&format!("{service}/{ANY_METHOD}")))
    }

    /// Returns the paths, sorted. A service without descriptors appears as `/shop.v1.Cart/*`.
    pub(crate) fn paths(&self) -> Vec<String> {
        let mut paths: Vec<String> = self.0.iter().cloned().collect();
        paths.sort();
        paths
    }
}
