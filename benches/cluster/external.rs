//! Compares a handle to an external module with a plain tonic client. Both call the same tonic server.

use outpost::{App, ConfigSources, Module};
use outpost_tests::{
    measure::{Echo, Process, ask, connect, drive, load, runtime},
    v1::{RelayHandle, relay_server::RelayServer},
};
use tonic::transport::Server;

use crate::{
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{Sample, median_of, progress, ratio, rotation},
    served,
    targets::Target,
};

const CALLERS: [&str; 2] = ["tonic client", "Outpost handle"];
const BYTES: usize = 100;

pub(crate) fn serve() {
    runtime(1).block_on(served::listen(Server::builder().add_service(RelayServer::new(Echo::default()))));
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("external", "calls to an external module");
    let (server, addresses) = Process::serving("external server", None);
    let rows = runtime(1).block_on(async {
        let sources = ConfigSources::on_free_ports().set("external.echo.address", &format!("http://{}", addresses[0]));
        let app = App::new("caller", "1").add(Module::external::<RelayHandle>("echo").public());
        let node = app.start(&sources).await.expect("failed to start node");
        let handle = node.handle::<RelayHandle>().expect("failed to get module handle");
        let channel = [connect(addresses[0]).await];
        let call = move |_| {
            let handle = handle.clone();
            async move { drop(handle.unary(ask(BYTES)).await.expect("call failed")) }
        };
        let mut rows = Vec::new();
        for in_flight in [1, 64] {
            let mut rounds = [const { Vec::new() }; CALLERS.len()];
            for round in 0..plan.rounds {
                progress("external", round, plan.rounds);
                for turn in rotation(CALLERS.len(), round) {
                    rounds[turn].push(match turn {
                        0 => Sample::of(server.0.id(), load(&channel, in_flight, BYTES, plan.time)).await,
                        _ => Sample::of(server.0.id(), drive(in_flight, plan.time, call.clone())).await,
                    });
                }
            }
            for (caller, own) in CALLERS.iter().zip(&rounds) {
                let rate = median_of(own, |it| it.loaded.rate);
                let cpu = |it: &Sample| it.client;
                let stats = [whole(rate), tenths(median_of(own, cpu)), hundredths(ratio(own, &rounds[0], cpu))];
                rows.push([whole(in_flight as f64), (*caller).into()].into_iter().chain(stats).collect());
            }
            let workload = format!("external module, {in_flight} in flight");
            let cpu = ratio(&rounds[1], &rounds[0], |it| it.client);
            report.target(Target::at_most(&workload, "client CPU vs. tonic", cpu, 1.15));
        }
        rows
    });
    let columns = ["in flight", "client", "req/s", "client CPU per request (µs)", "CPU vs. tonic"];
    report.table("100 B payload, node running in both cases", &columns, rows);
}
