//! Tests calls to a stateful module while it moves and while nodes crash, pause or are partitioned.
//!
//! Clients on every node record each call. In every scenario, acknowledged writes must be present (except for the crash
//! losses that the state class allows), no write is applied twice, calls reported as not executed have no effect, there
//! is only one owner at a time, and registers are linearizable. `faults.sh` runs the longer tests, which are ignored by
//! default, and prints their results.

#![allow(clippy::print_stdout, reason = "tests print timings")]

use std::{net::IpAddr, time::Duration};

use outpost_proto::admin::v1::{AbortMoveRequest, Cluster, MoveRequest};
use outpost_tests::{
    database::Database,
    history::{Callers, History, HistoryStats, Losses, Outcome},
    processes::{Fleet, START, module, owner},
    store::v1::{AppendRequest, FillRequest, FollowRequest, ListRequest, ListResponse, store_client::StoreClient},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, transport::Channel};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_node");
pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// A short lease, because it determines how long these tests take. The default is 8 s.
const LEASE: Duration = Duration::from_secs(2);
pub(crate) const SHORT_LEASE: &str = "cluster.lease_duration=2s";
/// Time allowed for a failover after the lease has expired.
const FAILOVER: Duration = Duration::from_secs(6);
/// Guaranteed failover time with the default lease, even if the failed node was also the leader.
pub(crate) const MAX_FAILOVER: Duration = Duration::from_secs(12);
/// Call timeout, which is longer than any failover.
pub(crate) const LIMIT: Duration = Duration::from_secs(15);
/// Disables rebalancing, so that modules only move when a test moves them.
pub(crate) const NO_REBALANCING: &str = "cluster.max_rebalance_moves=0";

/// How the module's state is transferred or persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// The state is transferred in one piece.
    Whole,
    /// Most of the state is transferred before callers are paused.
    PreCopied,
    /// Every acknowledged write is stored in a database.
    Durable,
}

impl Class {
    /// Returns the data loss that is allowed when the owner crashes.
    fn losses(self) -> Losses {
        match self {
            Self::Whole | Self::PreCopied => Losses::WholeEpochs,
            Self::Durable => Losses::None,
        }
    }
}

/// A cluster that runs the `store` module.
#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) fleet: Fleet,
    class: Class,
    pub(crate) database: Option<Database>,
}

impl Scenario {
    pub(crate) async fn start(class: Class, settings: &[&str]) -> Self {
        Self::of(Fleet::of(PROGRAM, 3, &[settings, &[NO_REBALANCING]].concat()), class, [127, 0, 0, 1].into()).await
    }

    /// Starts the fleet's nodes. The database, if any, listens on `here`.
    pub(crate) async fn of(mut fleet: Fleet, class: Class, here: IpAddr) -> Self {
        let mut database = None;
        let told = match class {
            Class::Whole => "whole".to_owned(),
            Class::PreCopied => "precopied".to_owned(),
            Class::Durable => database.insert(Database::at(here).await).address().to_string(),
        };
        for index in 0..fleet.nodes().len() {
            let node = fleet.node_mut(index);
            node.wrapper.extend(["env".to_owned(), format!("TEST_APP={told}")]);
        }
        fleet.start_all().await;
        Self { fleet, class, database }
    }

    fn client(&self, at: usize) -> StoreClient<Channel> {
        StoreClient::new(self.fleet.node(at).channel()).max_decoding_message_size(usize::MAX)
    }

    /// Pads the module's state with `bytes` bytes.
    pub(crate) async fn fill(&self, bytes: u64) {
        self.client(0).fill(FillRequest { bytes }).await.unwrap();
    }

    /// Starts two clients on each node.
    pub(crate) fn callers(&self) -> Callers {
        self.callers_of("")
    }

    /// Like `callers`, but uses `name` to keep the entries and registers separate.
    fn callers_of(&self, name: &str) -> Callers {
        let mut callers = Callers::new(name, LIMIT);
        for node in self.fleet.nodes() {
            for which in ["a", "b"] {
                callers.add(&format!("{} {which}", node.name), node.channel());
            }
        }
        callers
    }

    /// Returns the store's current epoch.
    pub(crate) async fn epoch(&self, at: usize) -> u64 {
        let (_, view) = self.home(at, START, |_| true).await;
        module(&view, "store").unwrap().epoch
    }

    async fn list(&self, at: usize) -> ListResponse {
        timeout(LIMIT, self.client(at).list(ListRequest {})).await.unwrap().unwrap().into_inner()
    }

    /// Picks the leader and two followers, and moves the store to the first follower.
    pub(crate) async fn roles(&self) -> Roles {
        let count = self.fleet.nodes().len();
        let view = self.fleet.settled(0, count, START).await;
        let leader = self.fleet.index(&view.leader);
        let source = (leader + 1) % count;
        let target = (leader + 2) % count;
        if owner(&view, "store") != Some(&self.fleet.node(source).name) {
            self.fleet.move_module(leader, "store", source).await;
        }
        Roles { leader, source, target }
    }

    /// Waits until node `at` sees the store on an owner that satisfies `by`, with no move in progress.
    pub(crate) async fn home(&self, at: usize, limit: Duration, by: impl Fn(&str) -> bool) -> (usize, Cluster) {
        let settled = |view: &Cluster| {
            let owner = owner(view, "store").filter(|owner| by(owner));
            owner.is_some() && module(view, "store").is_some_and(|module| module.active_move.is_none())
        };
        let view = self.fleet.until(at, "the store to be serving with no move in progress", limit, settled).await;
        (self.fleet.index(owner(&view, "store").unwrap()), view)
    }

    /// Checks the invariants that must hold in every scenario.
    pub(crate) async fn check(&self, history: &History, losses: Losses) -> HistoryStats {
        let list = self.list(0).await;
        let stats = history.kept(&list, losses).unwrap_or_else(|wrong| panic!("{wrong}"));
        history.one_owner_at_a_time().unwrap_or_else(|wrong| panic!("{wrong}"));
        if losses == Losses::None {
            let registers = history.check_linearizable().unwrap_or_else(|wrong| panic!("{wrong}"));
            println!("{:?}: {registers} registers are linearizable", self.class);
        }
        println!("{:?}: {stats}; {:?}", self.class, history.reasons());
        stats
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Roles {
    pub(crate) leader: usize,
    pub(crate) source: usize,
    pub(crate) target: usize,
}

// Moves

#[tokio::test]
#[ignore = "slow"]
async fn repeated_moves_fail_no_calls() {
    back_and_forth(Class::PreCopied, 10).await;
}

async fn back_and_forth(class: Class, moves: usize) {
    let scenario = Scenario::start(class, &[]).await;
    scenario.fill(MIB).await;
    let Roles { leader, source, target } = scenario.roles().await;
    let callers = scenario.callers();
    callers.more(100, LIMIT).await;
    let mut moved = Vec::new();
    for round in 0..moves {
        moved.push(Instant::now());
        scenario.fleet.move_module(leader, "store", [target, source][round % 2]).await;
        callers.more(20, LIMIT).await;
    }
    let history = callers.finish().await;
    println!("{class:?}: {moves} moves: {}", history.stalls(&moved, SECOND / 2));
    assert_eq!(history.failures(), [""; 0]);
    scenario.check(&history, Losses::None).await;
}

// Crashes during a move

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    Source,
    Target,
    Leader,
}

pub(crate) const VICTIMS: [Victim; 3] = [Victim::Source, Victim::Target, Victim::Leader];

#[tokio::test]
#[ignore = "slow"]
async fn durable_state_survives_any_crash_during_a_move() {
    let scenario = Scenario::start(Class::Durable, &[SHORT_LEASE]).await;
    crashes_during_moves(scenario, &VICTIMS, &[30, 120]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn ephemeral_state_is_whole_or_lost_after_crash_in_a_move() {
    let scenario = Scenario::start(Class::PreCopied, &[SHORT_LEASE]).await;
    crashes_during_moves(scenario, &VICTIMS, &[60]).await;
}

/// Kills each victim once for each delay, which is in milliseconds since the start of the move.
pub(crate) async fn crashes_during_moves(mut scenario: Scenario, victims: &[Victim], delays: &[u64]) {
    let callers = scenario.callers();
    let mut died = Vec::new();
    let mut again = Vec::new();
    let mut moved = 0;
    let mut losses = Losses::None;
    for (victim, delay) in victims.iter().flat_map(|victim| delays.iter().map(move |delay| (*victim, *delay))) {
        let Roles { leader, source, target } = scenario.roles().await;
        scenario.fill(8 * MIB).await;
        callers.more(50, LIMIT).await;
        let dies = match victim {
            Victim::Source => source,
            Victim::Target => target,
            Victim::Leader => leader,
        };
        let started = scenario.fleet.start_move(leader, "store", target).await.unwrap();
        sleep(Duration::from_millis(delay)).await;
        scenario.fleet.kill(dies).await;
        let killed = Instant::now();
        died.push(killed);
        let at = if dies == leader { source } else { leader };
        let name = scenario.fleet.node(dies).name.clone();
        let (home, _) = scenario.home(at, MAX_FAILOVER, |owner| owner != name).await;
        callers.more(50, LIMIT).await;
        again.push(killed.elapsed());
        moved += usize::from(home == target);
        println!("killed {victim:?} {delay} ms into the move: node {home} serving after {:?}", killed.elapsed());
        // The target may already have become the owner, or have been cleared to take over.
        let events = scenario.fleet.events(at, "store", started.index).await;
        if victim == Victim::Source
            || victim == Victim::Target
                && events.iter().any(|event| ["moved", "assigned"].contains(&event.kind.as_str()))
        {
            losses = scenario.class.losses();
        }
        scenario.fleet.start(dies);
        scenario.fleet.settled(at, 3, START).await;
    }
    let history = callers.finish().await;
    println!("{moved} of {} moves completed; {}", died.len(), history.stalls(&died, SECOND));
    scenario.check(&history, losses).await;
    assert!(again.iter().all(|after| *after < MAX_FAILOVER), "{again:?}");
}

// Conflicting operator commands

#[tokio::test]
#[ignore = "slow"]
async fn conflicting_move_commands_have_one_winner() {
    let scenario = Scenario::start(Class::Whole, &[]).await;
    let Roles { leader, source, target } = scenario.roles().await;
    scenario.fill(8 * MIB).await;
    let callers = scenario.callers();
    let abort = |index: u64| {
        let mut admin = scenario.fleet.admin(source);
        let request = AbortMoveRequest { module: "store".into(), move_id: index, ..AbortMoveRequest::default() };
        async move { admin.abort_move(request).await }
    };

    // This abort is always early enough, because the source does not hand over while a call is running.
    let mut client = scenario.client(source);
    let mut long = JoinSet::new();
    long.spawn(async move { client.append(AppendRequest { id: "long".into(), take_ms: 2000 }).await });
    let end = Instant::now() + LIMIT;
    while !scenario.list(leader).await.ids.iter().any(|id| id == "long") {
        assert!(Instant::now() < end, "the call did not start");
    }
    let started = scenario.fleet.start_move(leader, "store", target).await.unwrap();
    abort(started.index).await.unwrap();
    assert_eq!(scenario.home(leader, START, |_| true).await.0, source);
    long.join_next().await.unwrap().unwrap().unwrap();
    let unknown = abort(started.index + 1_000_000).await.unwrap_err();
    assert_eq!(unknown.code(), Code::FailedPrecondition, "{unknown:?}");

    // This abort is always too late, because the target is already serving.
    let started = scenario.fleet.start_move(leader, "store", target).await.unwrap();
    let name = scenario.fleet.node(target).name.clone();
    scenario.home(leader, START, |owner| owner == name).await;
    assert_eq!(abort(started.index).await.unwrap_err().code(), Code::FailedPrecondition);
    scenario.fleet.move_module(leader, "store", source).await;

    let mut aborted = 0;
    let mut ended = 0;
    for delay in [0, 10, 25, 50, 100, 200, 400, 1000] {
        let started = scenario.fleet.start_move(leader, "store", target).await.unwrap();
        sleep(Duration::from_millis(delay)).await;
        let abort_result = abort(started.index).await;
        let (home, _) = scenario.home(leader, START, |_| true).await;
        match abort_result {
            Ok(_) => {
                assert_eq!(home, source, "{delay} ms: the abort succeeded");
                aborted += 1;
            }
            Err(status) => {
                assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
                assert_eq!(home, target, "{delay} ms: the abort failed: {status:?}");
                ended += 1;
                scenario.fleet.move_module(leader, "store", source).await;
                let late = abort(started.index).await.unwrap_err();
                assert_eq!(late.code(), Code::FailedPrecondition, "{late:?}");
            }
        }
    }
    println!("{aborted} moves were aborted, {ended} completed");

    for round in 0..6 {
        let (home, view) = scenario.home(leader, START, |_| true).await;
        let index = module(&view, "store").unwrap().index;
        let others: Vec<usize> = (0..3).filter(|other| *other != home).collect();
        let ask = |to: usize| {
            let mut admin = scenario.fleet.admin(to);
            let node = scenario.fleet.node(to).name.clone();
            let request =
                MoveRequest { module: "store".into(), node, check_index: Some(index), ..MoveRequest::default() };
            async move { admin.r#move(request).await }
        };
        let told = tokio::join!(ask(others[0]), ask(others[1]));
        let wins = match told {
            (Ok(_), Err(status)) => (others[0], status),
            (Err(status), Ok(_)) => (others[1], status),
            both => panic!("round {round}: expected exactly one move to be accepted, got {both:?}"),
        };
        assert!(matches!(wins.1.code(), Code::FailedPrecondition | Code::Aborted), "{:?}", wins.1);
        let name = scenario.fleet.node(wins.0).name.clone();
        scenario.home(leader, START, |owner| owner == name).await;
    }
    let history = callers.finish().await;
    assert_eq!(history.failures(), [""; 0]);
    scenario.check(&history, Losses::None).await;
}

// Long-running calls

#[tokio::test]
#[ignore = "slow"]
async fn move_cancels_long_calls_and_streams_resume() {
    let scenario =
        Scenario::start(Class::PreCopied, &["cluster.seal_timeout=500ms", "cluster.stream_grace_period=200ms"]).await;
    scenario.fill(MIB).await;
    let Roles { leader, source, target } = scenario.roles().await;
    let callers = scenario.callers();
    let mut followers = JoinSet::new();
    let (told, until) = tokio::sync::watch::channel(u64::MAX);
    for at in 0..3 {
        followers.spawn(follow(scenario.client(at), until.clone()));
    }
    for round in 0..4 {
        let mut long = JoinSet::new();
        for at in 0..3 {
            let mut client = scenario.client(at);
            let request = AppendRequest { id: format!("long {round} {at}"), take_ms: 20_000 };
            long.spawn(async move { client.append(request).await });
        }
        let end = Instant::now() + LIMIT;
        while scenario.list(leader).await.ids.iter().filter(|id| id.starts_with(&format!("long {round}"))).count() < 3 {
            assert!(Instant::now() < end, "the calls did not start");
        }
        let began = Instant::now();
        scenario.fleet.move_module(leader, "store", [target, source][round % 2]).await;
        assert!(began.elapsed() < Duration::from_secs(10), "the move waited {:?} for calls", began.elapsed());
        while let Some(ended) = timeout(LIMIT, long.join_next()).await.unwrap() {
            let status = ended.unwrap().unwrap_err();
            let told = |key: &str| status.metadata().get(key).unwrap().to_str().unwrap().to_owned();
            assert_eq!(
                (told("outpost-outcome"), told("outpost-reason")),
                ("unknown".into(), "moved".into()),
                "{status:?}"
            );
        }
    }
    let history = callers.finish().await;
    assert_eq!(history.failures(), [""; 0]);
    scenario.check(&history, Losses::None).await;
    let list = scenario.list(0).await;
    assert_eq!(
        list.ids.iter().filter(|id| id.starts_with("long")).count(),
        12,
        "the cancelled calls should have taken effect"
    );
    told.send(list.ids.len() as u64).unwrap();
    while let Some(ended) = timeout(LIMIT, followers.join_next()).await.unwrap() {
        let (followed, resumed) = ended.unwrap();
        assert_eq!(followed, list.ids);
        assert!(resumed >= 4, "every move should interrupt the stream: {resumed}");
    }
}

/// Streams the list up to entry `until`, resuming after each interruption. Returns the entries and the number of
/// interruptions.
async fn follow(
    mut client: StoreClient<Channel>,
    mut until: tokio::sync::watch::Receiver<u64>,
) -> (Vec<String>, usize) {
    let mut followed = Vec::new();
    let mut resumed = 0;
    while (followed.len() as u64) < *until.borrow_and_update() {
        let after = followed.len() as u64;
        let mut entries = client.follow(FollowRequest { after }).await.unwrap().into_inner();
        loop {
            let entry = tokio::select! {
                entry = entries.message() => entry,
                _ = until.changed() => break,
            };
            match entry {
                Ok(Some(entry)) => {
                    followed.push(entry.id);
                    assert_eq!(entry.number, followed.len() as u64, "gap in the stream");
                    if entry.number >= *until.borrow() {
                        return (followed, resumed);
                    }
                }
                Ok(None) => panic!("the stream ended unexpectedly"),
                Err(status) => {
                    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
                    assert!(status.metadata().contains_key("outpost-outcome"), "{status:?}");
                    resumed += 1;
                    break;
                }
            }
        }
    }
    (followed, resumed)
}

// Owner crashes

#[tokio::test]
#[ignore = "slow"]
async fn owner_crash_loses_only_the_state_in_its_memory() {
    let scenario = Scenario::start(Class::PreCopied, &[SHORT_LEASE]).await;
    owner_crashes(scenario, LEASE, 3).await;
}

pub(crate) async fn owner_crashes(mut scenario: Scenario, lease: Duration, kills: usize) {
    scenario.fill(MIB).await;
    let mut of_followers = Vec::new();
    let mut of_leaders = Vec::new();
    let mut all = Vec::new();
    for round in 0..kills {
        let Roles { leader, source, target } = scenario.roles().await;
        // In every third round the owner is also the leader.
        let dies = if round % 3 == 2 { leader } else { source };
        let limit = (lease + FAILOVER).min(MAX_FAILOVER);
        if dies == leader {
            scenario.fleet.move_module(source, "store", leader).await;
        }
        let callers = scenario.callers_of(&format!("round {round}, "));
        callers.more(200, LIMIT).await;
        let name = scenario.fleet.node(dies).name.clone();
        scenario.fleet.kill(dies).await;
        let killed = Instant::now();
        scenario.home(target, limit, |owner| owner != name).await;
        callers.more(100, LIMIT).await;
        scenario.fleet.start(dies);
        scenario.fleet.settled(target, 3, START).await;
        let history = callers.finish().await;
        let after = history.served_again(killed).expect("another node should take over");
        assert!(after < limit, "served after {after:?}");
        println!("owner{} crashed: serving again after {after:?}", if dies == leader { " and leader" } else { "" });
        let times = if dies == leader { &mut of_leaders } else { &mut of_followers };
        times.push(after);
        println!("{}", history.stalls(&[killed], SECOND));
        all.push(scenario.check(&history, scenario.class.losses()).await);
    }
    for (role, mut times) in [("followers", of_followers), ("leaders", of_leaders)] {
        times.sort_unstable();
        let median = times[times.len() / 2];
        let longest = times[times.len() - 1];
        println!(
            "{:?}: {} crashes of {role}: serving again after p50 {median:?}, max {longest:?}",
            scenario.class,
            times.len()
        );
    }
}

// Owner pauses

#[tokio::test]
#[ignore = "slow"]
async fn owner_frozen_past_its_lease_acknowledges_nothing() {
    frozen(&[SHORT_LEASE], LEASE).await;
}

pub(crate) async fn frozen(settings: &[&str], lease: Duration) {
    let scenario = Scenario::start(Class::Durable, settings).await;
    let Roles { leader, source, .. } = scenario.roles().await;
    let name = scenario.fleet.node(source).name.clone();
    let mut callers = scenario.callers();
    for number in 0..20 {
        callers.add(&format!("{name} direct {number}"), scenario.fleet.node(source).channel());
    }
    callers.more(500, LIMIT).await;
    let (_, before) = scenario.home(leader, START, |_| true).await;
    scenario.fleet.freeze(source);
    sleep(lease / 4).await;
    scenario.fleet.thaw(source);
    callers.more(500, LIMIT).await;
    let (home, view) = scenario.home(leader, START, |_| true).await;
    let epoch = |view: &Cluster| module(view, "store").unwrap().epoch;
    assert_eq!((home, epoch(&view)), (source, epoch(&before)), "a short pause must not cause a failover");

    // These calls are in flight when the owner freezes, and complete when it resumes.
    let mut inside = JoinSet::new();
    for at in 0..3 {
        let mut client = scenario.client(at);
        let request = AppendRequest { id: format!("inside {at}"), take_ms: 1500 };
        inside.spawn(async move { client.append(request).await });
    }
    let end = Instant::now() + LIMIT;
    while scenario.list(leader).await.ids.iter().filter(|id| id.starts_with("inside")).count() < 3 {
        assert!(Instant::now() < end, "the calls did not start");
    }
    scenario.fleet.freeze(source);
    let froze = Instant::now();
    let (_, after) = scenario.home(leader, lease + FAILOVER, |owner| owner != name).await;
    println!("failed over after {:?}", froze.elapsed());
    assert!(froze.elapsed() >= lease * 5 / 8, "failed over before the lease could have expired");
    callers.more(200, LIMIT).await;
    scenario.fleet.thaw(source);
    let woke = Instant::now();
    scenario.fleet.settled(leader, 3, START).await;
    callers.more(500, LIMIT).await;
    let history = callers.finish().await;
    while let Some(ended) = timeout(LIMIT, inside.join_next()).await.unwrap() {
        let status = ended.unwrap().unwrap_err();
        println!("in-flight call: {status}");
        assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "unknown", "{status:?}");
    }
    let late = history
        .calls()
        .iter()
        .filter(|call| call.ended > woke && call.served().is_some_and(|served| served.epoch < epoch(&after)));
    let late: Vec<String> = late.map(|call| history.tell(call)).collect();
    assert_eq!(late, [""; 0], "acknowledged by an owner that was replaced");
    let fenced_calls = history.calls().iter().filter(|call| {
        call.ended > woke && matches!(&call.outcome, Outcome::Unknown(why) if why.starts_with("lease-lost") || why.starts_with("fenced"))
    });
    println!("{} calls were not acknowledged because the lease was lost", fenced_calls.count() + 3);
    println!("writes rejected by the database: {:?}", scenario.database.as_ref().map(Database::refused));
    println!("served after {:?}; {}", history.served_again(froze), history.stalls(&[froze], SECOND));
    scenario.check(&history, Losses::None).await;
}
