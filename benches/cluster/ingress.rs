//! Compares the gRPC ingress with a plain tonic server. Load is generated with h2load, which leaves most of the CPU to
//! the server.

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
    rounds::{median_of, progress, ratio, rotation},
    targets::Target,
};

const SERVERS: [&str; 2] = ["tonic", "Outpost"];
/// Payload size of each message, in bytes.
const BYTES: usize = 100;
const WARM_UP: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy)]
struct IngressLoad {
    connections: usize,
    /// Number of calls in flight per connection.
    streams: usize,
    /// Minimum throughput relative to tonic.
    rate: f64,
    /// Maximum CPU time per request relative to tonic.
    cpu: f64,
}

const LOADS: [IngressLoad; 3] = [
    IngressLoad { connections: 1, streams: 64, rate: 1.1, cpu: 0.8 },
    IngressLoad { connections: 16, streams: 4, rate: 1.1, cpu: 0.8 },
    IngressLoad { connections: 1, streams: 1, rate: 1.0, cpu: 1.0 },
];

#[derive(Debug, Clone, Copy)]
struct IngressSample {
    rate: f64,
    /// Server CPU time per call, in microseconds.
    cpu: f64,
}

/// A server under test and the file containing the request body to send to it.
struct ServerUnderTest<'a> {
    pid: u32,
    url: String,
    request: &'a Path,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("ingress", "gRPC ingress to a local module vs. tonic");
    if Command::new("h2load").arg("--version").output().is_err() {
        return report.note("Skipped because h2load is not installed (`apt-get install nghttp2-client`).");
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
    let nodes = runtime.block_on(Nodes::start_with_ca(authority, 1, &[]));
    let node = nodes.node("node-1");

    let request = nodes.dir().join("request");
    let message = ask(BYTES).encode_to_vec();
    // h2load sends the file verbatim, so it must include the gRPC length prefix.
    fs::write(&request, [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat())
        .expect("failed to write file");
    let subject = |pid, address: SocketAddr| {
        let url = format!("{scheme}://{address}/kinds.v1.Relay/Unary");
        ServerUnderTest { pid, url, request: &request }
    };
    let subjects = [subject(tonic.0.id(), addresses[0]), subject(node.pid(), node.ingress)];
    for subject in &subjects {
        subject.load(LOADS[0], WARM_UP);
    }

    for load in LOADS {
        let mut rounds = [const { Vec::new() }; SERVERS.len()];
        for round in 0..plan.rounds {
            progress("ingress", round, plan.rounds);
            for turn in rotation(SERVERS.len(), round) {
                rounds[turn].push(subjects[turn].load(load, plan.time));
            }
        }
        let rate = |own: &[IngressSample]| ratio(own, &rounds[0], |it| it.rate);
        let cpu = |own: &[IngressSample]| ratio(own, &rounds[0], |it| it.cpu);
        let rows = SERVERS.iter().zip(&rounds).map(|(name, own)| {
            let calls = whole(median_of(own, |it| it.rate));
            vec![
                (*name).into(),
                calls,
                hundredths(rate(own)),
                tenths(median_of(own, |it| it.cpu)),
                hundredths(cpu(own)),
            ]
        });
        let title = format!("{} conn x {} in flight{suffix}", load.connections, load.streams);
        report.table(
            &title,
            &["server", "req/s", "vs. tonic", "CPU per request (µs)", "CPU vs. tonic"],
            rows.collect(),
        );
        let workload = format!("gRPC ingress, {title}");
        report.target(Target::at_least(&workload, "throughput vs. tonic", rate(&rounds[1]), load.rate));
        report.target(Target::at_most(&workload, "CPU per request vs. tonic", cpu(&rounds[1]), load.cpu));
    }
}

impl ServerUnderTest<'_> {
    fn load(&self, IngressLoad { connections, streams, .. }: IngressLoad, time: Duration) -> IngressSample {
        let before = cpu_of(self.pid);
        let output = Command::new("h2load")
            .args(["-H", "content-type: application/grpc", "-H", "te: trailers"])
            .args([format!("-c{connections}"), format!("-m{streams}"), format!("-D{}ms", time.as_millis())])
            .arg("-d")
            .arg(self.request)
            .arg(&self.url)
            .output()
            .expect("failed to run h2load");
        let cpu = cpu_of(self.pid) - before;
        let text = String::from_utf8_lossy(&output.stdout);
        let calls = number_before(" succeeded", &text);
        // h2load counts gRPC errors as successes because their HTTP status is 200. Error responses have no payload, so
        // we detect them from the number of bytes received.
        assert!(calls > 0.0 && number_before(") data", &text) >= calls * BYTES as f64, "some requests failed: {text}");
        IngressSample { rate: number_before(" req/s", &text), cpu: cpu.as_secs_f64() * 1e6 / calls }
    }
}

/// Parses the number that precedes `word` in the h2load summary.
fn number_before(word: &str, text: &str) -> f64 {
    let number = text.split_once(word).and_then(|(before, _)| before.rsplit([' ', '(']).next()?.parse().ok());
    number.unwrap_or_else(|| panic!("expected a number before `{word}` in the h2load output: {text}"))
}
