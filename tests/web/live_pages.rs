//! Tests that live pages converge (INV-31), stay private and have a bounded cost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use axum::{Router, extract::State, response::Html, routing::get};
use futures_util::{StreamExt as _, future::join_all};
use http::{Request, StatusCode, header};
use outpost::{App, BoxError, Module, Queries, web::Live};
use outpost_testkit::{LivePage, Setup, TestCluster, until, within};
use outpost_tests::{
    boards::{self, Board, BoardsHandle, ClicksHandle, Probe},
    cluster::nodes,
    scrape::scrape,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpSocket,
    sync::watch,
    time::sleep,
};

pub(crate) struct Site {
    pub(crate) cluster: TestCluster,
    probe: Arc<Probe>,
}

impl Site {
    pub(crate) async fn start(setup: Setup) -> Self {
        let probe = Arc::<Probe>::default();
        let shared = Arc::clone(&probe);
        Self { cluster: setup.set("metrics.listen", "127.0.0.1:0").start(move || boards::app(&shared)).await, probe }
    }

    pub(crate) async fn open(&self, node: &str, url: &str, user: &str) -> LivePage {
        self.cluster
            .open_page(node, Request::get(url).header(header::COOKIE, format!("user={user}")).body(()).unwrap())
            .await
    }

    pub(crate) async fn post(&self, node: &str, url: &str, user: &str) {
        let request = Request::post(url).header(header::COOKIE, format!("user={user}")).body("").unwrap();
        assert_eq!(self.cluster.http(node, request).await.status(), StatusCode::OK);
    }

    /// Changes the probe's value, and announces that on `node`.
    fn set(&self, node: &str, value: u64) {
        self.probe.value.store(value, SeqCst);
        self.cluster.node(node).broadcast().send("value", ()).unwrap();
    }

    /// Waits until the pages have stopped rendering, and returns the number of renders since the previous call.
    async fn renders(&self) -> u64 {
        let mut total = 0;
        loop {
            sleep(Duration::from_millis(300)).await;
            match self.probe.reads.swap(0, SeqCst) {
                0 => return total,
                reads => total += reads,
            }
        }
    }
}

#[tokio::test]
async fn page_with_a_timer_renders_without_any_change() {
    async fn clock(live: Live, renders: State<Arc<AtomicU32>>) -> Html<String> {
        live.refresh_every(Duration::from_millis(100));
        Html(format!("<p>many renders: {}", renders.fetch_add(1, SeqCst) >= 10))
    }
    let site = async || Ok::<_, BoxError>(Router::new().route("/", get(clock)).with_state(Arc::default()));
    let cluster = nodes(1).start(move || App::new("clock", "1.0.0").add(Module::web("site", site))).await;
    let mut page = cluster.open_page("n1", Request::get("/").body(()).unwrap()).await;
    page.wait_for("many renders: true").await;
}

#[tokio::test]
async fn page_follows_the_entities_that_it_reads_through_moves_and_a_crash() {
    let mut site = Site::start(nodes(3).set("cluster.lease_duration", "2s")).await;
    let boards: BoardsHandle = site.cluster.handle("n1");
    let clicks: ClicksHandle = site.cluster.handle("n1");
    let mut page = site.open("n1", "/counts/a", "").await;
    for (count, node) in (1..).zip(["n1", "n2"]) {
        for module in ["boards", "clicks"] {
            site.cluster.move_module(module, node).await;
        }
        boards.add("a", "note".to_owned()).await.unwrap();
        page.wait_for(&format!("{count} notes")).await;
        clicks.add("a").await.unwrap();
        page.wait_for(&format!("{count} clicks")).await;
    }
    site.cluster.kill("n2");
    page.wait_for("2 notes, 0 clicks").await;
    boards.add("a", "note".to_owned()).await.unwrap();
    page.wait_for("3 notes").await;
}

#[tokio::test]
async fn change_before_the_subscription_is_not_missed() {
    let site = Site::start(nodes(2)).await;
    // Opening the streams between the nodes causes a gap, which would hide a missed change.
    site.cluster.node("n1").broadcast::<()>().subscribe("other").await;
    site.probe.is_held.send_replace(true);
    let change = async {
        until("the read", async || (site.probe.reads.load(SeqCst) > 0).then_some(()).ok_or_else(String::new)).await;
        site.set("n2", 1);
        site.probe.is_held.send_replace(false);
    };
    let (mut page, ()) = tokio::join!(site.open("n1", "/value", ""), change);
    assert!(page.html().contains("value 0."));
    page.wait_for("value 1.").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn page_and_watcher_converge_while_the_link_to_the_writer_is_cut() {
    let site = Site::start(outpost_testkit::nodes(3)).await;
    let mut page = site.open("n2", "/value", "").await;
    let read = async || Ok(tonic::Response::new(site.probe.value.load(SeqCst)));
    let mut values = site.cluster.node("n2").broadcast::<u64>().watch("value", read);
    site.cluster.partition("n2", "n3");
    // The loss of the link is itself a gap, which can only cover the first changes.
    for value in 1..=4 {
        site.set("n3", value);
        page.wait_for(&format!("value {value}.")).await;
        within("the watcher", async { while *values.next().await.unwrap().unwrap() != value {} }).await;
    }
    let has_problem = |problems: &[String]| problems.iter().any(|it| it.contains("cannot receive broadcasts from n3"));
    let reported = site.cluster.wait_until_at("n1", "the problem", |view| {
        if has_problem(&view.problems) { Ok(view.problems.clone()) } else { Err(format!("{:?}", view.problems)) }
    });
    assert_eq!(reported.await.len(), 1);
    site.cluster.heal();
    let resolved = site.cluster.wait_until_at("n1", "the problem to end", |view| {
        if has_problem(&view.problems) { Err(format!("{:?}", view.problems)) } else { Ok(()) }
    });
    resolved.await;
}

#[tokio::test]
async fn every_render_is_authorized_and_no_viewer_gets_the_html_of_another() {
    let site = Site::start(nodes(2)).await;
    for (round, url) in (1..).zip(["/private", "/private/shared"]) {
        let mut ada = site.open("n1", url, "ada").await;
        let mut eve = site.open("n1", url, &format!("eve{round}")).await;
        site.post("n2", "/logout", &format!("eve{round}")).await;
        site.set("n2", round);
        assert_eq!(ada.wait_for(&format!("value {round}.")).await, format!("user ada, value {round}."));
        assert_eq!(eve.wait_closed().await, StatusCode::SEE_OTHER);
        assert_eq!(eve.html(), format!("user eve{round}, value {}.", round - 1));
    }
    // This handler is wrong to share a page that names its user.
    let mut ada = site.open("n1", "/shared", "ada").await;
    let mut bob = site.open("n1", "/shared", "bob").await;
    site.set("n2", 3);
    for page in [&mut ada, &mut bob] {
        assert_eq!(page.wait_for("value 3.").await, "user , value 3.");
    }
}

#[tokio::test]
async fn changes_are_coalesced_and_a_shared_page_renders_once() {
    let site = Site::start(nodes(1)).await;
    for (url, expected) in [("/value", 20), ("/shared", 1)] {
        let mut pages = join_all((0..20).map(|_| site.open("n1", url, ""))).await;
        site.renders().await;
        let metrics = scrape(site.cluster.node("n1")).await;
        assert_eq!(metrics.sum("outpost_live_pages", &[("route", url)]), 20.0);
        for value in 0..1000 {
            site.set("n1", expected + value);
        }
        let last = format!("value {}.", expected + 999);
        join_all(pages.iter_mut().map(|page| page.wait_for(&last))).await;
        // The first change starts a render, and all others share the next one.
        let renders = site.renders().await;
        assert!((expected..=2 * expected).contains(&renders), "{renders} renders of {url}");
    }
    outpost_tests::scrape::until(site.cluster.node("n1"), "outpost_live_pages", &[("route", "/shared")], |it| {
        it == 0.0
    })
    .await;
}

#[tokio::test]
async fn one_slow_route_cannot_hold_up_the_others() {
    let site = Site::start(nodes(1)).await;
    let urls: Vec<String> = (0..100).map(|number| format!("/tenants/{number}")).collect();
    let _slow = join_all(urls.iter().map(|url| site.open("n1", url, ""))).await;
    let mut other = site.open("n1", "/counts/a", "").await;
    site.renders().await;

    site.probe.is_held.send_replace(true);
    for number in 0..100 {
        site.cluster.node("n1").broadcast().send(&format!("{number}/"), ()).unwrap();
    }
    assert_eq!(site.renders().await, 16);
    site.cluster.handle::<ClicksHandle>("n1").add("a").await.unwrap();
    other.wait_for("1 clicks").await;
    site.open("n1", "/counts/b", "").await;
    assert_eq!(site.renders().await, 0, "no slow render should have had to time out");
}

#[tokio::test]
#[ignore = "slow"]
async fn commit_that_lands_after_its_writer_has_crashed_and_restarted_is_noticed() {
    let mut site = Site::start(nodes(2).set("cluster.lease_duration", "2s")).await;
    let mut page = site.open("n1", "/value", "").await;
    site.renders().await;
    site.cluster.kill("n2");
    site.cluster.restart("n2").await;
    // Let the gaps of the restart itself pass.
    sleep(Duration::from_secs(6)).await;
    site.probe.value.store(1, SeqCst);
    page.wait_for("value 1.").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn status_names_a_route_whose_renders_keep_failing() {
    let site = Site::start(nodes(1)).await;
    site.probe.padding.store(5 << 20, SeqCst);
    for _ in 0..3 {
        site.cluster.http("n1", Request::get("/value?outpost-live=open").body("").unwrap()).await;
    }
    for is_expected in [true, false] {
        let wait = site.cluster.wait_until("the problem to begin and end", |view| {
            let is_reported = view.problems.iter().any(|it| it.contains("the live pages of /value are failing"));
            if is_reported == is_expected { Ok(()) } else { Err(format!("{:?}", view.problems)) }
        });
        wait.await;
    }
}

#[tokio::test]
async fn slow_viewer_skips_to_the_latest_html() {
    let site = Site::start(nodes(1)).await;
    site.probe.padding.store(1 << 20, SeqCst);
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 << 10).unwrap();
    let mut slow = socket.connect(site.cluster.node("n1").ingress_address()).await.unwrap();
    slow.write_all(b"GET /value?outpost-live=open HTTP/1.1\r\nhost: site\r\n\r\n").await.unwrap();
    site.renders().await;
    site.probe.padding.store(0, SeqCst);
    let mut fast = site.open("n1", "/value", "").await;
    for value in 1..=25 {
        site.set("n1", value);
        fast.wait_for(&format!("value {value}.")).await;
    }
    let mut lines = BufReader::new(slow).lines();
    let mut received = Vec::new();
    while received.len() < 2 {
        let line = within("an event", lines.next_line()).await.unwrap().unwrap();
        received.extend(line.strip_prefix("data: \"user , ").map(|rest| rest.trim_end_matches(['"', ' ']).to_owned()));
    }
    assert_eq!(received, ["value 0.", "value 25."]);
}

#[tokio::test]
async fn other_tenants_cause_no_render_even_when_they_are_deleted() {
    let site = Site::start(nodes(2)).await;
    site.cluster.wait_indexed().await;
    let boards: BoardsHandle = site.cluster.handle("n2");
    for tenant in ["acme", "globex"] {
        boards.add(&format!("{tenant}/1"), tenant.to_owned()).await.unwrap();
    }
    // This note of Globex's board is on Initech's page.
    boards.add("globex/1", "initech".to_owned()).await.unwrap();
    let _pages = [site.open("n1", "/tenants/acme", "").await, site.open("n2", "/tenants/acme", "").await];
    let mut globex = site.cluster.node("n1").broadcast::<()>().subscribe("globex/").await;
    site.renders().await;

    boards.add("globex/2", "globex".to_owned()).await.unwrap();
    let mut initech = site.open("n1", "/tenants/initech", "").await;
    assert_eq!(initech.html(), "[] 1 notes");
    assert_eq!(site.renders().await, 2);
    site.cluster.delete_prefix("globex/").await;
    within("the gap", globex.recv()).await.unwrap_err();
    initech.wait_for("[] 0 notes").await;
    // Initech's page renders the change, and then confirms its new dependency.
    assert_eq!(site.renders().await, 2);
}

#[tokio::test]
async fn item_that_is_pushed_off_the_first_page_appears_on_the_second() {
    let (sender, queries) = watch::channel(None);
    let app = move || {
        let sender = sender.clone();
        let reader = move |queries: Queries<Board>| {
            sender.send_replace(Some(queries));
            std::future::ready(Ok::<_, BoxError>(()))
        };
        boards::app_readable_by(&Arc::default(), &["site", "reader"]).add(Module::worker("reader", reader))
    };
    let cluster = nodes(1).start(app).await;
    let queries: Queries<Board> = queries.clone().wait_for(Option::is_some).await.unwrap().clone().unwrap();
    let boards: BoardsHandle = cluster.handle("n1");
    for key in ["acme/2", "acme/3", "acme/4"] {
        boards.add(key, String::new()).await.unwrap();
    }
    let mut page = cluster.open_page("n1", Request::get("/tenants/acme").body(()).unwrap()).await;
    let list = queries.keys("acme/").limit(2);
    let boundary = list.clone().await.unwrap().next_token;
    let mut first = list.clone().until(&boundary).watch();
    assert_eq!(first.next().await.unwrap().unwrap().items.len(), 2);

    boards.add("acme/1", String::new()).await.unwrap();
    page.wait_for("[acme/1 acme/2 acme/3 acme/4]").await;
    let first = within("the first page", first.next()).await.unwrap().unwrap();
    let second = list.clone().after(&boundary).await.unwrap();
    let keys: Vec<String> = first.items.iter().chain(&second.items).map(|(key, _)| key.to_string()).collect();
    assert_eq!(keys, ["acme/1", "acme/2", "acme/3", "acme/4"]);
    assert_eq!(first.next_token, boundary);
    assert_eq!(list.until(&boundary).stream().count().await, 3);
}

#[tokio::test]
async fn other_requests_get_the_script_a_visible_redirect_or_no_stream() {
    let site = Site::start(nodes(1)).await;
    let send = async |request: http::request::Builder, body| site.cluster.http("n1", request.body(body).unwrap()).await;
    let script = send(Request::get("/admin/outpost-live.js"), "").await;
    let tag = script.headers()[header::ETAG].to_str().unwrap();
    assert!(script.body().contains(tag));
    let again = send(Request::get("/outpost-live.js").header(header::IF_NONE_MATCH, format!("W/{tag}")), "").await;
    assert_eq!(again.status(), StatusCode::NOT_MODIFIED);

    assert_eq!(send(Request::get("/login?outpost-live=open"), "").await.status(), StatusCode::NO_CONTENT);
    assert_eq!(send(Request::get("/missing?outpost-live=open"), "").await.status(), StatusCode::NOT_FOUND);
    site.probe.padding.store(5 << 20, SeqCst);
    assert_eq!(send(Request::get("/value?outpost-live=open"), "").await.status(), StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(scrape(site.cluster.node("n1")).await.sum("outpost_live_render_failures_total", &[]), 1.0);

    assert_eq!(send(Request::post("/logout"), "").await.status(), StatusCode::SEE_OTHER);
    let action = send(Request::post("/logout").header("live-action", "true"), "").await;
    assert_eq!((action.status(), action.headers()["live-location"].as_bytes()), (StatusCode::OK, &b"/login"[..]));
}
