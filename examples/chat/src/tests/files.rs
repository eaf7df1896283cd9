use axum::http::StatusCode;

use super::browser::{Browser, location};
use super::start;

const MIB: usize = 1024 * 1024;

#[tokio::test]
async fn text_file_reaches_the_model_and_is_only_served_as_a_download() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let script = "<script>alert(1)</script>";
    let session = location(
        &ada.ask_with_file("/sessions", "Safe?", "../<é>.html", script)
            .await,
    );
    let question = provider.next().await.messages()[0].to_string();
    assert!(question.contains(script), "{question}");
    assert!(!ada.get(&session).await.body().contains("<é>"));

    let download = ada.get(&format!("{session}/messages/1/attachment")).await;
    assert_eq!(download.body(), script);
    let headers = download.headers();
    assert_eq!(headers["content-type"], "application/octet-stream");
    assert_eq!(headers["x-content-type-options"], "nosniff");
    assert_eq!(
        headers["content-disposition"],
        "attachment; filename*=UTF-8''..%2F%3C%C3%A9%3E.html"
    );
}

#[tokio::test]
async fn model_only_gets_the_start_of_a_text_and_nothing_of_a_binary_file() {
    let (cluster, mut provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    for (content, expected) in [
        ("a".repeat(5 * MIB), "The rest of the file was left out"),
        ("\0".repeat(MIB), "This file is not text"),
        (String::new(), "<attachment name="),
    ] {
        location(
            &ada.ask_with_file("/sessions", "Look", "file", &content)
                .await,
        );
        let request = provider.next().await;
        let question = request.messages()[0].to_string();
        // Otherwise, the next request could be a retry of this one.
        request.stream().finish("stop");
        assert!(question.len() < MIB / 10);
        assert!(question.contains(expected), "{question}");
    }
}

#[tokio::test]
async fn oversized_file_is_refused() {
    let (cluster, _provider) = start(1).await;
    let ada = Browser::create_team(&cluster, "Ada").await;
    let content = "a".repeat(5 * MIB + 1);
    let response = ada
        .ask_with_file("/sessions", "Look", "file", &content)
        .await;
    assert_eq!(response.status(), StatusCode::PAYLOAD_TOO_LARGE);
    assert!(ada.get("/").await.body().contains("no sessions yet"));
}
