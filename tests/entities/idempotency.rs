//! Tests that a call with an idempotency key or a call ID takes effect once.

use futures_util::future::join_all;
use outpost_tests::{
    cards::{Card, CardClient, CardRig, Op, indexed},
    cluster::nodes,
    counters::{DURABLE, PLAIN, STORED, accept_saves, add, refuse_saves, start, value, waiting, with_id},
    engine::Engine,
    errors::outcome_and_reason,
    keyed::v1::{Count, CounterHandle, Step, counter_client::CounterClient},
    on_both_engines,
    stranger::{H2Client, envelope},
    tokens::{AUDIENCE, ISSUER, TokenIssuer, key_set},
};
use prost::Message as _;
use tonic::{Code, Request, Status};

use crate::query_fixture::count;

on_both_engines!(
    retry_after_a_crash_takes_effect_once,
    concurrent_duplicates_take_effect_once,
    refusal_is_final_for_its_key
);

const KEY: &str = "idempotency-key";
const REUSED: &str = "not-executed idempotency-key-reused";

/// Calls `Add` and returns the counter's previous value.
async fn call(counters: &CounterHandle, request: Request<Step>) -> Result<i64, Status> {
    counters.add(request).await.map(|response| response.get_ref().value)
}

fn with_key(step: Step, key: &str) -> Request<Step> {
    let mut request = Request::new(step);
    request.metadata_mut().insert(KEY, key.parse().unwrap());
    request
}

async fn retry_after_a_crash_takes_effect_once(engine: Engine) {
    let (mut cluster, counters, _) = start(engine.mortal_nodes(2), PLAIN, STORED).await;
    cluster.move_module("counter", "n2").await;
    let calls = async || {
        let by_id = call(&counters, with_id(add("ada", 1), "id")).await.unwrap();
        let by_key = call(&counters, with_key(add("ada", 10), "key")).await.unwrap();
        let reused = call(&counters, with_key(add("ada", 11), "key")).await.unwrap_err();
        assert_eq!((reused.code(), &*outcome_and_reason(&reused)), (Code::InvalidArgument, REUSED));
        [by_id, by_key]
    };
    assert_eq!(calls().await, [0, 1]);
    cluster.kill("n2");
    cluster.host_of("counter").await;
    assert_eq!(calls().await, [0, 1], "retries should receive the original responses");
    let reused = counters.add(with_id(add("ada", 2), "id")).await.unwrap_err();
    assert_eq!(outcome_and_reason(&reused), REUSED);
    assert_eq!(value(&counters, "ada").await, 11);
}

async fn concurrent_duplicates_take_effect_once(engine: Engine) {
    let (cluster, counters, rig) = start(engine.nodes(2), PLAIN, DURABLE).await;
    let mut handles = Vec::new();
    for node in cluster.node_names() {
        handles.push(cluster.handle::<CounterHandle>(&node));
        handles.push(outpost::Handle::over(cluster.client(&node)));
    }
    let duplicates = handles.iter().cycle().take(16).enumerate().map(|(attempt, handle)| {
        // The idempotency key takes precedence over the call ID.
        let mut request = with_key(waiting(add("ada", 1)), "key");
        request.metadata_mut().insert("outpost-call-id", attempt.into());
        call(handle, request)
    });
    for response in join_all(duplicates).await {
        assert_eq!(response.unwrap(), 0);
    }
    assert_eq!(rig.calls.arrivals(), 1, "the method should run once");
    assert_eq!(value(&counters, "ada").await, 1);
}

async fn refusal_is_final_for_its_key(engine: Engine) {
    let rig = CardRig::new(indexed);
    let mut cluster = engine.mortal_nodes(1).start_each(move |node| rig.app(node)).await;
    let cards = CardClient::on(&cluster, "n1");
    let with_email = Card { email: "taken".to_owned(), ..Card::default() };
    cards.set("holder", &with_email).await.unwrap();
    cards.edit("ada", &[Op::Visit]).await.unwrap();
    let attempts = async |cards: &CardClient| {
        // This call succeeds, but without an effect.
        cards.edit_once("ada", "skipped", &[Op::SpendIfPossible(2)]).await.unwrap();
        let mut errors = Vec::new();
        for (key, operations) in [("ada", Op::Spend(3)), ("absent", Op::Spend(3)), ("bob", Op::Set(with_email.clone()))]
        {
            let error = cards.edit_once(key, "refused", &[Op::Visit, operations]).await.unwrap_err();
            errors.push((error.code(), error.message().to_owned(), error.metadata().get("outpost-reason").cloned()));
        }
        errors
    };
    let refusals = attempts(&cards).await;
    assert_eq!(cards.get("ada").await.unwrap().visits, 1);
    assert_eq!(count(&engine, "outpost_entities").await, 2);

    cards.edit("ada", &[Op::Visit, Op::Visit]).await.unwrap();
    cards.edit("holder", &[Op::Delete]).await.unwrap();
    cluster.kill("n1");
    cluster.restart("n1").await;
    let cards = CardClient::on(&cluster, "n1");
    assert_eq!(attempts(&cards).await, refusals);
    assert_eq!(cards.get("ada").await.unwrap().visits, 3);
    assert_eq!(outcome_and_reason(&cards.edit_once("ada", "refused", &[]).await.unwrap_err()), REUSED);
    cards.edit_once("ada", "another", &[Op::Spend(3)]).await.unwrap();
}

#[tokio::test]
async fn key_identifies_a_call_in_every_protocol_and_through_every_node() {
    let (cluster, counters, _) = start(nodes(2), PLAIN, DURABLE).await;
    let longest = "k".repeat(255);
    let quoted = format!("\"{longest}\"");
    let message = add("ada", 5).encode_to_vec();
    counters.add(add("ada", 1)).await.unwrap();
    for node in cluster.node_names() {
        let client = H2Client::connect(cluster.node(&node).ingress_address()).await;
        let line = "POST /keyed.v1.Counter/Add";
        let headers = [("content-type", "application/json"), (KEY, &*quoted)];
        let json = client.call(line, &headers, r#"{"amount":5,"key":"ada"}"#).await;
        assert!(json.text().contains(r#""value":"1""#), "{}", json.text());

        for content_type in ["application/grpc", "application/grpc-web+proto"] {
            let headers = [("content-type", content_type), ("te", "trailers"), (KEY, &*longest)];
            let reply = client.call(line, &headers, envelope(0, &message)).await;
            // Skip the compression flag and the three high bytes of the length.
            let count = Count::decode_length_delimited(&reply.body[4..]).unwrap();
            assert_eq!(count.value, 1, "{content_type}");
        }
    }
    assert_eq!(value(&counters, "ada").await, 6);
}

#[tokio::test]
async fn key_is_scoped_to_client_and_entity() {
    let issuer = TokenIssuer::new("first");
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, key_set(&[&issuer])).unwrap();
    let setup = nodes(1).set("auth.jwt.shop.keys", keys.path().to_str().unwrap()).set("auth.jwt.shop.issuer", ISSUER);
    let setup = setup.set("auth.jwt.shop.audiences", &format!("[\"{AUDIENCE}\"]"));
    let (cluster, counters, _) = start(setup, PLAIN, STORED).await;
    let mut client = CounterClient::new(cluster.client("n1"));
    for subject in ["alice", "bob", "alice"] {
        let token = format!("Bearer {}", issuer.token(subject, "", 600));
        for entity in ["first", "second"] {
            for mut request in [with_key(add(entity, 1), "key"), with_id(add(entity, 10), "id")] {
                request.metadata_mut().insert("authorization", token.parse().unwrap());
                client.add(request).await.unwrap();
            }
        }
    }
    assert_eq!([value(&counters, "first").await, value(&counters, "second").await], [22, 22]);
}

#[tokio::test]
async fn invalid_key_is_rejected_only_by_methods_that_use_it() {
    let (_cluster, counters, _) = start(nodes(1), PLAIN, DURABLE).await;
    let too_long = "k".repeat(256);
    for values in [&[""][..], &["\"\""], &["\"open"], &["two words"], &[too_long.as_str()], &["key", "key"]] {
        let request = || {
            let mut request = Request::new(add("ada", 1));
            for value in values {
                request.metadata_mut().append(KEY, value.parse().unwrap());
            }
            request
        };
        let status = call(&counters, request()).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{values:?}");
        assert_eq!(outcome_and_reason(&status), "not-executed invalid-idempotency-key");
        assert_eq!(counters.get(request()).await.unwrap().get_ref().value, 0);
    }
}

#[tokio::test]
async fn retry_runs_again_if_nothing_was_committed() {
    let (cluster, counters, _) = start(nodes(1), PLAIN, DURABLE).await;
    let step = Step { then: Some(Box::new(add("bob", 1))), ..add("ada", 1) };
    // The method returns the error of its nested call.
    refuse_saves(&cluster, "true");
    call(&counters, with_key(step.clone(), "key")).await.unwrap_err();
    accept_saves(&cluster);
    for _ in 0..2 {
        assert_eq!(call(&counters, with_key(step.clone(), "key")).await.unwrap(), 0);
    }
    // The nested call took effect only once, because the second retry received the stored response.
    assert_eq!([value(&counters, "ada").await, value(&counters, "bob").await], [1, 1]);
}

#[tokio::test]
async fn in_memory_entity_ignores_the_key() {
    let (_cluster, counters, _) = start(nodes(1), PLAIN, |it| it).await;
    for key in ["key", "key", "not a valid key"] {
        counters.add(with_key(add("ada", 1), key)).await.unwrap();
    }
    assert_eq!(value(&counters, "ada").await, 3);
}

#[tokio::test]
async fn nested_call_does_not_inherit_the_key() {
    let (_cluster, counters, _) = start(nodes(1), PLAIN, DURABLE).await;
    for caller in ["ada", "eve"] {
        counters.add(with_key(Step { then: Some(Box::new(add("bob", 1))), ..add(caller, 1) }, "key")).await.unwrap();
    }
    assert_eq!(value(&counters, "bob").await, 2);
}
