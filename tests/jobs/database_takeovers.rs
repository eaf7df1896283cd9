//! A database that was taken over from another cluster sends nothing until an operator resumes its deliveries.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use outpost::{App, BoxError, Context, Cron, Module};
use outpost_proto::admin::v1::PauseMethodRequest;
use outpost_tests::{admin::shown_for, durations::MINUTE, engine::Engine, on_both_engines};

use crate::fixture::{Office, Program, ProviderCall, Rig, SenderHandle, task};

on_both_engines!(taken_over_database_starts_with_all_deliveries_paused);

fn with_cron_job(app: App, runs: Arc<AtomicUsize>) -> App {
    app.add(Module::worker("office", move |ctx: Context| {
        let runs = Arc::clone(&runs);
        ctx.cron("report", Cron::new("* * * * *", "UTC").unwrap(), move || {
            runs.fetch_add(1, SeqCst);
            std::future::ready(Ok(()))
        });
        std::future::ready(Ok::<_, BoxError>(()))
    }))
}

async fn taken_over_database_starts_with_all_deliveries_paused(engine: Engine) {
    let rig = Arc::new(Rig::default());
    let runs = Arc::new(AtomicUsize::new(0));
    let app = {
        let rig = Arc::clone(&rig);
        let runs = Arc::clone(&runs);
        move |node: &str| with_cron_job(Program::PLAIN.app(&rig, node), Arc::clone(&runs))
    };
    let mut office = Office { cluster: engine.nodes(1).start_each(app).await, rig };
    office.send("ada", [ProviderCall::mail(task("call")).after(MINUTE)]).await;
    office.cluster.handle::<SenderHandle>("n1").remind("bob", task("reminder")).await.unwrap();

    // A restart alone pauses nothing.
    office.cluster.stop("n1").await;
    office.cluster.restart("n1").await;
    assert_eq!(office.cluster.view_at("n1").await.paused_methods, []);
    office.cluster.stop("n1").await;
    engine.sql("UPDATE outpost_cluster SET secret_id = '', name = ''").await;
    let earlier_runs = runs.load(SeqCst);
    office.cluster.restart("n1").await;

    office.cluster.advance(3 * MINUTE).await;
    shown_for(&office.cluster, "sender", "all deliveries are paused").await;
    assert_eq!((office.rig.count(""), runs.load(SeqCst)), (0, earlier_runs));
    assert_eq!(engine.sql("SELECT sum(reminder_count) FROM outpost_entities").await, ["1"]);

    let resume = PauseMethodRequest { method: "*".to_owned(), ..PauseMethodRequest::default() };
    office.cluster.any_admin().pause_method(resume).await.unwrap();
    office.rig.attempted("call", 1).await;
    office.rig.attempted("reminder", 1).await;
    office.cluster.wait_idle().await;
    assert!(runs.load(SeqCst) > earlier_runs);

    // The store has an owner again, so the next start is an ordinary one.
    office.cluster.stop("n1").await;
    office.cluster.restart("n1").await;
    assert_eq!(office.cluster.view_at("n1").await.paused_methods, []);
}
