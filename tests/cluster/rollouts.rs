//! Tests state compatibility checks during rollouts.
//!
//! A version that cannot read the current state must not become ready, and a non-durable version must not be assigned
//! state that is in the store.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost::{
    App, BoxError, EntityState, Module, SerdeState, Shards, State, StateClass, Versions, testing::clear_entity_defaults,
};
use outpost_proto::admin::v1::{Cluster, TopRequest};
use outpost_testkit::until;
use outpost_tests::{
    cluster::{Setup, TestCluster, add_with_override, allow, module, nodes, refusal_of, why},
    keyed::{
        self, CounterControls, IdleCounter,
        v1::{CounterHandle, Step},
    },
    scrape::probe,
    v1::{
        Answer, Ask, RelayHandle,
        relay_server::{Relay, RelayServer},
    },
};
use serde::{Deserialize, Serialize};
use tonic::{Code, Request, Response, Status};

type Amounts<T> = State<SerdeState<BTreeMap<String, T>>>;

/// A module that toggles a key for each call, using the request text as the key.
struct Carts<T>(Amounts<T>);

#[tonic::async_trait]
impl<T: EntityState> Relay for Carts<T> {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        let mut amounts = self.0.write();
        if amounts.remove(&request.get_ref().text).is_none() {
            amounts.insert(request.into_inner().text, T::default());
        }
        Ok(Response::new(Answer::default()))
    }
}

fn carts<T: EntityState>() -> Module {
    Module::new("carts", |amounts: Amounts<T>| async { Ok::<_, BoxError>(RelayServer::new(Carts(amounts))) })
}

/// Returns a later version of module `counter`, whose entities are a `T`.
fn counter<T: EntityState>() -> Module {
    clear_entity_defaults(Module::entities("counter", IdleCounter::<T>::default))
}

/// Starts `n1`. Any node added later uses its name as its version and runs the module returned by `next`.
async fn start(
    setup: Setup,
    first: impl Fn() -> Module + Send + Sync + 'static,
    next: fn(&str) -> Module,
) -> TestCluster {
    let app = move |node: &str| App::new("shop", node).add(if node == "n1" { first() } else { next(node) });
    setup.set("health.listen", "127.0.0.1:0").start_each(app).await
}

async fn readiness(cluster: &TestCluster, node: &str) -> (u16, String) {
    probe(cluster.node(node).health_address().unwrap(), "/readyz").await.unwrap()
}

pub(crate) async fn becomes_ready(cluster: &TestCluster, node: &str) {
    until("readiness", async || match readiness(cluster, node).await {
        (200, _) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

/// Adds a node with an incompatible state type, overriding the schema check so that only the state check keeps it
/// unready. Returns the reason shown by `outpost status`.
async fn add_unready(cluster: &mut TestCluster, node: &str, name: &str) -> String {
    add_with_override(cluster, node).await;
    unready(cluster, node, name).await
}

async fn unready(cluster: &TestCluster, node: &str, name: &str) -> String {
    until("the state check to fail", async || {
        let (status, text) = readiness(cluster, node).await;
        assert_eq!(status, 503, "{text}");
        (text.contains("cannot read the state of") && text.contains(name)).then_some(()).ok_or(text)
    })
    .await;
    let reason = |view: &Cluster| match view.nodes.iter().find(|it| it.name == node) {
        Some(seen) if seen.state == "unready" => {
            module(view, name)?.runtime_problems.first().cloned().ok_or_else(String::new)
        }
        seen => Err(format!("{seen:?}")),
    };
    cluster.wait_until_at("n1", "the reason", reason).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_ready_only_once_it_has_read_the_state() {
    let next = |node: &str| if node == "wider" { carts::<i64>() } else { carts::<String>() };
    let mut cluster = start(nodes(1), carts::<u8>, next).await;
    let handle: RelayHandle = cluster.handle("n1");
    let tea = Ask { text: "tea".to_owned(), ..Ask::default() };
    handle.unary(tea.clone()).await.unwrap();

    let refusal = add_with_override(&mut cluster, "changed").await;
    assert!(refusal.contains("type of `state.*` changed from u8 to string"), "{refusal}");
    let reason = unready(&cluster, "changed", "carts").await;
    assert!(reason.starts_with("on changed, node is not ready") && reason.ends_with("in field `tea`"), "{reason}");
    assert_eq!(module(&cluster.view_at("n1").await, "carts").unwrap().state, "serving");
    assert!(
        why(&cluster, "carts")
            .await
            .contains("eligible: false, reason: \"the node's version cannot read the module's state")
    );

    handle.unary(tea.clone()).await.unwrap();
    becomes_ready(&cluster, "changed").await;
    cluster.stop("changed").await;
    handle.unary(tea).await.unwrap();
    add_with_override(&mut cluster, "wider").await;
    becomes_ready(&cluster, "wider").await;
    cluster.stop("wider").await;

    allow(&mut cluster, &format!("{refusal} {reason}"));
    cluster.restart("changed").await;
    becomes_ready(&cluster, "changed").await;
    cluster.stop("changed").await;
    // The state check override does not apply to a different version.
    cluster.add("next").await;
    unready(&cluster, "next", "carts").await;
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Line {
    count: u32,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct LineWithNote {
    count: u32,
    #[serde(default)]
    note: String,
}

/// INV-18.
#[tokio::test(flavor = "multi_thread")]
async fn upgrade_that_could_not_be_rolled_back_is_refused() {
    let next = |node: &str| match node {
        "listed" => counter::<Vec<LineWithNote>>().state(StateClass::Durable),
        _ => counter::<Vec<Line>>()
            .state(StateClass::Durable)
            .versions(Versions::<Vec<Line>>::since(1).then(|lines| lines)),
    };
    let mut cluster = start(nodes(1), || counter::<Vec<Line>>().state(StateClass::Durable), next).await;
    for (node, change) in [("listed", "field `state[].note`"), ("versioned", "version changed from 1 to 2")] {
        let refusal = refusal_of(&mut cluster, node).await;
        assert!(refusal.contains("cannot be rolled back to version n1") && refusal.contains(change), "{refusal}");
    }
    add_with_override(&mut cluster, "versioned").await;
    becomes_ready(&cluster, "versioned").await;
    // A node running the old version is allowed to restart during the rollout.
    cluster.move_module("counter", "versioned").await;
    cluster.kill("n1");
    cluster.restart("n1").await;
}

/// INV-18.
#[tokio::test(flavor = "multi_thread")]
async fn lone_node_is_compared_with_its_last_release() {
    let is_next = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&is_next);
    let app = move || match switch.load(SeqCst) {
        false => App::new("shop", "1").add(counter::<Vec<Line>>().state(StateClass::Durable)),
        true => App::new("shop", "2").add(counter::<Vec<LineWithNote>>().state(StateClass::Durable)),
    };
    let mut cluster = nodes(1).start(app).await;
    cluster.stop("n1").await;
    is_next.store(true, SeqCst);
    let refusal = add_with_override(&mut cluster, "n1").await;
    assert!(refusal.contains("version 2 cannot be rolled back to version 1"), "{refusal}");
    cluster.stop("n1").await;
    cluster.set("cluster.allow_incompatible", "[]");
    cluster.restart("n1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuild_without_a_new_version_number_is_refused_only_for_a_rename() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Renamed {
        count: u32,
        #[serde(default)]
        remark: String,
    }
    let build = Arc::new(AtomicU8::new(1));
    let switch = Arc::clone(&build);
    let app = move || {
        let module = match switch.load(SeqCst) {
            1 => counter::<Vec<Line>>(),
            2 => counter::<Vec<LineWithNote>>(),
            _ => counter::<Vec<Renamed>>(),
        };
        App::new("shop", "1").add(module.state(StateClass::Durable))
    };
    let mut cluster = nodes(1).start(app).await;
    cluster.stop("n1").await;
    build.store(2, SeqCst);
    cluster.restart("n1").await;
    cluster.stop("n1").await;
    build.store(3, SeqCst);
    let refusal = refusal_of(&mut cluster, "n1").await;
    assert!(refusal.contains("field `note` was removed from `state[]` and `remark` was added"), "{refusal}");
}

/// INV-18.
#[tokio::test(flavor = "multi_thread")]
async fn state_check_detects_flattened_field() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        line: T,
    }
    let mut cluster = start(nodes(1), counter::<Flat<Line>>, |_| counter::<Flat<LineWithNote>>()).await;
    cluster.add("next").await;
    let reason = unready(&cluster, "next", "counter").await;
    assert!(reason.contains("field `state.note` would be lost"), "{reason}");
}

/// Starts a module with `i64` entities and creates one entity.
async fn with_an_entity(setup: Setup, first: fn() -> Module, next: fn(&str) -> Module) -> TestCluster {
    let cluster = start(setup, move || first().sharded(Shards::new(4)), next).await;
    let step = Step { key: "ada".to_owned(), amount: 1000, ..Step::default() };
    cluster.handle::<CounterHandle>("n1").add(step).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_read_one_entity_is_not_ready() {
    let mut cluster = with_an_entity(
        nodes(1),
        || keyed::counter(&Arc::default(), |it| it),
        |_| counter::<u8>().sharded(Shards::new(4)),
    )
    .await;
    let reason = add_unready(&mut cluster, "narrower", "counter").await;
    assert!(reason.contains(r#"entity "ada""#), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_whose_owner_is_down_goes_to_a_node_that_can_read_it() {
    let rig = Arc::new(CounterControls::default());
    let app = move |node: &str| match node {
        "changed" => App::new("shop", "2").add(counter::<String>().state(StateClass::Durable)),
        _ => App::new("shop", "1").add(keyed::counter(&rig, |it| it).state(StateClass::Durable)),
    };
    let setup = nodes(3).set("health.listen", "127.0.0.1:0");
    let mut cluster = setup.set("cluster.lease_duration", "5s").start_each(app).await;
    cluster.move_module("counter", "n3").await;
    cluster.kill("n3");
    let is_dead = |view: &Cluster| view.nodes.iter().any(|it| it.name == "n3" && it.state == "dead");
    cluster.wait_until_at("n1", "the crash", |view| is_dead(view).then_some(()).ok_or_else(String::new)).await;
    add_with_override(&mut cluster, "changed").await;
    let reason = |view: &Cluster| {
        let troubles = &module(view, "counter")?.runtime_problems;
        troubles.iter().any(|it| it.contains("expected a string")).then_some(()).ok_or(format!("{troubles:?}"))
    };
    cluster.wait_until_at("n1", "the state check against the next owner", reason).await;
    assert_eq!(readiness(&cluster, "changed").await.0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn type_change_is_detected_in_evicted_entities() {
    fn next(node: &str) -> Module {
        if node == "same" { counter::<i64>() } else { counter::<String>() }
            .state(StateClass::Durable)
            .sharded(Shards::new(4))
    }
    fn sleepy() -> Module {
        keyed::counter(&Arc::default(), |it| it.idle_timeout(Duration::from_millis(1))).state(StateClass::Durable)
    }
    let mut cluster = with_an_entity(nodes(1), sleepy, next).await;
    until("the entity to be evicted", async || {
        let top = cluster.any_admin().top(TopRequest { module: "counter".to_owned(), window_ms: 1 }).await.unwrap();
        top.get_ref().shards.iter().all(|shard| shard.entities == 0).then_some(()).ok_or(format!("{top:?}"))
    })
    .await;
    cluster.add("same").await;
    becomes_ready(&cluster, "same").await;
    let reason = add_unready(&mut cluster, "changed", "counter").await;
    assert!(reason.contains("expected a string"), "{reason}");
}

/// Starts `n1`. The `counter` module is durable on nodes for which `is_durable` returns `true` at startup.
async fn partly_durable(setup: Setup, is_durable: impl Fn(&str) -> bool + Send + Sync + 'static) -> TestCluster {
    let app = move |node: &str| {
        let counter = keyed::counter(&Arc::default(), |it| it);
        App::new("shop", "1").add(if is_durable(node) { counter.state(StateClass::Durable) } else { counter })
    };
    setup.start_each(app).await
}

/// Adds 7 to Ada's counter and returns the previous value.
async fn add_seven(cluster: &TestCluster, node: &str) -> Result<i64, Status> {
    let step = Step { key: "ada".to_owned(), amount: 7, ..Step::default() };
    Ok(cluster.handle::<CounterHandle>(node).add(step).await?.get_ref().value)
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_has_reached_the_store_waits_for_a_durable_version() {
    let setup = nodes(1).set_on("n1", "cluster.max_call_wait", "200ms");
    // Shutdown waits up to half of this timeout for another node to take over the module.
    let setup = setup.set_on("durable", "node.stop_timeout", "2s");
    let mut cluster = partly_durable(setup, |node| node == "durable").await;
    add_seven(&cluster, "n1").await.unwrap();
    let refusal = add_with_override(&mut cluster, "durable").await;
    assert!(refusal.contains("moves the state into the store") && refusal.contains("[\"durable:counter:"), "{refusal}");
    cluster.move_module("counter", "durable").await;
    let refusal = cluster.start_move("counter", "n1").await.unwrap_err();
    assert!(refusal.message().contains("version of the module is not durable"), "{refusal}");

    cluster.stop("durable").await;
    assert_eq!(
        add_seven(&cluster, "n1").await.unwrap_err().code(),
        Code::Unavailable,
        "the module must not start empty"
    );
    assert!(why(&cluster, "counter").await.contains("would ignore the state in the store"));
    cluster.restart("durable").await;
    assert_eq!(add_seven(&cluster, "durable").await.unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoning_stored_state_requires_override() {
    let is_durable = Arc::new(AtomicBool::new(true));
    let version = Arc::clone(&is_durable);
    let mut cluster = partly_durable(nodes(1), move |_| version.load(SeqCst)).await;
    add_seven(&cluster, "n1").await.unwrap();
    cluster.stop("n1").await;

    is_durable.store(false, SeqCst);
    let refusal = add_with_override(&mut cluster, "n1").await;
    assert!(refusal.contains("module `counter` has state in the store"), "{refusal}");
    assert_eq!(add_seven(&cluster, "n1").await.unwrap(), 0);

    // The override is still configured, but it only applies once.
    cluster.stop("n1").await;
    is_durable.store(true, SeqCst);
    cluster.restart("n1").await;
    add_seven(&cluster, "n1").await.unwrap();
    cluster.stop("n1").await;
    is_durable.store(false, SeqCst);
    let refusal = refusal_of(&mut cluster, "n1").await;
    assert!(refusal.contains("module `counter` has state in the store"), "{refusal}");
}
