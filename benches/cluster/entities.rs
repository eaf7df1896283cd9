//! Measures entities: their memory and their calls beside actor libraries, and their shards in a cluster.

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
    rounds::{middle, progress, ratio},
    targets::Target,
};
use app::{PlainHandle, SHARDS, ScoreHandle, player};
pub(crate) use shards::{run as run_shards, serve};

const MILLION: usize = 1_000_000;
const BUSY: usize = 1000;
/// The time in which a shard measures its new entities.
const SWEEP: Duration = Duration::from_millis(1500);

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("entities", "entities with 16 bytes of state, beside actors");
    // A million actors of ractor would take gigabytes.
    let counts = [("outpost", MILLION), ("xtra", MILLION), ("actix", MILLION), ("ractor", MILLION / 10)];
    let bytes = counts.map(|(library, count)| {
        let [none, all] =
            [0, count].map(|count| Process::serving(&format!("idle {library} {count}"), None).0.resident_kib());
        (library, count as f64, (all - none) as f64 * 1024.0 / count as f64)
    });
    let rows =
        bytes.map(|(library, count, own)| vec![library.into(), whole(count), whole(own), hundredths(bytes[0].2 / own)]);
    report.table(
        "Resident memory when idle",
        &["library", "count", "bytes each", "Outpost's share of that"],
        rows.to_vec(),
    );
    actix::System::with_tokio_rt(|| runtime(1)).block_on(calls(plan, report));
}

/// Keeps idle entities or actors in this process. `what` is a library and a count.
pub(crate) fn idle(what: &str) {
    async fn keep(_kept: impl Sized, count: usize, call: impl AsyncFn(usize) -> u64) {
        for number in 0..count {
            call(number).await;
        }
        sleep(SWEEP).await;
        println!();
        pending().await
    }
    let (library, count) = what.split_once(' ').expect("two words");
    let count = count.parse().expect("a number");
    actix::System::with_tokio_rt(|| runtime(1)).block_on(async {
        match library {
            "xtra" => keep((), count, actors::xtra(count)).await,
            "actix" => keep((), count, actors::actix(count)).await,
            "ractor" => keep((), count, actors::ractor(count).await).await,
            _ => {
                let node = app::app(SHARDS).start(&ConfigSources::on_free_ports()).await.expect("it starts");
                let scores = node.handle().expect("the program has it");
                keep(node, count, async |number| app::add(&scores, number).await).await;
            }
        }
    });
}

/// Returns the nanoseconds of a call, for calls one after the other that are scattered over `keys`.
async fn time(keys: usize, call: &impl AsyncFn(usize) -> u64) -> f64 {
    const PRIME: usize = 611_953;
    // Rounds are short, so that the machine has the same speed for all that they compare.
    let calls = keys.max(100_000);
    let began = Instant::now();
    for number in 0..calls {
        black_box(call(number * PRIME % keys).await);
    }
    began.elapsed().as_nanos() as f64 / calls as f64
}

async fn calls(plan: &Plan, report: &mut Report) {
    let node = app::app(SHARDS).start(&ConfigSources::on_free_ports()).await.expect("it starts");
    let scores: ScoreHandle = node.handle().expect("it is there");
    let plain: PlainHandle = node.handle().expect("it is there");
    let plain = async |number| plain.add(player(number)).await.expect("an answer").get_ref().points;
    let entity = async |number| app::add(&scores, number).await;
    let read = async |number| scores.get(player(number)).await.expect("an answer").get_ref().points;
    let unsplit = app::app(1).start(&ConfigSources::on_free_ports()).await.expect("it starts");
    let of_unsplit = unsplit.handle().expect("it is there");
    let in_one_shard = async |number| app::add(&of_unsplit, number).await;
    // The million has a node of its own: the plain module and the actors have only their thousand keys in memory too.
    let large = app::app(SHARDS).start(&ConfigSources::on_free_ports()).await.expect("it starts");
    let many = large.handle().expect("it is there");
    let of_million = async |number| app::add(&many, number).await;
    let pass = async || {
        let began = ProcessTime::now();
        time(MILLION, &of_million).await;
        sleep(SWEEP).await;
        began.elapsed().as_secs_f64()
    };
    let cold = pass().await;
    let warm = pass().await;

    let actix = actors::actix(BUSY);
    let ractor = actors::ractor(BUSY).await;
    let xtra = actors::xtra(BUSY);
    let mut rounds = [const { Vec::new() }; 8];
    for round in 0..plan.rounds {
        progress("entities", round, plan.rounds);
        rounds[0].push(time(BUSY, &plain).await);
        rounds[1].push(time(BUSY, &entity).await);
        rounds[2].push(time(BUSY, &read).await);
        rounds[3].push(time(BUSY, &in_one_shard).await);
        rounds[5].push(time(BUSY, &actix).await);
        rounds[6].push(time(BUSY, &ractor).await);
        rounds[7].push(time(BUSY, &xtra).await);
    }
    // The million comes last, since it pushes all others out of the caches.
    rounds[4] = vec![time(MILLION, &of_million).await; plan.rounds];
    let names = [
        "a plain module with a locked map",
        "an entity",
        "an entity that is only read",
        "an entity of a module with one shard",
        "an entity of a million",
        "actix",
        "ractor",
        "xtra",
    ];
    let rows = names.into_iter().zip(&rounds).map(|(name, own)| {
        let times = |other: usize| hundredths(ratio(own, &rounds[other], |it| *it));
        vec![name.into(), whole(middle(own, |it| *it)), times(0), times(1)]
    });
    let columns = ["callee", "ns a call", "times the plain module", "times the entity"];
    report.table("Local calls of 1,000 keys, on one thread", &columns, rows.collect());
    let longer = ratio(&rounds[1], &rounds[0], |it| *it);
    report.target(Target::at_most("a local entity", "time, beside a plain module", longer, 1.4));
    report.say(&format!("The first call of an entity takes {cold:.2} us of CPU time, and the second {warm:.2} us."));
}
