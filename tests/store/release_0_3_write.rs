//! Fills a store with every kind of row and pending work.

use outpost::{Handle as _, JobLimits};
use outpost_testkit::{TestCluster, until};

use crate::{
    release_0_3::{PAUSED, PAUSED_IN_BOOKS, SNAPSHOT_PAUSED, start},
    release_0_3_bank::{
        self, AccountsCall, AccountsHandle, BooksHandle, CENTURY, MailCall, Office, World, due_time, print_queue,
    },
    release_store::{Engine, Store},
};

/// Runs the application on an empty store, and then crashes it.
pub(crate) async fn write(store: &Store) {
    let mut world = World::default();
    world.has_outage = true;
    let (mut cluster, office) = start(store, "1.0.0", &world, &release_0_3_bank::MIGRATIONS[..1]).await;
    let accounts: AccountsHandle = cluster.handle("n1");

    // The placement log stores one pause in its snapshot, and the others in its entries.
    cluster.pause(SNAPSHOT_PAUSED).await;
    force_snapshot(&cluster, store).await;
    finished_work(&cluster, &accounts, &office).await;
    for method in PAUSED {
        cluster.pause(method).await;
    }
    pending_calls(&accounts).await;
    pending_jobs(&office).await;
    if store.engine() == Engine::Postgres {
        for method in PAUSED_IN_BOOKS {
            cluster.pause(method).await;
        }
        cluster.handle::<BooksHandle>("n1").with_idempotency_key("audit").audit().await.unwrap();
    }
    cluster.wait_idle().await;
    stuck_work(&accounts, &office).await;
    cluster.kill("n1");
}

/// Appends to the placement log until the leader compacts it.
async fn force_snapshot(cluster: &TestCluster, store: &Store) {
    const POSITION: &str = "SELECT CAST(snapshot_position AS TEXT) FROM outpost_cluster";
    let before = store.query(POSITION).await;
    while store.query(POSITION).await == before {
        for _ in 0..16 {
            cluster.pause("Mail/export").await;
            cluster.resume("Mail/export").await;
        }
    }
}

/// Leaves results, dead letters, a deleted prefix, and replies that have not been delivered.
async fn finished_work(cluster: &TestCluster, accounts: &AccountsHandle, office: &Office) {
    accounts.ask("asker", "answered".to_owned()).await.unwrap();
    accounts.fax("faxer", "call".to_owned()).await.unwrap();
    office.jobs.enqueue_unique("dead", MailCall::fax("job".to_owned())).await.unwrap();
    office.jobs.enqueue_unique("succeeded", MailCall::send("once".to_owned())).await.unwrap();
    office.jobs.enqueue_unique("cancelled", MailCall::send("never".to_owned()).at(due_time())).await.unwrap();
    assert!(office.jobs.cancel("cancelled").await.unwrap());
    office.jobs.enqueue_unique("exported", MailCall::export(2)).await.unwrap();
    office.jobs.enqueue(MailCall::print("laser".to_owned(), 1)).await.unwrap();
    accounts.open("closed/1", "closed@example.com".to_owned()).await.unwrap();
    cluster.delete_prefix("closed/").await;
    cluster.wait_idle().await;
}

/// Leaves entities with index entries, rows, an idempotency result, reminders and outbox entries.
async fn pending_calls(accounts: &AccountsHandle) {
    accounts.open("ada", "ada@example.com".to_owned()).await.unwrap();
    accounts.with_idempotency_key("first").deposit("ada", 500).await.unwrap();
    accounts.deposit("ada", 200).await.unwrap();
    accounts.open("zoë", "zoë@example.com".to_owned()).await.unwrap();
    accounts.deposit("zoë", -30).await.unwrap();
    for text in ["first", "second", "third"] {
        accounts.tell("ada", "listener".to_owned(), text.to_owned()).await.unwrap();
    }
    accounts.ask("asker", "unanswered".to_owned()).await.unwrap();
    accounts.schedule("planner").await.unwrap();
    accounts.open("guest", "guest@example.com".to_owned()).await.unwrap();
    accounts.expire("guest").await.unwrap();
}

/// Leaves jobs that wait for a pause, for their time, for their turn and for a limit.
async fn pending_jobs(office: &Office) {
    let jobs = &office.jobs;
    jobs.enqueue(MailCall::send("ready job".to_owned())).await.unwrap();
    jobs.enqueue(AccountsCall::note("worker", "job".to_owned())).await.unwrap();
    jobs.enqueue_unique("scheduled", MailCall::send("scheduled job".to_owned()).at(due_time())).await.unwrap();
    for page in 2..=4 {
        jobs.enqueue(MailCall::print("laser".to_owned(), page)).await.unwrap();
    }
    jobs.set_limits(print_queue(), "inkjet", JobLimits::new().concurrency(0)).await.unwrap();
    jobs.enqueue(MailCall::print("inkjet".to_owned(), 1)).await.unwrap();
    jobs.enqueue_unique("late", MailCall::print("inkjet".to_owned(), 2).within(CENTURY)).await.unwrap();
}

/// Leaves a task that is running, and a deletion that only one of two shards has finished.
async fn stuck_work(accounts: &AccountsHandle, office: &Office) {
    accounts.open("closing/1", "closing@example.com".to_owned()).await.unwrap();
    office.deleter.delete("closing/").await.unwrap();
    until("one shard to finish the deletion", async || match office.deleter.progress("closing/").await.unwrap() {
        progress if progress.percent >= 50 => Ok(()),
        progress => Err(format!("{progress:?}")),
    })
    .await;

    office.jobs.enqueue_unique("exporting", MailCall::export(4)).await.unwrap();
    until("the task to store two chunks", async || match office.output.read("exporting").await.unwrap() {
        chunks if chunks == [1, 2] => Ok(()),
        chunks => Err(format!("{chunks:?}")),
    })
    .await;
}
