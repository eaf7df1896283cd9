//! Support for application-defined metrics.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::registry::{Metric, Registry};

/// A registry for application metrics, which the node exports alongside its own.
///
/// To access the registry, add a `Metrics` parameter to a function passed to `App::provide`.
/// Resources are only built once per node, so metrics are not registered again when a module restarts.
///
/// ```
/// use outpost::{App, BoxError, Metrics, prometheus_client::metrics::counter::Counter};
///
/// #[derive(Default)]
/// struct Sales {
///     orders: Counter,
/// }
///
/// async fn sales(metrics: Metrics) -> Result<Sales, BoxError> {
///     let sales = Sales::default();
///     metrics.register("shop_orders", "Number of orders placed", sales.orders.clone());
///     Ok(sales)
/// }
///
/// let app = App::new("shop", "1.0.0").provide("sales", sales);
/// ```
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<Mutex<Registry>>);

impl Metrics {
    /// Registers a metric.
    ///
    /// A `_total` suffix is appended to the names of counters, and a period is appended to `help`.
    pub fn register(&self, name: &str, help: &str, metric: impl Metric) {
        self.0.lock().register(name, help, metric);
    }

    #[doc(hidden)]
    pub fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.lock()
    }
}
