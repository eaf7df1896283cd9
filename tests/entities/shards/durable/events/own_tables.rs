//! Tests publishing events from a module's own database transactions.

use outpost::{BoxError, Queue, Topic};
use outpost_tests::post::v1::sink_server::SinkCall;
use tokio_postgres::{Client, NoTls};

use super::*;

/// Starts a publisher module and returns its topic.
async fn books(setup: Setup) -> (Post, Topic<Note>) {
    books_with(setup, |sink| sink).await
}

async fn books_with(setup: Setup, sink: Register) -> (Post, Topic<Note>) {
    let topics = watch::Sender::new(None);
    let mut taken = topics.subscribe();
    let program = move |desk: &Arc<Desk>| {
        let topics = topics.clone();
        let new = move |notes: Topic<Note>| {
            topics.send_replace(Some(notes));
            std::future::ready(Ok::<_, BoxError>(()))
        };
        // The publisher has several hosts, but its outbox still has a single owner.
        app(Module::worker("books", new).on_every_node())
            .add(post::source())
            .add(sink(post::sink(desk)))
            .add(post::journal(desk))
    };
    let post = Post::of(setup, program).await;
    let topic = within("the topic", taken.wait_for(Option::is_some)).await.unwrap().clone().unwrap();
    (post, topic)
}

async fn connect(url: &str, connections: &mut JoinSet<Result<(), tokio_postgres::Error>>) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    connections.spawn(connection);
    client
}

fn note(key: &str, number: i64) -> Note {
    Note { key: key.to_owned(), number, ..Note::default() }
}

async fn sinks(post: &Post, key: &str, number: i64) {
    until("the event", async || Some(post.sunk(key).await).filter(|it| *it == number).ok_or_else(String::new)).await;
}

#[tokio::test]
async fn late_commit_is_not_skipped_and_a_rollback_publishes_nothing_on_postgres() {
    let server = Postgres::database().await;
    let (post, topic) = books(nodes(2).set("store.url", &server.url())).await;
    let mut connections = JoinSet::new();
    let mut slow = connect(&server.url(), &mut connections).await;
    let mut quick = connect(&server.url(), &mut connections).await;

    // This event is numbered first but commits last.
    let late = slow.transaction().await.unwrap();
    let publication = topic.statement("it's ada", &note("ada", 1)).unwrap();
    late.batch_execute(publication.sql()).await.unwrap();
    let undone = quick.transaction().await.unwrap();
    undone.batch_execute(topic.statement("bob", &note("bob", 9)).unwrap().sql()).await.unwrap();
    undone.rollback().await.unwrap();
    quick.batch_execute(topic.statement("bob", &note("bob", 1)).unwrap().sql()).await.unwrap();
    sinks(&post, "bob", 1).await;
    post.cluster.move_module("books-outbox", "n2").await;
    // Wake the dispatcher before the commit, which is equivalent to the publisher crashing right after it.
    drop(publication);
    post.cluster.wait_idle().await;
    late.commit().await.unwrap();
    sinks(&post, "ada", 1).await;
}

#[tokio::test]
async fn events_of_one_key_arrive_in_the_order_of_their_commits_on_postgres() {
    check_commit_order(|sink| sink).await;
}

#[tokio::test]
async fn events_become_jobs_if_their_subscriber_has_an_ordered_queue_on_postgres() {
    check_commit_order(|sink| sink.queue(Queue::new(SinkCall::on_note).key(|note| note.key.clone()).ordered())).await;
}

async fn check_commit_order(sink: Register) {
    let server = Postgres::database().await;
    let (post, topic) = books_with(nodes(1).set("store.url", &server.url()), sink).await;
    server.sql("CREATE TABLE books AS SELECT 0::bigint AS last; GRANT ALL ON books TO shop").await;
    let write = async || {
        let mut connections = JoinSet::new();
        let mut client = connect(&server.url(), &mut connections).await;
        for _ in 0..25 {
            let transaction = client.transaction().await.unwrap();
            let row = transaction.query_one("UPDATE books SET last = last + 1 RETURNING last", &[]).await.unwrap();
            let publication = topic.statement("ada", &note("ada", row.get(0))).unwrap();
            transaction.batch_execute(publication.sql()).await.unwrap();
            transaction.commit().await.unwrap();
        }
    };
    join_all((0..4).map(|_| write())).await;
    sinks(&post, "ada", 100).await;

    let other = Postgres::database().await;
    let (_stranger, _) = books(nodes(1).set("store.url", &other.url())).await;
    let mut connections = JoinSet::new();
    let elsewhere = connect(&other.url(), &mut connections).await;
    elsewhere.batch_execute(topic.statement("ada", &note("ada", 1)).unwrap().sql()).await.unwrap_err();
}

#[tokio::test]
async fn statement_needs_postgres() {
    let (_post, topic) = books(nodes(1)).await;
    refused(topic.statement("ada", &note("ada", 1)), Code::FailedPrecondition, "set `store.url`");
}
