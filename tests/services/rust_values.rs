//! INV-5: a local call moves its values, and a value that would change on another node is an error on any node.

use std::collections::{HashMap, HashSet};

use outpost::{
    App, Code, Entity, Handle as _, Module, ServiceError, Shards,
    codegen::service::{Decode as _, Encode as _, JsonRequest},
};
use outpost_tests::cluster::nodes;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
struct Reading {
    value: Option<f64>,
    #[serde(skip)]
    #[expect(dead_code, reason = "only the round-trip check looks at it")]
    cached: u32,
    tags: HashSet<String>,
    grid: HashMap<(u8, u8), u8>,
}

/// A partial update, in which `null` clears a field and its absence keeps it.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Patch {
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    label: Option<Option<String>>,
}

fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

struct Meter;

#[outpost::service]
impl Meter {
    pub async fn echo(&self, reading: Reading) -> Reading {
        reading
    }

    pub async fn echo_bytes(&self, bytes: Vec<u8>) -> Vec<u8> {
        bytes
    }

    pub async fn divide(&self, calls: &mut Entity<u32>, by: f64) -> Option<f64> {
        **calls += 1;
        Some(0.0 / by)
    }

    pub async fn patch(&self, calls: &mut Entity<u32>, patch: Patch) -> Patch {
        **calls += 1;
        patch
    }

    pub async fn calls(&self, calls: &Entity<u32>) -> u32 {
        **calls
    }
}

fn app() -> App {
    App::new("meter", "1.0.0").add(Module::entities("meter", || Meter).sharded(Shards::new(1)))
}

fn problem<T: std::fmt::Debug>(result: Result<T, ServiceError>) -> String {
    let status = outpost::Status::from(result.unwrap_err());
    assert_eq!(status.code(), Code::Internal);
    status.message().to_owned()
}

#[tokio::test]
async fn a_local_call_moves_its_values() {
    let cluster = nodes(1).start(app).await;
    let meter: MeterHandle = cluster.handle("n1");
    // A call that has to wait for its module to start is encoded.
    meter.calls("ada").await.unwrap();
    let bytes = vec![7; 100];
    let address = bytes.as_ptr();
    let echoed = meter.echo_bytes(bytes).await.unwrap();
    assert_eq!(echoed.as_ptr(), address);
}

#[tokio::test]
async fn a_value_that_would_change_is_an_error_on_every_node() {
    let cluster = nodes(2).start(app).await;
    cluster.move_module("meter", "n1").await;
    for node in ["n1", "n2"] {
        let meter: MeterHandle = cluster.handle(node);
        let tags = (0..50).map(|number| number.to_string()).collect();
        meter.echo(Reading { value: Some(0.1), tags, ..Reading::default() }).await.unwrap();

        for (reading, expected) in [
            (Reading { value: Some(f64::NAN), ..Reading::default() }, "reading.value"),
            (Reading { cached: 7, ..Reading::default() }, "`cached` changes"),
            (Reading { grid: [((0, 0), 1)].into(), ..Reading::default() }, "reading.grid"),
        ] {
            let problem = problem(meter.echo(reading).await);
            assert!(problem.contains("arguments of `Meter/echo`") && problem.contains(expected), "{node}: {problem}");
        }

        let problem = problem(meter.divide(node, 0.0).await);
        assert!(problem.contains("response of `Meter/divide`"), "{node}: {problem}");
        assert_eq!(meter.calls(node).await.unwrap(), 0, "the change should be rolled back");

        let patched = meter.with_idempotency_key(node).patch("patched", Patch { label: Some(None) }).await;
        assert_eq!(patched.unwrap().label, Some(None));
    }
}

/// A release build skips the check of local calls, but relies on these two.
#[test]
fn encoded_request_is_checked_and_asks_for_a_checked_response() {
    let encode =
        |cached| JsonRequest::new(None, MeterEchoArgs { reading: Reading { cached, ..Reading::default() } }).to_wire();
    assert!(encode(7).unwrap_err().message().contains("`cached` changes"));
    assert!(JsonRequest::<MeterEchoArgs>::from_wire(encode(0).unwrap().into()).unwrap().is_read_back);
}
