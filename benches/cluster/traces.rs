//! Measures what traces cost. A client calls a module, which calls another one: each sampled call has two spans.

use outpost::ConfigSources;
use outpost_tests::{
    Obedient, app,
    collector::Collector,
    measure::{Process, connect, load, runtime},
};
use tonic::transport::Server;

use crate::{
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{Sample, middle, progress, ratio, turns},
    served,
};

/// The name of each node, and the share of calls that it samples. The second node shows the noise of the machine.
const NODES: [(&str, &str); 4] =
    [("no traces", "none"), ("no traces again", "none"), ("1 % sampled", "0.01"), ("all sampled", "1")];

/// Runs a node. `setup` is its share, and the address of the collector.
pub(crate) fn serve(setup: &str) {
    let (share, collector) = setup.split_once(' ').expect("two words");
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
    runtime(1)
        .block_on(async { served::announce(app(Obedient::default()).start(&sources).await.expect("it starts")).await });
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("traces", "calls of a client, with two spans each if they are sampled");
    let rounds = runtime(1).block_on(async {
        let collector = Collector::start(Server::builder()).await;
        let nodes = NODES.map(|(_, share)| Process::serving(&format!("traces {share} {}", collector.address), None));
        let mut rounds = [const { Vec::new() }; NODES.len()];
        for round in 0..plan.rounds {
            progress("traces", round, plan.rounds);
            for turn in turns(NODES.len(), round) {
                let (process, addresses) = &nodes[turn];
                rounds[turn]
                    .push(Sample::of(process.0.id(), load(&[connect(addresses[0]).await], 64, 100, plan.time)).await);
            }
        }
        assert!(!collector.spans().is_empty(), "no span has arrived");
        rounds
    });
    let rows = NODES.iter().zip(&rounds).map(|((name, _), own)| {
        let rate = |it: &Sample| it.loaded.rate;
        let cpu = |it: &Sample| it.server;
        let rates = ratio(own, &rounds[0], rate);
        let cpus = ratio(own, &rounds[0], cpu);
        vec![(*name).into(), whole(middle(own, rate)), hundredths(rates), tenths(middle(own, cpu)), hundredths(cpus)]
    });
    let columns = ["node", "calls/s", "times the first", "the node's CPU us a call", "CPU times the first"];
    report.table("64 calls in flight; the collector shares the client's thread", &columns, rows.collect());
}
