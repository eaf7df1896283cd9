//! Shards take turns to be activated.

use std::sync::atomic::{AtomicBool, AtomicUsize};

use outpost::{BoxError, Context, Entities, HashRange, Key, OwnStore, Shards, Store, StoredEntity};
use outpost_tests::keyed::v1::counter_server::CounterServer;

use super::*;
use crate::rollouts::Unserved;

/// The hooks that run now, and the most that have run at once.
#[derive(Default)]
struct Crowd {
    now: AtomicUsize,
    most: AtomicUsize,
}

/// A store that can be read only after its fence is raised.
struct FencedStore(Arc<AtomicBool>);

impl Store<i64> for FencedStore {
    async fn load(&self, _: &Key) -> Result<Option<StoredEntity<i64>>, BoxError> {
        Ok(None)
    }

    async fn save(&self, _: &Key, _: Option<StoredEntity<&i64>>) -> Result<(), BoxError> {
        Ok(())
    }

    async fn reminders(&self, _: HashRange) -> Result<Vec<(Key, Vec<u8>)>, BoxError> {
        if self.0.load(SeqCst) { Ok(Vec::new()) } else { Err("the fence is not raised".into()) }
    }
}

#[tokio::test]
async fn entities_read_their_store_after_a_hook_that_is_registered_later() {
    let factory = async |ctx: Context, entities: OwnStore<i64>| {
        let is_raised = Arc::new(AtomicBool::new(false));
        let _served = entities.with(FencedStore(Arc::clone(&is_raised))).serve(());
        ctx.on_activate(move |_| {
            is_raised.store(true, SeqCst);
            async { Ok::<_, BoxError>(()) }
        });
        Ok::<_, BoxError>(CounterServer::new(Unserved))
    };
    let cluster = nodes(1).start(move || app(Module::new("counter", factory))).await;
    at_rest(&cluster, "counter", |_| true).await;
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
                crowd.most.fetch_max(crowd.now.fetch_add(1, SeqCst) + 1, SeqCst);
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
    assert_eq!(crowd.most.load(SeqCst), 8);
    let events = cluster.events("counter").await;
    assert!(events.iter().all(|(kind, _)| kind != "module-failed"), "{events:#?}");
}
