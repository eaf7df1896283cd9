//! Derives call rates and latency breakdowns from the nodes' traffic counters.
//!
//! Only [`measure`] performs I/O.
//!
//! ```text
//! two readings ─▶ rates ─┬─▶ call graph
//!                        └─▶ diagnosis: latency breakdown per module
//! ```
//!
//! Computing rates here means that a node needs no history or background task to support the dashboard.

pub(crate) mod diagnosis;
pub(crate) mod rates;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::{admin::Admin, error::CliError, screen::ProgressDisplay};
use rates::TrafficRates;

/// Measures the cluster's call rates over `window`.
///
/// Nodes that do not respond are reported on stderr.
pub(crate) async fn measure(admin: &Admin, window: Duration) -> Result<TrafficRates, CliError> {
    let before = admin.traffic().await?;
    let mut screen = ProgressDisplay::stderr();
    if window > Duration::from_secs(1) {
        screen.step(Duration::ZERO, &format!("sampling calls for {}", humantime::format_duration(window)));
    }
    tokio::time::sleep(window).await;
    let after = admin.traffic().await?;
    for problem in &after.problems {
        screen.step(window, &crate::status::printable(&format!("missing metrics from {problem}")));
    }
    Ok(TrafficRates::between(&before, &after))
}
