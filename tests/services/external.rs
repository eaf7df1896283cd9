//! Tests for external modules: moving out and back in, health checks, credentials and call semantics.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use outpost::{App, Budget, Module};
use outpost_proto::admin::v1::{Document, MoveRequest, PlanRequest};
use outpost_testkit::{Setup, TestCluster, until, view::module, within};
use outpost_tests::{
    ScriptedService, app,
    authority::{self, Authority},
    cluster::{nodes, why},
    deliveries::{
        self, Ledger, v1 as delivery,
        v1::{DeliveriesHandle, Work},
    },
    failure,
    load::Load,
    nameserver::{self, NameServer},
    outside::ExternalServer,
    ports, relay, scrape, store,
    stranger::{GRPC, H2Client, envelope},
    v1::{Ask, Deed, KindsHandle, RelayHandle, kinds_server::KindsServer},
    verdict,
};
use prost::Message as _;
use prost_types::{FileDescriptorSet, field_descriptor_proto::Type};
use tonic::{
    Code, Request, Status,
    transport::{Certificate, Server, ServerTlsConfig},
};
use tonic_health::ServingStatus;

/// Returns a program in which `kinds` is external.
pub(crate) fn without_code() -> App {
    let app = App::new("kinds", "1.0.0").add(Module::external::<KindsHandle>("kinds").public());
    app.add(Module::new("relay", relay).public().stateless())
}

pub(crate) fn calling(address: &str) -> Setup {
    nodes(1).set("external.kinds.address", address)
}

fn ask(deed: Deed) -> Ask {
    Ask { deed: deed.into(), count: 2, ..Ask::default() }
}

pub(crate) async fn explains(cluster: &TestCluster, name: &str, text: &str) {
    let says = async || Some(why(cluster, name).await).filter(|said| !said.contains(text)).map_or(Ok(()), Err);
    until(&format!("`outpost module describe` to say `{text}`"), says).await;
}

async fn move_out(cluster: &TestCluster, module: &str, address: &str, discard_state: bool) -> Result<(), Status> {
    let module = module.to_owned();
    let node = "external".to_owned();
    let address = address.to_owned();
    cluster
        .any_admin()
        .r#move(MoveRequest { module, node, address, discard_state, ..MoveRequest::default() })
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn module_leaves_the_program_and_returns_without_a_failed_call() {
    let outside = ExternalServer::start();
    let cluster =
        nodes(3).set("external.kinds.address", &outside.url()).start(|| app(ScriptedService::default())).await;
    let load = Load::start(&cluster, &cluster.node_names());
    for node in ["n2", "n3", "n1"] {
        load.more(50).await;
        let before = outside.calls().len();
        cluster.move_module("kinds", "external").await;
        load.more(100).await;
        assert!(outside.calls().len() > before, "the external server should receive calls");
        cluster.move_module("kinds", node).await;
        assert_eq!(cluster.host_of("kinds").await, node);
    }
    load.stop().await.assert_all_responded();
    let before = outside.calls().len();
    cluster.handle::<KindsHandle>("n1").unary(Ask::default()).await.unwrap();
    assert_eq!(outside.calls().len(), before);
}

#[tokio::test]
async fn external_calls_behave_like_local_calls() {
    let outside = ExternalServer::start();
    let cluster = calling(&outside.url()).set("metrics.listen", "127.0.0.1:0").start(without_code).await;
    let kinds: KindsHandle = cluster.handle("n1");
    let relay: RelayHandle = cluster.handle("n1");
    let status = relay.unary(ask(Deed::Fail)).await.unwrap_err();
    assert_eq!((status.message(), status.details()), (failure().message(), failure().details()));
    scrape::until(cluster.node("n1"), "outpost_external_servers", &[("state", "up")], |count| count == 1.0).await;

    let asks = || tokio_stream::iter([Ask::default(), Ask::default(), Ask::default()]);
    assert_eq!(kinds.client_stream(asks()).await.unwrap().get_ref().number, 3);
    assert_eq!(kinds.bidi(asks()).await.unwrap().into_inner().map(Result::unwrap).count().await, 3);
    let responses: Vec<_> = kinds.server_stream(ask(Deed::Fail)).await.unwrap().into_inner().collect().await;
    assert!(matches!(&responses[..], [Ok(_), Ok(_), Err(status)] if status.code() == Code::Aborted), "{responses:?}");

    let mut request = Request::new(ask(Deed::Hang));
    request.set_timeout(Duration::from_millis(200));
    assert_eq!(relay.unary(request).await.unwrap_err().code(), Code::DeadlineExceeded);
    outside.kinds.seen.running(0).await;

    let mut request = Request::new(Ask::default());
    request.set_timeout(Duration::from_secs(60));
    relay.unary(request).await.unwrap();
    let headers = outside.calls().pop().unwrap();
    assert!(headers.contains_key("grpc-timeout"), "{headers:?}");
    assert!(!headers.keys().any(|name| name.as_str().starts_with("outpost-")), "{headers:?}");

    tokio::select! {
        response = kinds.unary(ask(Deed::Hang)) => panic!("{response:?}"),
        () = outside.kinds.seen.running(1) => {}
    }
    outside.kinds.seen.running(0).await;
}

#[tokio::test]
async fn policy_and_budget_guard_an_external_module() {
    let outside = ExternalServer::start();
    let policy = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&policy, "kinds.modules = []").unwrap();
    let setup = calling(&outside.url()).set("auth.policy", policy.path().to_str().unwrap());
    let cluster = setup.start(without_code).await;
    let status = cluster.handle::<RelayHandle>("n1").unary(Ask::default()).await.unwrap_err();
    assert_eq!((status.code(), outside.calls().len()), (Code::PermissionDenied, 0));

    let budgeted = || {
        App::new("kinds", "1")
            .add(Module::external::<KindsHandle>("kinds").public().budget(Budget::new().concurrency(1).queue(0)))
    };
    let cluster = calling(&outside.url()).start(budgeted).await;
    let kinds: KindsHandle = cluster.handle("n1");
    let second = async {
        outside.kinds.seen.running(1).await;
        kinds.unary(Ask::default()).await.unwrap_err()
    };
    tokio::select! {
        response = kinds.unary(ask(Deed::Hang)) => panic!("{response:?}"),
        status = second => assert_eq!(status.code(), Code::ResourceExhausted, "{status}"),
    }
}

#[tokio::test]
async fn calls_are_balanced_across_healthy_servers() {
    let names = NameServer::on_free_port().await;
    let port = ports::reserve().port();
    let start =
        |last| ExternalServer::at((Ipv4Addr::new(127, 0, 0, last), port).into(), Server::builder(), &Arc::default());
    let [first, second] = [1, 2].map(start);
    names.publish([first.address.ip(), second.address.ip()]);
    names.publish_service(port);
    for address in [
        format!("dns+http://{}/{}.:{port}", names.address, nameserver::NAME),
        format!("srv+http://{}/_grpc._tcp.{}.", names.address, nameserver::NAME),
    ] {
        let cluster = calling(&address).start(without_code).await;
        explains(&cluster, "kinds", "2 of 2 servers reachable").await;
        assert_eq!(shares(&cluster, [&first, &second]).await, [5, 5], "{address}");
    }

    let cluster =
        calling(&format!("dns+http://{}/{}.:{port}", names.address, nameserver::NAME)).start(without_code).await;
    second.health.set_service_status("", ServingStatus::NotServing).await;
    explains(&cluster, "kinds", "NOT_SERVING").await;
    assert_eq!(shares(&cluster, [&first, &second]).await, [10, 0]);
    drop(second);
    explains(&cluster, "kinds", "refused").await;
    let second = start(2);
    explains(&cluster, "kinds", "2 of 2 servers reachable").await;
    drop(first);
    explains(&cluster, "kinds", "1 of 2 servers reachable").await;
    assert_eq!(shares(&cluster, [&second]).await, [10]);
}

/// Makes ten calls and returns how many each server received.
async fn shares<const N: usize>(cluster: &TestCluster, servers: [&ExternalServer; N]) -> [usize; N] {
    let before = servers.map(|server| server.calls().len());
    for _ in 0..10 {
        cluster.handle::<KindsHandle>("n1").unary(Ask::default()).await.unwrap();
    }
    std::array::from_fn(|index| servers[index].calls().len() - before[index])
}

#[tokio::test]
async fn only_idempotent_call_is_retried_after_server_loss() {
    let ledger = Arc::new(Ledger::default());
    let address = ports::reserve();
    let outside = ExternalServer::at(address, Server::builder(), &ledger);
    let program = || App::new("work", "1").add(Module::external::<DeliveriesHandle>("work").public());
    let cluster = nodes(1).set("external.work.address", &outside.url()).start(program).await;
    let handle: DeliveriesHandle = cluster.handle("n1");
    let held = |text: &str| Work { text: text.into(), deed: delivery::Deed::Hold.into(), ..Work::default() };
    let crash = async {
        ledger.started("once", 1).await;
        ledger.started("again", 1).await;
        drop(outside);
        ledger.let_go();
        ExternalServer::at(address, Server::builder(), &ledger)
    };
    let (once, again, _successor) = tokio::join!(handle.once(held("once")), handle.idempotent(held("again")), crash);
    assert_eq!(verdict(&once.unwrap_err()), (Code::Unavailable, "connection-lost", "unknown"));
    assert_eq!((again.unwrap().get_ref().run, ledger.runs("once").len()), (2, 1));
}

#[tokio::test]
async fn node_presents_certificate_and_current_token() {
    let authority = Authority::new();
    let tls = ServerTlsConfig::new().identity(authority.server_files().identity());
    let server = Server::builder().tls_config(tls.client_ca_root(Certificate::from_pem(authority.pem()))).unwrap();
    let outside = ExternalServer::at(ports::reserve(), server, &Arc::default());
    let setup = calling(&format!("https://localhost:{}", outside.address.port())).set("cluster.max_call_wait", "100ms");

    // The server's certificate is not signed by any of the system's CAs.
    let cluster = setup.clone().start(without_code).await;
    explains(&cluster, "kinds", "check the `ca` and `server_name` settings").await;
    let status = cluster.handle::<KindsHandle>("n1").unary(Ask::default()).await.unwrap_err();
    assert_eq!(verdict(&status), (Code::Unavailable, "no-host", "not-executed"));
    // This message can reach any client, so it must not include the server address or the transport error.
    assert_eq!(status.message(), "module `kinds` is unavailable; run `outpost status` for details");

    let own = authority.issue_files(&authority::node("n1"), authority::Kind::Good);
    let token = authority.write("token", "one\n");
    let authorities = authority.write("authorities.pem", authority.pem());
    let files = [("ca", &authorities), ("certificate", &own.certificate), ("key", &own.key), ("token_file", &token)];
    let setup = files
        .iter()
        .fold(setup, |setup, (key, path)| setup.set(&format!("external.kinds.{key}"), path.to_str().unwrap()));
    let cluster = setup.unset("cluster.max_call_wait").start(without_code).await;
    let shown = async || {
        let mut request = Request::new(Ask::default());
        request.metadata_mut().insert("authorization", "Bearer of-the-client".parse().unwrap());
        cluster.handle::<KindsHandle>("n1").unary(request).await.unwrap();
        outside.calls().pop().unwrap()["authorization"].to_str().unwrap().to_owned()
    };
    assert_eq!(shown().await, "Bearer one");
    authority::replace(&token, "two");
    until("the new token", async || Some(shown().await).filter(|it| it != "Bearer two").map_or(Ok(()), Err)).await;
}

/// Returns descriptors for a version of `Kinds` in which `Ask.text` is a number.
fn with_changed_field() -> &'static [u8] {
    let mut set =
        FileDescriptorSet::decode(&include_bytes!(concat!(env!("OUT_DIR"), "/kinds.v1.descriptors.bin"))[..]).unwrap();
    let ask = set.file.iter_mut().flat_map(|file| &mut file.message_type).find(|message| message.name() == "Ask");
    ask.unwrap().field[0].set_type(Type::Double);
    set.encode_to_vec().leak()
}

#[tokio::test]
async fn move_to_missing_or_incompatible_server_is_rejected() {
    let changed = || {
        Module::new("kinds", async || Ok::<_, Status>(KindsServer::new(ScriptedService::default())))
            .public()
            .descriptors(with_changed_field())
    };
    let other = nodes(1).start(move || App::new("other", "1").add(changed())).await;
    let ledger = Arc::new(Ledger::default());
    let unrelated = nodes(1).start_each(move |node| deliveries::app(node, &ledger)).await;
    let cluster = nodes(1).start(|| app(ScriptedService::default())).await;
    for (address, problem) in [
        (String::new(), "specify one with --address"),
        ("pay:443".to_owned(), "invalid address `pay:443`"),
        (format!("http://{}", ports::reserve()), "refused"),
        (format!("http://{}", other.node("n1").ingress_address()), "is incompatible with this program"),
        (format!("http://{}", unrelated.node("n1").ingress_address()), "server is missing kinds.v1.Kinds"),
    ] {
        let status = within("the move to be rejected", move_out(&cluster, "kinds", &address, false)).await.unwrap_err();
        assert!(status.code() == Code::FailedPrecondition && status.message().contains(problem), "{address}: {status}");
    }
    assert_eq!(cluster.view_at("n1").await.placement, 0, "the placement should be unchanged");
}

/// Checks INV-11.
#[tokio::test]
async fn stateful_module_becomes_external_only_with_discard_state() {
    let outside = ExternalServer::start();
    let cluster = nodes(1).start_each(store::app::<store::Whole>).await;
    let status = move_out(&cluster, "store", &outside.url(), false).await.unwrap_err();
    assert!(status.message().contains("--discard-state"), "{status}");
    let document = format!("[module.store]\nkind = 'external'\naddress = '{}'", outside.url());
    assert!(format!("{:?}", cluster.try_apply(&document).await.unwrap_err()).contains("discard_state = true"));

    let document =
        Document { text: format!("{document}\ndiscard_state = true"), format: "toml".into(), name: String::new() };
    let plan = cluster.any_admin().plan(PlanRequest { document: Some(document) }).await.unwrap().into_inner().changes;
    assert_eq!((&plan[0].to, &*plan[0].reason), (&vec![outside.url()], "kind changed to external; state is discarded"));

    move_out(&cluster, "store", &outside.url(), true).await.unwrap();
    let lost =
        cluster.wait_until("the loss", |view| module(view, "store")?.state_loss.clone().ok_or_else(String::new)).await;
    assert_eq!(lost.text, "in-memory state on n1 was lost");
}

#[tokio::test]
async fn scoped_operator_cannot_choose_external_address() {
    let authority = Arc::new(Authority::new());
    let outside = ExternalServer::start();
    let rights = authority.write("operators.toml", "[tests]\nscope = 'operate'\nmodules = ['kinds']");
    let setup = outpost_tests::cluster::secured_nodes(1, &authority).set("admin.operators", rights.to_str().unwrap());
    let cluster = setup.set("external.kinds.address", &outside.url()).start(|| app(ScriptedService::default())).await;
    let status = move_out(&cluster, "kinds", "https://elsewhere.example", false).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    cluster.move_module("kinds", "external").await;
}

/// Checks INV-4.
#[tokio::test]
async fn external_routing_loop_fails_the_call() {
    let own = ports::reserve();
    let cluster = calling(&format!("http://{own}")).set("ingress.listen", &own.to_string()).start(without_code).await;
    let status = cluster.handle::<KindsHandle>("n1").unary(Ask::default()).await.unwrap_err();
    assert!(status.code() == Code::FailedPrecondition && status.message().contains("points back"), "{status}");
}

#[tokio::test]
async fn pool_is_a_pool_again_after_its_return() {
    let outside = ExternalServer::start();
    let cluster = calling(&outside.url()).start(|| app(ScriptedService::default())).await;
    cluster.apply("[module.kinds]\nkind = 'pool'").await;
    cluster.move_module("kinds", "external").await;
    cluster.start_move("kinds", "n1").await.unwrap();
    let kind = |view: &outpost_testkit::admin::Cluster| module(view, "kinds").map(|it| it.kind.clone());
    cluster
        .wait_until("the pool", |view| kind(view).and_then(|kind| if kind == "pool" { Ok(()) } else { Err(kind) }))
        .await;
}

/// Checks INV-14.
#[tokio::test]
async fn unknown_methods_are_not_sent_to_external_server() {
    let outside = ExternalServer::start();
    let cluster = calling(&outside.url()).start(without_code).await;
    let stranger = H2Client::connect(cluster.node("n1").ingress_address()).await;
    let call = async |method| stranger.call(&format!("POST /kinds.v1.Kinds/{method}"), &[GRPC], envelope(0, b"")).await;
    assert_eq!(call("Other").await.verdict(), "12 unknown-method");
    assert_eq!(outside.calls().len(), 0);
    assert_eq!(call("Unary").await.verdict(), "0");
}

#[tokio::test]
async fn external_response_size_is_limited() {
    let outside = ExternalServer::start();
    let cluster = calling(&outside.url()).set("external.kinds.max_message_size", "1KiB").start(without_code).await;
    let kinds: KindsHandle = cluster.handle("n1");
    let sized = |bytes| Ask { payload: vec![0; bytes], count: 3, ..Ask::default() };
    assert_eq!(kinds.server_stream(sized(1000)).await.unwrap().into_inner().map(Result::unwrap).count().await, 3);
    let of_stream = kinds.server_stream(sized(100_000)).await.unwrap().into_inner().message().await.unwrap_err();
    for status in [kinds.unary(sized(1025)).await.unwrap_err(), of_stream] {
        assert_eq!(verdict(&status), (Code::ResourceExhausted, "response-too-large", "unknown"), "{status}");
    }
}

#[tokio::test]
async fn stream_limit_opens_additional_connection() {
    let outside = ExternalServer::at(ports::reserve(), Server::builder().max_concurrent_streams(3), &Arc::default());
    let cluster = calling(&outside.url()).start(without_code).await;
    let kinds: KindsHandle = cluster.handle("n1");
    let streams = futures_util::future::try_join_all((0..10).map(|_| kinds.server_stream(ask(Deed::Hang))));
    let _open = within("ten streams", streams).await.unwrap();
    outside.kinds.seen.running(10).await;
    within("a concurrent call", kinds.unary(Ask::default())).await.unwrap();
}
