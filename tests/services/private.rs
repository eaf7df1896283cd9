//! Tests that clients can only call methods that the program has declared public (INV-16).

use std::sync::Arc;

use outpost::{App, BoxError, ConfigSources, Module};
use outpost_tests::{
    ScriptedService,
    cluster::{connection, nodes},
    keyed::IdleCounter,
    post::{
        self,
        v1::{Note, Switch, journal_client::JournalClient},
    },
    relay,
    v1::{Ask, KindsHandle, kinds_client::KindsClient, kinds_server::KindsServer, relay_client::RelayClient},
};
use prost::Message as _;
use shop::v1::{Purchase, RefundRequest, order_saga_client::OrderSagaClient, payment_client::PaymentClient};
use tonic::{Code, Status, transport::Channel};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

fn kinds() -> Module {
    Module::new("kinds", async || Ok::<_, BoxError>(KindsServer::new(ScriptedService::default()))).stateless()
}

/// Returns a program in which the public module `relay` calls `kinds`.
fn app(kinds: Module) -> App {
    App::new("kinds", "1.0.0").add(kinds).add(Module::new("relay", relay).stateless().public())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(response: Result<T, Status>, text: &str) {
    let status = response.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
    assert_eq!(status.metadata().get("outpost-reason").unwrap(), "client-denied");
    assert!(status.message().contains(text), "{status:?}");
}

/// Returns the methods of `service` that are visible to clients through server reflection.
async fn reflected(channel: Channel, service: &str) -> Result<Vec<String>, Status> {
    let message_request = Some(MessageRequest::FileContainingSymbol(service.to_owned()));
    let request = tokio_stream::once(ServerReflectionRequest { host: String::new(), message_request });
    let mut responses = ServerReflectionClient::new(channel).server_reflection_info(request).await?.into_inner();
    let Some(MessageResponse::FileDescriptorResponse(files)) = responses.message().await?.unwrap().message_response
    else {
        return Err(Status::not_found(service));
    };
    let mut methods = Vec::new();
    for file in files.file_descriptor_proto {
        for described in prost_types::FileDescriptorProto::decode(&*file).unwrap().service {
            if service.ends_with(described.name()) {
                methods.extend(described.method.iter().map(|method| method.name().to_owned()));
            }
        }
    }
    Ok(methods)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn module_is_closed_to_clients_on_every_node_and_open_to_modules() {
    let cluster = nodes(2).start(|| app(kinds())).await;
    cluster.move_module("relay", &cluster.node_without("kinds").await).await;
    for node in cluster.node_names() {
        let response = KindsClient::new(cluster.client(&node)).unary(Ask::default()).await;
        assert_refused(response, r#"register the module with `.public_methods(["Unary"])`"#);
        assert_eq!(reflected(cluster.client(&node), "kinds.v1.Kinds").await.unwrap_err().code(), Code::NotFound);

        RelayClient::new(cluster.client(&node)).unary(Ask::default()).await.unwrap();
        cluster.handle::<KindsHandle>(&node).unary(Ask::default()).await.unwrap();
    }
}

#[tokio::test]
async fn only_listed_methods_are_public() {
    for name in ["Unary", "Kinds/Unary", "kinds.v1.Kinds/Unary"] {
        let node = app(kinds().public_methods([name])).start(&ConfigSources::on_free_ports()).await.unwrap();
        let channel = connection(node.ingress_address());
        let mut client = KindsClient::new(channel.clone());
        client.unary(Ask::default()).await.unwrap();
        assert_refused(client.bidi(tokio_stream::empty()).await, "method `Bidi` of module `kinds` is private");
        assert_eq!(reflected(channel, "kinds.v1.Kinds").await.unwrap(), ["Unary"]);
        assert_eq!(node.describe().modules[0].public_methods, ["/kinds.v1.Kinds/Unary"]);
    }
}

#[tokio::test]
async fn policy_does_not_open_a_private_module() {
    let policy = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&policy, "kinds.clients = ['anyone']").unwrap();
    let sources = ConfigSources::on_free_ports().set("auth.policy", policy.path().to_str().unwrap());
    let node = app(kinds()).start(&sources).await.unwrap();
    assert_refused(KindsClient::new(connection(node.ingress_address())).unary(Ask::default()).await, "is private");
}

/// During a rollout, the host may run a newer version with a subscriber method that the ingress node does not know
/// about.
#[tokio::test]
async fn node_does_not_forward_a_method_that_it_does_not_know() {
    let node = app(kinds().public()).start(&ConfigSources::on_free_ports()).await.unwrap();
    let mut client = tonic::client::Grpc::new(connection(node.ingress_address()));
    client.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static("/kinds.v1.Kinds/OnNewEvent");
    let response = client.unary::<(), (), _>(tonic::Request::new(()), path, tonic_prost::ProstCodec::default()).await;
    let status = response.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert_eq!(status.metadata().get("outpost-reason").unwrap(), "unknown-method");
}

#[tokio::test]
async fn client_cannot_forge_an_event() {
    let app = App::new("post", "1").add(post::journal(&Arc::default()));
    let node = app.start(&ConfigSources::on_free_ports()).await.unwrap();
    let mut client = JournalClient::new(connection(node.ingress_address()));
    client.hold(Switch::default()).await.unwrap();
    assert_refused(client.on_note(Note::default()).await, "this method is internal");
}

#[tokio::test]
async fn declaration_that_could_expose_a_method_by_accident_fails_the_start() {
    let journal = || Module::new("journal", async || Ok::<_, BoxError>(post::journal_server(&Arc::default())));
    let counter = Module::entities("counter", IdleCounter::<i64>::default);
    let cases = [
        (
            journal().public(),
            "`post.v1.Journal/OnNote` subscribes to `post.v1.Note`, so clients could forge that event; replace \
             `.public()` with",
        ),
        (journal().public_methods(["OnNote"]), "`OnNote` cannot be public because it is internal"),
        (counter.public(), "could call methods that are meant for reminders"),
        (journal().public_methods(["Hlod"]), "`Hlod` not found (available methods: post.v1.Journal/Hold, "),
        (journal().public_methods(["Sink/Hold"]), "method `Sink/Hold` not found"),
    ];
    for (module, problem) in cases {
        let error = App::new("app", "1").add(module).start(&ConfigSources::on_free_ports()).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
}

#[tokio::test]
async fn client_cannot_call_private_shop_methods() {
    let cluster = nodes(1).start(shop::app).await;
    assert_refused(PaymentClient::new(cluster.client("n1")).refund(RefundRequest::default()).await, "is private");
    assert_refused(OrderSagaClient::new(cluster.client("n1")).start(Purchase::default()).await, "is private");
}
