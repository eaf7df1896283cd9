//! Runs a node of one of the test applications, for scenarios with processes. `TEST_APP` selects the application:
//!
//! - `fleet`, or nothing: two modules with one host at a time, and one module on every node;
//! - `kinds`: only the first two of these modules;
//! - `library`: these two, and a module with each type of field and with HTTP rules;
//! - `resources`: resources, a command, and modules without a service;
//! - `wallets`: the example;
//! - `post`: a publisher of events, and two subscribers;
//! - `job`: a module on every node, with a job that keeps logging and never ends;
//! - `counter`: a durable number for each key, in four shards;
//! - `whole`, `precopied`, `checkpointed`, or the address of a database: module `store` with that kind of state.
//!   With `TEST_SHARDED`, a `whole` store is registered as sharded.

use std::{process::ExitCode, sync::Arc, time::Duration};

use outpost::{App, BoxError, Context, Cron, Module, Shards, StateClass};
use outpost_tests::{
    Obedient, app, database, fleet,
    keyed::counter,
    store::{PreCopied, Whole, durable, shards, store},
};

/// The time between two checkpoints of a `checkpointed` store.
const CHECKPOINTS: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    // The process id distinguishes two processes of one node.
    let process = std::process::id().to_string();
    let module = match std::env::var("TEST_APP").unwrap_or_default().as_str() {
        "" | "fleet" => return fleet().main(),
        "kinds" => return app(Obedient::default()).main(),
        "library" => return outpost_tests::library::app(Obedient::default()).main(),
        "resources" => return outpost_tests::resources::app().main(),
        "post" => return outpost_tests::post::app(&Arc::default()).main(),
        "wallets" => return wallets::app().main(),
        "job" => Module::worker("office", office).on_every_node(),
        "counter" => counter(&Arc::default(), |it| it).durable().sharded(Shards::new(4)),
        "whole" if std::env::var_os("TEST_SHARDED").is_some() => store::<Whole>(&process).sharded(shards(8)),
        "whole" => store::<Whole>(&process),
        "precopied" => store::<PreCopied>(&process),
        "checkpointed" => store::<PreCopied>(&process).state(StateClass::Checkpointed { every: CHECKPOINTS }),
        address => match database::endpoint(address) {
            Ok(database) => durable(&process, &database),
            Err(error) => {
                eprintln!("error: `TEST_APP={address}` is no application, nor the address of a database: {error}");
                return ExitCode::FAILURE;
            }
        },
    };
    App::new("store", "1.0.0").add(module).main()
}

async fn office(ctx: Context) -> Result<(), BoxError> {
    ctx.cron("report", Cron::new("0 0 29 2 *", "UTC")?, tick);
    Ok(())
}

async fn tick() -> Result<(), BoxError> {
    loop {
        eprintln!("the job ticks");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
