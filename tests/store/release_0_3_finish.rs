//! Opens a store that [`write`](crate::release_0_3_write::write) has filled, checks its contents, and finishes its work.

use std::time::{Duration, UNIX_EPOCH};

use outpost::{Code, Handle as _, JobLimits, JobState, Status};
use outpost_proto::admin::v1::{ChangeDeliveriesRequest, ChangeJobRequest, JobsRequest};
use outpost_testkit::{TestCluster, until};

use crate::{
    release_0_3::{PAUSED, PAUSED_IN_BOOKS, SNAPSHOT_PAUSED, start},
    release_0_3_bank::{
        self, AMOUNTS, Account, AccountsHandle, BALANCES, BooksHandle, DEPOSITS, EMAILS, MailCall, Office, World, YEAR,
        due_time, print_queue,
    },
    release_store::{Engine, Store},
};

const CRON_JOB: &str = "cron:office:report";

/// The next version of the application, running on the store.
struct Bank {
    cluster: TestCluster,
    accounts: AccountsHandle,
    office: Office,
    world: World,
}

pub(crate) async fn finish(store: &Store) {
    let world = World::default();
    let (cluster, office) = start(store, "1.1.0", &world, &release_0_3_bank::MIGRATIONS).await;
    // The store is a copy of the one that was recorded.
    cluster.resume("*").await;
    let bank = Bank { accounts: cluster.handle("n1"), cluster, office, world };

    bank.check_entities().await;
    bank.check_jobs().await;
    bank.finish_interrupted_work().await;
    bank.finish_paused_work().await;
    bank.retry_dead_letters().await;
    if store.engine() == Engine::Postgres {
        bank.finish_transactions(store).await;
    }
    bank.finish_scheduled_work().await;

    assert_eq!(store.query("SELECT method FROM outpost_outbox").await, [""; 0]);
    let unfinished = store.query("SELECT id FROM outpost_jobs WHERE expires_ms = 0").await;
    assert_eq!(unfinished, [CRON_JOB]);
}

fn sorted(mut texts: Vec<String>) -> Vec<String> {
    texts.sort();
    texts
}

impl Bank {
    async fn notes(&self, key: &str) -> Vec<String> {
        self.accounts.get(key).await.unwrap().notes
    }

    async fn state(&self, job: &str) -> JobState {
        self.office.jobs.get(job).await.unwrap().unwrap_or_else(|| panic!("job `{job}` is gone")).state
    }

    async fn check_entities(&self) {
        let ada = Account { email: Some("ada@example.com".to_owned()), cents: 700, notes: Vec::new() };
        assert_eq!(self.accounts.with_idempotency_key("first").deposit("ada", 500).await.unwrap(), 500);
        assert_eq!(self.accounts.get("ada").await.unwrap(), ada);

        let queries = &self.office.accounts;
        let balances = queries.index(BALANCES).await.unwrap().items;
        let balances: Vec<_> = balances.iter().map(|(key, account)| format!("{key} {}", account.cents)).collect();
        assert_eq!(balances, ["zoë -30", "ada 700"]);
        assert_eq!(queries.find(EMAILS, "ada@example.com").await.unwrap().unwrap().1, ada);
        let taken = self.accounts.open("eve", "zoë@example.com".to_owned()).await.unwrap_err();
        assert_eq!(Status::from(taken).code(), Code::AlreadyExists);

        // A new row follows the stored ones, and a new event follows those in the outbox.
        assert_eq!(self.accounts.deposit("ada", 1).await.unwrap(), 701);
        assert_eq!(queries.collection(DEPOSITS, "ada").await.unwrap().items, [(1, 500), (2, 200), (3, 1)]);
        let amounts = queries.index(AMOUNTS).await.unwrap().items;
        assert_eq!(amounts.iter().map(|(_, _, cents)| *cents).collect::<Vec<_>>(), [-30, 1, 200, 500]);

        let blocked = self.accounts.get("closed/1").await.unwrap_err();
        assert_eq!(Status::from(blocked).code(), Code::NotFound);
    }

    async fn check_jobs(&self) {
        let jobs = &self.office.jobs;
        assert!(!jobs.enqueue_unique("succeeded", MailCall::send("twice".to_owned())).await.unwrap());
        assert_eq!(self.state("succeeded").await, JobState::Succeeded);
        assert_eq!(self.state("cancelled").await, JobState::Cancelled);
        assert_eq!(self.office.output.read("exported").await.unwrap(), [1, 2]);
        assert_eq!(jobs.get("scheduled").await.unwrap().unwrap().due_at, Some(due_time()));

        let dead = jobs.get("dead").await.unwrap().unwrap();
        assert_eq!(dead.state, JobState::DeadLetter);
        let errors: Vec<_> = dead.attempts.iter().map(|attempt| attempt.error.as_deref()).collect();
        assert_eq!(errors, [Some("Unavailable: the provider is down")]);

        let request = JobsRequest { id: CRON_JOB.to_owned(), ..Default::default() };
        let cron = self.cluster.any_admin().jobs(request).await.unwrap().into_inner().jobs.remove(0);
        let enqueued_at = UNIX_EPOCH + Duration::from_millis(cron.enqueued_ms);
        assert!(enqueued_at <= dead.enqueued_at, "the cron job was replaced: {cron:?}");
    }

    async fn finish_interrupted_work(&self) {
        until("the task to finish", async || match self.state("exporting").await {
            JobState::Succeeded => Ok(()),
            state => Err(format!("{state:?}")),
        })
        .await;
        assert_eq!(self.office.output.read("exporting").await.unwrap(), [1, 2, 3, 4]);
        assert_eq!(self.world.effects("export"), ["3", "4"]);

        self.cluster.wait_deleted().await;
        assert_eq!(self.office.accounts.find(EMAILS, "closing@example.com").await.unwrap(), None);
    }

    async fn finish_paused_work(&self) {
        self.cluster.wait_idle().await;
        assert_eq!(self.notes("asker").await, [""; 0], "the pause in the snapshot was lost");
        assert_eq!(self.world.effects("mail"), [""; 0], "a pause in the log was lost");
        for method in PAUSED.into_iter().chain([SNAPSHOT_PAUSED]) {
            self.cluster.resume(method).await;
        }
        self.cluster.wait_idle().await;

        let mails = sorted(self.world.effects("mail"));
        assert_eq!(mails, ["goodbye, closing/1", "ready job", "unanswered call", "unanswered job"]);
        let replies = ["answered call", "answered job", "unanswered call", "unanswered job"];
        let replies = replies.map(|text| format!("{text}: {}", text.to_uppercase()));
        assert_eq!(sorted(self.notes("asker").await), replies);
        assert_eq!(self.notes("listener").await, ["first", "second", "third"]);
        assert_eq!(self.notes("worker").await, ["job"]);
        assert_eq!(self.world.effects("laser"), ["page 2", "page 3", "page 4"]);

        // Only the events of one sender have an order.
        let (of_zoe, of_ada): (Vec<_>, Vec<_>) = self.world.effects("receipt").into_iter().partition(|it| it == "-30");
        assert_eq!(of_zoe, ["-30"]);
        assert_eq!(of_ada, ["500", "200", "1"]);
    }

    async fn retry_dead_letters(&self) {
        assert_eq!(self.world.effects("fax"), [""; 0]);
        let mut admin = self.cluster.any_admin();
        admin.change_job(ChangeJobRequest { id: "dead".to_owned(), ..Default::default() }).await.unwrap();
        let request = ChangeDeliveriesRequest { module: "accounts".to_owned(), ..Default::default() };
        admin.change_deliveries(request).await.unwrap();
        self.cluster.wait_idle().await;
        assert_eq!(sorted(self.world.effects("fax")), ["call", "job"]);
    }

    async fn finish_transactions(&self, store: &Store) {
        let books: BooksHandle = self.cluster.handle("n1");
        assert_eq!(books.with_idempotency_key("audit").audit().await.unwrap(), 1);
        for method in PAUSED_IN_BOOKS {
            self.cluster.resume(method).await;
        }
        self.cluster.wait_idle().await;

        let entries = store.query("SELECT text FROM entries ORDER BY id").await;
        let (events, others): (Vec<_>, Vec<_>) = entries.into_iter().partition(|text| text.starts_with("event"));
        assert_eq!(events, ["event 1", "event 2", "event 3"]);
        assert_eq!(sorted(others), ["audit", "job", "unique job"]);
        assert_eq!(self.notes("auditor").await, ["call from SQL"]);
        assert_eq!(store.query("SELECT version FROM _sqlx_migrations ORDER BY version").await, ["1", "2"]);
        assert_eq!(store.query("SELECT state ->> 'cents' FROM entities_accounts WHERE key = 'zoë'").await, ["-30"]);
    }

    async fn finish_scheduled_work(&self) {
        assert_eq!(self.notes("planner").await, [""; 0]);
        assert!(self.office.accounts.get("guest").await.unwrap().is_some());
        // The cron job has already caught up if a year has begun since the store was written.
        let reports = self.world.effects("cron").len();
        let mails = self.world.effects("mail").len();
        self.cluster.advance(due_time().duration_since(self.cluster.now()).unwrap()).await;

        let notes = sorted(self.notes("planner").await);
        assert_eq!(notes, ["cron reminder", "delayed call", "periodic reminder", "reminder"]);
        assert_eq!(self.office.accounts.get("guest").await.unwrap(), None);
        assert_eq!(self.world.effects("mail")[mails..], ["scheduled job"]);
        assert_eq!(self.world.effects("cron").len(), reports + 1);

        assert_eq!(self.state("late").await, JobState::Failed);
        assert_eq!(self.world.effects("inkjet"), [""; 0], "the limit of the key was lost");
        self.office.jobs.set_limits(print_queue(), "inkjet", JobLimits::new()).await.unwrap();
        self.cluster.advance(YEAR).await;
        assert_eq!(self.world.effects("inkjet"), ["page 1"]);
        let repeated = sorted(self.notes("planner").await.split_off(notes.len()));
        assert_eq!(repeated, ["cron reminder", "periodic reminder"]);
    }
}
