//! Tests for node and operator authentication, and for rotating keys and certificates in a running cluster.

use std::{fs, net::SocketAddr, sync::Arc, time::Duration};

use outpost::{ConfigSources, StartError};
use outpost_credentials::{Identity, Role, mutual::Credentials, secret::ClusterSecret, token::Token};
use outpost_proto::{
    admin::v1::{
        ApplyRequest, AuditRequest, AuditResponse, Cluster, CordonRequest, DescribeRequest, DrainRequest, MoveRequest,
        RemoveNodeRequest, admin_client::AdminClient,
    },
    audit,
    cluster::v1::{
        HelloRequest, MultiplexRequest, MuxCall, TransferBegin, TransferRequest, handoff_client::HandoffClient,
        link_client::LinkClient, multiplex_request, multiplex_response, placement_client::PlacementClient,
        transfer_request,
    },
};
use outpost_testkit::{until, within};
use outpost_tests::{
    authority::{Authority, Kind, OTHER_SECRET, SECRET, connection, nameless, node, operator, replace, wall},
    cluster::{self, TestCluster},
    load::Load,
    scrape::probe,
    v1::{Ask, kinds_client::KindsClient},
    witness::{self, Book},
};
use prost::Message as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_stream::StreamExt as _;
use tonic::{Code, Request, Status, transport::Channel};

async fn secured(count: usize, authority: &Arc<Authority>) -> (TestCluster, Arc<Book>) {
    let book = Arc::new(Book::default());
    let written = Arc::clone(&book);
    let cluster = cluster::secured_nodes(count, authority).start_each(move |node| witness::app(node, &written)).await;
    (cluster, book)
}

/// Sends a `Hello` request to the cluster listener and returns the name of the node that responds.
async fn hello(cluster_id: &str, channel: Channel) -> Result<String, Status> {
    let request = HelloRequest { cluster: cluster_id.to_owned(), delay_ms: 0 };
    let response = within("a response or an error", PlacementClient::new(channel).hello(request)).await?;
    Ok(response.into_inner().node)
}

/// Returns `true` if the connection failed before the server responded.
fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Issues credentials that load successfully on the client, even if the server will reject them.
fn shown(authority: &Authority, uri: &str, kind: Kind) -> Credentials {
    let (certificate, key) = authority.issue(uri, kind);
    let at = match kind {
        // Load the certificate at a time when it is valid.
        Kind::Expired => wall() - Duration::from_secs(36 * 60 * 60),
        Kind::Early => wall() + Duration::from_secs(36 * 60 * 60),
        Kind::Good | Kind::Lasting | Kind::OneSided | Kind::Brief => wall(),
    };
    Credentials::from_pem(certificate.as_bytes(), key.as_bytes(), authority.pem().as_bytes(), at).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_with_certificates_serves_and_moves_modules() {
    let authority = Arc::new(Authority::new());
    let (cluster, book) = secured(3, &authority).await;
    let load = Load::start(&cluster, &cluster.node_names());
    load.more(200).await;
    let home = cluster.host_of("kinds").await;
    let target = cluster.node_names().into_iter().find(|name| *name != home).unwrap();
    cluster.move_module("kinds", &target).await;
    load.more(200).await;
    let report = load.stop().await;
    report.assert_all_responded();
    assert_eq!(book.executed_twice(), Vec::<String>::new());
    let view = cluster.view_at("n1").await;
    for seen in &view.nodes {
        assert!(u128::from(seen.certificate_expires_ms) > wall().as_millis(), "{seen:?}");
    }
    assert_eq!(view.problems, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_port_refuses_callers_without_node_certificate() {
    let authority = Arc::new(Authority::new());
    let (cluster, _) = secured(1, &authority).await;
    let at = cluster.node("n1").cluster_address();
    let id = cluster.view_at("n1").await.id;
    assert_eq!(hello(&id, connection(at, &authority.credentials(&node("n2")))).await.unwrap(), "n1");

    let untrusted = Authority::new();
    let elsewhere = "spiffe://example.org/outpost/bank/node/n2";
    let other_realm = "spiffe://example.com/outpost/test/node/n2";
    for (what, authority, uri, kind) in [
        ("untrusted CA", &untrusted, node("n2"), Kind::Good),
        ("expired", &*authority, node("n2"), Kind::Expired),
        ("not yet valid", &*authority, node("n2"), Kind::Early),
        ("wrong cluster", &*authority, elsewhere.to_owned(), Kind::Good),
        ("wrong trust domain", &*authority, other_realm.to_owned(), Kind::Good),
        ("operator certificate", &*authority, operator("alice"), Kind::Good),
    ] {
        let credentials = shown(authority, &uri, kind);
        let refused = hello(&id, connection(at, &credentials)).await.map(|node| panic!("{what}: accepted by {node}"));
        assert!(is_transport_error(&refused.unwrap_err()), "{what}");
    }
    // Plaintext clients are rejected too.
    let plain = hello(&id, cluster::connection(at)).await.unwrap_err();
    assert!(is_transport_error(&plain), "{plain:?}");
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _ = within("the connection to close", stream.read_to_end(&mut response)).await;
    assert!(!response.windows(4).any(|part| part == b"HTTP"), "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_cannot_act_in_the_name_of_another() {
    let authority = Arc::new(Authority::new());
    let (cluster, _) = secured(2, &authority).await;
    let view = cluster.view_at("n1").await;
    let at = cluster.node("n1").cluster_address();
    let channel = |shown: &str| connection(at, &authority.credentials(&node(shown)));
    let begin = TransferBegin { cluster: view.id, node: "n2".to_owned(), ..Default::default() };
    let request = TransferRequest { step: Some(transfer_request::Step::Begin(begin)) };
    let refused = HandoffClient::new(channel("n3")).transfer(tokio_stream::once(request)).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
    assert!(refused.message().contains("node/n3") && refused.message().contains("`n2`"), "{refused:?}");

    // Multiplexed calls do not carry the peer's identity, so they must not reach the cluster services.
    let path = "/outpost.cluster.v1.Placement/Push".into();
    let call = MuxCall { id: 1, path, body: vec![0; 5].into(), ..Default::default() };
    let frame = MultiplexRequest { frame: Some(multiplex_request::Frame::Call(call)) };
    let frames = tokio_stream::once(frame).chain(tokio_stream::pending());
    let mut responses = LinkClient::new(channel("n3")).multiplex(frames).await.unwrap().into_inner();
    match within("a response", responses.message()).await.unwrap().unwrap().frame.unwrap() {
        multiplex_response::Frame::Reply(response) => {
            let text = format!("{:?}", String::from_utf8_lossy(&response.encode_to_vec()));
            assert!(text.contains("12") && text.contains("over%20a%20multiplexed%20stream"), "{text}");
        }
        other => panic!("{other:?}"),
    }
}

async fn described(at: SocketAddr, channel: Channel) -> Result<String, Status> {
    let response = within("a response or an error", AdminClient::new(channel).describe(DescribeRequest {})).await?;
    Ok(response.into_inner().node.map(|node| node.name).unwrap_or_else(|| at.to_string()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_api_refuses_callers_without_operator_certificate() {
    let authority = Arc::new(Authority::new());
    let (cluster, _) = secured(1, &authority).await;
    let at = cluster.node("n1").admin_address().unwrap();
    assert_eq!(described(at, connection(at, &authority.credentials(&operator("alice")))).await.unwrap(), "n1");
    let untrusted = Authority::new();
    for (what, channel) in [
        ("node certificate", connection(at, &authority.credentials(&node("n2")))),
        ("untrusted CA", connection(at, &shown(&untrusted, &operator("alice"), Kind::Good))),
        ("expired certificate", connection(at, &shown(&authority, &operator("bob"), Kind::Expired))),
        ("plaintext", cluster::connection(at)),
    ] {
        let refused = described(at, channel).await.map(|node| panic!("{what}: accepted by {node}")).unwrap_err();
        assert!(is_transport_error(&refused), "{what}: {refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_unusable_credentials_does_not_start() {
    let authority = Arc::new(Authority::new());
    let (mut cluster, _) = secured(1, &authority).await;
    let dir = cluster::trust_of(&cluster, "n2");
    fs::create_dir_all(&dir).unwrap();
    let file = |name: &str, content: &str| replace(&dir.join(name), content);
    let good = authority.issue(&node("n2"), Kind::Good);
    let put = |(certificate, key): &(String, String)| {
        file("n2.pem", certificate);
        file("n2.key", key);
        file("authorities.pem", authority.pem());
    };
    let starts = async |cluster: &mut TestCluster| match cluster.try_add("n2").await {
        Err(StartError::Trust(error)) => error.to_string(),
        other => panic!("{other:?}"),
    };
    for (pair, part) in [
        (authority.issue(&node("n3"), Kind::Good), "node/n3"),
        (authority.issue("spiffe://example.org/outpost/bank/node/n2", Kind::Good), "bank"),
        (authority.issue(&node("n2"), Kind::Expired), "expired"),
        (authority.issue(&node("n2"), Kind::Early), "not valid yet"),
        (authority.issue(&node("n2"), Kind::OneSided), "both the serverAuth and clientAuth"),
        (authority.issue("https://example.org/", Kind::Good), "invalid SPIFFE ID"),
        (Authority::new().issue(&node("n2"), Kind::Good), "not signed by a trusted CA"),
        ((good.0.clone(), authority.issue(&node("n2"), Kind::Good).1), "private key does not match"),
        (("nothing".to_owned(), good.1.clone()), "n2.pem"),
        ((good.0.clone(), "nothing".to_owned()), "n2.key"),
    ] {
        put(&pair);
        let error = starts(&mut cluster).await;
        assert!(error.contains(part) && error.contains("trust."), "{part} in {error}");
        assert!(!error.contains("PRIVATE KEY"), "{error}");
    }
    put(&good);
    let sources = cluster.sources("n2").set("cluster.secret", "");
    let error = witness::app("n2", &Arc::default()).start(&sources).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("cluster.secret") && error.contains("outpost secret generate"), "{error}");
    cluster.add("n2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secret_grants_no_access_to_a_cluster_with_its_own_ca() {
    let authority = Authority::new();
    let derived = |role| ClusterSecret::parse(SECRET).unwrap().issue(role, wall()).unwrap();
    let n2 = derived(Role::Node("n2".to_owned()));
    let alice = derived(Role::Operator("alice".to_owned()));
    // Use the trust domain and cluster name of derived certificates, so that only the CA differs.
    let identity = Identity { role: Role::Node("n1".to_owned()), ..n2.identity.clone() };
    let files = authority.issue_files(&identity.to_string(), Kind::Good);
    let sources = ConfigSources::on_free_ports()
        .set("node.name", "n1")
        .set("cluster.name", &identity.cluster)
        .set("cluster.secret", SECRET)
        .set("trust.certificate", files.certificate.to_str().unwrap())
        .set("trust.key", files.key.to_str().unwrap())
        .set("trust.ca", authority.write("ca.pem", authority.pem()).to_str().unwrap());
    let n1 = witness::app("n1", &Arc::default()).start(&sources).await.unwrap();
    for (at, derived) in [(n1.cluster_address(), n2), (n1.admin_address().unwrap(), alice)] {
        // The cluster port has no admin API, but an error response also shows that the handshake succeeded.
        let is_accepted = async |credentials: &Credentials| {
            !described(at, connection(at, credentials)).await.is_err_and(|status| is_transport_error(&status))
        };
        let mut credentials = authority.credentials(&derived.identity.to_string());
        assert!(is_accepted(&credentials).await, "{}", derived.identity);
        // Keep trusting the node's CA, so that only the node can fail the handshake.
        Arc::make_mut(&mut credentials.client).client_auth_cert_resolver =
            Arc::clone(&derived.client.client_auth_cert_resolver);
        assert!(!is_accepted(&credentials).await, "{}", derived.identity);
    }
}

#[tokio::test]
async fn sqlite_store_refuses_a_node_with_another_secret() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}/store.db", dir.path().display());
    let start = async |secret: &str| {
        let sources = outpost::ConfigSources::on_free_ports().set("store.url", &url).set("cluster.secret", secret);
        outpost_tests::app(outpost_tests::ScriptedService::default()).start(&sources).await
    };
    start(SECRET).await.unwrap().stop().await;
    for secret in [OTHER_SECRET, ""] {
        let error = start(secret).await.map(drop).unwrap_err().to_string();
        assert!(error.contains("belongs to a cluster with a different `cluster.secret`"), "{error}");
    }
    start(&format!("{OTHER_SECRET},{SECRET}")).await.unwrap().stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_encrypted_with_unknown_key_is_ignored() {
    let authority = Arc::new(Authority::new());
    let (mut cluster, book) = secured(1, &authority).await;
    let app = witness::app("n2", &book);
    // The certificate is valid and the store accepts the second secret, but the cluster lacks the gossip key of the first.
    let sources = cluster.sources("n2").set("cluster.secret", &format!("{OTHER_SECRET},{SECRET}"));
    let untrusted = async {
        let _stays = app.start(&sources).await;
        std::future::pending::<()>().await;
    };
    let seen = |view: &Cluster| {
        let heard = view.nodes.iter().filter(|node| !node.address.is_empty()).map(|node| node.name.as_str());
        let heard: Vec<&str> = heard.collect();
        assert!(!heard.contains(&"n2"), "{heard:?}");
        heard.contains(&"n3").then_some(()).ok_or_else(|| format!("{heard:?}"))
    };
    // n3 starts later and has the right key, so n2 would have been discovered by the time n3 is.
    let heard = async {
        cluster.add("n3").await;
        cluster.wait_until_at("n1", "n3 to be discovered", seen).await;
    };
    tokio::select! {
        () = untrusted => {}
        () = heard => {}
    }
}

fn all_ready(view: &Cluster, count: usize) -> Result<(), String> {
    match view.nodes.iter().filter(|node| node.state == "ready").count() {
        ready if ready == count => Ok(()),
        ready => Err(format!("{ready} nodes are ready")),
    }
}

/// Rotates the secret, and with it the gossip key, by restarting each node while the others are under load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn secret_rotates_without_failed_calls() {
    let authority = Arc::new(Authority::new());
    let book = Arc::new(Book::default());
    let setup = cluster::secured_nodes(3, &authority).initial_nodes(3);
    let mut cluster = setup.start_each(move |node| witness::app(node, &book)).await;
    let names = cluster.node_names();
    for secret in [format!("{SECRET},{OTHER_SECRET}"), format!("{OTHER_SECRET},{SECRET}"), OTHER_SECRET.to_owned()] {
        cluster.set("cluster.secret", &secret);
        for name in &names {
            let others: Vec<String> = names.iter().filter(|other| *other != name).cloned().collect();
            let load = Load::start(&cluster, &others);
            load.more(50).await;
            cluster.stop(name).await;
            cluster.restart(name).await;
            for observer in &names {
                cluster.wait_until_at(observer, "all nodes to be seen", |view| all_ready(view, 3)).await;
            }
            load.more(50).await;
            load.stop().await.assert_all_responded();
        }
    }
}

/// Rotates the certificates and the CA under load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn certificates_rotate_without_failed_calls() {
    let authority = Arc::new(Authority::new());
    let (cluster, book) = secured(3, &authority).await;
    let id = cluster.view_at("n1").await.id;
    let names = cluster.node_names();
    let load = Load::start(&cluster, &names);
    load.more(100).await;
    let everywhere = async |what: &str, look: &dyn Fn(&Cluster) -> Result<(), String>| {
        for name in &names {
            cluster.wait_until_at(name, what, look).await;
        }
    };

    // Trust both CAs, switch each node to a certificate from the new CA, and then remove the old CA.
    let next = Authority::new();
    let both = format!("{}{}", authority.pem(), next.pem());
    for name in &names {
        replace(&cluster::trust_of(&cluster, name).join("authorities.pem"), &both);
    }
    // A node reloads all of its files together, so a new expiry time also shows that it has loaded the new CA bundle.
    let expires = |view: &Cluster| view.nodes.iter().map(|node| node.certificate_expires_ms).collect::<Vec<_>>();
    for name in &names {
        let dir = cluster::trust_of(&cluster, name);
        let before = expires(&cluster.view_at(name).await);
        // The two files cannot be replaced atomically. The node ignores them until the key and certificate match.
        let (certificate, key) = next.issue(&node(name), Kind::Lasting);
        replace(&dir.join(format!("{name}.key")), &key);
        replace(&dir.join(format!("{name}.pem")), &certificate);
        everywhere("the new certificate", &|view| match expires(view) != before {
            true => Ok(()),
            false => Err("still using the old certificate".to_owned()),
        })
        .await;
        load.more(50).await;
    }
    for name in &names {
        replace(&cluster::trust_of(&cluster, name).join("authorities.pem"), next.pem());
    }
    let at = cluster.node("n1").cluster_address();
    until("the old CA to be rejected", async || {
        match hello(&id, connection(at, &shown(&authority, &node("n2"), Kind::Good))).await {
            Err(_) => Ok(()),
            Ok(node) => Err(format!("accepted by {node}")),
        }
    })
    .await;
    // A move opens new connections, which must use the new certificates.
    let home = cluster.host_of("kinds").await;
    let target = names.iter().find(|name| **name != home).unwrap();
    cluster.move_module("kinds", target).await;
    load.more(100).await;
    let report = load.stop().await;
    report.assert_all_responded();
    assert_eq!(book.executed_twice(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn operator_is_disconnected_when_its_ca_is_removed() {
    let authority = Arc::new(Authority::new());
    let (cluster, _) = secured(1, &authority).await;
    let admin = cluster.node("n1").admin_address().unwrap();
    let bundle = cluster::trust_of(&cluster, "n1").join("authorities.pem");
    let removed = Authority::new();
    let both = format!("{}{}", authority.pem(), removed.pem());
    replace(&bundle, &both);
    let (certificate, key) = removed.issue(&operator("alice"), Kind::Good);
    let alice = Credentials::from_pem(certificate.as_bytes(), key.as_bytes(), both.as_bytes(), wall()).unwrap();
    let alice = connection(admin, &alice);
    let bob = connection(admin, &authority.credentials(&operator("bob")));
    for operator in [&alice, &bob] {
        until("the operator to be accepted", async || {
            described(admin, operator.clone()).await.map(drop).map_err(|status| status.to_string())
        })
        .await;
    }

    replace(&bundle, authority.pem());
    until("the operator to be rejected", async || match described(admin, alice.clone()).await {
        Err(refused) if is_transport_error(&refused) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    described(admin, bob).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unusable_trust_files_are_reported_and_not_applied() {
    let authority = Arc::new(Authority::new());
    let (cluster, _) = secured(1, &authority).await;
    let dir = cluster::trust_of(&cluster, "n1");
    replace(&dir.join("n1.pem"), &authority.issue(&node("n1"), Kind::Expired).0);
    let reported = |view: &Cluster| {
        let reported = view.problems.iter().any(|problem| problem.contains("`n1`") && problem.contains("n1.pem"));
        reported.then_some(()).ok_or_else(|| format!("{:?}", view.problems))
    };
    cluster.wait_until_at("n1", "the problem to be reported", reported).await;
    let at = cluster.node("n1").cluster_address();
    let id = cluster.view_at("n1").await.id;
    assert_eq!(hello(&id, connection(at, &authority.credentials(&node("n2")))).await.unwrap(), "n1");
    let response = KindsClient::new(cluster.client("n1")).unary(Ask::default()).await;
    assert!(response.is_ok(), "{response:?}");
    let (certificate, key) = authority.issue(&node("n1"), Kind::Good);
    replace(&dir.join("n1.key"), &key);
    replace(&dir.join("n1.pem"), &certificate);
    let resolved = |view: &Cluster| match view.problems.is_empty() {
        true => Ok(()),
        false => Err(format!("{:?}", view.problems)),
    };
    cluster.wait_until_at("n1", "the problem to be resolved", resolved).await;
}

/// INV-17: such a node can't reach any module on another node.
#[tokio::test]
async fn node_is_not_ready_while_its_certificate_is_expired() {
    let authority = Arc::new(Authority::new());
    let (mut cluster, book) = secured(1, &authority).await;
    cluster.stop("n1").await;
    let dir = cluster::trust_of(&cluster, "n1");
    let install = |kind| {
        let (certificate, key) = authority.issue(&node("n1"), kind);
        replace(&dir.join("n1.key"), &key);
        replace(&dir.join("n1.pem"), &certificate);
    };
    let sources = cluster.sources("n1").set("health.listen", "127.0.0.1:0");
    // On a busy machine, the certificate can expire before the node has loaded it.
    let running = until("the node to start", async || {
        install(Kind::Brief);
        witness::app("n1", &book).start(&sources).await.map_err(|error| error.to_string())
    })
    .await;
    let responds = async |code, part| match probe(running.health_address().unwrap(), "/readyz").await {
        Ok((status, body)) if status == code && body.contains(part) => Ok(()),
        other => Err(format!("{other:?}")),
    };

    until("the certificate to expire", async || responds(503, "renew `trust.certificate`").await).await;
    install(Kind::Good);
    until("the node to be ready again", async || responds(200, "ok").await).await;
}

fn cordon(node: &str, cordoned: bool) -> CordonRequest {
    CordonRequest { node: node.to_owned(), cordoned, author: "whoever".to_owned() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_are_limited_to_their_scope() {
    let authority = Arc::new(Authority::new());
    let file = |viewer: &str| {
        let rest = "[tests]\nscope = \"admin\"\n[deploy]\nscope = \"operate\"\nmodules = [\"kinds\"]\n";
        format!("{rest}[viewer]\nscope = \"{viewer}\"\n")
    };
    let operators = authority.write("operators.toml", &file("read"));
    let book = Arc::new(Book::default());
    let setup = cluster::secured_nodes(2, &authority).set("admin.operators", operators.to_str().unwrap());
    let cluster = setup.start_each(move |node| witness::app(node, &book)).await;
    let at = cluster.node("n1").admin_address().unwrap();
    let client = |name: &str| AdminClient::new(connection(at, &authority.credentials(&operator(name))));
    let is_forbidden = |response: Result<(), Status>, part: &str| match response {
        Err(status) => {
            assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
            assert!(status.message().contains(part), "{part} in {status:?}");
        }
        Ok(()) => panic!("expected an error containing: {part}"),
    };
    let move_of = |module: &str| MoveRequest { module: module.to_owned(), node: "n2".to_owned(), ..Default::default() };

    let mut mallory = client("mallory");
    is_forbidden(mallory.describe(DescribeRequest {}).await.map(drop), "`mallory` is not listed");

    let mut viewer = client("viewer");
    viewer.describe(DescribeRequest {}).await.unwrap();
    viewer.audit(AuditRequest {}).await.unwrap();
    is_forbidden(
        viewer.cordon(cordon("n2", true)).await.map(drop),
        "requires scope `operate`, but operator `viewer` has scope `read`",
    );
    is_forbidden(viewer.r#move(move_of("kinds")).await.map(drop), "requires scope `operate`");

    let mut deploy = client("deploy");
    cluster.host_of("kinds").await;
    let moved = deploy.r#move(move_of("kinds")).await;
    assert!(moved.is_ok(), "{moved:?}");
    is_forbidden(deploy.r#move(move_of("relay")).await.map(drop), "modify module `relay` (allowed modules: kinds)");
    is_forbidden(deploy.cordon(cordon("n2", true)).await.map(drop), "cluster-wide changes (allowed modules: kinds)");
    is_forbidden(deploy.drain(DrainRequest { node: "n2".to_owned(), ..Default::default() }).await.map(drop), "kinds");
    is_forbidden(deploy.apply(ApplyRequest::default()).await.map(drop), "requires scope `admin`");
    is_forbidden(deploy.remove_node(RemoveNodeRequest::default()).await.map(drop), "requires scope `admin`");

    // Changes to the file are picked up, and an invalid version is ignored.
    authority.write("operators.toml", &file("root"));
    authority.write("operators.toml", &file("operate"));
    until("the new scope to take effect", async || {
        viewer.cordon(cordon("n2", true)).await.map(drop).map_err(|status| status.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_changes_form_one_audit_chain() {
    let authority = Arc::new(Authority::new());
    let (cluster, _) = secured(2, &authority).await;
    let names = ["alice", "bob"];
    let client = |node: &str, name: &str| {
        let at = cluster.node(node).admin_address().unwrap();
        AdminClient::new(connection(at, &authority.credentials(&operator(name))))
    };
    let mut index = 0;
    for (node, name) in [("n1", "alice"), ("n2", "bob")] {
        let mut client = client(node, name);
        client.cordon(cordon("n2", true)).await.unwrap();
        index = client.cordon(cordon("n2", false)).await.unwrap().into_inner().index;
    }
    let mut chains = Vec::new();
    for node in ["n1", "n2"] {
        let has_come = |view: &Cluster| (view.index >= index).then_some(()).ok_or_else(|| view.index.to_string());
        cluster.wait_until_at(node, "all changes", has_come).await;
        chains.push(client(node, "alice").audit(AuditRequest {}).await.unwrap().into_inner());
    }
    assert_eq!(chains[0], chains[1], "all nodes should have the same audit log");
    let AuditResponse { previous, entries } = &chains[0];
    assert_eq!(audit::first_break(previous, entries), None);
    let reported: Vec<_> = entries.iter().map(|entry| (entry.author.as_str(), entry.kind.as_str())).collect();
    // The author is taken from the certificate rather than from the request.
    let [alice, bob] = names;
    let on = "cordon";
    let off = "uncordon";
    assert_eq!(reported, [(alice, on), (alice, off), (bob, on), (bob, off)]);
    assert!(entries[0].from.starts_with("127.0.0.1:") && entries[0].from.ends_with(" at n1"), "{:?}", entries[0]);
}

fn token(byte: u8) -> Token {
    Token::new([byte; 32])
}

/// Creates a request with the given `authorization` header.
fn with_authorization<T>(message: T, authorization: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", authorization.parse().unwrap());
    request
}

fn bearer<T>(message: T, token: &Token) -> Request<T> {
    with_authorization(message, &format!("Bearer {}", token.secret()))
}

/// Asserts that the call failed with `code` and that the error contains no token, then returns the error message.
fn refused<T>(response: Result<T, Status>, code: Code) -> String {
    let status = response.map(drop).unwrap_err();
    assert_eq!(status.code(), code, "{status:?}");
    assert!(!format!("{status:?}").contains("outpost_token_"), "{status:?}");
    status.message().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_can_authenticate_with_tokens() {
    let authority = Arc::new(Authority::new());
    let ci = token(1);
    let viewer = token(2);
    let unknown = token(3);
    let without = "[tests]\nscope = \"admin\"\n[alice]\nscope = \"admin\"\n";
    let file = format!(
        "{without}[ci]\nscope = \"operate\"\ntoken_sha256 = [\"{}\"]\n[viewer]\nscope = \"read\"\ntoken_sha256 = \
         [\"{}\"]\n",
        ci.hash(),
        viewer.hash()
    );
    let operators = authority.write("operators.toml", &file);
    let book = Arc::new(Book::default());
    let setup = cluster::secured_nodes(2, &authority).set("admin.operators", operators.to_str().unwrap());
    let cluster = setup.start_each(move |node| witness::app(node, &book)).await;
    let at = |node: &str| cluster.node(node).admin_address().unwrap();
    let client = |node: &str| AdminClient::new(nameless(at(node), &authority));

    // The author is taken from the token rather than from the request, on every node.
    for name in ["n1", "n2"] {
        client(name).cordon(bearer(cordon("n2", true), &ci)).await.unwrap();
        client(name).cordon(bearer(cordon("n2", false), &ci)).await.unwrap();
    }
    let audit = client("n1").audit(bearer(AuditRequest {}, &viewer)).await.unwrap().into_inner();
    let reported: Vec<_> = audit.entries.iter().map(|entry| entry.author.as_str()).collect();
    assert_eq!(reported, ["ci"; 4]);

    let too_small = refused(client("n1").cordon(bearer(cordon("n2", true), &viewer)).await, Code::PermissionDenied);
    assert!(too_small.contains("requires scope `operate`, but operator `viewer` has scope `read`"), "{too_small}");
    let untrusted = refused(client("n1").describe(bearer(DescribeRequest {}, &unknown)).await, Code::Unauthenticated);
    assert!(untrusted.contains("unknown operator token"), "{untrusted}");
    let nothing = refused(client("n1").describe(DescribeRequest {}).await, Code::Unauthenticated);
    assert!(nothing.contains("--token-file"), "{nothing}");
    for text in [ci.secret(), format!("Basic {}", ci.secret()), format!("Bearer {}0", ci.secret()), "Bearer".to_owned()]
    {
        let malformed =
            refused(client("n1").describe(with_authorization(DescribeRequest {}, &text)).await, Code::Unauthenticated);
        assert!(malformed.contains("expected a single `Bearer TOKEN`"), "{malformed}");
    }
    let mut twice = bearer(DescribeRequest {}, &ci);
    twice.metadata_mut().append("authorization", format!("Bearer {}", ci.secret()).parse().unwrap());
    refused(client("n1").describe(twice).await, Code::Unauthenticated);

    // If both are presented, the token determines the identity, but the certificate must still be valid.
    let both = |credentials: &Credentials| AdminClient::new(connection(at("n1"), credentials));
    let alice = authority.credentials(&operator("alice"));
    both(&alice).describe(DescribeRequest {}).await.unwrap();
    refused(both(&alice).describe(bearer(DescribeRequest {}, &unknown)).await, Code::Unauthenticated);
    refused(both(&alice).cordon(bearer(cordon("n2", true), &viewer)).await, Code::PermissionDenied);
    both(&authority.credentials(&operator("mallory"))).describe(bearer(DescribeRequest {}, &ci)).await.unwrap();
    for credentials in [
        shown(&authority, &operator("alice"), Kind::Expired),
        shown(&Authority::new(), &operator("alice"), Kind::Good),
        authority.credentials(&node("n2")),
    ] {
        let refused = both(&credentials).describe(bearer(DescribeRequest {}, &ci)).await.map(drop).unwrap_err();
        assert!(is_transport_error(&refused), "{refused:?}");
    }

    // Removing a hash revokes its token, even on open connections. Once no tokens remain, a client certificate is
    // required again.
    let mut open = client("n1");
    open.describe(bearer(DescribeRequest {}, &ci)).await.unwrap();
    authority.write("operators.toml", without);
    until("the token to be revoked", async || match open.describe(bearer(DescribeRequest {}, &ci)).await {
        Err(status) if status.code() == Code::Unauthenticated => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    let closed = client("n1").describe(bearer(DescribeRequest {}, &ci)).await.map(drop).unwrap_err();
    assert!(is_transport_error(&closed), "{closed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_without_certificates_work_only_on_loopback() {
    let dir = tempfile::tempdir().unwrap();
    let operators = dir.path().join("operators.toml");
    let book = Arc::new(Book::default());
    let start = async |sources: &[(&str, &str)]| {
        let sources =
            sources.iter().fold(ConfigSources::on_free_ports(), |sources, (key, value)| sources.set(key, value));
        witness::app("n1", &book).start(&sources.set("admin.operators", operators.to_str().unwrap())).await
    };
    fs::write(&operators, "[ci]\nscope = \"operate\"").unwrap();
    let useless = start(&[]).await.map(drop).unwrap_err().to_string();
    assert!(useless.contains("admin.operators") && useless.contains("`token_sha256`"), "{useless}");

    let ci = token(1);
    fs::write(&operators, format!("[ci]\nscope = \"operate\"\ntoken_sha256 = [\"{}\"]", ci.hash())).unwrap();
    let open = start(&[("admin.listen", "0.0.0.0:0")]).await.map(drop).unwrap_err().to_string();
    assert!(open.contains("admin.listen") && open.contains("loopback"), "tokens should not replace TLS: {open}");

    let node = start(&[]).await.unwrap();
    let mut client = AdminClient::new(cluster::connection(node.admin_address().unwrap()));
    refused(client.describe(DescribeRequest {}).await, Code::Unauthenticated);
    refused(client.describe(bearer(DescribeRequest {}, &token(2))).await, Code::Unauthenticated);
    client.describe(bearer(DescribeRequest {}, &ci)).await.unwrap();
    refused(client.remove_node(bearer(RemoveNodeRequest::default(), &ci)).await, Code::PermissionDenied);
}
