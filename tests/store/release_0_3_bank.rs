//! The application that has written the stores of 0.3.0.
//!
//! Those stores contain the names of its modules, methods, arguments, fields and indexes, and the checksum of its first
//! migration. Adapt the code to changes in Outpost's API, but keep all of these.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use outpost::{CallMetadata, Event, JobOutput, Key, PrefixDeleter, Queue, Rate, prelude::*, sql::Migrations};
use serde::{Deserialize, Serialize};
use sqlx::{
    SqlSafeStr as _,
    migrate::{Migration, MigrationType, Migrator},
};
use tokio::sync::watch;

pub(crate) const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The lifetime of everything that expires, which therefore still exists whenever a test opens the store.
pub(crate) const CENTURY: Duration = YEAR.saturating_mul(100);

/// Returns the time for which all delayed work is scheduled: noon on June 1, 2200.
pub(crate) fn due_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(7_271_208_000)
}

/// The world outside of the store.
#[derive(Clone, Default)]
pub(crate) struct World {
    /// Whether some of the work fails or hangs, and so stays in the store.
    pub(crate) has_outage: bool,
    effects: Arc<Mutex<Vec<String>>>,
    pub(crate) office: watch::Sender<Option<Office>>,
}

impl World {
    fn record(&self, effect: String) {
        self.effects.lock().unwrap().push(effect);
    }

    /// Returns the effects of one kind, in the order in which they have happened.
    pub(crate) fn effects(&self, kind: &str) -> Vec<String> {
        let prefix = format!("{kind}: ");
        let effects = self.effects.lock().unwrap();
        effects.iter().filter_map(|effect| effect.strip_prefix(&prefix)).map(str::to_owned).collect()
    }

    fn check_outage(&self) -> Result<(), Status> {
        if self.has_outage { Err(Status::unavailable("the provider is down")) } else { Ok(()) }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) email: Option<String>,
    pub(crate) cents: i64,
    pub(crate) notes: Vec<String>,
}

pub(crate) const EMAILS: Index<Account, String> = Index::unique("emails", |account| account.email.clone());
pub(crate) const BALANCES: Index<Account, i64> =
    Index::new("balances", |account| (account.cents != 0).then_some(account.cents));
pub(crate) const DEPOSITS: Collection<Account, u64, i64> = Collection::new("deposits");
pub(crate) const AMOUNTS: Index<Account, i64, (Key, u64, i64)> =
    Index::rows("amounts", DEPOSITS, |(_, _, cents)| Some(*cents));

#[derive(Debug, Serialize, Deserialize, Event)]
pub(crate) struct Deposited(i64);

#[derive(Dependencies)]
struct Senders {
    outbox: Outbox<(AccountsHandle, MailHandle)>,
    jobs: JobQueue<MailHandle>,
    deposited: Topic<Deposited>,
}

pub(crate) struct Accounts {
    senders: Senders,
    pub(crate) world: World,
}

#[outpost::service]
impl Accounts {
    pub async fn get(&self, account: &Entity<Account>) -> Account {
        Account::clone(account)
    }

    pub async fn open(&self, account: &mut Entity<Account>, email: String) {
        account.email = Some(email);
    }

    /// Returns the new balance.
    pub async fn deposit(&self, account: &mut Entity<Account>, cents: i64) -> outpost::Result<i64> {
        account.cents += cents;
        DEPOSITS.push(account, &cents)?;
        self.senders.deposited.publish(account, &Deposited(cents))?;
        Ok(account.cents)
    }

    pub async fn note(&self, account: &mut Entity<Account>, text: String) {
        account.notes.push(text);
    }

    /// Sends a note to another account.
    pub async fn tell(&self, account: &mut Entity<Account>, to: String, text: String) -> outpost::Result<()> {
        Ok(self.senders.outbox.send(account, AccountsCall::note(&to, text))?)
    }

    /// Sends a call and a job that have replies.
    pub async fn ask(&self, account: &mut Entity<Account>, text: String) -> outpost::Result<()> {
        self.senders.outbox.send(account, MailCall::send(format!("{text} call")).reply_to(AccountsCall::sent))?;
        self.senders.jobs.enqueue_in(account, MailCall::send(format!("{text} job")).reply_to(AccountsCall::sent))?;
        Ok(())
    }

    pub async fn sent(&self, account: &mut Entity<Account>, reply: Reply<MailSendArgs, String>) {
        let response = match reply.outcome {
            Outcome::Done(response) => response,
            Outcome::Failed(status) | Outcome::Unknown(status) => status.to_string(),
        };
        account.notes.push(format!("{}: {response}", reply.request.text));
    }

    pub async fn fax(&self, account: &mut Entity<Account>, text: String) -> outpost::Result<()> {
        Ok(self.senders.outbox.send(account, MailCall::fax(text))?)
    }

    /// Schedules a note for the due time, in each of the ways that an entity has.
    pub async fn schedule(&self, account: &mut Entity<Account>) -> outpost::Result<()> {
        let key = account.key().clone();
        let note = |text: &str| AccountsCall::note(&key, text.to_owned()).at(due_time());
        account.remind("once", note("reminder"))?;
        account.remind("periodic", note("periodic reminder").every(YEAR))?;
        account.remind("cron", note("cron reminder").cron(&yearly()))?;
        Ok(self.senders.outbox.send(account, note("delayed call"))?)
    }

    pub async fn expire(&self, account: &mut Entity<Account>) -> outpost::Result<()> {
        Ok(account.expire_at(due_time())?)
    }
}

impl Accounts {
    async fn close(&self, account: &mut Entity<Account>) -> Result<(), Status> {
        if account.key().as_bytes().starts_with(b"closing/") {
            self.world.check_outage()?;
        }
        self.senders.outbox.send(account, MailCall::send(format!("goodbye, {}", account.key())))
    }
}

pub(crate) struct Mail {
    pub(crate) output: JobOutput<u32>,
    pub(crate) world: World,
}

#[outpost::service]
impl Mail {
    /// Returns the text in upper case.
    pub async fn send(&self, text: String) -> String {
        self.world.record(format!("mail: {text}"));
        text.to_uppercase()
    }

    /// Becomes a dead letter during an outage.
    pub async fn fax(&self, text: String) -> outpost::Result<()> {
        self.world.check_outage()?;
        self.world.record(format!("fax: {text}"));
        Ok(())
    }

    /// Has a queue with limits for each printer.
    pub async fn print(&self, printer: String, page: u32) {
        self.world.record(format!("{printer}: page {page}"));
    }

    /// Appends the numbers from 1 to `last` to its output. During an outage, it hangs before 3.
    pub async fn export(&self, metadata: &CallMetadata, last: u32) -> outpost::Result<()> {
        let mut output = self.output.open(metadata).await?;
        for number in (1..=last).skip(output.earlier().len()) {
            if number == 3 && self.world.has_outage {
                std::future::pending::<()>().await;
            }
            output.append(&number).await?;
            self.world.record(format!("export: {number}"));
        }
        Ok(())
    }

    #[subscribe]
    pub async fn on_deposited(&self, event: Deposited) {
        self.world.record(format!("receipt: {}", event.0));
    }
}

pub(crate) fn print_queue() -> Queue<MailPrintArgs> {
    let queue = Queue::of::<MailPrintArgs>().key(|job| job.printer.clone()).ordered();
    queue.rate(Rate::per_second(1000)).rate_per_key(Rate::per_second(1000))
}

#[derive(Debug, Serialize, Deserialize, Event)]
pub(crate) struct Audited(String);

/// The part of the application that has SQL tables.
#[derive(Dependencies)]
pub(crate) struct Books {
    pub(crate) jobs: JobQueue<BooksHandle>,
    outbox: Outbox<AccountsHandle>,
    audited: Topic<Audited>,
}

#[outpost::service]
impl Books {
    /// Sends each kind of message that a transaction can, and returns the ID of its own entry.
    pub async fn audit(&self, tx: &mut Tx) -> outpost::Result<i64> {
        self.jobs.enqueue_in(tx, BooksCall::book("job".to_owned()))?;
        self.jobs.enqueue_unique_in(tx, BooksCall::book("unique job".to_owned()))?;
        self.outbox.send(tx, AccountsCall::note("auditor", "call from SQL".to_owned()))?;
        for number in 1..=3 {
            self.audited.publish(&mut tx.ordered_by("audit"), &Audited(format!("event {number}")))?;
        }
        Ok(insert(tx, "audit").await?)
    }

    pub async fn book(&self, tx: &mut Tx, text: String) -> outpost::Result<i64> {
        Ok(insert(tx, &text).await?)
    }

    #[subscribe]
    pub async fn on_audited(&self, tx: &mut Tx, event: Audited) -> outpost::Result<()> {
        insert(tx, &event.0).await?;
        Ok(())
    }
}

async fn insert(tx: &mut Tx, text: &str) -> sqlx::Result<i64> {
    sqlx::query_scalar("INSERT INTO entries (text) VALUES ($1) RETURNING id").bind(text).fetch_one(&mut **tx).await
}

/// The file that `cargo sqlx prepare` would write for [`insert`], without its hash.
const QUERY_FILE: &str = r#"{
    "db_name": "PostgreSQL",
    "query": "INSERT INTO entries (text) VALUES ($1) RETURNING id",
    "describe": {
        "columns": [{"ordinal": 0, "name": "id", "type_info": "Int8"}],
        "parameters": {"Left": ["Text"]},
        "nullable": [false]
    }
}"#;

/// The application's SQL migrations. The stores have only applied the first.
pub(crate) const MIGRATIONS: [&str; 2] = [
    "CREATE TABLE entries (id bigint GENERATED ALWAYS AS IDENTITY, text text NOT NULL)",
    "ALTER TABLE entries ADD COLUMN author text",
];

/// The parameters of a module, through which the tests enqueue jobs and run queries.
#[derive(Clone, Dependencies)]
pub(crate) struct Office {
    pub(crate) jobs: JobQueue<(MailHandle, AccountsHandle)>,
    pub(crate) output: JobOutput<u32>,
    pub(crate) accounts: Queries<Account>,
    pub(crate) deleter: PrefixDeleter,
}

fn yearly() -> Cron {
    Cron::new("@yearly", "UTC").unwrap()
}

fn accounts(world: World) -> Module {
    Module::entities("accounts", move |senders: Senders| Accounts { senders, world: world.clone() })
        .sharded(Shards::new(2))
        .index(EMAILS)
        .index(BALANCES)
        .collection(DEPOSITS)
        .index(AMOUNTS)
        .on_delete(Accounts::close)
        .readable_by(["office"])
}

fn mail(world: World) -> Module {
    Module::service("mail", move |output: JobOutput<u32>| Mail { output, world: world.clone() })
        .queue(Queue::of::<MailSendArgs>().retention(CENTURY))
        .queue(Queue::of::<MailExportArgs>().retention(CENTURY))
        .queue(Queue::of::<MailFaxArgs>().max_attempts(1))
        .queue(print_queue())
}

fn office(world: World) -> Module {
    let factory = move |ctx: Context, office: Office| {
        world.office.send_replace(Some(office));
        let world = world.clone();
        ctx.cron("report", yearly(), move || {
            world.record("cron: report".to_owned());
            std::future::ready(Ok(()))
        });
        std::future::ready(Ok::<_, BoxError>(()))
    };
    Module::worker("office", factory).on_every_node()
}

/// Returns the application without its SQL tables.
pub(crate) fn app(version: &str, world: &World) -> App {
    App::new("bank", version).add(accounts(world.clone())).add(mail(world.clone())).add(office(world.clone()))
}

/// Adds the SQL tables, which need PostgreSQL.
pub(crate) fn with_books(app: App, scripts: &[&'static str]) -> App {
    let mut migrations = Vec::new();
    for (version, script) in (1..).zip(scripts) {
        migrations.push(Migration::new(version, "entries".into(), MigrationType::Simple, script.into_sql_str(), false));
    }
    let migrations = Migrations::new(Migrator::with_migrations(migrations), &[QUERY_FILE]);
    app.migrations(migrations).add(Module::service("books", |books: Books| books))
}
