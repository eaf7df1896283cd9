//! Benchmarks indexes, unique values and collections on both engines, with default durability settings.
//!
//! ```text
//!                            ┌▶ node with the ticket index ────▶ SQLite or PostgreSQL
//! load generator ─ HTTP/1.1 ─┼▶ node without the ticket index ─▶ SQLite or PostgreSQL
//!                            └▶ axum ──────────────────────────▶ PostgreSQL
//!
//! cargo bench -p outpost-benches --bench queries             # run all scenarios
//! cargo bench -p outpost-benches --bench queries -- --help   # list scenarios and options
//! ```
//!
//! Each server is a child process of this executable and has its own database. Results are printed as Markdown. A
//! failed call or an incorrect result fails the run, but a missed target does not.

#![expect(clippy::print_stdout, reason = "benchmarks print their results to stdout")]

mod app;
#[path = "../shared/axum_server.rs"]
mod axum_server;
#[path = "../shared/cli.rs"]
mod cli;
#[expect(dead_code, reason = "some statistics are only used by the `postgres` benchmark")]
#[path = "../shared/client.rs"]
mod client;
mod collections;
mod database;
mod deployment;
mod fill;
mod index_build;
mod options;
mod pages;
mod peer;
#[path = "../shared/ratio.rs"]
mod ratio;
mod report;
mod tickets;
mod unique;
mod writes;

use std::{env, panic::AssertUnwindSafe, process::ExitCode, time::Duration};

use futures_util::FutureExt as _;
use outpost_tests::measure::runtime;
use tokio::time::Instant;

use crate::{
    database::Engine,
    deployment::{Deployment, NODE_VARIABLE},
    options::{Options, Scenario},
    peer::Peer,
};

/// Time that is set aside for the steps before and after an index build.
const BUILD_OVERHEAD: Duration = Duration::from_secs(15);
/// Time that an index build is given even if the run has used up its time limit.
const MIN_BUILD_TIME: Duration = Duration::from_secs(30);

fn main() -> ExitCode {
    if let Ok(variant) = env::var(NODE_VARIABLE) {
        return app::app(variant == "indexed").main();
    }
    // Internal flag, used by `Process::serving` to run the axum server in a child process.
    if env::args().nth(1).as_deref() == Some("--serve") {
        runtime(2).block_on(peer::serve(cli::value("--serve", env::args().nth(2))));
        return ExitCode::SUCCESS;
    }
    let options = Options::parse(env::args().skip(1));
    // The load generator uses a single thread, to leave as much CPU time as possible for the servers.
    if runtime(1).block_on(run(&options)) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the selected scenarios, and returns `true` if none of them failed.
async fn run(options: &Options) -> bool {
    let started_at = Instant::now();
    report::print_header(options);
    let mut peer = None;
    if options.selects(Scenario::Page) || options.selects(Scenario::List) {
        peer = Some(Peer::start(options).await);
    }
    let mut is_ok = true;
    let mut unindexed = Vec::new();
    for &engine in &options.engines {
        let mut plain = None;
        if options.selects(Scenario::Writes) || options.selects(Scenario::Build) {
            plain = Some(Deployment::start(engine, false, options).await);
        }
        if options.scenarios != [Scenario::Build] {
            is_ok &= compare(engine, plain.as_ref(), peer.as_ref(), options).await;
        }
        if let Some(plain) = plain
            && options.selects(Scenario::Build)
        {
            unindexed.push(plain);
        }
    }
    drop(peer);

    // The duration of a build is not known in advance, so the builds come last and share the remaining time.
    while let Some(mut plain) = unindexed.pop() {
        let share = options.time_limit.saturating_sub(started_at.elapsed()) / (unindexed.len() as u32 + 1);
        let limit = share.saturating_sub(BUILD_OVERHEAD).max(MIN_BUILD_TIME);
        plain.database.checkpoint().await;
        let result = AssertUnwindSafe(index_build::run(&mut plain, limit, options)).catch_unwind().await;
        if result.is_err() {
            report::print_failure(&plain, Scenario::Build);
            is_ok = false;
        }
    }
    println!("\nThe run took {} s.", started_at.elapsed().as_secs());
    is_ok
}

/// Runs the selected scenarios that use a node with the ticket index, and returns `true` if none of them failed.
async fn compare(engine: Engine, plain: Option<&Deployment>, peer: Option<&Peer>, options: &Options) -> bool {
    let indexed = Deployment::start(engine, true, options).await;
    let mut is_ok = true;
    for &scenario in &options.scenarios {
        indexed.database.checkpoint().await;
        let measurement = async {
            match scenario {
                Scenario::Page => pages::run(&indexed, peer.expect("the peer is running"), options).await,
                Scenario::Collection => collections::large_collection(&indexed, options).await,
                Scenario::List => collections::list(&indexed, peer.expect("the peer is running"), options).await,
                Scenario::Writes => writes::run(&indexed, plain.expect("both nodes are running"), options).await,
                Scenario::Unique => unique::run(&indexed, options).await,
                Scenario::Build => {}
            }
        };
        // Filling the databases takes a while, so continue with the other scenarios if one fails.
        if AssertUnwindSafe(measurement).catch_unwind().await.is_err() {
            report::print_failure(&indexed, scenario);
            is_ok = false;
        }
    }
    is_ok
}
