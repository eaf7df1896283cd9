//! Entities, events, jobs, replies, reminders and broadcasts with serde types.

use http::Request;
use outpost::Handle as _;
use outpost_tests::desk::{self, AuthorsHandle, Body, DAY, Message, TicketsHandle, text};
use serde_json::json;
use uuid::Uuid;

#[tokio::test]
async fn entities_keep_foreign_types_and_deduplicate_calls() {
    let (cluster, _) = desk::start().await;
    let author = Uuid::new_v4();
    let form = Body::Form { fields: json!({"tags": ["a", null, 1.5]}) };
    for node in ["n1", "n2"] {
        let tickets = cluster.handle::<TicketsHandle>(node).with_idempotency_key("first");
        assert_eq!(tickets.post(author, author, form.clone(), None).await.unwrap(), 1, "{node}");
        let reused = tickets.post(author, author, Body::Empty, None).await.unwrap_err();
        assert!(reused.to_string().starts_with("INVALID_ARGUMENT"), "{reused}");
    }
    cluster.move_module("tickets", "n1").await;
    let tickets: TicketsHandle = cluster.handle("n2");
    assert_eq!(tickets.get(author).await.unwrap().messages, [Message { author, body: form }]);
    assert_eq!(tickets.get(17).await.unwrap().messages, []);
}

#[tokio::test]
async fn events_reach_each_subscriber_under_its_own_key() {
    let (cluster, attempts) = desk::start().await;
    let tickets: TicketsHandle = cluster.handle("n1");
    let [ada, bob] = [Uuid::new_v4(), Uuid::new_v4()];
    for author in [ada, bob, ada] {
        tickets.post("1", author, text("hi"), None).await.unwrap();
    }
    tickets.post("1", bob, text(&"x".repeat(101)), None).await.unwrap_err();
    cluster.wait_idle().await;

    let authors: AuthorsHandle = cluster.handle("n2");
    assert_eq!([authors.posts(ada).await.unwrap(), authors.posts(bob).await.unwrap()], [vec![1, 3], vec![2]]);
    assert_eq!(Vec::from_iter(attempts.to("log").into_iter().map(|(number, _)| number)), ["1", "2", "3"]);
}

#[tokio::test]
async fn a_saga_receives_the_response_or_the_refusal() {
    let (cluster, attempts) = desk::start().await;
    let tickets: TicketsHandle = cluster.handle("n1");
    for address in ["flaky@example.com", "nobody"] {
        tickets.survey("1", address.to_owned()).await.unwrap();
        cluster.wait_idle().await;
    }
    let surveys = tickets.get("1").await.unwrap().surveys;
    assert_eq!(surveys, ["flaky@example.com: sent as 2", r#"nobody: Some(BadAddress("nobody"))"#]);
    assert_eq!(attempts.to("nobody").len(), 1, "a refusal is final");
}

#[tokio::test]
async fn a_job_is_retried_with_the_same_idempotency_key() {
    let (cluster, attempts) = desk::start().await;
    let response = cluster.http("n1", Request::post("/tickets/7/share").body("flaky@example.com").unwrap()).await;
    assert_eq!(response.status(), 200, "{}", response.body());
    cluster.wait_idle().await;

    let [first, second] = attempts.to("flaky@example.com").try_into().unwrap();
    assert_eq!(first, second);
    assert!(first.0 == "see ticket 7" && first.1.is_some(), "{first:?}");
}

#[tokio::test]
async fn a_reminder_calls_its_method() {
    let (cluster, _) = desk::start().await;
    let tickets: TicketsHandle = cluster.handle("n1");
    tickets.close_later("1").await.unwrap();
    cluster.advance(DAY / 2).await;
    assert!(!tickets.get("1").await.unwrap().is_closed);
    cluster.advance(DAY).await;
    assert!(tickets.get("1").await.unwrap().is_closed);
}

#[tokio::test]
async fn a_stream_resumes_after_a_move() {
    let (cluster, _) = desk::start().await;
    let tickets: TicketsHandle = cluster.handle("n1");
    let mut numbers = tickets.follow("1", 0).await.unwrap();
    for (number, node) in [(1, "n1"), (2, "n2"), (3, "n1")] {
        tickets.post("1", Uuid::nil(), text("hi"), None).await.unwrap();
        assert_eq!(numbers.message().await.unwrap(), Some(number));
        cluster.move_module("tickets", node).await;
    }
}
