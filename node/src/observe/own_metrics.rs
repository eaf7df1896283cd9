//! Defines [`Metrics`]: the application's own metrics.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::registry::{Metric, Registry};

/// The place for an application's own metrics, which a node serves beside Outpost's. A parameter of a function of
/// [`App::provide`](crate::App::provide).
///
/// A node builds a resource once, so each metric is registered once, however often its modules restart.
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
///     metrics.register("shop_orders", "The orders that were placed", sales.orders.clone());
///     Ok(sales)
/// }
///
/// let app = App::new("shop", "1.0.0").provide("sales", sales);
/// ```
#[derive(Debug, Clone, Default)]
pub struct Metrics(Arc<Mutex<Registry>>);

impl Metrics {
    /// Adds a metric. The name of a counter gets `_total` behind it, and the help a full stop.
    pub fn register(&self, name: &str, help: &str, metric: impl Metric) {
        self.0.lock().register(name, help, metric);
    }

    pub(crate) fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.lock()
    }
}
