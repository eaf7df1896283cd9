//! A database that was taken over from another cluster sends nothing until an operator resumes its deliveries.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use outpost::{App, BoxError, Context, Cron, Module};
use outpost_proto::admin::v1::PauseMethodRequest;
use outpost_tests::{
    admin::shown_for,
    durations::MINUTE,
    engine::Engine,
    on_both_engines,
    steps::{
        Program, ProviderCall, REMINDING, Rig, Steps, task,
        v1::{Plan, sender_server::SenderCall},
    },
};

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
    let mut steps = Steps { cluster: engine.nodes(1).start_each(app).await, rig };
    steps.send("ada", [ProviderCall::mail(&task("call")).after(MINUTE)]).await;
    let reminded = Plan { key: REMINDING.to_owned(), task: Some(task("reminder")), ..Plan::default() };
    steps.send(REMINDING, [SenderCall::send(&reminded).typed()]).await;

    // A restart alone pauses nothing.
    steps.cluster.stop("n1").await;
    steps.cluster.restart("n1").await;
    assert_eq!(steps.cluster.view_at("n1").await.paused_methods, []);
    steps.cluster.stop("n1").await;
    engine.sql("UPDATE outpost_cluster SET secret_id = '', name = ''").await;
    let earlier_runs = runs.load(SeqCst);
    steps.cluster.restart("n1").await;

    steps.cluster.advance(3 * MINUTE).await;
    shown_for(&steps.cluster, "sender", "all deliveries are paused").await;
    assert_eq!((steps.rig.count(""), runs.load(SeqCst)), (0, earlier_runs));
    assert_eq!(engine.sql("SELECT sum(reminder_count) FROM outpost_entities").await, ["1"]);

    let resume = PauseMethodRequest { method: "*".to_owned(), ..PauseMethodRequest::default() };
    steps.cluster.any_admin().pause_method(resume).await.unwrap();
    steps.rig.attempted("call", 1).await;
    steps.rig.attempted("reminder", 1).await;
    steps.cluster.wait_idle().await;
    assert!(runs.load(SeqCst) > earlier_runs);

    // The store has an owner again, so the next start is an ordinary one.
    steps.cluster.stop("n1").await;
    steps.cluster.restart("n1").await;
    assert_eq!(steps.cluster.view_at("n1").await.paused_methods, []);
}
