//! Tests that removing a subscriber, method or module does not lose events or reminders.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use outpost_proto::admin::v1::Cluster;
use outpost_testkit::{nodes, until};
use outpost_tests::{
    cluster::{add_with_override, module, refusal_of},
    rollout::{AccountHandle, Added, ExtraHandle, Step, audit_client::AuditClient},
};
use tokio::time::timeout;
use tonic::Code;

use crate::rollout_fixture::{Method, REMIND, Release, backlog_drains, start, step};

fn release(number: u32, on_added: Method) -> Release {
    Release { number, on_added, ..Release::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn retired_subscriber_drains_backlog_before_removal() {
    let (mut cluster, shared) = start(nodes(1), release(1, Method::Subscribed)).await;
    shared.is_audit_failing.store(true, SeqCst);
    for _ in 0..20 {
        cluster.handle::<AccountHandle>("n1").add(step("ada")).await.unwrap();
    }
    for (skipped, reason) in
        [(Method::Absent, "method was removed"), (Method::Plain, "clients would be able to call it")]
    {
        *shared.release.lock().unwrap() = release(2, skipped);
        let refusal = refusal_of(&mut cluster, "hasty").await;
        assert!(refusal.contains(reason) && refusal.contains("(outpost.v1.retired)"), "{refusal}");
    }

    *shared.release.lock().unwrap() = release(2, Method::Retired);
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    cluster.handle::<AccountHandle>("n1").add(step("ada")).await.unwrap();
    let mut client = AuditClient::new(cluster.client("n1"));
    client.ping(step("")).await.unwrap();
    assert_eq!(client.on_added(Added::default()).await.unwrap_err().code(), Code::PermissionDenied);

    *shared.release.lock().unwrap() = release(3, Method::Absent);
    let refusal = refusal_of(&mut cluster, "n2").await;
    assert!(
        refusal.contains("/rollout.v1.Audit/OnAdded, which has 20 pending deliveries from `accounts`"),
        "{refusal}"
    );

    shared.is_audit_failing.store(false, SeqCst);
    until("the events", async || {
        let counts: Vec<u64> = shared.audited.lock().unwrap().iter().map(|(_, count)| *count).collect();
        if counts.iter().copied().eq(1..=20) { Ok(()) } else { Err(format!("{counts:?}")) }
    })
    .await;
    backlog_drains(&cluster).await;
    assert_eq!(shared.audited.lock().unwrap().len(), 20, "a retired subscriber should not receive new events");
    cluster.restart("n2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoning_pending_events_requires_override() {
    let (mut cluster, shared) = start(nodes(1), release(1, Method::Subscribed)).await;
    shared.is_audit_failing.store(true, SeqCst);
    cluster.handle::<AccountHandle>("n1").add(step("ada")).await.unwrap();
    *shared.release.lock().unwrap() = release(2, Method::Retired);
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    *shared.release.lock().unwrap() = release(3, Method::Absent);
    cluster.stop("n1").await;
    let refusal = add_with_override(&mut cluster, "n1").await;
    assert!(refusal.contains("[\"backlog:audit:"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriber_cannot_skip_its_retirement_by_leaving_with_its_module() {
    let (mut cluster, shared) = start(nodes(1), release(1, Method::Subscribed)).await;
    *shared.release.lock().unwrap() = Release { lacks_audit: true, ..release(2, Method::Absent) };
    let refusal = refusal_of(&mut cluster, "n2").await;
    assert!(refusal.contains("removes /rollout.v1.Audit/OnAdded, which still receives events"), "{refusal}");

    // Once no old node is running, only a backlog can block the removal.
    shared.is_audit_failing.store(true, SeqCst);
    cluster.handle::<AccountHandle>("n1").add(step("ada")).await.unwrap();
    cluster.stop("n1").await;
    let refusal = refusal_of(&mut cluster, "n1").await;
    assert!(refusal.contains("removes /rollout.v1.Audit/OnAdded, which has"), "{refusal}");
    assert!(refusal.contains("pending deliveries from `accounts`"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn last_node_with_a_module_does_not_wait_to_hand_it_over() {
    let setup = nodes(1).set("node.stop_timeout", "10m");
    let (mut cluster, shared) = start(setup, Release { has_extra: true, ..release(1, Method::Absent) }).await;
    cluster.handle::<ExtraHandle>("n1").count(step("ada")).await.unwrap();
    *shared.release.lock().unwrap() = release(2, Method::Absent);
    cluster.add("n2").await;
    timeout(Duration::from_secs(30), cluster.stop("n1")).await.expect("shutdown should not wait to move `extra`");
    cluster.handle::<AccountHandle>("n2").add(step("ada")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn reminder_of_a_removed_method_is_reported_and_fires_after_a_rollback() {
    let with_peek = |number, peek| Release { number, peek, ..Release::default() };
    let (mut cluster, shared) = start(nodes(1), with_peek(1, Method::Plain)).await;
    cluster.handle::<AccountHandle>("n1").add(Step { label: REMIND.to_owned(), ..step("ada") }).await.unwrap();
    for (number, peek) in [(2, Method::Retired), (3, Method::Absent), (2, Method::Retired)] {
        *shared.release.lock().unwrap() = with_peek(number, peek);
        cluster.stop("n1").await;
        cluster.restart("n1").await;
        let accounts: AccountHandle = cluster.handle("n1");
        let before = accounts.get(step("ada")).await.unwrap().get_ref().count;
        let is_reported = |view: &Cluster| {
            let troubles = module(view, "accounts")?.runtime_problems.join("\n");
            let has_problem = troubles.contains("does not implement method `/rollout.v1.Account/Peek`");
            if has_problem == (peek == Method::Absent) { Ok(()) } else { Err(troubles) }
        };
        if peek == Method::Retired {
            until("a firing", async || {
                let count = accounts.get(step("ada")).await.unwrap().get_ref().count;
                if count > before { Ok(()) } else { Err(format!("the count is {count}")) }
            })
            .await;
        }
        cluster.wait_until("the status", is_reported).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_check_stops_the_removal_of_a_method_and_offers_no_override() {
    let (mut cluster, shared) = start(nodes(1), release(2, Method::Retired)).await;
    *shared.release.lock().unwrap() = release(3, Method::Absent);
    let store = rusqlite::Connection::open(cluster.dir().join("store.db")).unwrap();
    store.execute_batch("ALTER TABLE outpost_outbox RENAME TO unreadable").unwrap();
    let refusal = refusal_of(&mut cluster, "n2").await;
    assert!(
        refusal.contains("failed to check for pending deliveries") && !refusal.contains("allow_incompatible"),
        "{refusal}"
    );
}
