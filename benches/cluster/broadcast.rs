//! Measures broadcast throughput. Delivery within a process is compared with tokio's broadcast channel, and delivery
//! between two nodes is compared with NATS.
//!
//! The sender and subscribers share one thread. The sender waits for the subscribers after each batch, so they never
//! lag behind.

use std::{
    process::{Command, Stdio},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, future::join_all, stream};
use outpost::{App, Broadcast, Module};
use outpost_testkit::{nodes, until};
use outpost_tests::{
    measure::{Process, runtime},
    ports,
};
use tokio::{sync::broadcast, time::Instant};

use crate::{
    plan::Plan,
    report::{Report, hundredths, whole},
    rounds::{median_of, progress, ratio, rotation},
};

const SUBSCRIBERS: usize = 4;
const BATCH: usize = 500;
const MESSAGE: Bytes = Bytes::from_static(&[7; 128]);
const KEY: &str = "all";

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("broadcast", "pub/sub with 128 B messages and four subscribers");
    let names = ["tokio broadcast channel", "Outpost, in-process", "NATS", "Outpost, across nodes"];
    let mut rounds = [const { Vec::new() }; 4];
    for round in 0..plan.rounds {
        progress("broadcast", round, plan.rounds);
        for turn in rotation(names.len(), round) {
            rounds[turn].push(runtime(1).block_on(async {
                match turn {
                    0 => channel(plan).await,
                    1 => local(plan).await,
                    2 => nats(plan).await.unwrap_or(f64::NAN),
                    _ => remote(plan).await,
                }
            }));
        }
    }
    let row = |index: usize| {
        // Rows come in pairs, with the baseline first.
        let peer = &rounds[index / 2 * 2];
        let own = &rounds[index];
        vec![names[index].into(), whole(median_of(own, |it| *it)), hundredths(ratio(own, peer, |it| *it))]
    };
    report.table(
        "Throughput",
        &["implementation", "deliveries/s", "vs. baseline"],
        (0..names.len()).map(row).collect(),
    );
}

/// Returns the throughput in deliveries per second.
async fn rate(plan: &Plan, mut subscribers: Vec<impl Stream + Unpin>, mut send: impl AsyncFnMut()) -> f64 {
    let started_at = Instant::now();
    let mut deliveries = 0;
    while started_at.elapsed() < plan.time {
        for _ in 0..BATCH {
            send().await;
        }
        let counts = join_all(subscribers.iter_mut().map(|messages| messages.take(BATCH).count())).await;
        deliveries += counts.iter().sum::<usize>();
    }
    deliveries as f64 / started_at.elapsed().as_secs_f64()
}

async fn channel(plan: &Plan) -> f64 {
    let sender = broadcast::Sender::new(1024);
    let next = |mut receiver: broadcast::Receiver<_>| async {
        Some((receiver.recv().await.expect("subscribers never lag behind"), receiver))
    };
    let subscribers = (0..SUBSCRIBERS).map(|_| Box::pin(stream::unfold(sender.subscribe(), next))).collect();
    rate(plan, subscribers, async || drop(sender.send(Arc::new(MESSAGE)))).await
}

async fn local(plan: &Plan) -> f64 {
    let topic = Broadcast::detached();
    between(plan, &topic, &topic).await
}

async fn remote(plan: &Plan) -> f64 {
    let app = || {
        App::new("live", "1").add(Module::worker("idle", async |_: Broadcast<Bytes>| Ok::<_, outpost::BoxError>(())))
    };
    let cluster = nodes(2).without_relays().start(app).await;
    between(plan, &cluster.node("n1").broadcast(), &cluster.node("n2").broadcast()).await
}

async fn between(plan: &Plan, from: &Broadcast<Bytes>, to: &Broadcast<Bytes>) -> f64 {
    let send = async || from.send(KEY, MESSAGE).expect("the message is within the size limit");
    // The receiving node may not be following the sender yet. It reports a gap once it is, so keep sending until a
    // message gets through.
    let mut first = to.subscribe("first").await;
    loop {
        from.send("first", MESSAGE).expect("the message is within the size limit");
        if first.recv().await.is_ok() {
            break;
        }
    }
    let subscribers = join_all((0..SUBSCRIBERS).map(|_| to.subscribe(KEY))).await;
    rate(
        plan,
        subscribers.into_iter().map(|it| it.map(|message| message.expect("subscribers never lag behind"))).collect(),
        send,
    )
    .await
}

/// Measures NATS throughput, or returns `None` if `nats-server` is not in `PATH`.
async fn nats(plan: &Plan) -> Option<f64> {
    let address = ports::reserve();
    let mut server = Command::new("nats-server");
    server.args(["--addr", "127.0.0.1", "--port", &address.port().to_string()]).stderr(Stdio::null());
    let _server = Process(server.spawn().ok()?);
    let connect = async || async_nats::connect(address.to_string()).await.map_err(|error| error.to_string());
    let from = until("NATS", connect).await;
    let to = until("NATS", connect).await;
    let subscribers =
        join_all((0..SUBSCRIBERS).map(async |_| to.subscribe(KEY).await.expect("failed to subscribe"))).await;
    // A round trip guarantees that the server has processed the subscriptions. The request fails because the subject
    // has no subscribers.
    to.request("nobody", Bytes::new()).await.expect_err("the subject has no responders");
    Some(rate(plan, subscribers, async || from.publish(KEY, MESSAGE).await.expect("failed to publish")).await)
}
