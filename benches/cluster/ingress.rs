//! Compares gRPC at the ingress with a stock tonic server. The client is h2load, which leaves the servers most of the CPU.

use std::{fs, net::SocketAddr, path::Path, process::Command, sync::Arc, time::Duration};

use outpost_tests::{
    authority::Authority,
    measure::{Process, ask, cpu_of, runtime},
};
use prost::Message as _;

use crate::{
    nodes::Nodes,
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{middle, progress, ratio, turns},
    targets::Target,
};

const SERVERS: [&str; 2] = ["stock tonic", "outpost"];
/// The payload of a message, in bytes.
const BYTES: usize = 100;
const WARM_UP: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy)]
struct Load {
    connections: usize,
    /// The calls in flight on each connection.
    streams: usize,
    /// The aims for the rate and for the CPU time, beside stock tonic.
    rate: f64,
    cpu: f64,
}

const LOADS: [Load; 3] = [
    Load { connections: 1, streams: 64, rate: 1.1, cpu: 0.8 },
    Load { connections: 16, streams: 4, rate: 1.1, cpu: 0.8 },
    Load { connections: 1, streams: 1, rate: 1.0, cpu: 1.0 },
];

#[derive(Debug, Clone, Copy)]
struct Sample {
    rate: f64,
    /// The server's CPU time for one call, in microseconds.
    cpu: f64,
}

/// A server, and the file with the request for it.
struct Subject<'a> {
    pid: u32,
    url: String,
    request: &'a Path,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("ingress", "gRPC of a client to a module on its node, beside stock tonic");
    if Command::new("h2load").arg("--version").output().is_err() {
        return report.say("Left out, since h2load is missing: `apt-get install nghttp2-client`.");
    }
    for authority in [None, Some(Arc::new(Authority::new()))] {
        measure(authority, plan, report);
    }
}

fn measure(authority: Option<Arc<Authority>>, plan: &Plan, report: &mut Report) {
    let (scheme, suffix) = if authority.is_some() { ("https", ", TLS") } else { ("http", "") };
    let files = authority.as_ref().map(|authority| authority.server_files());
    let (tonic, addresses) = Process::serving("remote tonic", files.as_ref());
    let runtime = runtime(1);
    let nodes = runtime.block_on(Nodes::trusting(authority, 1, 0, &[]));
    let node = nodes.node("node-1");

    let request = nodes.dir().join("request");
    let message = ask(BYTES).encode_to_vec();
    fs::write(&request, [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()).expect("a file");
    let subject = |pid, address: SocketAddr| {
        let url = format!("{scheme}://{address}/kinds.v1.Relay/Unary");
        Subject { pid, url, request: &request }
    };
    let subjects = [subject(tonic.0.id(), addresses[0]), subject(node.pid(), node.ingress)];
    for subject in &subjects {
        subject.load(LOADS[0], WARM_UP);
    }

    for load in LOADS {
        let mut rounds = [const { Vec::new() }; SERVERS.len()];
        for round in 0..plan.rounds {
            progress("ingress", round, plan.rounds);
            for turn in turns(SERVERS.len(), round) {
                rounds[turn].push(subjects[turn].load(load, plan.time));
            }
        }
        let rate = |own: &[Sample]| ratio(own, &rounds[0], |it| it.rate);
        let cpu = |own: &[Sample]| ratio(own, &rounds[0], |it| it.cpu);
        let rows = SERVERS.iter().zip(&rounds).map(|(name, own)| {
            let calls = whole(middle(own, |it| it.rate));
            vec![(*name).into(), calls, hundredths(rate(own)), tenths(middle(own, |it| it.cpu)), hundredths(cpu(own))]
        });
        let title = format!("{} x {} in flight{suffix}", load.connections, load.streams);
        report.table(&title, &["server", "calls/s", "times tonic", "CPU us a call", "CPU times tonic"], rows.collect());
        let work = format!("gRPC of clients, {title}");
        report.target(Target::at_least(&work, "rate, beside tonic", rate(&rounds[1]), load.rate));
        report.target(Target::at_most(&work, "CPU, beside tonic", cpu(&rounds[1]), load.cpu));
    }
}

impl Subject<'_> {
    fn load(&self, Load { connections, streams, .. }: Load, time: Duration) -> Sample {
        let before = cpu_of(self.pid);
        let output = Command::new("h2load")
            .args(["-H", "content-type: application/grpc", "-H", "te: trailers"])
            .args([format!("-c{connections}"), format!("-m{streams}"), format!("-D{}ms", time.as_millis())])
            .arg("-d")
            .arg(self.request)
            .arg(&self.url)
            .output()
            .expect("h2load starts");
        let cpu = cpu_of(self.pid) - before;
        let text = String::from_utf8_lossy(&output.stdout);
        let calls = number_before(" succeeded", &text);
        // h2load takes an error of gRPC for a success. An error has no payload.
        assert!(calls > 0.0 && number_before(") data", &text) >= calls * BYTES as f64, "calls have failed: {text}");
        Sample { rate: number_before(" req/s", &text), cpu: cpu.as_secs_f64() * 1e6 / calls }
    }
}

/// Reads a figure of h2load's summary.
fn number_before(word: &str, text: &str) -> f64 {
    let number = text.split_once(word).and_then(|(before, _)| before.rsplit([' ', '(']).next()?.parse().ok());
    number.unwrap_or_else(|| panic!("h2load has printed no figure before `{word}`: {text}"))
}
