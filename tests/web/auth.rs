//! Tests for authentication, authorization and the propagation of client identity.

use std::path::Path;

use outpost::{App, BoxError, ConfigSources, Context, Module, Node};
use outpost_testkit::until;
use outpost_tests::{
    ScriptedService, app,
    authority::{Authority, Kind, replace},
    cluster::{self, Setup, TestCluster, nodes},
    tokens::{AUDIENCE, Bearer, ISSUER, TokenIssuer, key_set},
    v1::{
        Answer, Ask, Deed, KindsHandle,
        kinds_client::KindsClient,
        kinds_server::KindsServer,
        relay_client::RelayClient,
        relay_server::{Relay, RelayServer},
    },
};
use tonic::{
    Code, Request, Response, Status,
    metadata::MetadataMap,
    service::interceptor::InterceptedService,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};

pub(crate) fn ask() -> Ask {
    Ask { deed: Deed::TellClient.into(), ..Ask::default() }
}

fn text(response: Result<Response<Answer>, Status>) -> Result<String, Status> {
    response.map(|response| response.into_inner().text)
}

/// Returns the status code and the `outpost-reason` of an error.
pub(crate) fn code_and_reason(status: &Status) -> (Code, String) {
    let reason = status.metadata().get("outpost-reason").map(|reason| reason.to_str().unwrap().to_owned());
    (status.code(), reason.unwrap_or_default())
}

/// Returns `true` if the connection failed before the server responded.
fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

pub(crate) fn rejection<T: std::fmt::Debug>(response: Result<T, Status>) -> (Code, String) {
    code_and_reason(&response.unwrap_err())
}

pub(crate) fn with_token(channel: Channel, token: &str) -> InterceptedService<Channel, Bearer> {
    InterceptedService::new(channel, Bearer::new(token))
}

/// A temporary directory containing an auth policy and a token issuer's keys.
pub(crate) struct AuthFiles {
    dir: tempfile::TempDir,
    pub(crate) issuer: TokenIssuer,
}

impl AuthFiles {
    pub(crate) fn new(policy: &str) -> Self {
        let this = Self { dir: tempfile::tempdir().unwrap(), issuer: TokenIssuer::new("first") };
        this.put("policy.toml", &format!("{policy}\n# End of the policy"));
        this.put("keys.json", &key_set(&[&this.issuer]));
        this
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub(crate) fn put(&self, name: &str, content: &str) {
        replace(Path::new(&self.path(name)), content);
    }

    pub(crate) fn settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("auth.policy", self.path("policy.toml")),
            ("auth.jwt.shop.keys", self.path("keys.json")),
            ("auth.jwt.shop.issuer", ISSUER.to_owned()),
            ("auth.jwt.shop.audiences", format!("[\"{AUDIENCE}\"]")),
        ]
    }

    pub(crate) fn cluster(&self, count: usize) -> Setup {
        self.settings().iter().fold(nodes(count), |setup, (key, value)| setup.set(key, value))
    }

    /// Starts a two-node cluster with `kinds` and `relay` on different nodes.
    async fn apart(&self) -> TestCluster {
        let cluster = self.cluster(2).start(|| app(ScriptedService::default())).await;
        cluster.move_module("relay", &cluster.node_without("kinds").await).await;
        cluster
    }

    pub(crate) async fn node(&self, app: App) -> Node {
        let settings = self.settings();
        let sources =
            settings.iter().fold(ConfigSources::on_free_ports(), |sources, (key, value)| sources.set(key, value));
        app.start(&sources).await.unwrap()
    }
}

fn plain(node: &Node) -> Channel {
    cluster::connection(node.ingress_address())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_identity_follows_its_call_across_nodes() {
    let files = AuthFiles::new("");
    let cluster = files.apart().await;
    let token = files.issuer.token("alice", "orders refunds", 600);
    for name in cluster.node_names() {
        let known = || with_token(cluster.client(&name), &token);
        let alice = "token alice (orders refunds)";
        assert_eq!(text(KindsClient::new(known()).unary(ask()).await).unwrap(), alice);
        let relayed = text(RelayClient::new(known()).unary(ask()).await).unwrap();
        assert_eq!(relayed, format!("{alice}, through relay"));
        // Streaming calls are not multiplexed between nodes, so they take a different path.
        let mut stream = KindsClient::new(known()).server_stream(ask()).await.unwrap().into_inner();
        assert_eq!(stream.message().await.unwrap().unwrap().text, alice);
        let asks = || tokio_stream::iter([ask()]);
        assert_eq!(text(KindsClient::new(known()).client_stream(asks()).await).unwrap(), alice);
        let mut stream = KindsClient::new(known()).bidi(asks()).await.unwrap().into_inner();
        assert_eq!(stream.message().await.unwrap().unwrap().text, alice);
        // Large messages are not multiplexed either.
        let large = Ask { payload: vec![0; 100_000], ..ask() };
        assert_eq!(text(KindsClient::new(known()).unary(large.clone()).await).unwrap(), alice);
        assert_eq!(text(RelayClient::new(known()).unary(large).await).unwrap(), relayed);

        // Anonymous clients and the program's own handles have no identity.
        let anonymous = cluster.client(&name);
        assert_eq!(text(KindsClient::new(anonymous.clone()).unary(ask()).await).unwrap(), "nobody");
        assert_eq!(text(RelayClient::new(anonymous).unary(ask()).await).unwrap(), "through relay");
        let handle: KindsHandle = cluster.handle(&name);
        assert_eq!(text(handle.unary(ask()).await).unwrap(), "nobody");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_identity_metadata_of_a_client_is_ignored() {
    let files = AuthFiles::new("");
    let cluster = files.cluster(2).start(|| app(ScriptedService::default())).await;
    let forged = |metadata: &mut MetadataMap| {
        let value = tonic::metadata::MetadataValue::from_bytes(b"\n\x05admin");
        metadata.insert_bin("outpost-client-bin", value);
        metadata.insert("outpost-hops", "1".parse().unwrap());
        metadata.insert("outpost-chain", "ffffffffffffffffffffffffffffffff".parse().unwrap());
    };
    for name in cluster.node_names() {
        let mut request = Request::new(ask());
        forged(request.metadata_mut());
        assert_eq!(text(KindsClient::new(cluster.client(&name)).unary(request).await).unwrap(), "nobody");
        let mut request = Request::new(ask());
        forged(request.metadata_mut());
        assert_eq!(text(RelayClient::new(cluster.client(&name)).unary(request).await).unwrap(), "through relay");
        let handle: KindsHandle = cluster.handle(&name);
        let mut request = Request::new(ask());
        forged(request.metadata_mut());
        assert_eq!(text(handle.unary(request).await).unwrap(), "nobody");
    }
}

#[tokio::test]
async fn policy_restricts_clients() {
    let policy = r#"
        [kinds]
        clients = ["token"]
        [kinds.methods."kinds.v1.Kinds/ServerStream"]
        clients = ["scope:streams"]
        [relay]
        clients = ["anyone"]
    "#;
    let files = AuthFiles::new(policy);
    let node = files.node(app(ScriptedService::default())).await;
    let anonymous = || KindsClient::new(plain(&node));
    let known = |subject, scopes| KindsClient::new(with_token(plain(&node), &files.issuer.token(subject, scopes, 600)));
    let unauthenticated = (Code::Unauthenticated, "unauthenticated".to_owned());
    assert_eq!(rejection(anonymous().unary(ask()).await), unauthenticated);
    assert_eq!(rejection(anonymous().server_stream(ask()).await), unauthenticated);
    assert!(known("alice", "").unary(ask()).await.is_ok());
    let denied = (Code::PermissionDenied, "client-denied".to_owned());
    assert_eq!(rejection(known("alice", "other").server_stream(ask()).await), denied);
    assert!(known("alice", "other streams").server_stream(ask()).await.is_ok());
    // A client can still reach a restricted method indirectly, through a module that it is allowed to call.
    assert_eq!(text(RelayClient::new(plain(&node)).unary(ask()).await).unwrap(), "through relay");
    // An invalid token is only rejected where the call needs one.
    for token in [
        files.issuer.token("alice", "streams", -60),
        TokenIssuer::new("first").token("alice", "streams", 600),
        "nonsense".to_owned(),
    ] {
        let open = RelayClient::new(with_token(plain(&node), &token)).unary(ask()).await;
        assert_eq!(text(open).unwrap(), "through relay");
        let bad = KindsClient::new(with_token(plain(&node), &token)).unary(ask()).await;
        assert_eq!(rejection(bad), (Code::Unauthenticated, "invalid-token".to_owned()));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn token_keys_and_policy_reload_without_restart() {
    let files = AuthFiles::new("[kinds]\nclients = [\"token\"]");
    let node = files.node(app(ScriptedService::default())).await;
    let second = TokenIssuer::new("second");
    let call = async |token: &str| {
        let response = KindsClient::new(with_token(plain(&node), token)).unary(ask()).await;
        response.map(drop).map_err(|status| code_and_reason(&status))
    };
    let old = files.issuer.token("alice", "", 600);
    let new = second.token("alice", "", 600);
    assert_eq!(call(&old).await, Ok(()));
    assert_eq!(call(&new).await, Err((Code::Unauthenticated, "invalid-token".to_owned())));
    files.put("keys.json", &key_set(&[&files.issuer, &second]));
    until("the new key", async || call(&new).await.map_err(|code_and_reason| format!("{code_and_reason:?}"))).await;
    assert_eq!(call(&old).await, Ok(()), "both keys should be accepted");
    files.put("keys.json", &key_set(&[&second]));
    let gone = async || match call(&old).await {
        Err((Code::Unauthenticated, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until("the old key to be rejected", gone).await;
    assert_eq!(call(&new).await, Ok(()));
    // An invalid key set must not replace the current one.
    files.put("keys.json", "{}");
    files.put("policy.toml", "[kinds]\nclients = [\"token:bob\"]");
    let denied = async || match call(&new).await {
        Err((Code::PermissionDenied, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until("the new policy", denied).await;
    assert_eq!(call(&second.token("bob", "", 600)).await, Ok(()), "the last valid keys should remain active");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_restricts_modules() {
    let policy = r#"
        [kinds.methods."kinds.v1.Kinds/Unary"]
        modules = []
    "#;
    let files = AuthFiles::new(policy);
    let cluster = files.cluster(2).start(|| app(ScriptedService::default())).await;
    for apart in [false, true] {
        if apart {
            cluster.move_module("relay", &cluster.node_without("relay").await).await;
        }
        for name in cluster.node_names() {
            let response = RelayClient::new(cluster.client(&name)).unary(ask()).await;
            assert_eq!(
                rejection(response),
                (Code::PermissionDenied, String::new()),
                "`relay` should forward the error"
            );
            assert!(
                KindsClient::new(cluster.client(&name)).unary(ask()).await.is_ok(),
                "the policy should not restrict clients"
            );
            let handle: KindsHandle = cluster.handle(&name);
            assert!(handle.unary(ask()).await.is_ok(), "the policy should not restrict the program");
        }
    }
}

/// A relay that calls `kinds` through a plain tonic client on the node's channel.
struct ByChannel(KindsClient<outpost::Channel>);

#[tonic::async_trait]
impl Relay for ByChannel {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        let response = self.0.clone().unary(request.into_inner()).await;
        response.map_err(|status| Status::new(status.code(), status.message()))
    }
}

/// Returns a program in which `relay` calls `kinds` over the channel, optionally declaring the dependency.
fn by_channel(declares: bool) -> App {
    let kinds = || async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) };
    let relay = |context: Context| async move {
        Ok::<_, BoxError>(RelayServer::new(ByChannel(KindsClient::new(context.channel()))))
    };
    let relay = Module::new("relay", relay).public().stateless();
    let relay = if declares { relay.depends_on("kinds") } else { relay };
    App::new("kinds", "1.0.0").add(Module::new("kinds", kinds).public().stateless()).add(relay)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn module_may_call_only_its_declared_dependencies() {
    for (declares, mode, served) in [(true, "enforce", true), (false, "enforce", false), (false, "audit", true)] {
        let cluster = nodes(2).set("auth.mode", mode).start(move || by_channel(declares)).await;
        for apart in [false, true] {
            if apart {
                cluster.move_module("relay", &cluster.node_without("relay").await).await;
            }
            let response = RelayClient::new(cluster.client("n1")).unary(ask()).await;
            match response {
                Ok(_) => assert!(served, "{declares} {mode}"),
                Err(status) => {
                    assert!(!served && status.code() == Code::PermissionDenied, "{declares} {mode} {status:?}");
                    let text = status.message();
                    assert!(text.contains("`relay`") && text.contains(".depends_on(\"kinds\")"), "{text}");
                }
            }
        }
    }
}

#[tokio::test]
async fn client_is_identified_by_certificate() {
    let authority = Authority::new();
    let server = authority.server_files();
    let authorities = authority.write("clients.pem", authority.pem());
    let files = AuthFiles::new("[kinds]\nclients = [\"certificate:spiffe://example.org/web/*\"]");
    let tls = [
        ("ingress.tls.certificate", server.certificate.display().to_string()),
        ("ingress.tls.key", server.key.display().to_string()),
        ("ingress.tls.client_ca", authorities.display().to_string()),
    ];
    let untrusted = Authority::new();
    let web = "spiffe://example.org/web/7";
    let other = "spiffe://example.org/batch";
    for required in [false, true] {
        let settings = files.settings().into_iter().chain(tls.clone());
        let sources = settings.fold(ConfigSources::on_free_ports(), |sources, (key, value)| sources.set(key, &value));
        let sources = sources.set("ingress.tls.client_certificates", if required { "required" } else { "optional" });
        let node = app(ScriptedService::default()).start(&sources).await.unwrap();
        let connect = |shown: Option<(String, String)>| {
            let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem()));
            let config = match shown {
                Some((certificate, key)) => config.identity(Identity::from_pem(certificate, key)),
                None => config,
            };
            let at = format!("https://localhost:{}", node.ingress_address().port());
            Endpoint::try_from(at).unwrap().tls_config(config).unwrap().connect_lazy()
        };
        let call = async |channel: Channel| text(KindsClient::new(channel).unary(ask()).await);
        let good = connect(Some(authority.issue(web, Kind::Good)));
        assert_eq!(call(good.clone()).await.unwrap(), format!("certificate {web}"));
        let both = KindsClient::new(with_token(good, &files.issuer.token("alice", "a", 600))).unary(ask()).await;
        assert_eq!(text(both).unwrap(), format!("certificate {web}, token alice (a)"));
        let denied = (Code::PermissionDenied, "client-denied".to_owned());
        assert_eq!(rejection(call(connect(Some(authority.issue(other, Kind::Good)))).await), denied);
        let anonymous = call(connect(None)).await.unwrap_err();
        match required {
            true => assert!(is_transport_error(&anonymous), "{anonymous:?}"),
            false => assert_eq!(code_and_reason(&anonymous), (Code::Unauthenticated, "unauthenticated".to_owned())),
        }
        for (of, kind) in [(&untrusted, Kind::Good), (&authority, Kind::Expired), (&authority, Kind::Early)] {
            let rejection = call(connect(Some(of.issue(web, kind)))).await.unwrap_err();
            assert!(is_transport_error(&rejection), "{kind:?}: {rejection:?}");
        }
        drop(node);
    }
}

/// Calls from several clients share one ingress connection and one multiplexed stream between nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_sharing_a_connection_keep_their_identities() {
    let files = AuthFiles::new("");
    let cluster = files.apart().await;
    for name in cluster.node_names() {
        let shared = cluster.client(&name);
        let calls = (0..400).map(|number| {
            let subject = format!("client-{}", number % 7);
            let token = files.issuer.token(&subject, "", 600);
            let known = with_token(shared.clone(), &token);
            async move {
                let response = match number % 2 {
                    0 => text(KindsClient::new(known).unary(ask()).await),
                    _ => text(RelayClient::new(known).unary(ask()).await),
                };
                let through = if number % 2 == 0 { "" } else { ", through relay" };
                assert_eq!(response.unwrap(), format!("token {subject} (){through}"));
            }
        });
        futures_util::future::join_all(calls).await;
    }
}

#[tokio::test]
async fn expired_client_certificate_admits_no_new_call() {
    let authority = Authority::new();
    let server = authority.server_files();
    let authorities = authority.write("clients.pem", authority.pem());
    let sources = ConfigSources::on_free_ports()
        .set("ingress.tls.certificate", &server.certificate.display().to_string())
        .set("ingress.tls.key", &server.key.display().to_string())
        .set("ingress.tls.client_ca", &authorities.display().to_string());
    let node = app(ScriptedService::default()).start(&sources).await.unwrap();
    let (certificate, key) = authority.issue("spiffe://example.org/web", Kind::Brief);
    let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem()));
    let config = config.identity(Identity::from_pem(certificate, key));
    let at = format!("https://localhost:{}", node.ingress_address().port());
    let channel = Endpoint::try_from(at).unwrap().tls_config(config).unwrap().connect().await.unwrap();
    let mut client = KindsClient::new(channel);
    // A call that started before the certificate expired is allowed to finish.
    let (asks, requests) = tokio::sync::mpsc::channel(1);
    let open = client.bidi(tokio_stream::wrappers::ReceiverStream::new(requests)).await.unwrap();
    let mut responses = open.into_inner();
    assert_eq!(text(client.unary(ask()).await).unwrap(), "certificate spiffe://example.org/web");
    let over = async || match text(client.clone().unary(ask()).await) {
        Ok(_) => Err("the call succeeded".to_owned()),
        // The client either receives an explicit error, or reconnects and fails the handshake.
        Err(status) if code_and_reason(&status).1 == "expired-certificate" || is_transport_error(&status) => Ok(()),
        Err(status) => panic!("{status:?}"),
    };
    until("the certificate to expire", over).await;
    asks.send(ask()).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().text, "certificate spiffe://example.org/web");
}

/// Once a CA is removed, new connections are rejected and existing connections accept no further calls.
#[tokio::test]
async fn client_of_a_removed_ca_is_rejected() {
    let removed = Authority::new();
    let authority = Authority::new();
    let server = authority.server_files();
    let authorities = authority.write("clients.pem", &format!("{}{}", authority.pem(), removed.pem()));
    let sources = ConfigSources::on_free_ports()
        .set("ingress.tls.certificate", &server.certificate.display().to_string())
        .set("ingress.tls.key", &server.key.display().to_string())
        .set("ingress.tls.client_ca", &authorities.display().to_string());
    let node = app(ScriptedService::default()).start(&sources).await.unwrap();
    let connect = |(certificate, key): (String, String)| {
        let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem()));
        let config = config.identity(Identity::from_pem(certificate, key));
        let at = format!("https://localhost:{}", node.ingress_address().port());
        KindsClient::new(Endpoint::try_from(at).unwrap().tls_config(config).unwrap().connect_lazy())
    };
    let web = "spiffe://example.org/web".to_owned();
    let batch = "spiffe://example.org/batch".to_owned();
    let mut of_web = connect(removed.issue(&web, Kind::Good));
    let mut of_batch = connect(authority.issue(&batch, Kind::Good));
    assert_eq!(text(of_web.unary(ask()).await).unwrap(), format!("certificate {web}"));
    assert_eq!(text(of_batch.unary(ask()).await).unwrap(), format!("certificate {batch}"));
    authority.write("clients.pem", authority.pem());
    until("the client to be rejected", async || match text(of_web.clone().unary(ask()).await) {
        Ok(_) => Err("the call succeeded".to_owned()),
        // The client reconnected and failed the handshake.
        Err(status) if is_transport_error(&status) => Ok(()),
        Err(status) => Err(format!("{status:?}")),
    })
    .await;
    assert_eq!(text(of_batch.unary(ask()).await).unwrap(), format!("certificate {batch}"));
    let again = connect(authority.issue(&batch, Kind::Good)).unary(ask()).await;
    assert_eq!(text(again).unwrap(), format!("certificate {batch}"));
}

#[tokio::test]
async fn invalid_auth_settings_fail_startup() {
    let certified = Authority::new().server_files();
    let tls = [
        ("ingress.tls.certificate", certified.certificate.display().to_string()),
        ("ingress.tls.key", certified.key.display().to_string()),
        ("ingress.tls.client_certificates", "required".to_owned()),
    ];
    let files = AuthFiles::new("");
    let changed = |key: &'static str, value: &str| {
        files
            .settings()
            .into_iter()
            .map(|(known, old)| (known, if known == key { value.to_owned() } else { old }))
            .collect()
    };
    for (settings, part) in [
        (tls.to_vec(), "`ingress.tls.client_ca`"),
        (changed("auth.jwt.shop.issuer", ""), "`auth.jwt.shop.issuer"),
        (changed("auth.jwt.shop.audiences", "[]"), "`auth.jwt.shop.audiences"),
        (changed("auth.jwt.shop.keys", "/dev/null"), "JWK Set"),
        (changed("auth.policy", "/none"), "`auth.policy`"),
    ] {
        let sources =
            settings.iter().fold(ConfigSources::on_free_ports(), |sources, (key, value)| sources.set(key, value));
        let error = app(ScriptedService::default()).start(&sources).await.unwrap_err().to_string();
        assert!(error.contains(part), "{part} in {error}");
    }
}
