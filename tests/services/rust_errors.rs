//! Refusals and failures.

use std::{
    io,
    sync::{Arc, Mutex},
};

use http::Request;
use outpost::{Code, ServiceError};
use outpost_tests::desk::{self, MailError, PostError, TicketsHandle, text};
use uuid::Uuid;

fn refusal<T: std::fmt::Debug>(result: Result<T, ServiceError<PostError>>) -> PostError {
    match result {
        Err(ServiceError::Refused(refusal)) => refusal,
        other => panic!("expected a refusal: {other:?}"),
    }
}

#[tokio::test]
async fn a_refusal_keeps_its_type_and_rolls_back() {
    let (cluster, _) = desk::start().await;
    for node in ["n1", "n2"] {
        let tickets: TicketsHandle = cluster.handle(node);
        let post = |body, cc: Option<&str>| tickets.post(node, Uuid::nil(), body, cc.map(str::to_owned));
        assert_eq!(refusal(post(text(&"x".repeat(101)), None).await), PostError::TooLong { length: 101 });
        let from_mail = PostError::Mail(MailError::BadAddress("nobody".to_owned()));
        assert_eq!(refusal(post(text("hi"), Some("nobody")).await), from_mail);
        assert_eq!(refusal(tickets.count(101, None).await), PostError::TooLong { length: 101 });
        tickets.close(node).await.unwrap();
        assert_eq!(refusal(post(text("hi"), None).await), PostError::Closed);
        assert_eq!(tickets.get(node).await.unwrap().messages, []);
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_failure_is_logged_and_hidden() {
    let log = Log::default();
    let writer = log.clone();
    let _subscriber =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(move || writer.clone()).finish());
    let (cluster, _) = desk::start().await;
    let tickets: TicketsHandle = cluster.handle("n1");

    let result = tickets.post("1", Uuid::nil(), text("hi"), Some("flaky@example.com".to_owned())).await;
    let Err(ServiceError::Failed(status)) = result else { panic!("expected a failure: {result:?}") };
    assert_eq!(status.code(), Code::Internal);
    assert!(!format!("{status:?}").contains("hunter2"), "{status:?}");
    assert_eq!(tickets.get("1").await.unwrap().messages, []);
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    assert!(log.lines().any(|line| line.contains("/Mail/send") && line.contains("hunter2")), "{log}");
}

#[tokio::test]
async fn a_route_responds_with_the_status_of_a_refusal() {
    let (cluster, _) = desk::start().await;
    let post = async |text: &str| {
        let response = cluster.http("n1", Request::post("/tickets/1/messages").body(text.to_owned()).unwrap()).await;
        (response.status().as_u16(), response.into_body())
    };
    assert_eq!(post("hi").await, (200, "1".to_owned()));
    assert_eq!(post(&"x".repeat(101)).await.0, 400);
    cluster.handle::<TicketsHandle>("n1").close("1").await.unwrap();
    let (status, body) = post("hi").await;
    assert!(status == 409 && body.contains("the ticket is closed"), "{status}: {body}");
}
