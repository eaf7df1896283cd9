//! Measures long jobs that stream their output, as the answers of a language model do.
//!
//! The nodes run in this process, so that all chunks are timed with the same clock.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::StreamExt as _;
use outpost::Module;
use outpost_testkit::{TestCluster, nodes, until};
use outpost_tests::chat::{self, FrontHandle, ModelStats, Prompt, SessionsHandle};
use tokio::task::JoinSet;

use crate::{
    database::Database,
    options::Options,
    ratio::{print_value, verdict},
};

/// Number of answers that are running during each change in `deploy`.
const ANSWERS: u32 = 50;
/// The value that the project template and the Helm chart set.
const STOP_TIMEOUT: &str = "75s";
const TOKEN_INTERVAL_MS: u64 = 50;
const MAX_DELAY: Duration = Duration::from_millis(150);

fn prompt(options: &Options) -> Prompt {
    let tokens = (options.job_time.as_millis() as u64 / TOKEN_INTERVAL_MS) as u32;
    Prompt { tokens: Some(tokens), interval_ms: TOKEN_INTERVAL_MS, fails_after: None }
}

pub(crate) async fn deploy(options: &Options) {
    let database = Database::start().await;
    let stats = Arc::new(ModelStats::default());
    let shared = Arc::clone(&stats);
    let setup =
        nodes(2).without_relays().set("store.url", &database.server.url()).set("node.stop_timeout", STOP_TIMEOUT);
    let mut cluster = setup.start(move || chat::app(&shared, "1.0.0", |it| it.stateless().on_one_node())).await;

    for change in ["move", "join", "scale-in", "rolling upgrade"] {
        let before = stats.calls.load(SeqCst);
        start_answers(&cluster, &stats, change, options).await;
        match change {
            "move" => {
                for module in ["model", "sessions/0"] {
                    cluster.move_module(module, &cluster.node_without(module).await).await;
                }
            }
            "join" => cluster.add("n3").await,
            "scale-in" => drop(cluster.stop(&cluster.host_of("model").await).await),
            _ => {
                let shared = Arc::clone(&stats);
                cluster.upgrade(move || chat::app(&shared, "2.0.0", |it| it.stateless().on_one_node())).await;
            }
        }
        finish_answers(&cluster, change, options).await;
        let calls = f64::from(stats.calls.load(SeqCst) - before) / f64::from(ANSWERS);
        let work = format!("{change}, {ANSWERS} answers of {:?}", options.job_time);
        print_value("deploy", &work, &format!("{calls:.2} calls per answer"), "exactly 1", verdict(calls == 1.0));
    }
}

fn sessions(cluster: &TestCluster) -> SessionsHandle {
    cluster.handle(&cluster.node_names()[0])
}

async fn start_answers(cluster: &TestCluster, stats: &ModelStats, name: &str, options: &Options) {
    for number in 0..ANSWERS {
        sessions(cluster).ask(&format!("{name}/{number}"), prompt(options), false).await.expect("failed to ask");
    }
    until("the answers to start", async || match stats.running.load(SeqCst) {
        ANSWERS => Ok(()),
        running => Err(format!("{running} are running")),
    })
    .await;
}

/// Waits until each session has received its whole answer.
async fn finish_answers(cluster: &TestCluster, name: &str, options: &Options) {
    let sessions = sessions(cluster);
    let front: FrontHandle = cluster.handle(&cluster.node_names()[0]);
    let tokens = prompt(options).tokens.unwrap_or_default();
    for number in 0..ANSWERS {
        let key = format!("{name}/{number}");
        let job = sessions.get(&key).await.expect("failed to read a session").running.expect("no answer was started");
        assert_eq!(front.follow(job, 0).await.expect("failed to follow").count().await, tokens as usize);
        until("the reply", async || match sessions.get(&key).await {
            Ok(session) if session.outcomes == [format!("{tokens} tokens")] => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    }
}

pub(crate) async fn stream(options: &Options) {
    let database = Database::start().await;
    let stats = Arc::new(ModelStats::default());
    let setup = nodes(2).without_relays().set("store.url", &database.server.url());
    let cluster = setup.start(move || chat::app(&stats, "1.0.0", Module::on_every_node)).await;
    cluster.hosts_of("model", 2).await;

    let mut followers = JoinSet::new();
    for number in 0..options.streams {
        let front: FrontHandle = cluster.handle(if number % 2 == 0 { "n1" } else { "n2" });
        followers.spawn(measure_delays(front, prompt(options)));
    }
    let mut delays = followers.join_all().await.concat();
    delays.sort_unstable();
    let [median, p99] = [50, 99].map(|percent| delays[delays.len() * percent / 100]);
    let work = format!("{} jobs with 20 chunks per second, on two nodes", options.streams);
    let measured = format!("p50 {} ms, p99 {} ms", median.as_millis(), p99.as_millis());
    print_value("stream", &work, &measured, &format!("p99 at most {MAX_DELAY:?}"), verdict(p99 <= MAX_DELAY));
}

/// Starts an answer, and returns the time that each of its tokens took to reach the follower.
async fn measure_delays(front: FrontHandle, prompt: Prompt) -> Vec<Duration> {
    let job = front.start(prompt.clone()).await.expect("failed to start an answer");
    let mut tokens = front.follow(job, 0).await.expect("failed to follow");
    let mut delays = Vec::new();
    while let Some(item) = tokens.next().await {
        let (_, token) = item.expect("the stream failed");
        delays.push(chat::EPOCH.elapsed().saturating_sub(token.sent_at));
        assert_eq!(token.number as usize, delays.len(), "expected each token once and in order");
    }
    assert_eq!(Some(delays.len() as u32), prompt.tokens, "expected the whole answer");
    delays
}
