//! Counts the deliveries of a live topic: in one process beside tokio's broadcast channel, and between two nodes beside NATS.
//!
//! Senders and subscribers share one thread. The sender waits for the subscribers after each batch, so nobody lags.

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
    rounds::{middle, progress, ratio, turns},
};

const SUBSCRIBERS: usize = 4;
const BATCH: usize = 500;
const MESSAGE: Bytes = Bytes::from_static(&[7; 128]);
const KEY: &str = "all";

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("live", "deliveries of 128 bytes to four subscribers");
    let names = ["tokio's broadcast", "a topic in one process", "NATS", "a topic between two nodes"];
    let mut rounds = [const { Vec::new() }; 4];
    for round in 0..plan.rounds {
        progress("live", round, plan.rounds);
        for turn in turns(names.len(), round) {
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
        let peer = &rounds[index / 2 * 2];
        let own = &rounds[index];
        vec![names[index].into(), whole(middle(own, |it| *it)), hundredths(ratio(own, peer, |it| *it))]
    };
    report.table("deliveries", &["way", "deliveries/s", "times its peer"], (0..names.len()).map(row).collect());
}

/// Returns the deliveries of a second.
async fn rate(plan: &Plan, mut subscribers: Vec<impl Stream + Unpin>, mut send: impl AsyncFnMut()) -> f64 {
    let began = Instant::now();
    let mut deliveries = 0;
    while began.elapsed() < plan.time {
        for _ in 0..BATCH {
            send().await;
        }
        let counts = join_all(subscribers.iter_mut().map(|messages| messages.take(BATCH).count())).await;
        deliveries += counts.iter().sum::<usize>();
    }
    deliveries as f64 / began.elapsed().as_secs_f64()
}

async fn channel(plan: &Plan) -> f64 {
    let sender = broadcast::Sender::new(1024);
    let next =
        |mut receiver: broadcast::Receiver<_>| async { Some((receiver.recv().await.expect("no lag"), receiver)) };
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
    let cluster = nodes(2).voters(1).without_relays().start(app).await;
    between(plan, &cluster.node("n1").broadcast(), &cluster.node("n2").broadcast()).await
}

async fn between(plan: &Plan, from: &Broadcast<Bytes>, to: &Broadcast<Bytes>) -> f64 {
    let send = async || from.send(KEY, MESSAGE).expect("it is small");
    // A node may have yet to follow the sender. It tells of a gap once it does.
    let mut first = to.subscribe("first").await;
    loop {
        from.send("first", MESSAGE).expect("it is small");
        if first.recv().await.is_ok() {
            break;
        }
    }
    let subscribers = join_all((0..SUBSCRIBERS).map(|_| to.subscribe(KEY))).await;
    rate(plan, subscribers.into_iter().map(|it| it.map(|message| message.expect("no gap"))).collect(), send).await
}

/// Returns `None` if `nats-server` is not on the path.
async fn nats(plan: &Plan) -> Option<f64> {
    let address = ports::reserve();
    let mut server = Command::new("nats-server");
    server.args(["--addr", "127.0.0.1", "--port", &address.port().to_string()]).stderr(Stdio::null());
    let _server = Process(server.spawn().ok()?);
    let connect = async || async_nats::connect(address.to_string()).await.map_err(|error| error.to_string());
    let from = until("NATS", connect).await;
    let to = until("NATS", connect).await;
    let subscribers = join_all((0..SUBSCRIBERS).map(async |_| to.subscribe(KEY).await.expect("a subscription"))).await;
    // The server has the subscriptions once it has answered. Nobody listens to this subject.
    to.request("nobody", Bytes::new()).await.expect_err("no responder");
    Some(rate(plan, subscribers, async || from.publish(KEY, MESSAGE).await.expect("a connection")).await)
}
