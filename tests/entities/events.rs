//! INV-13: events and one-way calls.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use outpost::{App, Module};
use outpost_proto::admin::v1::{Backlog, DeliveryFilter, TreeRequest, change_deliveries_request::Action};
use outpost_testkit::{until, within};
use outpost_tests::{
    admin::{change_deliveries, shown_for, split, wait_for_deliveries, wait_serving},
    cluster::{Setup, TestCluster, module, nodes},
    counters::app,
    engine::Engine,
    errors::refused,
    on_both_engines,
    post::{
        self, Arrival, Desk,
        v1::{Batch, JournalHandle, Note, SinkHandle, SourceHandle, sink_client::SinkClient},
    },
    postgres::Postgres,
    scrape::scrape,
};
use tokio::{net::TcpListener, sync::watch, task::JoinSet};
use tonic::{
    Code, Extensions, Request, Status,
    metadata::MetadataMap,
    transport::{Server, server::TcpIncoming},
};
use wallets::v1::{DepositRequest, GetRequest, TransferRequest, WalletHandle};

pub(crate) const JOURNAL: &str = "/post.v1.Journal/OnNote";

on_both_engines!(
    #[ignore = "slow"]
    events_arrive_once_and_in_order_through_moves_a_split_and_a_crash,
    dead_letter_blocks_only_the_later_events_of_its_key,
    stuck_subscriber_is_isolated_and_bounded,
    repeated_delivery_changes_no_durable_entity,
    delivery_that_the_store_lost_is_repeated_by_a_node_that_lost_nothing,
    #[ignore = "slow"]
    transfers_in_all_directions_keep_the_sum,
);

/// A cluster running the `post` test program.
pub(crate) struct Post {
    pub(crate) cluster: TestCluster,
    desk: Arc<Desk>,
    pub(crate) arrivals: watch::Receiver<Vec<Arrival>>,
    sources: SourceHandle,
}

impl Post {
    pub(crate) async fn start(setup: Setup) -> Self {
        Self::of(setup, post::app).await
    }

    async fn of(setup: Setup, app: impl Fn(&Arc<Desk>) -> App + Send + Sync + 'static) -> Self {
        let desk = Arc::new(Desk::default());
        let arrivals = desk.arrivals.subscribe();
        let shared = Arc::clone(&desk);
        let cluster = setup.start(move || app(&shared)).await;
        cluster.wait_idle().await;
        Self { sources: cluster.handle("n1"), cluster, desk, arrivals }
    }

    pub(crate) async fn publish(&self, key: &str, count: u32) {
        self.sources.publish(notes(key, count)).await.unwrap();
    }

    pub(crate) async fn sunk(&self, key: &str) -> i64 {
        self.cluster.handle::<SinkHandle>("n1").get(notes(key, 0)).await.unwrap().get_ref().number
    }

    /// Returns the event numbers that the journal has accepted for a key.
    pub(crate) fn journal(&self, key: &str) -> Vec<i64> {
        let arrivals = self.arrivals.borrow();
        arrivals.iter().filter(|it| it.is_taken && it.note.key == key).map(|it| it.note.number).collect()
    }

    pub(crate) async fn backlog(&self, receiver: &str) -> Backlog {
        let tree = self.cluster.any_admin().tree(TreeRequest::default()).await.unwrap().into_inner();
        let modules = tree.nodes.into_iter().flat_map(|node| node.modules);
        let parts = modules.flat_map(|module| module.backlogs).filter(|it| it.kind == "call" && it.target == receiver);
        Backlog::merged(parts.collect()).pop().unwrap_or_default()
    }

    async fn change(&self, action: Action, key: &str, name: &str) -> u64 {
        let filter = DeliveryFilter { key: key.to_owned(), name: name.to_owned(), ..DeliveryFilter::default() };
        change_deliveries(&self.cluster, "source", action, filter).await
    }

    async fn wait_for_problem(&self, part: &str) {
        shown_for(&self.cluster, "source", part).await;
    }
}

pub(crate) fn notes(key: &str, notes: u32) -> Batch {
    Batch { key: key.to_owned(), notes, ..Batch::default() }
}

async fn events_arrive_once_and_in_order_through_moves_a_split_and_a_crash(engine: Engine) {
    const KEYS: usize = 24;
    let mut post = Post::start(engine.mortal_nodes(3)).await;
    let sources = post.sources.clone();
    let responded = watch::Sender::new(0_usize);
    let publish = async |key: usize| {
        loop {
            let has_responded = sources.publish(notes(&key.to_string(), 2)).await.is_ok();
            responded.send_modify(|count| *count += usize::from(has_responded));
        }
    };
    let more = async || {
        let goal = *responded.borrow() + 4 * KEYS;
        within("more events", responded.subscribe().wait_for(|count| *count >= goal)).await.map(drop).unwrap();
    };
    let faults = async {
        for (shard, node) in [("source/0", "n2"), ("sink", "n3"), ("source/1", "n3"), ("journal", "n2")] {
            more().await;
            post.cluster.move_module(shard, node).await;
        }
        split(&post.cluster, "source/0", 2).await.unwrap();
        split(&post.cluster, "sink/1", 2).await.unwrap();
        more().await;
        post.cluster.kill("n3");
        more().await;
    };
    tokio::select! {
        _ = join_all((0..KEYS).map(publish)) => {}
        () = faults => {}
    }
    post.cluster
        .wait_until("the failover", |view| {
            module(view, "sink")?.shards_on("n3").next().map_or(Ok(()), |_| Err(String::new()))
        })
        .await;
    // A call whose caller has gone away still runs to completion before the next call for the same key.
    let last = join_all((0..KEYS).map(|key| sources.publish(notes(&key.to_string(), 1)))).await;
    post.cluster.wait_idle().await;
    for (key, last) in last.into_iter().enumerate() {
        let key = key.to_string();
        let last = last.unwrap().get_ref().number;
        assert_eq!(post.sunk(&key).await, last, "key {key}");
        // A plain subscriber may receive duplicates, but never receives an event before its predecessor.
        let next = |highest: i64, number: i64| (number <= highest + 1).then_some(highest.max(number));
        assert_eq!(post.journal(&key).into_iter().try_fold(0, next), Some(last), "{:?}", post.journal(&key));
    }
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

/// INV-13.
async fn delivery_that_the_store_lost_is_repeated_by_a_node_that_lost_nothing(engine: Engine) {
    let post = Post::start(engine.nodes(2)).await;
    post.cluster.move_module("source", "n1").await;
    post.cluster.move_module("sink", "n2").await;
    post.desk.refused().extend([("ada".to_owned(), 1)]);
    post.publish("ada", 1).await;
    engine.back_up().await;
    engine.sql("CREATE TABLE old_outbox AS SELECT * FROM outpost_outbox WHERE receiver = 'sink'").await;
    post.desk.refused().clear();
    post.cluster.advance(Duration::from_secs(60)).await;
    assert_eq!(post.sunk("ada").await, 1);

    // Roll back only the commit in which n2 handled the event.
    let rollback = "INSERT INTO outpost_outbox SELECT * FROM old_outbox; \
                    DELETE FROM outpost_entities WHERE module = 'sink'; \
                    DELETE FROM outpost_positions WHERE writer LIKE '%/n2'; \
                    INSERT INTO outpost_positions SELECT * FROM old_outpost_positions WHERE writer LIKE '%/n2'";
    engine.sql(rollback).await;
    let is_empty = async || {
        let left = engine.sql("SELECT count(*) FROM outpost_outbox").await.remove(0);
        if left == "0" { Ok(()) } else { Err(left) }
    };
    until("the second delivery", is_empty).await;
    post.publish("ada", 1).await;
    post.cluster.wait_idle().await;
    assert_eq!(post.sunk("ada").await, 2);
    post.cluster.wait_until("the loss", |view| module(view, "sink")?.state_loss.clone().ok_or_else(String::new)).await;
}

async fn dead_letter_blocks_only_the_later_events_of_its_key(engine: Engine) {
    let mut post = Post::start(engine.mortal_nodes(1).set("delivery.max_attempts", "3")).await;
    post.desk.refused().extend([("ada".to_owned(), 2), ("eve".to_owned(), 1)]);
    for key in ["ada", "eve", "bob"] {
        post.publish(key, 3).await;
    }
    post.cluster.wait_idle().await;
    assert_eq!([post.sunk("ada").await, post.sunk("eve").await, post.sunk("bob").await], [1, 0, 3]);
    let ids: Vec<String> =
        post.arrivals.borrow().iter().filter(|it| it.note.key == "eve").map(|it| it.id.clone()).collect();
    assert_eq!(ids, [&*ids[0]; 3], "each attempt has the same id");

    post.cluster.kill("n1");
    post.cluster.restart("n1").await;
    post.wait_for_problem("run `outpost job list --module source --state dead-letter`").await;
    post.cluster.wait_idle().await;
    let Backlog { waiting, dead_letters, .. } = post.backlog("journal").await;
    assert_eq!([waiting, dead_letters], [5, 2]);
    let metrics = scrape(post.cluster.node("n1")).await;
    assert_eq!(metrics.get("outpost_deliveries_dead_letters", &[("kind", "call"), ("target", "journal")]), Some(2.0));
    let failed = wait_for_deliveries(&post.cluster, "source", |_| true).await;
    assert_eq!((failed.total, &*failed.deliveries[0].error), (4, "InvalidArgument: the note is smudged"));

    post.desk.refused().clear();
    assert_eq!(post.change(Action::Discard, "eve", JOURNAL).await, 1);
    assert_eq!(post.change(Action::Retry, "", "").await, 3);
    post.cluster.wait_idle().await;
    assert_eq!([post.journal("ada"), post.journal("eve")], [vec![1, 2, 3], vec![2, 3]]);
    assert_eq!([post.sunk("ada").await, post.sunk("eve").await], [3, 3]);
    wait_serving(&post.cluster, "source", |it| it.runtime_problems.is_empty()).await;
}

async fn stuck_subscriber_is_isolated_and_bounded(engine: Engine) {
    let post = Post::start(engine.nodes(1).set("delivery.max_backlog", "200")).await;
    post.desk.latch.shut(true);
    // The backlog spans several pages, both by count and by size.
    for round in 1..=4 {
        post.sources.publish(Batch { padding: 3000, ..notes("ada", 50) }).await.unwrap();
        let has_all =
            async || (post.backlog("sink").await.delivered == round * 50).then_some(()).ok_or_else(String::new);
        until("the other subscriber", has_all).await;
    }
    refused(post.sources.publish(notes("ada", 1)).await, Code::ResourceExhausted, "`delivery.max_backlog`");
    post.wait_for_problem("events and calls for `journal` are delayed").await;
    post.desk.latch.shut(false);
    post.cluster.wait_idle().await;
    assert_eq!(post.journal("ada"), Vec::from_iter(1..=200));
    assert_eq!(post.sunk("ada").await, 200, "a rejected event must not be delivered");

    post.desk.latch.shut(true);
    post.publish("ada", 100).await;
    assert_eq!(post.change(Action::DiscardPending, "", JOURNAL).await, 100);
    assert_eq!(post.backlog("journal").await.waiting, 0);
}

/// Adds an interceptor that captures the metadata of the most recent one-way call.
fn with_tap(app: App, tap: &Arc<Mutex<MetadataMap>>) -> App {
    let tap = Arc::clone(tap);
    app.interceptor(move |request: Request<()>| {
        if request.metadata().contains_key("idempotency-key") {
            *tap.lock().unwrap() = request.metadata().clone();
        }
        Ok(request)
    })
}

/// Sends two one-way calls and replays the first. Returns a function that rebuilds the replayed request.
async fn repeat_first_call(post: &Post, tap: &Mutex<MetadataMap>) -> impl Fn() -> Request<Note> + use<> {
    let mut first = None;
    for _ in 0..2 {
        post.sources.publish(Batch { is_one_way: true, ..notes("ada", 1) }).await.unwrap();
        post.cluster.wait_idle().await;
        first.get_or_insert_with(|| tap.lock().unwrap().clone());
    }
    let mut first = first.unwrap();
    first.remove("outpost-call-id");
    let note = Note { key: "ada".to_owned(), number: 1, ..Note::default() };
    let again = move || Request::from_parts(first.clone(), Extensions::new(), note.clone());
    post.cluster.handle::<SinkHandle>("n1").take(again()).await.unwrap();
    assert_eq!(post.sunk("ada").await, 2);
    again
}

async fn repeated_delivery_changes_no_durable_entity(engine: Engine) {
    let tap = Arc::default();
    let shared = Arc::clone(&tap);
    let post = Post::of(engine.nodes(1), move |desk| with_tap(post::app(desk), &shared)).await;
    let again = repeat_first_call(&post, &tap).await;
    // Calls from another cluster arrive as client calls, and their outbox entries are in a different store.
    SinkClient::new(post.cluster.client("n1")).take(again()).await.unwrap();
    assert_eq!(post.sunk("ada").await, -1, "an acknowledged update was skipped");
}

async fn transfers_in_all_directions_keep_the_sum(engine: Engine) {
    let mut cluster = engine.mortal_nodes(2).start(wallets::app).await;
    let wallets: WalletHandle = cluster.handle("n1");
    let owners = ["ada", "bob"];
    for owner in owners {
        wallets.deposit(DepositRequest { owner: owner.to_owned(), cents: 1000 }).await.unwrap();
    }
    let shard = wait_serving(&cluster, "wallets", |_| true).await.shard_of("bob").name.clone();
    cluster.move_module(&shard, "n2").await;
    let transfer = |number: usize| {
        let owner = owners[number % 2].to_owned();
        let to = owners[number / 2 % 2].to_owned();
        wallets.transfer(TransferRequest { owner, to, cents: 1 + number as u32 % 2 })
    };
    assert!(join_all((0..200).map(transfer)).await.iter().all(Result::is_ok));
    cluster.kill("n2");
    let free = async |owner: &str| wallets.get(GetRequest { owner: owner.to_owned() }).await.unwrap().get_ref().free;
    free("bob").await;
    cluster.wait_idle().await;
    assert_eq!([free("ada").await, free("bob").await], [1050, 950]);
}

#[tokio::test]
async fn event_is_saved_with_its_change_or_not_at_all() {
    let post = Post::start(nodes(1).set("store.timeout", "300ms")).await;
    post.sources.publish(Batch { panics: true, ..notes("ada", 5) }).await.unwrap_err();
    post.sources.publish(Batch { fails: true, ..notes("ada", 5) }).await.unwrap_err();
    let huge = Batch { padding: 300_000, ..notes("ada", 1) };
    refused(post.sources.publish(huge).await, Code::InvalidArgument, "send its ID instead");
    post.publish("ada", 1).await;
    post.cluster.wait_idle().await;
    post.cluster.store().fail();
    post.sources.publish(notes("ada", 5)).await.unwrap_err();
    post.cluster.store().heal();
    until("the store", async || post.sources.publish(notes("ada", 1)).await.map_err(|it| it.to_string())).await;
    post.cluster.wait_idle().await;
    assert_eq!(post.journal("ada"), [1, 2]);
}

#[tokio::test]
async fn subscriber_that_is_down_costs_no_attempt() {
    let setup = nodes(2).set("delivery.max_attempts", "1").set("cluster.max_call_wait", "50ms");
    let mut post = Post::start(setup).await;
    post.cluster.apply("[module.journal]\npin = { node = \"n2\", reason = \"a test\" }").await;
    post.cluster.kill("n2");
    let is_down = |view: &_| (module(view, "journal")?.state == "degraded").then_some(()).ok_or_else(String::new);
    post.cluster.wait_until("no host", is_down).await;
    post.publish("ada", 3).await;
    until("an error", async || {
        Some(post.backlog("journal").await).filter(|it| !it.error.is_empty()).ok_or_else(String::new)
    })
    .await;
    post.cluster.restart("n2").await;
    post.cluster.host_of("journal").await;
    post.cluster.advance(Duration::from_secs(600)).await;
    assert_eq!(post.journal("ada"), [1, 2, 3]);
}

#[tokio::test]
async fn shard_that_is_down_delays_no_call_for_another_shard() {
    let engine = Engine::sqlite();
    let mut post = Post::start(engine.mortal_nodes(1)).await;
    let sink = wait_serving(&post.cluster, "sink", |_| true).await;
    post.cluster.stop("n1").await;
    engine.sql("UPDATE outpost_fence SET owner = 'another-cluster' WHERE shard = 'sink/0'").await;
    post.cluster.restart("n1").await;
    post.sources = post.cluster.handle("n1");
    // Each source shard has more keys for the unavailable shard than its delivery concurrency allows.
    let keys: Vec<String> = (0..1200).map(|key| key.to_string()).collect();
    // On a loaded machine, 1,200 concurrent writes would time out.
    for keys in keys.chunks(100) {
        let sent = keys.iter().map(|key| post.sources.publish(Batch { is_one_way: true, ..notes(key, 1) }));
        futures_util::future::try_join_all(sent).await.unwrap();
    }
    let stuck = keys.iter().filter(|key| sink.shard_of(*key).name == "sink/0").count() as u64;
    let others_pass = async || {
        let Backlog { waiting, error, .. } = post.backlog("sink").await;
        if waiting == stuck && error.contains("sink/0") {
            Ok(())
        } else {
            Err(format!("{waiting} of {stuck}: {error}"))
        }
    };
    until("the calls for the other shards", others_pass).await;
}

#[tokio::test]
async fn store_that_keeps_delivered_entries_causes_no_repeats() {
    let engine = Engine::sqlite();
    let post = Post::of(engine.nodes(1), |desk| app(post::lone_source()).add(post::journal(desk))).await;
    engine.sql("CREATE TRIGGER keep BEFORE DELETE ON outpost_outbox BEGIN SELECT RAISE(ABORT, 'kept'); END").await;
    post.publish("ada", 3).await;
    let is_shown = async || post.backlog("journal").await.error.ends_with("kept").then_some(()).ok_or_else(String::new);
    until("the store's error", is_shown).await;
    engine.sql("DROP TRIGGER keep").await;
    post.cluster.wait_idle().await;
    assert_eq!(post.journal("ada"), [1, 2, 3]);
}

#[tokio::test]
async fn new_subscriber_gets_later_events_and_the_backlog_of_a_removed_one_waits() {
    let version = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let is_new = Arc::clone(&version);
    let program = move |desk: &Arc<Desk>| {
        app(post::lone_source()).add(if is_new.load(SeqCst) { post::sink(desk) } else { post::journal(desk) })
    };
    // A backlog is reported as delayed once it exceeds half of its limit.
    let setup = nodes(1).set("delivery.max_attempts", "1").set("delivery.max_backlog", "4");
    let mut post = Post::of(setup, program).await;
    post.desk.latch.shut(true);
    post.publish("ada", 3).await;
    post.cluster.kill("n1");
    version.store(true, SeqCst);
    let refusal = outpost_tests::cluster::add_with_override(&mut post.cluster, "n1").await;
    assert!(refusal.contains("has 3 pending deliveries from `source`"), "{refusal}");
    post.sources = post.cluster.handle("n1");
    post.publish("bob", 2).await;
    post.wait_for_problem("unknown service `post.v1.Journal`").await;
    until("bob's events", async || (post.sunk("bob").await == 2).then_some(()).ok_or_else(String::new)).await;
    assert_eq!(post.sunk("ada").await, 0);
    let Backlog { waiting, dead_letters, .. } = post.backlog("journal").await;
    assert_eq!([waiting, dead_letters], [3, 0]);
}

#[tokio::test]
async fn one_way_call_needs_a_declared_dependency_and_no_client_reaches_a_subscriber() {
    let post = Post::of(nodes(1), |desk| app(post::lone_source()).add(post::sink(desk)).add(post::journal(desk))).await;
    let one_way = post.sources.publish(Batch { is_one_way: true, ..notes("ada", 1) }).await;
    assert!(one_way.unwrap_err().message().contains("depends_on"), "a subscription is not a dependency");
    let mut journal = post::v1::journal_client::JournalClient::new(post.cluster.client("n1"));
    journal.on_note(Note::default()).await.unwrap_err();
    assert_eq!(post.desk.latch.arrivals(), 0);
}

#[tokio::test]
async fn subscriber_may_be_outside_the_program() {
    let desk = Arc::new(Desk::default());
    let arrivals = desk.arrivals.subscribe();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let mut servers = JoinSet::new();
    servers.spawn(Server::builder().serve_with_incoming(post::journal_server(&desk), TcpIncoming::from(listener)));
    let program = |_: &_| app(post::lone_source()).add(Module::external::<JournalHandle>("journal"));
    let post = Post { arrivals, ..Post::of(nodes(1).set("external.journal.address", &address), program).await };
    post.publish("ada", 3).await;
    post.cluster.wait_idle().await;
    assert_eq!(post.journal("ada"), [1, 2, 3]);
    assert!(post.arrivals.borrow().iter().all(|it| it.id.starts_with("outpost-")));
}

#[tokio::test]
async fn reminder_follows_a_calendar_and_catches_up_once() {
    const DAY: Duration = Duration::from_secs(86_400);
    let post = Post::start(nodes(1)).await;
    // The next occurrence is at least two hours away, so real time cannot trigger an extra firing.
    let hour = post.cluster.now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() / 3600;
    let cron = format!("0 {} * * *", (hour + 12) % 24);
    post.sources.publish(Batch { cron, ..notes("ada", 1) }).await.unwrap();
    for (time, runs) in [(DAY / 4, 0), (DAY * 3 / 4, 1), (DAY * 7, 2), (DAY, 3)] {
        post.cluster.advance(time).await;
        assert_eq!(post.sunk("ada").await, runs);
    }
    let never = Batch { cron: "0 0 30 2 *".to_owned(), ..notes("ada", 1) };
    refused(post.sources.publish(never).await, Code::InvalidArgument, "invalid cron expression");
}

/// When the commit is retried, the outbox entry is already deleted, which looks the same as a duplicate delivery.
#[tokio::test]
async fn event_is_kept_when_the_response_to_its_commit_is_lost_on_postgres() {
    let server = Postgres::start().await;
    let proxy = outpost_tests::proxy::Proxy::before(([127, 0, 0, 1], server.port).into()).await;
    let post = Post::start(nodes(1).set("store.url", &server.url_at(proxy.address.port()))).await;
    let hold_commits_of_the_sink = "
        CREATE TABLE released (); GRANT ALL ON released TO shop;
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            WHILE NOT EXISTS (SELECT FROM released) LOOP PERFORM pg_sleep(0.01); END LOOP;
            RETURN NEW;
        END $$;
        CREATE TRIGGER hold BEFORE INSERT ON outpost_entities FOR EACH ROW WHEN (NEW.module = 'sink') EXECUTE FUNCTION hold()";
    server.sql(hold_commits_of_the_sink).await;
    let finds_a_row = async |query: &str| match server.sql(query).await.is_empty() {
        true => Err(format!("no row in {query}")),
        false => Ok(()),
    };

    post.publish("ada", 1).await;
    until("the commit", async || finds_a_row("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'").await)
        .await;
    proxy.drop_responses();
    server.sql("INSERT INTO released DEFAULT VALUES").await;
    until("the commit to complete", async || finds_a_row("SELECT 1 FROM outpost_entities WHERE module = 'sink'").await)
        .await;
    proxy.cut();
    post.cluster.wait_idle().await;
    assert_eq!(post.sunk("ada").await, 1);
}

/// A subscriber without entities that counts and then rejects each note.
struct Lockout;

/// The number of notes that `Lockout` has received on any node.
static REJECTED: AtomicI64 = AtomicI64::new(0);

#[tonic::async_trait]
impl post::v1::journal_server::Journal for Lockout {
    async fn on_note(&self, _: Request<Note>) -> Result<tonic::Response<()>, Status> {
        REJECTED.fetch_add(1, SeqCst);
        Err(outpost::commit_anyway(Status::unauthenticated("wrong password")))
    }

    async fn hold(&self, _: Request<post::v1::Switch>) -> Result<tonic::Response<post::v1::Last>, Status> {
        Ok(tonic::Response::new(post::v1::Last { number: REJECTED.load(SeqCst) }))
    }
}

#[tokio::test]
async fn committed_error_of_a_plain_service_ends_the_delivery() {
    let engine = Engine::sqlite();
    let post = Post::of(engine.nodes(2), |_| {
        let new = async || Ok::<_, outpost::BoxError>(post::v1::journal_server::JournalServer::new(Lockout));
        app(post::lone_source()).add(Module::new("journal", new).stateless().public_methods(["Hold"]))
    })
    .await;
    let journal: JournalHandle = post.cluster.handle("n1");
    // The sender's shard is on one of these nodes, so both a local and a remote delivery are made.
    for (count, node) in [(1, "n1"), (2, "n2")] {
        post.cluster.move_module("journal", node).await;
        post.publish("ada", 1).await;
        post.cluster.wait_idle().await;
        assert_eq!(journal.hold(post::v1::Switch::default()).await.unwrap().get_ref().number, count);
    }
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn call_that_keeps_losing_the_node_of_its_receiver_becomes_a_dead_letter() {
    let engine = Engine::sqlite();
    let mut post = Post::start(engine.mortal_nodes(2)).await;
    post.cluster
        .apply(
            "[module.source]\npin = { node = 'n1', reason = 'a test' }\n[module.journal]\nkind = 'exclusive'\npin = { \
         node = 'n2', reason = 'a test' }",
        )
        .await;
    post.desk.latch.shut(true);
    post.publish("ada", 1).await;
    for attempts in 1..=4 {
        post.desk.latch.reached(attempts).await;
        post.cluster.kill("n2");
        post.cluster.restart("n2").await;
    }
    let list =
        wait_for_deliveries(&post.cluster, "source", |list| list.deliveries.iter().any(|it| it.is_dead_letter)).await;
    assert_eq!(list.deliveries[0].attempts, 4);
    assert!(list.deliveries[0].error.contains("crashes"), "{list:?}");
}
