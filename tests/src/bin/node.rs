//! The node binary for multi-process tests. `TEST_APP` selects the application:
//!
//! - `fleet` (default): two exclusive modules and one module that runs on every node
//! - `kinds`: only the two exclusive modules
//! - `library`: the two exclusive modules, plus a module that covers every field type and HTTP rules
//! - `resources`: resources, a custom command and worker modules
//! - `desk`: a help desk made of Rust services
//! - `boards`: live pages
//! - `wallets`: the wallets example
//! - `post`: an event publisher and two subscribers
//! - `inventory` or `previous-inventory`: items with indexes and a collection, with or without the `tag` index
//! - `sagas` or `previous-sagas`: orders that are sagas, with or without their last step
//! - `orders`: orders in SQL tables, whose handlers take a `Tx`
//! - `adopted`: the orders, in a program that has its own runtime
//! - `job`: a module on every node with a job that logs forever
//! - `counter`: durable counters in four shards
//! - `mixed`: the durable counters, an in-memory `store` module, a module on every node, a short job, and an exclusive
//!   module whose factory fails if `TEST_BROKEN` is set
//! - `whole`, `precopied` or a database address: the `store` module with that kind of state. If
//!   `TEST_SHARDED` is set, a `whole` store is registered as sharded.

use std::{process::ExitCode, sync::Arc, time::Duration};

use outpost::{App, BoxError, Context, Cron, Module, Shards, StateClass};
use outpost_tests::{
    ScriptedService, app, database, fleet,
    keyed::counter,
    store::{PreCopied, Whole, durable, shards, store},
    v1::everywhere_server::EverywhereServer,
};

fn main() -> ExitCode {
    // The process ID distinguishes successive runs of the same node.
    let process = std::process::id().to_string();
    let module = match std::env::var("TEST_APP").unwrap_or_default().as_str() {
        "" | "fleet" => return fleet().main(),
        "kinds" => return app(ScriptedService::default()).main(),
        "library" => return outpost_tests::library::app(ScriptedService::default()).main(),
        "resources" => return outpost_tests::resources::app().main(),
        "post" => return outpost_tests::post::app(&Arc::default()).main(),
        "boards" => return outpost_tests::boards::app(&Arc::default()).main(),
        "desk" => return outpost_tests::desk::app(&Default::default()).main(),
        "wallets" => return wallets::app().main(),
        "inventory" => return outpost_tests::inventory::app().main(),
        "previous-inventory" => return outpost_tests::inventory::previous_app().main(),
        "sagas" => return outpost_tests::sagas::app().main(),
        "previous-sagas" => return outpost_tests::sagas::previous_app().main(),
        "orders" => return outpost_tests::orders::app().main(),
        "adopted" => return outpost_tests::adopted::main().expect("the application failed"),
        "mixed" => return mixed(&process).main(),
        "job" => Module::worker("office", office).on_every_node(),
        "counter" => counter(&Arc::default(), |it| it).state(StateClass::Durable).sharded(Shards::new(4)),
        "whole" if std::env::var_os("TEST_SHARDED").is_some() => store::<Whole>(&process).sharded(shards(8)),
        "whole" => store::<Whole>(&process),
        "precopied" => store::<PreCopied>(&process),
        address => match database::endpoint(address) {
            Ok(database) => durable(&process, &database),
            Err(error) => {
                eprintln!("error: `TEST_APP={address}` is not a known application or a database address: {error}");
                return ExitCode::FAILURE;
            }
        },
    };
    App::new("store", "1.0.0").add(module).main()
}

fn mixed(process: &str) -> App {
    let office = async |ctx: Context| {
        ctx.cron("report", Cron::new("0 0 29 2 *", "UTC")?, async || {
            eprintln!("the job ran");
            Ok(())
        });
        Ok::<_, BoxError>(())
    };
    let everywhere = async || Ok::<_, BoxError>(EverywhereServer::new(ScriptedService::default()));
    let mailer = async || match std::env::var_os("TEST_BROKEN") {
        Some(_) => Err(BoxError::from("wrong password")),
        None => Ok(()),
    };
    App::new("store", "1.0.0")
        .add(Module::new("everywhere", everywhere).public().on_every_node())
        .add(Module::worker("mailer", mailer).stateless())
        .add(counter(&Arc::default(), |it| it).state(StateClass::Durable).sharded(Shards::new(4)))
        .add(store::<PreCopied>(process))
        .add(Module::worker("office", office).on_every_node())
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
