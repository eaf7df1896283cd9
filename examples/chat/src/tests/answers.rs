use std::time::Duration;

use axum::http::StatusCode;
use serde_json::json;

use super::browser::{Browser, location};
use super::{setup, start};

const FINISHED: &str = r#"aria-busy="false""#;

#[tokio::test]
async fn answer_reaches_every_viewer_word_by_word() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let session = ada.start("Hello?").await;
    let bob = ada.invite(&session, "Bob").await;
    let mut pages = [ada.open(&session).await, bob.open(&session).await];
    pages[0].wait_for(">Bob</li>").await;

    let request = provider.next().await;
    assert_eq!(request.headers["authorization"], "Bearer test-key");
    assert_eq!(request.body["model"], "test-model");
    let stream = request.stream();
    for (word, text) in [("Good", "<p>Good</p>"), (" morning", "<p>Good morning</p>")] {
        stream.say(word);
        for page in &mut pages {
            page.wait_for(text).await;
        }
    }
    assert_eq!(
        bob.ask(&session, "Me too").await.status(),
        StatusCode::CONFLICT
    );
    stream.write(": keep-alive\r\n\r\ndata: {\"choices\": null, \"usage\": {}}\r\n\r\n");
    stream.finish("stop");
    pages[1].wait_for(FINISHED).await;

    location(&bob.ask(&session, "Me too").await);
    let history = [
        json!({ "role": "user", "content": "Ada: Hello?" }),
        json!({ "role": "assistant", "content": "Good morning" }),
        json!({ "role": "user", "content": "Bob: Me too" }),
    ];
    assert_eq!(provider.next().await.messages(), history);
}

#[tokio::test]
async fn stopping_disconnects_from_the_provider_and_keeps_the_text() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let session = ada.start("Tell me a story").await;
    let mut page = ada.open(&session).await;
    let stream = provider.next().await.stream();
    stream.say("Once upon");
    page.wait_for("Once upon").await;

    location(&ada.post(&format!("{session}/messages/2/stop"), "").await);
    stream.wait_closed().await;
    cluster.wait_idle().await;
    let html = ada.get(&session).await.into_body();
    assert!(
        html.contains("Once upon") && html.contains("Stopped by Ada"),
        "{html}"
    );
}

#[tokio::test]
async fn broken_response_is_retried_without_repeating_text() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let mut page = ada.open(&ada.start("Count").await).await;
    let first = provider.next().await.stream();
    first.say("one two");
    page.wait_for("<p>one two</p>").await;
    drop(first);

    let second = provider.next().await.stream();
    second.say("one");
    page.wait_for("<p>one</p>").await;
    second.say(" two three");
    second.finish("length");
    assert!(
        page.wait_for("cut short")
            .await
            .contains("<p>one two three</p>")
    );
}

#[tokio::test]
async fn answer_continues_while_its_session_moves() {
    let (cluster, mut provider) = start(2).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let mut page = ada.open(&ada.start("Where are you?").await).await;
    let stream = provider.next().await.stream();
    for node in ["n1", "n2"] {
        cluster.move_module("sessions", node).await;
        stream.say(node);
    }
    stream.finish("stop");
    assert!(page.wait_for(FINISHED).await.contains("<p>n1n2</p>"));
}

#[tokio::test]
async fn rate_limit_delays_the_answer_for_as_long_as_requested() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    ada.start("Hello?").await;
    let too_many = (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "300")]);
    provider.next().await.respond(too_many);
    cluster.advance(Duration::from_secs(240)).await;
    assert!(!provider.has_request());

    let respond = async { provider.next().await.stream().finish("stop") };
    tokio::join!(cluster.advance(Duration::from_secs(60)), respond);
}

#[tokio::test]
async fn rejection_ends_the_answer_without_revealing_its_details() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let session = ada.start("Hello?").await;
    let mut page = ada.open(&session).await;
    provider
        .next()
        .await
        .respond((StatusCode::UNAUTHORIZED, "test-key has expired"));
    let html = page.wait_for("rejected the request with status 401").await;
    assert!(!html.contains("test-key"), "{html}");

    location(&ada.ask(&session, "Anyone?").await);
    let merged = json!({ "role": "user", "content": "Ada: Hello?\n\nAda: Anyone?" });
    assert_eq!(provider.next().await.messages(), [merged]);
}

#[tokio::test]
async fn session_that_exceeds_the_context_says_what_to_do() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let mut page = ada.open(&ada.start("Hello?").await).await;
    let error = r#"{"error":{"code":400,"type":"exceed_context_size_error"}}"#;
    provider
        .next()
        .await
        .respond((StatusCode::BAD_REQUEST, error));
    page.wait_for("too long for the model. Start a new one")
        .await;
}

#[tokio::test]
async fn other_rejection_is_not_blamed_on_the_length() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let mut page = ada.open(&ada.start("Hello?").await).await;
    let error = r#"{"error":{"message":"tools are not allowed in this context"}}"#;
    provider
        .next()
        .await
        .respond((StatusCode::BAD_REQUEST, error));
    page.wait_for("with status 400").await;
}

#[tokio::test]
async fn fake_answers_by_default() {
    let cluster = setup(1).start(crate::app).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let mut page = ada.open(&ada.start("Count to 3.").await).await;
    assert!(page.wait_for(FINISHED).await.contains("<p>1 2 3</p>"));
}
