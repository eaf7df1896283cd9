//! INV-15: an entity method is a transaction, regardless of its caller and its outcome.

use std::sync::Arc;

use futures_util::{FutureExt as _, future::join_all};
use outpost::{Broadcast, Subscription};
use outpost_tests::{
    admin::wait_for_deliveries,
    cluster::{Setup, TestCluster, nodes},
    counters::{app, database, refuse_saves},
    errors::{outcome_and_reason, refused},
    script::{
        self, ActorControls, append, send,
        v1::{ActorHandle, Ending, Script, Via, actor_client::ActorClient},
    },
};
use tonic::Code;

use crate::deliveries::log_of;

#[derive(Debug, Clone, Copy)]
enum Caller {
    Client,
    Handle,
    Delivery(Via),
}

/// Only the first three callers apply to in-memory entities.
const CALLERS: [Caller; 5] = [
    Caller::Client,
    Caller::Handle,
    Caller::Delivery(Via::Reminder),
    Caller::Delivery(Via::Event),
    Caller::Delivery(Via::Call),
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    Ok,
    Err,
    CommitAnyway,
    Panic,
    FailedCommit,
    ForcedCancel,
}

impl End {
    fn commits(self) -> bool {
        matches!(self, Self::Ok | Self::CommitAnyway)
    }
}

struct Table {
    cluster: TestCluster,
    stage: Arc<ActorControls>,
    is_durable: bool,
}

impl Table {
    async fn start(setup: Setup, is_durable: bool) -> Self {
        let stage = Arc::new(ActorControls::default());
        let shared = Arc::clone(&stage);
        let actor = if is_durable { script::durable } else { script::in_memory };
        let cluster = setup.start(move || app(actor(&shared))).await;
        cluster.wait_idle().await;
        if is_durable {
            refuse_saves(&cluster, "NEW.state LIKE '%unsavable%'");
        }
        Self { cluster, stage, is_durable }
    }

    /// Returns a script that produces every kind of side effect before it finishes.
    fn script(&self, caller: Caller, end: End) -> Script {
        let key = format!("{caller:?}-{end:?}");
        let mut sends = vec![append(&key, "reminder", Via::Reminder)];
        if self.is_durable {
            sends.push(append(&witness(&key), "event", Via::Event));
            sends.push(append(&witness(&key), "call", Via::Call));
        }
        let ending = match end {
            End::Ok | End::FailedCommit => Ending::Ok,
            End::Err => Ending::Error,
            End::CommitAnyway => Ending::CommitAnyway,
            End::Panic => Ending::Panic,
            End::ForcedCancel => Ending::Wait,
        };
        let label = if end == End::FailedCommit { "unsavable" } else { "change" };
        Script { sends, ending: ending.into(), is_retry_empty: true, ..append(&key, label, Via::Call) }
    }

    async fn call(&self, caller: Caller, end: End) {
        let mut script = self.script(caller, end);
        let actors: ActorHandle = self.cluster.handle("n1");
        let response = match caller {
            Caller::Client => ActorClient::new(self.cluster.client("n1")).run(script).await,
            Caller::Handle => actors.run(script).await,
            Caller::Delivery(via) => {
                script.set_via(via);
                let sender = if via == Via::Reminder { script.key.clone() } else { format!("{}-sender", script.key) };
                actors.run(send(&sender, vec![script])).await.unwrap();
                return;
            }
        };
        match end {
            End::Ok => drop(response.unwrap()),
            End::Err => refused(response, Code::FailedPrecondition, "the provider is down"),
            End::CommitAnyway => refused(response, Code::Unauthenticated, "wrong password"),
            End::Panic => assert_eq!(response.unwrap_err().code(), Code::Internal),
            End::FailedCommit => assert_eq!(outcome_and_reason(&response.unwrap_err()), "unknown commit-unconfirmed"),
            End::ForcedCancel => assert_eq!(outcome_and_reason(&response.unwrap_err()), "unknown moved"),
        }
    }

    /// Runs a script with the given outcome through every caller, and checks which effects were committed.
    async fn check(&self, end: End) {
        let callers = if self.is_durable { &CALLERS[..] } else { &CALLERS[..3] };
        let changes: Broadcast<String> = self.cluster.node("n1").broadcast();
        let mut subscriptions = Vec::new();
        for caller in callers {
            subscriptions.push(changes.subscribe(&self.script(*caller, end).key).await);
        }
        self.stage.latch.shut(true);
        tokio::join!(join_all(callers.iter().map(|caller| self.call(*caller, end))), async {
            if end == End::ForcedCancel {
                self.stage.latch.reached(callers.len()).await;
                self.cluster.move_module("actor", "n2").await;
            }
        });
        self.cluster.wait_idle().await;
        for (caller, subscription) in callers.iter().zip(subscriptions) {
            self.check_row(*caller, end, subscription).await;
        }
        wait_for_deliveries(&self.cluster, "actor", |list| list.total == 0).await;
    }

    async fn check_row(&self, caller: Caller, end: End, mut subscription: Subscription<String>) {
        let script = self.script(caller, end);
        let row = format!("{}, durable: {}", script.key, self.is_durable);
        let is_retried = matches!(caller, Caller::Delivery(_)) && !end.commits();
        assert_eq!(self.stage.runs(&script), 1 + usize::from(is_retried), "the runs of {row}");

        let changes: &[&str] = if end.commits() { &["change", "reminder"] } else { &[] };
        assert_eq!(log_of(&self.cluster, &script.key).await, changes, "the state and the reminder of {row}");
        let sent: &[&str] = if end.commits() && self.is_durable { &["event", "call"] } else { &[] };
        assert_eq!(log_of(&self.cluster, &witness(&script.key)).await, sent, "the event and the call of {row}");

        let mut messages = Vec::new();
        let mut has_gap = false;
        while let Some(received) = tokio::task::unconstrained(subscription.recv()).now_or_never() {
            match received {
                Ok(label) => messages.push(label.to_string()),
                Err(_) => has_gap = true,
            }
        }
        assert_eq!(messages, changes, "the broadcasts of {row}");
        // Opening a new connection between two nodes also causes a gap.
        if end != End::ForcedCancel {
            assert_eq!(has_gap, end == End::FailedCommit, "the gap of {row}");
        }
    }
}

/// Returns the key that receives the event and the one-way call sent by `key`.
fn witness(key: &str) -> String {
    format!("{key}-witness")
}

#[tokio::test]
async fn durable_method_commits_everything_or_nothing() {
    let table = Table::start(nodes(1), true).await;
    for end in [End::Ok, End::Err, End::CommitAnyway, End::Panic, End::FailedCommit] {
        table.check(end).await;
    }
}

#[tokio::test]
async fn method_in_memory_commits_everything_or_nothing() {
    let table = Table::start(nodes(1), false).await;
    for end in [End::Ok, End::Err, End::CommitAnyway, End::Panic] {
        table.check(end).await;
    }
}

#[tokio::test]
async fn forced_cancellation_commits_nothing() {
    for is_durable in [true, false] {
        let table = Table::start(nodes(2).set("cluster.seal_timeout", "200ms"), is_durable).await;
        table.check(End::ForcedCancel).await;
    }
}

#[tokio::test]
async fn rejected_request_causes_no_database_read() {
    let table = Table::start(nodes(1), true).await;
    let actors: ActorHandle = table.cluster.handle("n1");
    actors.run(append("ada", "first", Via::Call)).await.unwrap();
    // This update is only visible if the entity is reloaded from the store.
    database(&table.cluster).execute_batch("UPDATE outpost_entities SET state = '[]'").unwrap();
    for ending in [Ending::Error, Ending::Panic] {
        actors.run(Script { ending: ending.into(), ..append("ada", "second", Via::Call) }).await.unwrap_err();
    }
    assert_eq!(log_of(&table.cluster, "ada").await, ["first"]);
}
