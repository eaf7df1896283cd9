//! How Rust services are registered, placed, traced and replaced with fakes.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use axum::{Router, routing::get};
use http::Request;
use outpost::{CallMetadata, ConfigSources, Result, State, prelude::*};
use outpost_tests::{
    ScriptedService,
    cluster::nodes,
    collector::Collector,
    desk::{self, Attempts, MailError, MailFake, MailHandle, PostError, TicketsHandle, text},
    traces::{PARENT, TRACE, exporting, stop},
    v1::{Ask, KindsHandle, kinds_server::KindsServer},
};
use tracing_subscriber::{layer::SubscriberExt as _, util::SubscriberInitExt as _};
use uuid::Uuid;

struct Whoami(Context);

#[outpost::service]
impl Whoami {
    pub async fn node(&self) -> String {
        self.0.node().to_owned()
    }
}

#[tokio::test]
async fn a_service_without_state_runs_on_every_node() {
    let cluster = nodes(2).start(|| App::new("app", "1").add(Module::service("whoami", Whoami))).await;
    cluster.hosts_of("whoami", 2).await;
    for node in ["n1", "n2"] {
        assert_eq!(cluster.handle::<WhoamiHandle>(node).node().await.unwrap(), node);
    }
}

#[tokio::test]
async fn a_service_with_state_runs_on_one_node() {
    let module = || Module::service("whoami", |ctx, _: State<outpost::SerdeState<u32>>| Whoami(ctx));
    let cluster = nodes(2).start(move || App::new("app", "1").add(module())).await;
    let host = cluster.host_of("whoami").await;
    for node in ["n1", "n2"] {
        assert_eq!(cluster.handle::<WhoamiHandle>(node).node().await.unwrap(), host);
    }
}

#[tokio::test]
async fn a_cron_job_of_a_service_on_every_node_runs_once() {
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&runs);
    let new = move |ctx: Context| {
        let runs = Arc::clone(&counted);
        ctx.cron("daily", Cron::new("@daily", "UTC").unwrap(), move || {
            runs.fetch_add(1, SeqCst);
            async { Ok::<_, BoxError>(()) }
        });
        Whoami(ctx)
    };
    let cluster = nodes(2).start(move || App::new("app", "1").add(Module::service("whoami", new.clone()))).await;
    cluster.hosts_of("whoami", 2).await;
    cluster.advance(desk::DAY).await;
    assert_eq!(runs.load(SeqCst), 1);
}

async fn page(body: &'static str) -> std::result::Result<Router, BoxError> {
    Ok(Router::new().fallback(get(body)))
}

#[tokio::test]
async fn one_module_serves_both_kinds_of_service_and_its_routes() {
    let app = || {
        let both = |ctx| outpost::services(Whoami(ctx)).and(KindsServer::new(ScriptedService::default()));
        App::new("app", "1")
            .add(
                Module::service("comments", both)
                    .stateless()
                    .routes(|| page("comments"))
                    .at("/articles/{slug}/comments"),
            )
            .add(Module::web("articles", || page("articles")).at("/articles"))
    };
    let cluster = nodes(2).start(app).await;
    cluster.move_module("comments", "n2").await;
    assert_eq!(cluster.handle::<WhoamiHandle>("n1").node().await.unwrap(), "n2");
    cluster.handle::<KindsHandle>("n1").unary(Ask::default()).await.unwrap();
    for (path, module) in [("/articles/rust/comments/1", "comments"), ("/articles/rust", "articles")] {
        assert_eq!(cluster.http("n1", Request::get(path).body("").unwrap()).await.body(), module);
    }
}

#[tokio::test]
async fn overlapping_routes_fail_at_startup() {
    let app = App::new("app", "1")
        .add(Module::service("comments", Whoami).routes(|| page("")).at("/articles/{slug}/comments"))
        .add(Module::web("feed", || page("")).at("/articles/feed"));
    let error = app.start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
    assert!(error.contains("/articles/{slug}/comments") && error.contains("/articles/feed"), "{error}");
}

#[derive(Clone)]
struct Bounces;

impl MailFake for Bounces {
    async fn send(&self, _: &CallMetadata, to: String, _: String) -> Result<usize, MailError> {
        Err(MailError::BadAddress(to).into())
    }
}

#[tokio::test]
async fn a_fake_replaces_a_service() {
    let bounced = || MailError::BadAddress("ada@example.com".to_owned());
    let error =
        MailHandle::over(Bounces.into_service()).send("ada@example.com".into(), String::new()).await.unwrap_err();
    assert_eq!(error.refusal(), Some(&bounced()));

    let cluster = nodes(1).fake(Bounces.into_service()).start(|| desk::app(&Attempts::default())).await;
    let tickets: TicketsHandle = cluster.handle("n1");
    let error = tickets.post("1", Uuid::nil(), text("hi"), Some("ada@example.com".into())).await.unwrap_err();
    assert_eq!(error.refusal(), Some(&PostError::Mail(bounced())));
}

#[tokio::test]
async fn a_trace_follows_calls_across_nodes() {
    let _subscriber = tracing_subscriber::registry().with(outpost::trace_layer()).set_default();
    let collector = Collector::start(tonic::transport::Server::builder()).await;
    let (cluster, _) = desk::start_with(exporting(2, &collector, "parentbased_always_on")).await;
    let request = Request::post("/Tickets/post/1").header("traceparent", format!("00-{TRACE}-{PARENT}-01"));
    let body = serde_json::json!({"author": Uuid::nil(), "body": "Empty", "cc": "ada@example.com"}).to_string();
    assert_eq!(cluster.http("n2", request.body(body).unwrap()).await.body(), "1");
    stop(cluster).await;

    let tree = collector.tree(PARENT, &["name", "outpost.node"]);
    assert!(tree.starts_with("Tickets/post n2\n") && tree.contains(" Mail/send n1\n"), "{tree}");
}
