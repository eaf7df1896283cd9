//! An application with resources, a custom command and worker modules.

use std::time::Duration;

use outpost::{
    App, Arguments, BoxError, Config, Context, Metrics, Module, Resource, prometheus_client::metrics::counter::Counter,
};
use serde::{Deserialize, Serialize};

/// The `main-db` resource, which doubles as its own configuration. Creating it fails if the URL is empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Database {
    /// An arbitrary string.
    pub url: String,
}

/// The `ticks` resource, which counts the task runs of both modules in the `own_ticks_total` metric.
#[derive(Debug, Default)]
struct Ticks(Counter);

async fn connect(database: Config<Database>) -> Result<Database, BoxError> {
    if database.url.is_empty() { Err("it has no URL".into()) } else { Ok(database.into_inner()) }
}

async fn ticks(metrics: Metrics, _: Resource<Database>) -> Result<Ticks, BoxError> {
    let ticks = Ticks::default();
    metrics.register("own_ticks", "The runs of tasks", ticks.0.clone());
    Ok(ticks)
}

async fn ticker(ctx: Context, ticks: Resource<Ticks>) -> Result<(), BoxError> {
    ctx.every("tick", Duration::from_millis(10), move || {
        ticks.0.inc();
        async {}
    });
    Ok(())
}

/// Succeeds without arguments, and otherwise fails with an error that lists them.
async fn migrate(database: Resource<Database>, arguments: Arguments) -> Result<(), BoxError> {
    if arguments.is_empty() {
        Ok(())
    } else {
        Err(format!("{} lacks {}", database.url, arguments.join(" and ")).into())
    }
}

/// Returns the application, which contains the `tick` and `tock` modules.
#[must_use]
pub fn app() -> App {
    App::new("resources", "1.0.0")
        .provide("main-db", connect)
        .provide("ticks", ticks)
        .command("migrate", "Brings the tables up to date", migrate)
        .add(Module::worker("tick", ticker))
        .add(Module::worker("tock", ticker))
}
