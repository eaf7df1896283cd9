//! Tests for `outpost job` and for commands that check for pending calls.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use auctions::{
    mail::Mailer,
    v1::{AuctionHandle, BidRequest, auction_server::AuctionCall},
};
use futures_util::future::try_join_all;
use outpost::{App, BoxError, ConfigSources, Context, JobQueue, Module, Queue, RestartPolicy};
use outpost_credentials::token::Token;
use outpost_tests::postgres::Postgres;
use serde_json::{Value, json};

use crate::{cli::Shop, fake::FakeCluster};

/// Starts the auction site, whose mail provider fails while `is_down` is set.
async fn start(is_down: Arc<AtomicBool>) -> Shop {
    let mut app = auctions::app();
    let mailer = Mailer(Box::new(move |_| {
        if is_down.load(Ordering::SeqCst) { Err(tonic::Status::unavailable("the provider is down")) } else { Ok(()) }
    }));
    outpost::testing::provide(&mut app, Arc::new(mailer)).unwrap();
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:").set("delivery.max_attempts", "1");
    let cli = Shop { node: app.start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m"]).await.ok();
    cli
}

/// Sells a mug, waits for the event sent to `mail` to be dead-lettered, and returns the job list.
async fn sell_mug(cli: &Shop) -> String {
    cli.run(&["call", "--internal", "Auction/Open", r#"{"id": "mug", "title": "A mug", "seconds": 2}"#]).await.ok();
    cli.run(&["call", "--internal", "Auction/Bid", r#"{"id": "mug", "bidder": "ada", "cents": 5}"#]).await.ok();
    wait_for_queue(cli, "/auctions.v1.Mail/OnSold", "dead_letters", 1).await;
    cli.until(&["job", "list"], "run `outpost job retry --method auctions.v1.Mail/OnSold`").await
}

fn has_row(table: &str, cells: &[&str]) -> bool {
    table.lines().any(|line| line.split_whitespace().take(cells.len()).eq(cells.iter().copied()))
}

#[tokio::test]
async fn list_and_run_jobs_and_reminders() {
    let cli = start(Arc::default()).await;
    assert!(cli.run(&["module", "graph", "--window", "100ms"]).await.out.contains("mail (event Sold)"));
    cli.until(&["job", "list", "--module", "specials", "--kind", "cron"], "nightly").await;
    let summary = cli.until(&["job", "list"], "nightly").await;
    assert!(has_row(&summary, &["specials", "cron", "nightly"]), "{summary}");
    assert!(has_row(&summary, &["auctions.v1.Mail/OnSold", "active", "0", "0", "0", "0"]), "{summary}");
    assert!(has_row(&summary, &["auctions.v1.Sold", "auctions", "mail", "auctions.v1.Mail/OnSold"]), "{summary}");

    cli.run(&["job", "retry", "cron:specials:nightly"]).await.ok();
    cli.until(&["job", "list", "--module", "auctions"], "special-").await;
    assert!(cli.until(&["job", "get", "cron:specials:nightly"], "node-1").await.contains("Schedule: 0 3 * * *"));
    let all = cli.run(&["job", "list"]).await.ok();
    assert!(has_row(&all, &["-", "reminder"]) && has_row(&all, &["cron:specials:nightly", "cron"]), "{all}");
    assert!(cli.run(&["job", "retry", "cron:specials:weekly"]).await.failed(2).contains("nightly"));
    let listed = cli.run(&["job", "list", "--module", "auctions", "-o", "json"]).await.ok().parse::<Value>().unwrap();
    assert_eq!(listed["deliveries"][0]["kind"], "reminder", "{listed}");
    assert!(listed["deliveries"][0]["key"].as_str().unwrap().starts_with("special-"), "{listed}");
    assert_eq!(
        cli.run(&["job", "list", "--module", "auctions", "--state=dead-letter"]).await.ok(),
        "no matching jobs found\n"
    );
}

#[tokio::test]
async fn dead_letter_is_listed_and_cancelled() {
    let cli = start(Arc::new(AtomicBool::new(true))).await;
    let summary = sell_mug(&cli).await;
    assert!(
        has_row(&summary, &["auctions.v1.Mail/OnSold", "active", "0", "0", "0", "1", "-", "Unavailable:"]),
        "{summary}"
    );
    let listed = cli.run(&["job", "list", "--module", "auctions", "--state=dead-letter"]).await.ok();
    assert!(has_row(&listed, &["-", "call", "auctions.v1.Mail/OnSold", "dead-letter"]), "{listed}");

    // The event is in its sender's outbox rather than in the jobs table, but every filter finds it.
    let row = ["-", "call", "auctions.v1.Mail/OnSold", "dead-letter"];
    for filter in ["--limit=1", "--state=dead-letter", "--method=Mail/OnSold", "--kind=call", "--key=mug"] {
        let listed = cli.run(&["job", "list", filter]).await.ok();
        assert!(has_row(&listed, &row), "{filter}: {listed}");
    }
    for filter in ["--state=scheduled", "--state=running", "--method=Billing/OnSold", "--kind=job", "--key=cup"] {
        let listed = cli.run(&["job", "list", filter]).await.ok();
        assert!(!listed.contains("Mail/OnSold"), "{filter}: {listed}");
    }

    let error = cli.run(&["job", "cancel", "--module", "auctions", "--key", "cup"]).await.failed(1);
    assert!(error.contains("no matching dead letters found"), "{error}");
    let cancel =
        ["job", "cancel", "--module", "auctions", "--key", "mug", "--method", "Mail/OnSold", "--reason", "by hand"];
    assert_eq!(cli.run(&cancel).await.ok(), "cancelled 1 job\n");
    let audit = cli.run(&["cluster", "audit"]).await.ok();
    assert!(audit.contains("deliveries-discarded") && audit.contains("by hand"), "{audit}");
    assert_eq!(
        cli.run(&["job", "list", "--module", "auctions", "--state=dead-letter"]).await.ok(),
        "no matching jobs found\n"
    );
    cli.run(&["job", "retry", "--module", "auctions"]).await.failed(1);
}

#[tokio::test]
async fn paused_method_receives_its_events_once_it_is_resumed() {
    let cli = start(Arc::default()).await;
    let error = cli.run(&["job", "pause", "Mail/OnSlod"]).await.failed(2);
    assert!(error.contains("did you mean `auctions.v1.Mail/OnSold`"), "{error}");
    let pause = ["job", "pause", "Mail/OnSold", "--author", "ada", "--reason", "outage"];
    assert!(cli.run(&pause).await.ok().starts_with("paused the jobs of auctions.v1.Mail/OnSold"));
    assert_eq!(cli.run(&pause).await.ok(), "auctions.v1.Mail/OnSold is already paused\n");
    let status = cli.run(&["status", "--check"]).await.ok();
    assert!(status.contains("auctions.v1.Mail/OnSold was paused by ada") && status.contains(": outage"), "{status}");

    cli.run(&["call", "--internal", "Auction/Open", r#"{"id": "mug", "title": "A mug", "seconds": 2}"#]).await.ok();
    cli.run(&["call", "--internal", "Auction/Bid", r#"{"id": "mug", "bidder": "ada", "cents": 5}"#]).await.ok();
    // The other subscriber is not affected.
    cli.until(&["call", "--internal", "Billing/Get", r#"{"buyer": "ada"}"#], "mug").await;
    let queue = wait_for_queue(&cli, "/auctions.v1.Mail/OnSold", "waiting", 1).await;
    assert_eq!(queue["paused"]["reason"], "outage", "{queue}");
    assert_eq!(queue["delivered"], 0, "{queue}");
    assert_eq!(queue["error"], "", "a pause is not an error");
    let summary = cli.run(&["job", "list"]).await.ok();
    assert!(has_row(&summary, &["auctions.v1.Mail/OnSold", "paused"]), "{summary}");

    let listed = cli.run(&["job", "list", "--method", "Mail/OnSold"]).await.ok();
    assert!(
        has_row(&listed, &["auctions.v1.Mail/OnSold", "paused", "1"]) && !listed.contains("no matching"),
        "{listed}"
    );

    let resume = ["job", "resume", "auctions.v1.Mail/OnSold"];
    assert_eq!(cli.run(&resume).await.ok(), "resumed the jobs of auctions.v1.Mail/OnSold\n");
    assert_eq!(cli.run(&resume).await.ok(), "auctions.v1.Mail/OnSold is not paused\n");
    wait_for_queue(&cli, "/auctions.v1.Mail/OnSold", "delivered", 1).await;
    let audit = cli.run(&["cluster", "audit"]).await.ok();
    assert_eq!([audit.matches("deliveries-paused").count(), audit.matches("deliveries-resumed").count()], [1, 1]);

    cli.run(&["job", "pause", "--all", "--author", "ada"]).await.ok();
    cli.until(&["status"], "all jobs were paused by ada").await;
    let summary = cli.run(&["job", "list"]).await.ok();
    assert!(has_row(&summary, &["auctions.v1.Mail/OnSold", "paused"]), "{summary}");
    assert!(cli.run(&["job", "resume", "--all"]).await.ok().starts_with("resumed all jobs"));
}

/// Waits until `field` has the expected value in the summary of a method, and returns that summary.
async fn wait_for_queue(cli: &Shop, method: &str, field: &str, expected: u64) -> Value {
    let end = tokio::time::Instant::now() + crate::tool::TIMEOUT;
    loop {
        let summary: Value = cli.run(&["job", "list", "-o", "json"]).await.ok().parse().unwrap();
        let mut queues = summary["methods"].as_array().unwrap().iter();
        if let Some(queue) = queues.find(|queue| queue["method"] == method && queue[field] == expected) {
            return queue.clone();
        }
        assert!(tokio::time::Instant::now() < end, "expected {field} of {method} to be {expected}: {summary:#}");
    }
}

#[tokio::test]
async fn pause_survives_a_restart_and_the_removal_of_its_method() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("sqlite:{}/store.db", dir.path().display());
    let sources = ConfigSources::on_free_ports().set("store.url", &store);
    let cli = Shop { node: auctions::app().start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m"]).await.ok();
    cli.run(&["job", "pause", "Mail/OnSold"]).await.ok();
    cli.node.stop().await;

    let idle = Module::worker("idle", async || Ok::<_, BoxError>(()));
    let cli = Shop { node: App::new("auctions", "2.0.0").add(idle).start(&sources).await.unwrap() };
    cli.until(&["status"], "1 paused method").await;
    assert_eq!(cli.run(&["job", "resume", "Mail/OnSold"]).await.ok(), "resumed the jobs of auctions.v1.Mail/OnSold\n");
    cli.run(&["job", "pause", "Mail/OnSold"]).await.failed(2);
}

/// Starts the auction site with one operator, who has `permissions`. Returns the path of that operator's token.
async fn start_with_operator(dir: &Path, permissions: &str) -> (Shop, String) {
    let token = Token::new([1; 32]);
    let operators = dir.join("operators.toml");
    std::fs::write(&operators, format!("[ci]\n{permissions}\ntoken_sha256 = ['{}']", token.hash())).unwrap();
    let token_file = dir.join("token").to_str().unwrap().to_owned();
    std::fs::write(&token_file, token.secret()).unwrap();
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:");
    let sources = sources.set("admin.operators", operators.to_str().unwrap());
    let cli = Shop { node: auctions::app().start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m", "--token-file", &token_file]).await.ok();
    (cli, token_file)
}

#[tokio::test]
async fn read_scope_shows_only_the_backlogs() {
    let dir = tempfile::tempdir().unwrap();
    let (cli, token_file) = start_with_operator(dir.path(), "scope = 'read'").await;
    let listed = cli.run(&["job", "list", "--token-file", &token_file]).await;
    assert!(listed.code == Some(0) && listed.err.starts_with("warning: only backlogs are shown"), "{listed:?}");
    assert!(has_row(&listed.out, &["auctions.v1.Mail/OnSold", "active"]), "{listed:?}");
    let error = cli.run(&["job", "list", "--state=dead-letter", "--token-file", &token_file]).await.failed(1);
    assert!(error.contains("PERMISSION_DENIED"), "{error}");
}

#[tokio::test]
async fn operate_scope_can_run_a_cron_job_but_not_cancel_it() {
    const ID: &str = "cron:specials:nightly";
    let dir = tempfile::tempdir().unwrap();
    let (cli, token_file) = start_with_operator(dir.path(), "scope = 'operate'").await;
    cli.until(&["job", "list", "--token-file", &token_file], ID).await;
    assert!(cli.run(&["job", "retry", ID, "--token-file", &token_file]).await.ok().contains("triggered"));
    let error = cli.run(&["job", "cancel", ID, "--token-file", &token_file]).await.failed(1);
    assert!(error.contains("PERMISSION_DENIED"), "{error}");
}

#[tokio::test]
async fn operator_only_lists_and_pauses_their_own_modules() {
    let dir = tempfile::tempdir().unwrap();
    let (cli, token_file) = start_with_operator(dir.path(), "scope = 'admin'\nmodules = ['mail']").await;
    let token_file = token_file.as_str();
    let listed = cli.run(&["job", "list", "--token-file", token_file]).await.ok();
    assert!(listed.ends_with("no matching jobs found\n"), "{listed}");

    cli.run(&["job", "pause", "Mail/OnSold", "--token-file", token_file]).await.ok();
    for others in ["Billing/OnSold", "--all"] {
        let error = cli.run(&["job", "pause", others, "--token-file", token_file]).await.failed(1);
        assert!(error.contains("PERMISSION_DENIED"), "{error}");
    }
}

/// Enqueues a bid for each of two auctions that don't exist yet.
async fn bidder(ctx: Context, jobs: JobQueue<AuctionHandle>) -> Result<(), BoxError> {
    ctx.supervise("bid", RestartPolicy::OnFailure, move || {
        let jobs = jobs.clone();
        async move {
            for id in ["mug", "cup"] {
                let bid = BidRequest { id: id.to_owned(), bidder: "ada".to_owned(), cents: 5 };
                jobs.enqueue_unique(id, AuctionCall::bid(&bid)).await?;
            }
            Ok(())
        }
    });
    Ok(())
}

const BID: &str = "/auctions.v1.Auction/Bid";

/// Starts a node, and waits until the two jobs of [`bidder`] have become dead letters.
async fn start_with_dead_jobs() -> Shop {
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:").set("delivery.max_attempts", "1");
    let app = auctions::app().add(Module::worker("bidder", bidder));
    let cli = Shop::serving(app, &sources).await;
    cli.until(&["status"], "run `outpost job list --state dead-letter`").await;
    wait_for_queue(&cli, BID, "dead_letters", 2).await;
    cli
}

#[tokio::test]
async fn single_jobs_are_listed_shown_retried_and_cancelled() {
    let cli = start_with_dead_jobs().await;
    let listed = cli.run(&["job", "list", "--method", "Auction/Bid", "--limit", "1"]).await.ok();
    assert!(listed.contains("auctions.v1.Auction/Bid  dead-letter") && listed.contains("more not shown"), "{listed}");
    let scheduled = cli.until(&["job", "list", "--state", "scheduled"], "cron:specials:nightly").await;
    assert!(!scheduled.contains("mug"), "{scheduled}");
    assert!(cli.run(&["job", "list", "--method", "Auction/Bit"]).await.failed(2).contains("did you mean"));
    assert!(cli.run(&["job", "get", "vase"]).await.failed(2).contains(r#"job "vase" not found"#));

    cli.run(&["call", "--internal", "Auction/Open", r#"{"id": "mug", "title": "A mug", "seconds": 600}"#]).await.ok();
    cli.run(&["job", "retry", "mug"]).await.ok();
    let shown = cli.until(&["job", "get", "mug"], "succeeded").await;
    assert!(shown.matches("node-1").count() == 2 && shown.contains("the auction is not open"), "{shown}");
    assert_eq!(cli.run(&["job", "cancel", "cup", "--reason", "by hand"]).await.ok(), "cancelled job `cup`\n");
    let job: Value = cli.run(&["job", "get", "cup", "-o", "json"]).await.ok().parse().unwrap();
    assert_eq!([&job["state"], &job["sender"]], ["cancelled", "bidder"]);
    for command in ["retry", "cancel"] {
        assert!(cli.run(&["job", command, "mug"]).await.err.contains("its state is `succeeded`"));
    }
    let audit = cli.run(&["cluster", "audit"]).await.ok();
    assert!(audit.contains("job-cancelled") && audit.contains("by hand"), "{audit}");
    // A deletion that takes more than a second also prints its progress.
    let deleted = cli.run(&["entity", "delete", "--prefix", "acme/", "--yes"]).await;
    assert!(deleted.code == Some(0) && deleted.out.contains("outpost-jobs"), "{deleted:?}");
    assert!(deleted.err.lines().all(|line| line.contains("% done")), "{deleted:?}");
}

async fn schedule_bids<const COUNT: usize>(jobs: JobQueue<AuctionHandle>) -> Result<(), BoxError> {
    let bid = AuctionCall::bid(&BidRequest { id: "mug".to_owned(), ..BidRequest::default() });
    let bid = bid.after(Duration::from_secs(3600));
    try_join_all((0..COUNT).map(|_| jobs.enqueue(bid.clone()))).await?;
    Ok(())
}

#[tokio::test]
async fn filters_search_all_jobs() {
    let app = auctions::app().add(Module::worker("bidder", schedule_bids::<1001>));
    let cli = Shop::serving(app, &ConfigSources::on_free_ports().set("store.url", "sqlite::memory:")).await;
    cli.until(&["job", "list", "--kind=cron", "--state=scheduled"], "cron:specials:nightly").await;
    cli.until(&["job", "list", "--state=scheduled", "--limit=1000"], "more not shown").await;
    for filter in ["--kind=cron", "--module=specials"] {
        let listed: Value =
            cli.run(&["job", "list", "--state=scheduled", filter, "-o", "json"]).await.ok().parse().unwrap();
        assert_eq!(
            [&listed["jobs"][0]["id"], &listed["is_truncated"]],
            [&json!("cron:specials:nightly"), &json!(false)]
        );
    }
    assert_eq!(cli.run(&["job", "list", "--kind=job", "--key=none"]).await.ok(), "no matching jobs found\n");
}

#[tokio::test]
async fn cancel_with_pending_includes_the_healthy_jobs_of_a_method() {
    let cli = start_with_dead_jobs().await;
    cli.run(&["job", "pause", "Auction/Bid"]).await.ok();
    cli.run(&["job", "retry", "mug"]).await.ok();
    cli.until(&["job", "get", "mug"], "is paused").await;
    let cancelled = cli.run(&["job", "cancel", "--method", "Auction/Bid", "--pending"]).await.ok();
    assert!(cancelled.starts_with("cancelled 2 jobs"), "{cancelled}");
    cli.until(&["job", "get", "mug"], "cancelled").await;
}

#[tokio::test]
async fn slow_cancellation_on_postgres_finishes_and_leaves_nothing_in_the_list() {
    let database = Postgres::database().await;
    let app = auctions::app().add(Module::worker("bidder", schedule_bids::<3000>));
    let cli = Shop::serving(app, &ConfigSources::on_free_ports().set("store.url", &database.url())).await;
    wait_for_queue(&cli, BID, "pending", 3000).await;
    // Cancelling takes 12 seconds, and without their deadline, the cancelled rows stay as they are.
    database
        .sql(
            "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
                 IF NEW.number % 100 = 0 THEN PERFORM pg_sleep(0.4); END IF; NEW.deadline_ms = 0; RETURN NEW; END $$; \
             CREATE TRIGGER slow BEFORE UPDATE OF mark ON outpost_jobs FOR EACH ROW WHEN (NEW.mark = 1) \
                 EXECUTE FUNCTION slow()",
        )
        .await;

    let cancelled = cli.run(&["job", "cancel", "--method=Auction/Bid", "--pending"]).await;
    assert!(cancelled.code == Some(0) && cancelled.out.starts_with("cancelled 3000 jobs"), "{cancelled:?}");
    assert!(cancelled.err.contains("still updating"), "{cancelled:?}");
    let listed = cli.run(&["job", "list", "--method=Auction/Bid", "--state=scheduled"]).await.ok();
    assert_eq!(listed, "no matching jobs found\n");
}

#[tokio::test]
async fn jobs_are_listed_retried_and_cancelled_by_method() {
    let cli = start_with_dead_jobs().await;
    for (filter, kept) in [
        ("--method=Auction/Bid", ""),
        ("--state=dead-letter", ""),
        ("--module=auctions", " --module auctions"),
        ("--kind=job", " --kind job"),
        ("--limit=10", ""),
    ] {
        let listed = cli.run(&["job", "list", filter]).await.ok();
        assert_eq!(listed.matches("Auction/Bid  dead-letter").count(), 2, "each job has one row: {listed}");
        assert!(listed.contains(&format!("`outpost job retry --method auctions.v1.Auction/Bid{kept}`")), "{listed}");
    }
    let listed: Value =
        cli.run(&["job", "list", "--kind", "job", "--limit", "2", "-o", "json"]).await.ok().parse().unwrap();
    assert!(listed["jobs"][1].is_object() && listed["deliveries"][0].is_null(), "{listed}");
    assert!(cli.run(&["job", "retry", "--method", "Auction/Open"]).await.failed(1).contains("add --pending"));
    assert!(cli.run(&["job", "retry", "Auction/Bid"]).await.failed(2).contains("use --method"));
    cli.run(&["job", "retry", "--name", "nightly"]).await.failed(2);

    cli.run(&["call", "--internal", "Auction/Open", r#"{"id": "mug", "title": "A mug", "seconds": 600}"#]).await.ok();
    assert_eq!(cli.run(&["job", "retry", "--method", "Auction/Bid"]).await.ok(), "retrying 2 jobs\n");
    cli.until(&["call", "Auction/Get", r#"{"id": "mug"}"#], "ada").await;
    wait_for_queue(&cli, BID, "pending", 1).await;
    wait_for_queue(&cli, BID, "dead_letters", 1).await;
    assert_eq!(cli.run(&["job", "cancel", "--method", "Auction/Bid"]).await.ok(), "cancelled 1 job\n");
    assert_eq!(cli.run(&["job", "list", "--state=dead-letter"]).await.ok(), "no matching jobs found\n");
}

struct Payments;

#[outpost::service]
impl Payments {
    pub async fn charge(&self, tenant: String) -> outpost::Result<()> {
        Err(tonic::Status::unavailable(format!("the bank of {tenant} is down")).into())
    }
}

#[tokio::test]
async fn suggested_command_keeps_the_filters_of_the_list() {
    async fn charge_tenants(jobs: JobQueue<PaymentsHandle>) -> Result<(), BoxError> {
        for tenant in ["-ada's shop", "acme"] {
            jobs.enqueue(PaymentsCall::charge(tenant.to_owned())).await?;
        }
        Ok(())
    }
    let queue = Queue::of::<PaymentsChargeArgs>().key(|args| args.tenant.clone()).max_attempts(1);
    let payments = Module::service("payments", || Payments).queue(queue);
    let app = App::new("shop", "1.0.0").add(payments).add(Module::worker("billing", charge_tenants));
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:");
    let cli = Shop::serving(app, &sources).await;
    wait_for_queue(&cli, "/Payments/charge", "dead_letters", 2).await;

    let listed = cli.run(&["job", "list", "--state=dead-letter", "--key=-ada's shop"]).await.ok();
    let command = listed.split('`').find(|text| text.starts_with("outpost job cancel")).unwrap();
    let words = shlex::split(command).unwrap();
    let arguments: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
    assert_eq!(cli.run(&arguments).await.ok(), "cancelled 1 job\n", "{command}");
    assert!(cli.run(&["job", "list", "--state=dead-letter"]).await.ok().contains("acme"));
}

#[tokio::test]
async fn json_has_each_job_in_one_list_and_a_total_that_ignores_the_limit() {
    let cli = start_with_dead_jobs().await;
    for (limit, listed_jobs) in [("--limit=1", 1), ("--limit=10", 2)] {
        let listed = cli.run(&["job", "list", "--state=dead-letter", limit, "-o", "json"]).await.ok();
        let listed: Value = listed.parse().unwrap();
        assert_eq!(listed["jobs"].as_array().unwrap().len(), listed_jobs);
        assert_eq!([&listed["deliveries"], &listed["total"]], [&json!([]), &json!(2)], "{listed}");
    }
    let listed = cli.run(&["job", "list", "--method=Auction/Bid", "--state=scheduled", "-o", "json"]).await.ok();
    assert_eq!(listed.parse::<Value>().unwrap()["total"], 0, "{listed}");
}

#[tokio::test]
async fn mistaken_selection_is_refused_with_one_that_works() {
    let cli = start_with_dead_jobs().await;
    for command in ["list", "retry", "cancel"] {
        let error = cli.run(&["job", command, "--module=auctions", "--name=Auction/Bid"]).await.failed(2);
        assert!(error.contains("use --method auctions.v1.Auction/Bid"), "{error}");
    }
    let error = cli.run(&["job", "cancel", "--module=specials", "--all"]).await.failed(1);
    assert!(error.contains("select them with --method or --name, and add --pending"), "{error}");
    let error = cli.run(&["job", "pause", "cron:specials:nightly"]).await.failed(2);
    assert!(error.contains("outpost job cancel cron:specials:nightly"), "{error}");
}

#[tokio::test]
async fn export_fails_until_the_pending_call_is_delivered() {
    let is_down = Arc::new(AtomicBool::new(true));
    let cli = start(Arc::clone(&is_down)).await;
    sell_mug(&cli).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("auctions.jsonl");
    let export = ["entity", "export", "auctions", path.to_str().unwrap()];
    let error = cli.run(&export).await.failed(1);
    assert!(error.contains("pending call") && error.contains("--leave-pending"), "{error}");
    assert!(!path.exists());
    let forced = cli.run(&["entity", "export", "auctions", "--leave-pending"]).await;
    assert!(
        forced.code == Some(0) && forced.out.contains("A mug") && forced.err.contains("pending call"),
        "{forced:?}"
    );

    is_down.store(false, Ordering::SeqCst);
    assert_eq!(cli.run(&["job", "retry", "--module", "auctions", "--pending"]).await.ok(), "retrying 1 job\n");
    let exported = async { while cli.run(&export).await.code != Some(0) {} };
    tokio::time::timeout(crate::tool::TIMEOUT, exported).await.unwrap();
    assert!(path.exists());
}

#[tokio::test]
async fn export_fails_if_a_call_becomes_pending_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cart.jsonl");
    // The fake reports no pending calls on the initial check, one with the only page, and two on the final check.
    let error = FakeCluster::start().await.run(&["entity", "export", "cart", path.to_str().unwrap()]).await.failed(1);
    assert!(error.contains("module `cart` has 2 pending calls"), "{error}");
    assert!(!path.exists());
}

#[tokio::test]
async fn retry_fails_if_node_or_shard_is_unreachable() {
    let fake = FakeCluster::start().await;
    fake.change_module("cart", |cart| {
        cart.state_class = "durable".to_owned();
        cart.state = "degraded".to_owned();
    });
    let output = fake.run(&["job", "retry", "--module", "cart"]).await;
    assert_eq!(output.out, "retrying 2 jobs\n");
    let error = output.failed(1);
    assert!(error.contains("node-3: node is down") && error.contains("module cart is degraded"), "{error}");
}

#[tokio::test]
async fn list_refuses_a_filter_that_the_node_ignores() {
    let fake = FakeCluster::start().await;
    assert!(fake.run(&["job", "list", "--state", "ready"]).await.ok().contains("unfiltered"));
    for filter in [["--module", "cart"], ["--kind", "cron"], ["--key", "ada"]] {
        let error = fake.run(&[&["job", "list", "--state", "ready"][..], &filter].concat()).await.failed(1);
        assert!(error.contains("the node is too old to filter jobs"), "{error}");
    }
}
