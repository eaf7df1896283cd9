//! Turns the counters of nodes into answers. All but [`measure`] is pure.
//!
//! ```text
//! counters, twice ─▶ rates ─┬─▶ the call graph
//!                           └─▶ diagnosis: where a module's time goes
//! ```

pub(crate) mod diagnosis;
pub(crate) mod rates;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::{admin::Admin, error::CliError, screen::Screen};
use rates::Rates;

/// Counts the calls of the cluster for a while. Names the nodes that do not answer on stderr.
pub(crate) async fn measure(admin: &Admin, window: Duration) -> Result<Rates, CliError> {
    let before = admin.traffic().await?;
    let mut screen = Screen::stderr();
    if window > Duration::from_secs(1) {
        screen.step(Duration::ZERO, &format!("counting calls for {}", humantime::format_duration(window)));
    }
    tokio::time::sleep(window).await;
    let after = admin.traffic().await?;
    for problem in &after.problems {
        screen.step(window, &crate::status::printable(&format!("without {problem}")));
    }
    Ok(Rates::between(&before, &after))
}
