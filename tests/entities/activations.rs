//! Tests the limit on concurrent shard activations.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost::{BoxError, Context, Module, Shards, StateClass};
use outpost_tests::{admin::wait_serving, cluster::nodes, counters::app, keyed::IdleCounter};

/// The current and peak number of concurrently running hooks.
#[derive(Default)]
struct HookCounts {
    now: AtomicUsize,
    max: AtomicUsize,
}

/// The last shards wait for longer than `node.start_timeout`.
#[tokio::test(flavor = "multi_thread")]
async fn activations_are_limited_without_timing_out() {
    let counts = Arc::new(HookCounts::default());
    let shared = Arc::clone(&counts);
    let factory = move |ctx: Context| {
        let counts = Arc::clone(&shared);
        ctx.on_activate(move |_| {
            let counts = Arc::clone(&counts);
            async move {
                counts.max.fetch_max(counts.now.fetch_add(1, SeqCst) + 1, SeqCst);
                tokio::time::sleep(Duration::from_millis(50)).await;
                counts.now.fetch_sub(1, SeqCst);
                Ok::<_, BoxError>(())
            }
        });
        IdleCounter::<i64>::default()
    };
    let setup = nodes(1).set("node.start_timeout", "1s");
    let cluster = setup
        .start(move || {
            app(Module::entities("counter", factory.clone()).state(StateClass::Ephemeral).sharded(Shards::default()))
        })
        .await;
    wait_serving(&cluster, "counter", |it| it.shards.len() == 256).await;
    assert_eq!(counts.max.load(SeqCst), 8);
    let events = cluster.events("counter").await;
    assert!(events.iter().all(|(kind, _)| kind != "module-failed"), "{events:#?}");
}
