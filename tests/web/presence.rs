//! Tests that presence follows pages and guards on all nodes.

use std::time::Duration;

use futures_util::StreamExt as _;
use http::{Request, header};
use outpost::Presence;
use outpost_tests::cluster::nodes;
use tokio::time::{Instant, timeout};

use crate::live_pages::Site;

#[tokio::test]
async fn members_join_type_and_leave_on_any_node() {
    let site = Site::start(nodes(2)).await;
    let mut ada = site.open("n1", "/rooms/a", "ada").await;
    assert_eq!(ada.html(), "[ada]");
    let _elsewhere = site.open("n2", "/rooms/b", "eve").await;
    let bob = site.open("n2", "/rooms/a", "bob").await;
    assert_eq!(bob.html(), "[ada bob]", "the first render should include the members of other nodes");
    assert_eq!(ada.next_html().await, "[ada bob]");

    site.post("n1", "/rooms/a/typing", "bob").await;
    assert_eq!(ada.next_html().await, "[ada bob...]");
    assert_eq!(ada.next_html().await, "[ada bob]");

    // Bob reloads his page. The old stream ends once the new HTML has loaded, and the new one takes a while to open.
    site.cluster.http("n2", Request::get("/rooms/a").header(header::COOKIE, "user=bob").body("").unwrap()).await;
    drop(bob);
    timeout(Duration::from_millis(1200), ada.next_html()).await.unwrap_err();
    drop(site.open("n1", "/rooms/a", "bob").await);
    let left_at = Instant::now();
    assert_eq!(ada.next_html().await, "[ada]");
    assert!(left_at.elapsed() < Duration::from_secs(3), "the load of the page should have stopped counting");
}

#[tokio::test]
async fn members_of_a_stopped_node_have_time_to_reconnect() {
    let mut site = Site::start(nodes(2)).await;
    site.cluster.move_module("boards", "n2").await;
    let mut ada = site.open("n1", "/rooms/a", "ada").await;
    let _bob = site.open("n2", "/rooms/a", "bob").await;
    ada.wait_for("bob").await;
    // A slow handover keeps the node running after it has closed its streams.
    site.cluster.store().slow(Duration::from_millis(700));
    tokio::select! {
        _ = site.cluster.stop("n2") => panic!("the node should still be handing over its modules"),
        changed = timeout(Duration::from_millis(1500), ada.next_html()) => changed.unwrap_err(),
    };
}

#[tokio::test]
#[ignore = "slow"]
async fn members_of_a_crashed_node_expire_and_the_others_stay() {
    let mut site = Site::start(nodes(3)).await;
    let mut ada = site.open("n1", "/rooms/a", "ada").await;
    let _pages = [site.open("n2", "/rooms/a", "bob").await, site.open("n3", "/rooms/a", "eve").await];
    ada.wait_for("[ada bob eve]").await;
    site.cluster.kill("n3");
    assert_eq!(timeout(Duration::from_secs(15), ada.next_html()).await.unwrap(), "[ada bob]");
    timeout(Duration::from_secs(5), ada.next_html()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn guard_keeps_a_member_present_until_a_moment_after_it_is_dropped() {
    let lobby = Presence::<String>::detached();
    let mut updates = lobby.watch("lobby");
    assert!(updates.next().await.unwrap().is_empty());
    let guard = lobby.join("lobby", "ada", &"Ada".to_owned()).unwrap();
    assert_eq!(updates.next().await.unwrap()["ada"], "Ada");
    timeout(Duration::from_secs(60), updates.next()).await.unwrap_err();
    drop(guard);
    assert!(timeout(Duration::from_millis(800), updates.next()).await.unwrap().unwrap().is_empty());
    assert!(lobby.join("lobby", "ada", &"x".repeat(1024)).unwrap_err().message().contains("the limit is 1024"));
}
