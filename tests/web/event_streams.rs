//! Tests that an event stream either completes or fails visibly.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::{Body, Bytes},
    response::{IntoResponse, Sse, sse::Event},
};
use futures_util::{StreamExt as _, future::join_all, stream};
use http::Version;
use http_body_util::BodyExt as _;
use outpost_testkit::within;
use outpost_tests::cluster::nodes;
use tokio::{task::JoinSet, time::sleep};

use crate::routers::{ask, send, start};

const EVENTS: usize = 24;

/// Returns a finite stream, like an LLM response, that far outlasts `cluster.stream_grace_period` in these tests.
pub(crate) async fn finite() -> impl IntoResponse {
    Sse::new(stream::iter(0..EVENTS).then(async |_| {
        sleep(Duration::from_millis(60)).await;
        Ok::<_, Infallible>(Event::default().data("a"))
    }))
}

/// Returns an endless stream of events, each of which is larger than the socket buffers and flow control windows.
pub(crate) async fn flood() -> impl IntoResponse {
    let event = Bytes::from(format!("data: {}\n\n", "a".repeat(16 << 20)));
    ([("content-type", "text/event-stream")], Body::from_stream(stream::repeat(Ok::<_, Infallible>(event))))
}

#[derive(Debug, Clone, Copy)]
enum Disruption {
    Move,
    HostStops,
    /// The node that forwards the stream stops.
    EdgeStops,
}

/// Opens HTTP/1.1 and HTTP/2 streams on each affected node. Returns each stream's event count, or `None` if it failed.
async fn outcomes(verb: &str, disruption: Disruption) -> Vec<Option<usize>> {
    let (mut cluster, addresses) = start(nodes(1).set("cluster.stream_grace_period", "50ms"), |it| it).await;
    let mut affected = &addresses[..];
    if let Disruption::EdgeStops = disruption {
        cluster.move_module("site", "n1").await;
        affected = &addresses[1..];
    }
    let mut tasks = JoinSet::new();
    let mut streams = Vec::new();
    for at in affected {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let request = ask(verb, "/events").version(version).body(Body::empty()).unwrap();
            streams.push(send(*at, request, &mut tasks).await.collect());
        }
    }
    let disrupt = async {
        match disruption {
            Disruption::Move => drop(cluster.move_module("site", "n1").await),
            Disruption::HostStops | Disruption::EdgeStops => drop(cluster.stop("n2").await),
        }
    };
    let (bodies, ()) = tokio::join!(within("the end of each stream", join_all(streams)), disrupt);
    bodies.into_iter().map(|body| Some(body.ok()?.to_bytes().len() / "data: a\n\n".len())).collect()
}

async fn assert_outcomes(verb: &str, expected: Option<usize>) {
    let disruptions = [Disruption::Move, Disruption::HostStops, Disruption::EdgeStops];
    let all = join_all(disruptions.map(|disruption| outcomes(verb, disruption))).await;
    for (disruption, outcomes) in disruptions.iter().zip(all) {
        assert_eq!(outcomes, vec![expected; outcomes.len()], "{disruption:?}");
    }
}

#[tokio::test]
async fn endless_stream_breaks_at_a_move_or_a_stop() {
    assert_outcomes("GET", None).await;
}

#[tokio::test]
async fn stream_of_a_post_arrives_whole_through_a_move_or_a_stop() {
    assert_outcomes("POST", Some(EVENTS)).await;
}

#[tokio::test]
async fn stream_that_ends_by_itself_arrives_whole_and_only_a_get_closes_its_connection() {
    let (_cluster, addresses) = start(nodes(1), |it| it).await;
    let mut tasks = JoinSet::new();
    for (verb, connection) in [("GET", Some("close")), ("POST", None)] {
        let request = ask(verb, "/finite-events").version(Version::HTTP_11).body(Body::empty()).unwrap();
        let response = send(addresses[0], request, &mut tasks).await;
        assert_eq!(response.headers().get("connection").map(|it| it.to_str().unwrap()), connection, "{verb}");
        let body = within("the end of the stream", response.collect()).await.unwrap().to_bytes();
        assert_eq!(body, "data: a\n\n".repeat(EVENTS), "{verb}");
    }
}

#[tokio::test]
async fn subscriber_that_has_stopped_reading_does_not_hold_up_a_shutdown() {
    // The write timeout must not be what ends the stream.
    let setup = nodes(1).set("cluster.stream_grace_period", "50ms").set("ingress.keepalive_timeout", "1m");
    let (mut cluster, addresses) = start(setup.set("node.stop_timeout", "10s"), |it| it).await;
    cluster.move_module("site", "n1").await;
    cluster.stop("n2").await;
    let mut tasks = JoinSet::new();
    let mut stalled = Vec::new();
    for version in [Version::HTTP_10, Version::HTTP_11, Version::HTTP_2] {
        let request = ask("GET", "/flood").version(version).body(Body::empty()).unwrap();
        let mut response = send(addresses[0], request, &mut tasks).await;
        // Once the first event starts to arrive, the node is stuck writing it and won't poll the stream again.
        within("the first event", response.frame()).await.unwrap().unwrap();
        stalled.push(response);
    }
    assert_eq!(cluster.stop("n1").await.calls_cancelled, 0);
}
