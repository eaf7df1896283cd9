//! Shards take turns to be activated.

use std::sync::atomic::AtomicUsize;

use outpost::{BoxError, Context, Entities, Shards};
use outpost_tests::keyed::v1::counter_server::CounterServer;

use super::*;
use crate::rollouts::Unserved;

/// The hooks that run now, and the most that have run at once.
#[derive(Default)]
struct Crowd {
    now: AtomicUsize,
    max: AtomicUsize,
}

/// The last shards wait for longer than `node.start_timeout`.
#[tokio::test(flavor = "multi_thread")]
async fn few_shards_run_their_hooks_at_once_and_waiting_is_no_timeout() {
    let crowd = Arc::new(Crowd::default());
    let shared = Arc::clone(&crowd);
    let factory = move |ctx: Context, _: Entities<i64>| {
        let crowd = Arc::clone(&shared);
        ctx.on_activate(move |_| {
            let crowd = Arc::clone(&crowd);
            async move {
                crowd.max.fetch_max(crowd.now.fetch_add(1, SeqCst) + 1, SeqCst);
                tokio::time::sleep(Duration::from_millis(50)).await;
                crowd.now.fetch_sub(1, SeqCst);
                Ok::<_, BoxError>(())
            }
        });
        async { Ok::<_, BoxError>(CounterServer::new(Unserved)) }
    };
    let setup = nodes(1).set("node.start_timeout", "1s");
    let cluster = setup.start(move || app(Module::new("counter", factory.clone()).sharded(Shards::default()))).await;
    at_rest(&cluster, "counter", |it| it.shards.len() == 256).await;
    assert_eq!(crowd.max.load(SeqCst), 8);
    let events = cluster.events("counter").await;
    assert!(events.iter().all(|(kind, _)| kind != "module-failed"), "{events:#?}");
}
