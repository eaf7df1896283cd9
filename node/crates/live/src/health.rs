//! Reports the routes whose pages keep failing to render, since their viewers see nothing but a notice.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_module::supervision::{Problem, Supervisor};
use outpost_proto::{admin::v1::LiveRoute, id::ModuleName};
use tokio::time::sleep;

/// The interval over which renders are compared. A failing page tries again at least twice in this time.
const WINDOW: Duration = Duration::from_secs(10);
/// Number of failed renders in a window below which a route is not reported.
const MIN_FAILURES: u64 = 2;

/// Checks the live routes of all modules periodically. Never returns.
pub async fn watch_renders(modules: Vec<Arc<Supervisor>>) {
    let mut previous = BTreeMap::new();
    loop {
        sleep(WINDOW).await;
        for module in &modules {
            let mut failing = Vec::new();
            for now in module.live_routes.report() {
                let key = (module.module().clone(), now.route.clone());
                let before: LiveRoute = previous.insert(key, now.clone()).unwrap_or_default();
                let failures = now.failures - before.failures;
                if failures >= MIN_FAILURES && 2 * failures >= now.renders - before.renders {
                    failing.push(now.route);
                }
            }
            if failing.is_empty() {
                module.resolve_problem(Problem::LivePages, &ModuleName::node());
            } else {
                let routes = failing.join(", ");
                let text =
                    format!("the live pages of {routes} are failing to render; see the node's log for their errors");
                module.report_problem(Problem::LivePages, &ModuleName::node(), &text);
            }
        }
    }
}
