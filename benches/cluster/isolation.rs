//! Measures how a CPU-bound module affects other modules on its node, and the goodput of an overloaded node.

use std::{collections::BTreeSet, time::Duration};

use cpu_time::ThreadTime;
use futures_util::future::join;
use outpost::{App, BoxError, Budget, ConfigSources, Module};
use outpost_tests::{
    ScriptedService,
    measure::{Process, connect, drive, drive_at, runtime},
    v1::{
        Answer, Ask,
        kinds_client::KindsClient,
        kinds_server::KindsServer,
        relay_client::RelayClient,
        relay_server::{Relay, RelayServer},
    },
};
use tokio::{task::JoinSet, time::Instant};
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{
    plan::Plan,
    report::{Cell, Report, hundredths, whole},
    rounds::{median_of, progress},
    served,
};

/// CPU time per call in the overload benchmark.
const WORK: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_millis(500);
/// CPU time per call in the noisy neighbor benchmark.
const LONG_WORK: Duration = Duration::from_millis(50);

/// A service that busy-loops for `count` microseconds of CPU time.
struct Spinner;

#[tonic::async_trait]
impl Relay for Spinner {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        let started_at = ThreadTime::now();
        let work = Duration::from_micros(request.get_ref().count.into());
        while started_at.elapsed() < work {
            std::hint::black_box((0..10_000_u64).map(std::hint::black_box).sum::<u64>());
        }
        Ok(Response::new(Answer::default()))
    }
}

/// Runs a node. `setup` is a space-separated list of options, such as `workers=1 threads=2`.
pub(crate) fn serve(setup: &str) {
    let mut budget = Budget::new();
    let spinner = Module::new("spinner", || async { Ok::<_, BoxError>(RelayServer::new(Spinner)) }).public();
    let mut sources = ConfigSources::on_free_ports();
    let mut workers = 1;
    for (key, value) in setup.split(' ').filter_map(|word| word.split_once('=')) {
        match key {
            "workers" => workers = value.parse().expect("invalid number"),
            "threads" => budget = budget.threads(value.parse().expect("invalid number")),
            "concurrency" => budget = budget.concurrency(value.parse().expect("invalid number")),
            setting => sources = sources.set(setting, value),
        }
    }
    let neighbor = || async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) };
    let app =
        App::new("isolation", "1.0.0").add(spinner.budget(budget)).add(Module::new("neighbour", neighbor).public());
    runtime(workers)
        .block_on(async { served::announce(app.start(&sources).await.expect("failed to start node")).await });
}

async fn start(setup: &str, connections: usize) -> (Process, Vec<Channel>) {
    let (process, addresses) = Process::serving(&format!("isolation {setup}"), None);
    (process, futures_util::future::join_all((0..connections).map(|_| connect(addresses[0]))).await)
}

async fn spin(channel: Channel, work: Duration, deadline: Option<Duration>) -> Result<(), Code> {
    let mut request = Request::new(Ask { count: work.as_micros() as u32, ..Ask::default() });
    if let Some(deadline) = deadline {
        request.set_timeout(deadline);
    }
    RelayClient::new(channel).unary(request).await.map(drop).map_err(|status| status.code())
}

/// Keeps `calls` calls to the spinner in flight and returns the throughput.
async fn saturate(channel: &Channel, calls: usize, work: Duration, time: Duration) -> f64 {
    let channel = channel.clone();
    let call = move |_| {
        let response = spin(channel.clone(), work, None);
        async { response.await.expect("call failed") }
    };
    drive(calls, time, call).await.rate
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("isolation", "noisy neighbors and overload");
    runtime(1).block_on(async {
        neighbor(plan, report).await;
        overload(plan, report).await;
    });
}

async fn neighbor(plan: &Plan, report: &mut Report) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut rows = Vec::new();
    for threads in BTreeSet::from([0, cores - 1, cores]) {
        let (_node, channels) = start(&format!("workers={cores} threads={threads}"), 2).await;
        let small = async || {
            let client = KindsClient::new(channels[0].clone());
            let call = move |_| {
                let mut client = client.clone();
                async move { drop(client.unary(Ask::default()).await.expect("call failed")) }
            };
            drive_at(1000.0, 16, plan.time, call).await
        };
        let mut rounds = Vec::new();
        for round in 0..plan.rounds {
            progress("isolation", round, plan.rounds);
            rounds.push((small().await, join(small(), saturate(&channels[1], 2 * cores, LONG_WORK, plan.time)).await));
        }
        rows.push(vec![
            Cell::from(format!("threads = {threads}").as_str()),
            whole(median_of(&rounds, |(alone, _)| alone.p99)),
            whole(median_of(&rounds, |(_, (contended, _))| contended.p99)),
            hundredths(median_of(&rounds, |(alone, (contended, _))| contended.p99 / alone.p99)),
            hundredths(median_of(&rounds, |(_, (_, rate))| rate * LONG_WORK.as_secs_f64())),
        ]);
    }
    let columns = [
        "budget of the CPU-bound module",
        "p99 alone (µs)",
        "p99 with neighbor (µs)",
        "vs. alone",
        "cores used by neighbor",
    ];
    report.table("1,000 small req/s next to a CPU-bound module that saturates its threads", &columns, rows);
}

async fn overload(plan: &Plan, report: &mut Report) {
    let time = plan.time * 10;
    let mut rows = Vec::new();
    for setup in
        ["supervision.load_shedding=false", "supervision.load_shedding=true", "threads=1", "threads=1 concurrency=2"]
    {
        let (_node, channels) = start(setup, plan.connections).await;
        let best = saturate(&channels[0], 16, WORK, plan.time * 2).await;
        // The load is open-loop: as in a real overload, new calls arrive without waiting for earlier ones.
        let started_at = Instant::now();
        let mut calls = JoinSet::new();
        for (number, channel) in (0..(2.0 * best * time.as_secs_f64()) as u32).zip(channels.iter().cycle()) {
            let due = started_at + Duration::from_secs_f64(f64::from(number) / (2.0 * best));
            tokio::time::sleep_until(due).await;
            let response = tokio::time::timeout_at(due + DEADLINE, spin(channel.clone(), WORK, Some(DEADLINE)));
            calls.spawn(async move { (response.await.unwrap_or(Err(Code::DeadlineExceeded)), due.elapsed()) });
        }
        let ends = calls.join_all().await;
        let took = |end| ends.iter().filter(|it| it.0 == end).map(|it| it.1.as_secs_f64() * 1e3).collect::<Vec<_>>();
        let responded = took(Ok(()));
        let rejected = took(Err(Code::ResourceExhausted));
        rows.push(vec![
            Cell::from(setup),
            whole(best),
            hundredths(responded.len() as f64 / started_at.elapsed().as_secs_f64() / best),
            hundredths(1.0 - (responded.len() + rejected.len()) as f64 / ends.len() as f64),
            if rejected.is_empty() { Cell::from("-") } else { whole(median_of(&rejected, |took| *took)) },
        ]);
    }
    let columns = [
        "configuration (one worker thread)",
        "capacity (req/s)",
        "goodput vs. capacity",
        "fraction timed out",
        "time to rejection, p50 (ms)",
    ];
    report.table(&format!("2x overload, {WORK:?} of CPU per request, {DEADLINE:?} deadline"), &columns, rows);
}
