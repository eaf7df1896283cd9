//! Compares the memory usage and call overhead of entities with actor libraries, and measures sharding in a cluster.

mod actors;
mod app;
mod shards;

use std::{future::pending, hint::black_box, time::Duration};

use cpu_time::ProcessTime;
use outpost::ConfigSources;
use outpost_tests::measure::{Process, runtime};
use tokio::time::{Instant, sleep};

use crate::{
    plan::Plan,
    report::{Report, hundredths, whole},
    rounds::{median_of, progress, ratio},
    targets::Target,
};
use app::{PlainHandle, SHARDS, ScoreHandle, player};
pub(crate) use shards::{run as run_shards, serve};

const MILLION: usize = 1_000_000;
const ACTIVE_KEYS: usize = 1000;
/// Time allowed for a shard's periodic sweep to measure the size of new entities.
const SWEEP: Duration = Duration::from_millis(1500);

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("entities", "entities with 16 B of state vs. actor libraries");
    // A million ractor actors would need gigabytes of memory.
    let counts = [("Outpost", MILLION), ("xtra", MILLION), ("actix", MILLION), ("ractor", MILLION / 10)];
    let bytes = counts.map(|(library, count)| {
        let [none, all] =
            [0, count].map(|count| Process::serving(&format!("idle {library} {count}"), None).0.resident_kib());
        (library, count as f64, (all - none) as f64 * 1024.0 / count as f64)
    });
    let rows =
        bytes.map(|(library, count, own)| vec![library.into(), whole(count), whole(own), hundredths(bytes[0].2 / own)]);
    report.table(
        "Idle memory usage (RSS)",
        &["library", "instances", "bytes per instance", "Outpost vs. library"],
        rows.to_vec(),
    );
    actix::System::with_tokio_rt(|| runtime(1)).block_on(calls(plan, report));
}

/// Creates idle entities or actors and keeps them alive. `what` has the form `LIBRARY COUNT`.
pub(crate) fn idle(what: &str) {
    async fn keep(_kept: impl Sized, count: usize, call: impl AsyncFn(usize) -> u64) {
        for number in 0..count {
            call(number).await;
        }
        sleep(SWEEP).await;
        // The parent process waits for this line before it reads our RSS.
        println!();
        pending().await
    }
    let (library, count) = what.split_once(' ').expect("expected two space-separated arguments");
    let count = count.parse().expect("invalid number");
    actix::System::with_tokio_rt(|| runtime(1)).block_on(async {
        match library {
            "xtra" => keep((), count, actors::xtra(count)).await,
            "actix" => keep((), count, actors::actix(count)).await,
            "ractor" => keep((), count, actors::ractor(count).await).await,
            _ => {
                let node = app::app(SHARDS).start(&ConfigSources::on_free_ports()).await.expect("failed to start node");
                let scores = node.handle().expect("failed to get module handle");
                keep(node, count, async |number| app::add(&scores, number).await).await;
            }
        }
    });
}

/// Returns the mean time per call, in nanoseconds, for sequential calls scattered over `keys` keys.
async fn time(keys: usize, call: &impl AsyncFn(usize) -> u64) -> f64 {
    const PRIME: usize = 611_953;
    // Keep rounds short so that changes in machine speed affect all contenders equally.
    let calls = keys.max(100_000);
    let started_at = Instant::now();
    for number in 0..calls {
        black_box(call(number * PRIME % keys).await);
    }
    started_at.elapsed().as_nanos() as f64 / calls as f64
}

async fn calls(plan: &Plan, report: &mut Report) {
    let node = app::app(SHARDS).start(&ConfigSources::on_free_ports()).await.expect("failed to start node");
    let scores: ScoreHandle = node.handle().expect("failed to get module handle");
    let plain: PlainHandle = node.handle().expect("failed to get module handle");
    let plain = async |number| plain.add(player(number)).await.expect("call failed").get_ref().points;
    let entity = async |number| app::add(&scores, number).await;
    let read = async |number| scores.get(player(number)).await.expect("call failed").get_ref().points;
    let unsplit = app::app(1).start(&ConfigSources::on_free_ports()).await.expect("failed to start node");
    let unsplit_scores = unsplit.handle().expect("failed to get module handle");
    let in_one_shard = async |number| app::add(&unsplit_scores, number).await;
    // Use a separate node for the million entities, so that the other cases hold only 1,000 keys in memory, like the
    // plain module and the actors.
    let large = app::app(SHARDS).start(&ConfigSources::on_free_ports()).await.expect("failed to start node");
    let many = large.handle().expect("failed to get module handle");
    let in_million = async |number| app::add(&many, number).await;
    let pass = async || {
        let started_at = ProcessTime::now();
        time(MILLION, &in_million).await;
        sleep(SWEEP).await;
        started_at.elapsed().as_secs_f64()
    };
    let cold = pass().await;
    let warm = pass().await;

    let actix = actors::actix(ACTIVE_KEYS);
    let ractor = actors::ractor(ACTIVE_KEYS).await;
    let xtra = actors::xtra(ACTIVE_KEYS);
    let mut rounds = [const { Vec::new() }; 8];
    for round in 0..plan.rounds {
        progress("entities", round, plan.rounds);
        rounds[0].push(time(ACTIVE_KEYS, &plain).await);
        rounds[1].push(time(ACTIVE_KEYS, &entity).await);
        rounds[2].push(time(ACTIVE_KEYS, &read).await);
        rounds[3].push(time(ACTIVE_KEYS, &in_one_shard).await);
        rounds[5].push(time(ACTIVE_KEYS, &actix).await);
        rounds[6].push(time(ACTIVE_KEYS, &ractor).await);
        rounds[7].push(time(ACTIVE_KEYS, &xtra).await);
    }
    // Run this case last because it evicts everything else from the CPU caches.
    rounds[4] = vec![time(MILLION, &in_million).await; plan.rounds];
    let names = [
        "plain module with a `Mutex<HashMap>`",
        "entity",
        "entity, read-only call",
        "entity, single shard",
        "entity, 1M keys",
        "actix",
        "ractor",
        "xtra",
    ];
    let rows = names.into_iter().zip(&rounds).map(|(name, own)| {
        let times = |other: usize| hundredths(ratio(own, &rounds[other], |it| *it));
        vec![name.into(), whole(median_of(own, |it| *it)), times(0), times(1)]
    });
    let columns = ["callee", "time per call (ns)", "vs. plain module", "vs. entity"];
    report.table("Local calls, 1,000 keys, one thread", &columns, rows.collect());
    let longer = ratio(&rounds[1], &rounds[0], |it| *it);
    report.target(Target::at_most("local entity call", "latency vs. plain module", longer, 1.4));
    report
        .note(&format!("The first call to an entity uses {cold:.2} µs of CPU time and the second uses {warm:.2} µs."));
}
