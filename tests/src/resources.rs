//! A program with resources, a command, and modules without a service.

use std::time::Duration;

use outpost::{
    App, Arguments, BoxError, Config, Context, Metrics, Module, Resource, prometheus_client::metrics::counter::Counter,
};
use serde::{Deserialize, Serialize};

/// The settings of the resource `main-db`, and that resource itself. It can't be built without a URL.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Database {
    /// Any text.
    pub url: String,
}

/// The resource `ticks`: the metric `own_ticks_total`. It counts the runs of both modules' tasks.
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

/// Fails if it has arguments, and names them.
async fn migrate(database: Resource<Database>, arguments: Arguments) -> Result<(), BoxError> {
    if arguments.is_empty() {
        Ok(())
    } else {
        Err(format!("{} lacks {}", database.url, arguments.join(" and ")).into())
    }
}

/// Returns the program. Its modules are `tick` and `tock`.
#[must_use]
pub fn app() -> App {
    App::new("resources", "1.0.0")
        .provide("main-db", connect)
        .provide("ticks", ticks)
        .command("migrate", "Brings the tables up to date", migrate)
        .add(Module::worker("tick", ticker))
        .add(Module::worker("tock", ticker))
}
