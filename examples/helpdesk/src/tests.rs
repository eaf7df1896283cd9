//! Tests that use the site over HTTP, and advance the cluster's clock. `tests/e2e/helpdesk.py` uses it in a browser.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{Json, Router, routing::post};
use outpost_testkit::{TestCluster, nodes, until};
use reqwest::{Client, StatusCode};
use tokio::{net::TcpListener, time::Instant};
use tonic::{Request, Response, Status};

use crate::{
    DAY,
    providers::http_client,
    v1::{Notice, ProvidersServer, Team, providers_server::Providers},
};

/// A browser with a session cookie.
struct Browser {
    client: Client,
    site: String,
    cookie: String,
}

impl Browser {
    fn new(cluster: &TestCluster) -> Self {
        let client = http_client().no_proxy().build().unwrap();
        Self { client, site: format!("http://{}", cluster.node("n1").ingress_address()), cookie: String::new() }
    }

    async fn sign_up(cluster: &TestCluster, name: &str, card: &str) -> Self {
        let mut browser = Self::new(cluster);
        let email = format!("{name}@example.org");
        let form = [("team", "Acme"), ("name", name), ("email", &email), ("password", "long enough"), ("card", card)];
        assert_eq!(browser.post("/signup", &form).await.status(), StatusCode::SEE_OTHER);
        browser
    }

    async fn post(&mut self, path: &str, form: &[(&str, &str)]) -> reqwest::Response {
        let request = self.client.post(format!("{}{path}", self.site)).header("cookie", &self.cookie);
        let response = request.form(form).send().await.unwrap();
        if let Some(cookie) = response.headers().get("set-cookie") {
            self.cookie = cookie.to_str().unwrap().split(';').next().unwrap().to_owned();
        }
        response
    }

    async fn get(&self, path: &str) -> reqwest::Response {
        self.client.get(format!("{}{path}", self.site)).header("cookie", &self.cookie).send().await.unwrap()
    }

    async fn page(&self, path: &str) -> String {
        self.get(path).await.error_for_status().unwrap().text().await.unwrap()
    }

    /// Opens a ticket and returns its path.
    async fn open(&mut self, subject: &str) -> String {
        self.post("/", &[("text", subject)]).await.headers()["location"].to_str().unwrap().to_owned()
    }
}

/// Providers that record their calls.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<String>>>);

impl Recorder {
    fn record(&self, call: String, is_refused: bool) -> Result<Response<()>, Status> {
        self.0.lock().unwrap().push(call);
        if is_refused { Err(Status::failed_precondition("refused")) } else { Ok(Response::new(())) }
    }

    fn take(&self) -> Vec<String> {
        let mut calls = std::mem::take(&mut *self.0.lock().unwrap());
        calls.sort();
        calls
    }
}

#[tonic::async_trait]
impl Providers for Recorder {
    async fn charge(&self, team: Request<Team>) -> Result<Response<()>, Status> {
        self.record(format!("charge {}", team.get_ref().card), team.get_ref().card == "declined")
    }

    async fn review(&self, team: Request<Team>) -> Result<Response<()>, Status> {
        self.record(format!("review {}", team.get_ref().card), team.get_ref().card == "stolen")
    }

    async fn refund(&self, team: Request<Team>) -> Result<Response<()>, Status> {
        self.record(format!("refund {}", team.get_ref().card), false)
    }

    async fn mail(&self, notice: Request<Notice>) -> Result<Response<()>, Status> {
        self.record(format!("{}: {}", notice.get_ref().to, notice.get_ref().text), false)
    }

    async fn webhook(&self, _: Request<Notice>) -> Result<Response<()>, Status> {
        unreachable!("no team has a webhook")
    }
}

#[tokio::test]
async fn onboarding_and_digest_follow_the_clock() {
    let providers = Recorder::default();
    let cluster = nodes(1).fake(ProvidersServer::new(providers.clone())).start(crate::app).await;
    // The ticket must count toward the digest even if its event overtakes the call that creates the team.
    cluster.pause("Teams/Start").await;
    let mut ada = Browser::sign_up(&cluster, "ada", "valid").await;
    let bob = Browser::sign_up(&cluster, "bob", "declined").await;
    let eve = Browser::sign_up(&cluster, "eve", "stolen").await;
    let again = [("team", "Copy"), ("name", "Ada"), ("email", "ADA@example.org"), ("password", "long enough")];
    assert_eq!(Browser::new(&cluster).post("/signup", &again).await.status(), StatusCode::CONFLICT);
    ada.open("Printer on fire").await;
    cluster.wait_idle().await;
    cluster.resume("Teams/Start").await;
    cluster.wait_idle().await;
    assert_eq!(providers.take(), ["charge declined", "charge stolen", "charge valid"]);
    assert!(ada.page("/team").await.contains("in review"));

    cluster.advance(DAY).await;
    let expected = [
        "ada@example.org: Ticket updates since your last digest: 1",
        "ada@example.org: Your subscription is active.",
        "eve@example.org: We could not verify your payment, and have refunded it.",
        "refund stolen",
        "review stolen",
        "review valid",
    ];
    assert_eq!(providers.take(), expected);
    for (browser, plan) in [(&ada, ">Active<"), (&bob, ">Card declined<"), (&eve, ">Refunded<")] {
        assert!(browser.page("/team").await.contains(plan), "{plan}");
    }

    cluster.advance(30 * DAY).await;
    assert_eq!(providers.take(), [""; 0], "a team without updates gets no digest");
    assert_eq!(ada.get("/").await.headers()["location"], "/login", "the session should have expired");
}

#[tokio::test]
async fn teams_are_isolated_and_can_be_deleted() {
    let cluster = nodes(1).start(crate::app).await;
    let mut ada = Browser::sign_up(&cluster, "ada", "valid").await;
    let mut eve = Browser::sign_up(&cluster, "eve", "valid").await;
    let ticket = ada.open("Secret plans").await;
    assert_eq!(eve.get(&ticket).await.status(), StatusCode::NOT_FOUND);
    assert_eq!(eve.post(&ticket, &[("closed", "true")]).await.status(), StatusCode::NOT_FOUND);
    assert!(ada.page("/").await.contains("Secret plans") && !eve.page("/").await.contains("Secret plans"));

    let mut bob = Browser::new(&cluster);
    let account = [("name", "Bob"), ("email", "bob@example.org"), ("password", "long enough"), ("team", "Takeover")];
    ada.post("/team/members", &account).await.error_for_status().unwrap();
    let guess = [("email", "bob@example.org"), ("password", "not the password")];
    assert_eq!(bob.post("/login", &guess).await.status(), StatusCode::UNAUTHORIZED);
    bob.post("/login", &account).await.error_for_status().unwrap();
    assert!(bob.page(&ticket).await.contains("Secret plans"));
    assert_eq!(bob.post("/team/delete", &[]).await.status(), StatusCode::FORBIDDEN);

    ada.post("/team/delete", &[]).await.error_for_status().unwrap();
    assert_eq!(bob.get(&ticket).await.headers()["location"], "/login");
    let ada = Browser::sign_up(&cluster, "ada", "valid").await;
    assert!(!ada.page("/").await.contains("Secret plans"), "the address is free again, and starts a new team");
    assert!(eve.page("/team").await.contains("eve@example.org"));
    eve.post("/logout", &[]).await;
    assert_eq!(eve.get("/").await.headers()["location"], "/login");
}

#[tokio::test]
async fn webhooks_are_rate_limited() {
    let received = Recorder::default();
    let inbox = received.clone();
    let hook = post(move |notice: Json<Notice>| async move { inbox.0.lock().unwrap().push(notice.0.text) });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut server = tokio::task::JoinSet::new();
    server.spawn(axum::serve(listener, Router::new().route("/", hook)).into_future());

    let cluster = nodes(1).set("modules.providers.allow_http", "true").start(crate::app).await;
    // The setting must survive even if it overtakes the call that creates the team.
    cluster.pause("Teams/Start").await;
    let mut ada = Browser::sign_up(&cluster, "ada", "valid").await;
    ada.post("/team/webhook", &[("webhook", &url)]).await.error_for_status().unwrap();
    cluster.resume("Teams/Start").await;
    cluster.wait_idle().await;
    let started = Instant::now();
    for number in 0..8 {
        ada.open(&number.to_string()).await;
    }
    until("all webhooks", async || match received.0.lock().unwrap().len() {
        8 => Ok(()),
        count => Err(format!("{count} have arrived")),
    })
    .await;
    assert!(started.elapsed() > Duration::from_millis(1200), "at most five are sent per second");
    assert_eq!(received.take(), Vec::from_iter((0..8).map(|number| format!("ada wrote: {number}"))));
}
