//! Measures tracing overhead. The client calls a module that calls a second module, so each sampled request produces
//! two spans.

use outpost::ConfigSources;
use outpost_tests::{
    ScriptedService, app,
    collector::Collector,
    measure::{Process, connect, load, runtime},
};
use tonic::transport::Server;

use crate::{
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{Sample, median_of, progress, ratio, rotation},
    served,
};

/// Label and sampling ratio of each node. The second node duplicates the first to show the measurement noise.
const NODES: [(&str, &str); 4] =
    [("off", "none"), ("off (control)", "none"), ("1% sampled", "0.01"), ("100% sampled", "1")];

/// Runs a node. `setup` has the form `SAMPLING_RATIO COLLECTOR_ADDRESS`.
pub(crate) fn serve(setup: &str) {
    let (share, collector) = setup.split_once(' ').expect("expected two space-separated arguments");
    let variables = [
        ("OTEL_TRACES_EXPORTER", if share == "none" { "none" } else { "otlp" }),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{collector}")),
        ("OTEL_TRACES_SAMPLER", "parentbased_traceidratio"),
        ("OTEL_TRACES_SAMPLER_ARG", share),
    ];
    let sources = ConfigSources {
        environment: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..ConfigSources::on_free_ports()
    };
    runtime(1).block_on(async {
        served::announce(app(ScriptedService::default()).start(&sources).await.expect("failed to start node")).await
    });
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("traces", "tracing overhead, with two spans per sampled request");
    let rounds = runtime(1).block_on(async {
        let collector = Collector::start(Server::builder()).await;
        let nodes = NODES.map(|(_, share)| Process::serving(&format!("traces {share} {}", collector.address), None));
        let mut rounds = [const { Vec::new() }; NODES.len()];
        for round in 0..plan.rounds {
            progress("traces", round, plan.rounds);
            for turn in rotation(NODES.len(), round) {
                let (process, addresses) = &nodes[turn];
                rounds[turn]
                    .push(Sample::of(process.0.id(), load(&[connect(addresses[0]).await], 64, 100, plan.time)).await);
            }
        }
        assert!(!collector.spans().is_empty(), "the collector received no spans");
        rounds
    });
    let rows = NODES.iter().zip(&rounds).map(|((name, _), own)| {
        let rate = |it: &Sample| it.loaded.rate;
        let cpu = |it: &Sample| it.server;
        let rates = ratio(own, &rounds[0], rate);
        let cpus = ratio(own, &rounds[0], cpu);
        vec![
            (*name).into(),
            whole(median_of(own, rate)),
            hundredths(rates),
            tenths(median_of(own, cpu)),
            hundredths(cpus),
        ]
    });
    let columns = ["tracing", "req/s", "throughput vs. off", "CPU per request (µs)", "CPU vs. off"];
    report.table("64 in flight, collector on the client's thread", &columns, rows.collect());
}
