//! Tests entity locking, deadlock detection, persistence and eviction.

use std::{pin::pin, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use outpost::{BoxError, ConfigSources, Entity, Module, Shards, StateClass, Versions, WithServices};
use outpost_testkit::{until, within};
use outpost_tests::{
    admin::{shares, wait_serving},
    closures::v1::{Closure, Done, FirstHandle, SecondHandle, first_server::KeyedFirst, second_server::KeyedSecond},
    cluster::nodes,
    counters::{PLAIN, Register, STORED, add, app, balanced, database, start, stored, value, waiting},
    errors::refused,
    keyed::{IdleCounter, Tune, v1::Step, visits},
};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::shards::{evicted_to, in_memory};

fn calling(key: &str, next: Step) -> Step {
    Step { then: Some(Box::new(next)), ..add(key, 1) }
}

/// INV-8.
#[tokio::test]
async fn reads_run_together_and_a_write_runs_alone() {
    let (_cluster, counters, rig) = start(nodes(1), PLAIN, |it| it).await;
    rig.calls.shut(true);
    let read = || counters.get(waiting(add("ada", 0))).boxed();
    let mut calls = pin!(join_all([read(), read(), counters.add(waiting(add("ada", 1))).boxed(), read()]));
    assert!(calls.as_mut().now_or_never().is_none());
    assert_eq!(rig.calls.arrivals(), 2, "the third read waits behind the write");
    counters.add(add("bob", 1)).await.unwrap();
    rig.calls.shut(false);
    assert_eq!(
        calls.await.into_iter().map(|response| response.unwrap().get_ref().value).collect::<Vec<_>>(),
        [0, 0, 0, 1]
    );
}

#[tokio::test]
async fn deadlock_is_detected_across_nodes_and_threads() {
    let patient: Tune = |it| it.max_wait(Duration::from_secs(3600));
    let (cluster, counters, _) = start(balanced(2), patient, |it| it.sharded(Shards::new(2))).await;
    wait_serving(&cluster, "counter", |it| shares(it) == [1, 1]).await;
    for budget in ["", "[module.counter]\nthreads = 1"] {
        cluster.try_apply(budget).await.unwrap();
        for other in ["bob", "eve", "ian", "joe", "kim", "lee"] {
            let cycle = format!(r#"keyed.v1.Counter "ada" -> keyed.v1.Counter "{other}" -> keyed.v1.Counter "ada""#);
            let step = calling("ada", calling(other, add("ada", 1)));
            refused(within("a rejection", counters.add(step)).await, Code::FailedPrecondition, &cycle);
            counters.add(calling("ada", calling(other, add("zoe", 1)))).await.unwrap();
        }
    }
    assert_eq!(value(&counters, "ada").await, 12);
}

#[tokio::test]
async fn mutually_blocked_calls_time_out() {
    let (_cluster, counters, rig) = start(nodes(1), |it| it.max_wait(Duration::from_millis(50)), |it| it).await;
    rig.calls.shut(true);
    let first = counters.add(waiting(calling("ada", add("bob", 1))));
    let second = counters.add(calling("eve", waiting(calling("bob", add("ada", 1)))));
    let (first, second, ()) = tokio::join!(first, second, rig.calls.reached(2).map(|()| rig.calls.shut(false)));
    match first {
        Ok(_) => refused(second, Code::Aborted, r#""ada" is busy with a call to Add: "#),
        Err(_) => refused(first, Code::Aborted, r#""bob" is busy with a call to Add from keyed.v1.Counter "eve":"#),
    }
}

#[tokio::test]
async fn least_recently_used_leave_memory_and_one_in_use_stays() {
    let (cluster, counters, rig) = start(nodes(1), |it| it.memory_limit(4000), STORED).await;
    rig.calls.shut(true);
    let (busy, ()) = tokio::join!(counters.add(waiting(add("busy", 1))), async {
        rig.calls.reached(1).await;
        for key in 0..100 {
            counters.add(add(&key.to_string(), key)).await.unwrap();
            counters.add(add("hot", 1)).await.unwrap();
        }
        rig.calls.shut(false);
    });
    busy.unwrap();
    // Only evicted entities are reloaded and observe this update.
    database(&cluster).execute_batch("UPDATE outpost_entities SET state = '-1'").unwrap();
    for (key, expected) in [("busy", 1), ("hot", 100), ("99", 99), ("70", -1), ("1", -1)] {
        assert_eq!(value(&counters, key).await, expected, "{key}");
    }
}

/// INV-11 for entities.
#[tokio::test]
async fn full_shard_refuses_new_keys_and_drops_nothing() {
    let (_cluster, counters, _) = start(nodes(1), |it| it.memory_limit(4000), |it| it).await;
    for stranger in 100..200 {
        assert_eq!(value(&counters, &stranger.to_string()).await, 0, "a read should not create an entity");
    }
    let mut kept = 0;
    while kept < 30 && counters.add(add(&kept.to_string(), 1)).await.is_ok() {
        kept += 1;
    }
    refused(counters.add(add("ada", 1)).await, Code::ResourceExhausted, "`Module::memory_limit`");
    for key in 0..kept {
        assert_eq!(counters.add(Step { deletes: true, ..add(&key.to_string(), 0) }).await.unwrap().get_ref().value, 1);
    }
    counters.add(add("ada", 1)).await.unwrap();
}

#[tokio::test]
async fn idle_entity_is_evicted() {
    let cases: [(Register, i64); 2] = [(STORED, 3), (|it| it, 0)];
    for (register, left) in cases {
        let (cluster, counters, _) = start(nodes(1), |it| it.idle_timeout(Duration::from_millis(40)), register).await;
        counters.add(add("ada", 3)).await.unwrap();
        evicted_to(&cluster, 0).await;
        assert_eq!(value(&counters, "ada").await, left);
    }
}

#[tokio::test]
async fn save_outlives_its_caller_and_the_next_call_waits_for_it() {
    let (cluster, counters, rig) = start(nodes(1), PLAIN, STORED).await;
    counters.add(add("ada", 1)).await.unwrap();
    cluster.store().slow(Duration::from_millis(200));
    tokio::select! { _ = counters.add(waiting(add("ada", 1000))) => unreachable!(), () = rig.calls.reached(1) => {} }
    assert_eq!((value(&counters, "ada").await, stored(&cluster, "ada")), (1001, Some(1001)));
    cluster.store().heal();
    counters.add(Step { deletes: true, ..add("ada", 0) }).await.unwrap();
    assert_eq!(stored(&cluster, "ada"), None);
}

#[tokio::test]
async fn entities_load_lazily_after_a_crash_and_few_at_once() {
    const LOAD: Duration = Duration::from_millis(100);
    let (mut cluster, counters, _) =
        start(nodes(1), |it| it.max_loads(3), |it| it.sharded(Shards::new(8)).state(StateClass::Durable)).await;
    let keys: Vec<String> = (0..21).map(|key| key.to_string()).collect();
    join_all(keys.iter().map(|key| counters.add(add(key, 1)))).await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    wait_serving(&cluster, "counter", |_| true).await;
    assert_eq!(in_memory(&cluster).await, 0);
    cluster.store().slow(LOAD);
    let counters = cluster.handle("n1");
    let began = Instant::now();
    assert_eq!(join_all(keys.iter().map(|key| value(&counters, key))).await, [1; 21]);
    assert!(began.elapsed() >= LOAD * 7, "21 loads, three at a time, took {:?}", began.elapsed());
}

#[tokio::test]
async fn memory_is_one_limit_for_the_shards_of_a_node_and_a_move_frees_it() {
    let (mut cluster, counters, _) =
        start(nodes(1), |it| it.memory_limit(4000), |it| it.sharded(Shards::new(16))).await;
    // Each entity uses more than 100 bytes.
    let fill = async |prefix: &str| {
        let mut kept = 0;
        while kept <= 40 && counters.add(add(&format!("{prefix}{kept}"), 1)).await.is_ok() {
            kept += 1;
        }
        kept
    };
    let kept = fill("a").await;
    assert!((10..=40).contains(&kept), "{kept}");
    for key in 0..50 {
        refused(counters.add(add(&format!("b{key}"), 1)).await, Code::ResourceExhausted, "`Module::memory_limit`");
    }
    cluster.add("n2").await;
    let shard = counters.add(add("a0", 0)).await.unwrap().into_inner().shard;
    cluster.move_module(&shard, "n2").await;
    // New keys on the remaining shards are rejected until the node has freed the shard that moved.
    until("free memory on n1", async || {
        for key in 0..50 {
            match counters.add(add(&format!("b{key}"), 1)).await {
                Ok(count) if count.get_ref().shard != shard => return Ok(()),
                _ => {}
            }
        }
        Err("n1 is full".to_owned())
    })
    .await;
}

#[tokio::test]
async fn shards_of_a_full_node_evict_durable_entities() {
    let (cluster, counters, _) =
        start(nodes(1), |it| it.memory_limit(8000), |it| it.sharded(Shards::new(8)).state(StateClass::Durable)).await;
    for key in 0..160 {
        counters.add(add(&key.to_string(), 1)).await.unwrap();
    }
    // Each entity uses more than 100 bytes.
    evicted_to(&cluster, 80).await;
}

#[tokio::test]
async fn idle_timeout_still_applies_after_versions_are_declared() {
    let register: Register = |it| it.versions(Versions::<i64>::since(1));
    let (cluster, counters, _) = start(nodes(1), |it| it.idle_timeout(Duration::from_millis(40)), register).await;
    counters.add(add("ada", 3)).await.unwrap();
    evicted_to(&cluster, 0).await;
}

#[tokio::test]
async fn failed_constructor_or_invalid_option_fails_the_start() {
    fn fail() -> Result<IdleCounter<i64>, BoxError> {
        Err("no license".into())
    }
    let fail_later = async || {
        tokio::task::yield_now().await;
        fail()
    };
    let idle = || Module::entities("counter", IdleCounter::<i64>::default);
    let cases = [
        (Module::entities("counter", fail).state(StateClass::Ephemeral).unsharded(), "no license"),
        (Module::entities("counter", fail_later).state(StateClass::Ephemeral).unsharded(), "no license"),
        (idle().max_loads(1).max_loads(2), "options `.max_loads(1)` and `.max_loads(2)`"),
        (idle().unsharded().sharded(Shards::new(2)), "options `.unsharded()` and `.sharded(Shards::new(2))`"),
        (visits().memory_limit(1), "only applies to a module created with `Module::entities`"),
    ];
    for (module, part) in cases {
        let error = app(module).start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

/// Sets its entity through the first service, and checks it through the second.
struct SetAndCheck;

impl KeyedFirst for SetAndCheck {
    type State = u64;

    async fn run(&self, entity: &mut Entity<u64>, request: Closure) -> Result<Done, Status> {
        **entity = request.id;
        Ok(Done {})
    }
}

impl KeyedSecond for SetAndCheck {
    type State = u64;

    async fn run(&self, entity: &mut Entity<u64>, request: Closure) -> Result<Done, Status> {
        if **entity == request.id { Ok(Done {}) } else { Err(Status::failed_precondition("not equal")) }
    }
}

#[tokio::test]
async fn services_of_an_async_constructor_share_their_entities() {
    async fn new() -> Result<WithServices<SetAndCheck, (FirstHandle, SecondHandle)>, BoxError> {
        tokio::task::yield_now().await;
        Ok(WithServices::new(SetAndCheck))
    }
    let cluster = nodes(1).start(|| app(Module::entities("shared", new))).await;
    wait_serving(&cluster, "shared", |it| it.shards.len() == 16).await;
    let request = Closure { key: b"ada".to_vec(), id: 7 };
    let second: SecondHandle = cluster.handle("n1");
    refused(second.run(request.clone()).await, Code::FailedPrecondition, "not equal");
    cluster.handle::<FirstHandle>("n1").run(request.clone()).await.unwrap();
    second.run(request).await.unwrap();
}
