//! The set of methods that a module has declared public.
//!
//! **Invariant (INV-16):** clients can only call methods in this set. The caller policy can restrict it further, but
//! can never extend it.

use std::collections::HashSet;

/// Wildcard method name, used for services whose descriptors are unavailable.
const ANY_METHOD: &str = "*";

/// The set of a module's methods that clients are allowed to call. Empty by default.
///
/// This is an allowlist even if the entire module is public. During a rolling upgrade, a node can forward calls to
/// newer nodes, and it must not expose an internal method just because that method doesn't exist in its own version.
#[derive(Debug, Clone, Default)]
pub struct PublicMethods(HashSet<String, foldhash::fast::FixedState>);

impl PublicMethods {
    /// Adds a method by its full path, such as `/shop.v1.Cart/Add`.
    pub fn add(&mut self, path: String) {
        self.0.insert(path);
    }

    /// Adds every method of a service whose descriptors are unknown.
    pub fn add_service(&mut self, service: &str) {
        self.add(format!("/{service}/{ANY_METHOD}"));
    }

    pub fn contains(&self, path: &str) -> bool {
        if self.0.contains(path) {
            return true;
        }
        path.rsplit_once('/').is_some_and(|(service, _)| self.0.contains(&format!("{service}/{ANY_METHOD}")))
    }

    /// Returns the method paths in sorted order. A service without descriptors is listed as `/shop.v1.Cart/*`.
    pub fn paths(&self) -> Vec<String> {
        let mut paths: Vec<String> = self.0.iter().cloned().collect();
        paths.sort();
        paths
    }
}
