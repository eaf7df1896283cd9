//! The life of an entity: turns, circles, its store, and its end.

use std::pin::pin;

use futures_util::FutureExt as _;
use outpost::{Shards, StateClass};

use super::*;

fn calling(key: &str, next: Step) -> Step {
    Step { then: Some(Box::new(next)), ..add(key, 1) }
}

async fn in_memory(cluster: &TestCluster, count: u64) {
    until("a number of entities in memory", async || {
        let now: u64 = top(cluster).await.shards.iter().map(|shard| shard.entities).sum();
        if now == count { Ok(()) } else { Err(now.to_string()) }
    })
    .await;
}

/// INV-8.
#[tokio::test]
async fn reads_run_together_and_a_write_runs_alone() {
    let (_cluster, counters, rig) = start(nodes(1), IN_MEMORY, |it| it).await;
    rig.calls.shut(true);
    let read = || counters.get(waiting(add("ada", 0))).boxed();
    let mut calls = pin!(join_all([read(), read(), counters.add(waiting(add("ada", 1))).boxed(), read()]));
    assert!(calls.as_mut().now_or_never().is_none());
    assert_eq!(rig.calls.arrivals(), 2, "the third read waits behind the write");
    counters.add(add("bob", 1)).await.unwrap();
    rig.calls.shut(false);
    assert_eq!(calls.await.into_iter().map(|answer| answer.unwrap().get_ref().value).collect::<Vec<_>>(), [0, 0, 0, 1]);
}

#[tokio::test]
async fn circle_is_refused_at_once_over_nodes_and_threads() {
    let patient = Tune::Plain(|it| it.max_wait(Duration::from_secs(3600)));
    let (cluster, counters, _) = start(balanced(2), patient, |it| it.sharded(Shards::new(2))).await;
    at_rest(&cluster, "counter", |it| shares(it) == [1, 1]).await;
    for budget in ["", "[module.counter]\nthreads = 1"] {
        cluster.try_apply(budget).await.unwrap();
        for other in ["bob", "eve", "ian", "joe", "kim", "lee"] {
            let circle = format!(r#"keyed.v1.Counter "ada" -> keyed.v1.Counter "{other}" -> keyed.v1.Counter "ada""#);
            let step = calling("ada", calling(other, add("ada", 1)));
            refused(within("a refusal", counters.add(step.clone())).await, Code::FailedPrecondition, &circle);
            refused(within("a refusal", counters.add_once(step)).await, Code::FailedPrecondition, &circle);
            counters.add(calling("ada", calling(other, add("zoe", 1)))).await.unwrap();
        }
    }
    assert_eq!(value(&counters, "ada").await, 12);
}

#[tokio::test]
async fn calls_that_hold_what_the_other_needs_end_without_a_deadline() {
    let (_cluster, counters, rig) =
        start(nodes(1), Tune::Plain(|it| it.max_wait(Duration::from_millis(50))), |it| it).await;
    rig.calls.shut(true);
    let first = counters.add(waiting(calling("ada", add("bob", 1))));
    let second = counters.add(calling("eve", waiting(calling("bob", add("ada", 1)))));
    let (first, second, ()) = tokio::join!(first, second, rig.calls.reached(2).map(|()| rig.calls.shut(false)));
    match first {
        Ok(_) => refused(second, Code::Aborted, r#""ada" is busy: a call of Add holds it"#),
        Err(_) => refused(first, Code::Aborted, r#""bob" is busy: a call of Add from keyed.v1.Counter "eve" holds it"#),
    }
}

#[tokio::test]
async fn least_recently_used_go_to_the_store_and_one_in_use_stays() {
    let (_cluster, counters, rig) = start(nodes(1), Tune::Own(|it, rows| it.with(rows).memory(4000)), |it| it).await;
    rig.calls.shut(true);
    let mut busy = pin!(counters.add(waiting(add("busy", 1))));
    assert!(busy.as_mut().now_or_never().is_none());
    for key in 0..100 {
        counters.add(add(&key.to_string(), key)).await.unwrap();
        counters.add(add("hot", 1)).await.unwrap();
    }
    assert_eq!(
        [rig.stored("1"), rig.stored("70"), rig.stored("99"), rig.stored("hot")],
        [Some(1), Some(70), None, None]
    );
    rig.calls.shut(false);
    busy.await.unwrap();
    assert_eq!((value(&counters, "busy").await, value(&counters, "1").await), (1, 1));
}

/// INV-11 for entities.
#[tokio::test]
async fn full_shard_refuses_new_keys_and_drops_nothing() {
    let tunes: [Tune; 2] = [Tune::Plain(|it| it.memory(4000)), Tune::Own(|it, rows| it.with(rows).memory(4000))];
    for tune in tunes {
        let (_cluster, counters, rig) = start(nodes(1), tune, |it| it).await;
        rig.is_broken.store(true, SeqCst);
        for stranger in 100..200 {
            assert_eq!(value(&counters, &stranger.to_string()).await, 0, "a read leaves nothing behind");
        }
        let mut kept = 0;
        while kept < 30 && counters.add(add(&kept.to_string(), 1)).await.is_ok() {
            kept += 1;
        }
        refused(counters.add(add("ada", 1)).await, Code::ResourceExhausted, "`Entities::memory`");
        for key in 0..kept {
            assert_eq!(
                counters.add(Step { deletes: true, ..add(&key.to_string(), 0) }).await.unwrap().get_ref().value,
                1
            );
        }
        rig.is_broken.store(false, SeqCst);
        counters.add(add("ada", 1)).await.unwrap();
    }
}

#[tokio::test]
async fn idle_entity_ends() {
    const SOON: Duration = Duration::from_millis(40);
    let cases: [(Tune, i64); 2] =
        [(Tune::Own(|it, rows| it.with(rows).idle(SOON)), 3), (Tune::Plain(|it| it.idle(SOON)), 0)];
    for (tune, left) in cases {
        let (cluster, counters, _) = start(nodes(1), tune, |it| it).await;
        counters.add(add("ada", 3)).await.unwrap();
        in_memory(&cluster, 0).await;
        assert_eq!(value(&counters, "ada").await, left);
    }
}

#[tokio::test]
async fn durable_entity_shows_only_what_its_store_has() {
    let (_cluster, counters, rig) = start(nodes(1), STORED, |it| it.state(StateClass::Durable)).await;
    counters.add(add("ada", 1)).await.unwrap();
    assert_eq!(rig.stored("ada"), Some(1));
    counters.add(Step { panics: true, ..add("ada", 10) }).await.unwrap_err();
    rig.is_broken.store(true, SeqCst);
    refused(counters.add(add("ada", 100)).await, Code::Unavailable, "failed to save");
    rig.is_broken.store(false, SeqCst);
    assert_eq!(value(&counters, "ada").await, 1);

    // The caller goes away during the save. The next call must wait for that save.
    rig.saves.shut(true);
    tokio::select! { _ = counters.add(add("ada", 1000)) => unreachable!(), () = rig.saves.reached(3) => {} }
    let mut next = pin!(value(&counters, "ada"));
    assert_eq!(next.as_mut().now_or_never(), None);
    rig.saves.shut(false);
    assert_eq!(next.await, 1001);
    counters.add(Step { deletes: true, ..add("ada", 0) }).await.unwrap();
    assert_eq!(rig.stored("ada"), None);
}

#[tokio::test]
async fn entities_load_lazily_after_a_crash_and_few_at_once() {
    let (mut cluster, counters, rig) = start(nodes(1), Tune::Own(|it, rows| it.with(rows).max_loads(3)), |it| {
        it.sharded(Shards::new(8)).state(StateClass::Durable)
    })
    .await;
    let keys: Vec<String> = (0..20).map(|key| key.to_string()).collect();
    join_all(keys.iter().map(|key| counters.add(add(key, 1)))).await;
    cluster.kill("n1");
    cluster.restart("n1").await;
    at_rest(&cluster, "counter", |_| true).await;
    assert_eq!(rig.loads.arrivals(), 20);
    rig.loads.shut(true);
    let counters = cluster.handle("n1");
    let mut values = pin!(join_all(keys.iter().map(|key| value(&counters, key))));
    assert_eq!((values.as_mut().now_or_never(), rig.loads.arrivals()), (None, 23));
    rig.loads.shut(false);
    assert_eq!(values.await, [1; 20]);
}

#[tokio::test]
async fn memory_is_one_limit_for_the_shards_of_a_node_and_a_move_frees_it() {
    let (mut cluster, counters, _) =
        start(nodes(1), Tune::Plain(|it| it.memory(4000)), |it| it.sharded(Shards::new(16))).await;
    // An entity takes more than 100 bytes.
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
        refused(counters.add(add(&format!("b{key}"), 1)).await, Code::ResourceExhausted, "`Entities::memory`");
    }
    cluster.add("n2").await;
    let shard = counters.add(add("a0", 0)).await.unwrap().into_inner().shard;
    cluster.move_module(&shard, "n2").await;
    // The keys of the shards that have stayed are refused until their node has freed the one that has left.
    until("room on n1", async || {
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
async fn shards_of_a_full_node_send_entities_to_the_store() {
    let (_cluster, counters, rig) =
        start(nodes(1), Tune::Own(|it, rows| it.with(rows).memory(8000)), |it| it.sharded(Shards::new(8))).await;
    for key in 0..160 {
        counters.add(add(&key.to_string(), 1)).await.unwrap();
    }
    // An entity takes more than 100 bytes, and only an eviction saves it.
    until("evictions", async || {
        let unsaved = (0..160).filter(|key| rig.stored(&key.to_string()).is_none()).count();
        if unsaved <= 80 { Ok(()) } else { Err(format!("{unsaved} entities are only in memory")) }
    })
    .await;
}

#[tokio::test]
async fn entities_that_the_store_refuses_keep_no_others_in_memory() {
    let (_cluster, counters, _) = start(nodes(1), Tune::Own(|it, rows| it.with(rows).memory(4000)), |it| it).await;
    for key in (0..10).map(|key| format!("huge-{key}")).chain((0..20).map(|key| key.to_string())) {
        until("room", async || counters.add(add(&key, 1)).await.map_err(|status| status.to_string())).await;
    }
    assert_eq!(value(&counters, "huge-0").await, 1);
}

#[tokio::test]
async fn stuck_writer_holds_up_no_move_and_a_durable_version_saves_what_it_gets() {
    let rig = Arc::new(Rig::default());
    let shared = Arc::clone(&rig);
    let program = move |node: &str| {
        app(if node == "n1" { counter(&shared, STORED) } else { counter(&shared, STORED).state(StateClass::Durable) })
    };
    let cluster = nodes(2).voters(1).set("cluster.seal_timeout", "100ms").start_each(program).await;
    let counters: CounterHandle = cluster.handle("n2");
    counters.add(add("ada", 7)).await.unwrap();
    assert_eq!(rig.stored("ada"), None);
    rig.calls.shut(true);
    let (stuck, _) = tokio::join!(
        counters.add(waiting(add("ada", 1))),
        rig.calls.reached(1).then(|()| cluster.move_module("counter", "n2"))
    );
    assert_eq!((stuck.is_err(), rig.stored("ada")), (true, Some(7)));
}

#[tokio::test]
async fn dedupe_keeps_a_busy_error_only_if_the_method_has_begun() {
    let (_cluster, counters, rig) =
        start(nodes(1), Tune::Plain(|it| it.max_wait(Duration::from_millis(10))), |it| it).await;
    let calls = async || {
        let steps = [add("ada", 1), Step { then: Some(Box::new(add("ada", 1))), ..add("bob", 1) }];
        let mut codes = Vec::new();
        for (id, mut request) in (0_u32..).zip(steps.map(tonic::Request::new)) {
            request.metadata_mut().insert("outpost-call-id", id.into());
            codes.push(counters.add_once(request).await.map_or_else(|status| status.code(), |_| Code::Ok));
        }
        codes
    };
    rig.calls.shut(true);
    let (holder, ()) = tokio::join!(biased; counters.add(waiting(add("ada", 0))), async {
        assert_eq!(calls().await, [Code::Aborted; 2]);
        rig.calls.shut(false);
    });
    holder.unwrap();
    assert_eq!(calls().await, [Code::Ok, Code::Aborted]);
}

#[tokio::test]
async fn store_wins_over_the_clean_copy_in_a_checkpoint() {
    let (mut cluster, counters, rig) =
        start(nodes(1), STORED, |it| it.state(StateClass::Checkpointed { every: Duration::from_secs(60) })).await;
    rig.store("ada", 1);
    assert_eq!(value(&counters, "ada").await, 1);
    counters.add(add("bob", 5)).await.unwrap();
    cluster.stop("n1").await;
    rig.store("ada", 2);
    cluster.restart("n1").await;
    let counters = cluster.handle("n1");
    assert_eq!((value(&counters, "ada").await, value(&counters, "bob").await), (2, 5));
}
