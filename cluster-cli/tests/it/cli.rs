//! Runs the CLI against the shop example and checks its stdout, stderr and exit code.

use std::{net::SocketAddr, path::Path, process::Stdio};

use crate::tool::{CliOutput, TIMEOUT, outpost, output, send};
use outpost::{App, ConfigSources, Node};
use outpost_credentials::token::Token;
use outpost_tests::authority::{Authority, Kind, SECRET};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    process::Command,
    task::JoinSet,
    time::Instant,
};
use tokio_stream::wrappers::TcpListenerStream;
use tower::Service as _;

pub(crate) struct Shop {
    pub(crate) node: Node,
}

impl Shop {
    pub(crate) async fn start() -> Self {
        let sources =
            ConfigSources::on_free_ports().set("store.url", "sqlite::memory:").set("modules.orders.step_ms", "1");
        Self::serving(shop::app(), &sources).await
    }

    /// Starts a node, and waits for its durable modules, which are only activated after that.
    pub(crate) async fn serving(app: App, sources: &ConfigSources) -> Self {
        let shop = Self { node: app.start(sources).await.unwrap() };
        let is_starting = |module: &Value| {
            module["state_class"] == "durable" && module["state"] != "serving" && module["state"] != "impaired"
        };
        let end = Instant::now() + TIMEOUT;
        loop {
            let modules: Value = shop.run(&["module", "list", "-o", "json"]).await.ok().parse().unwrap();
            if !modules.as_array().unwrap().iter().any(is_starting) {
                return shop;
            }
            assert!(Instant::now() < end, "expected all durable modules to be serving: {modules:#}");
        }
    }

    fn admin(&self) -> String {
        self.node.admin_address().unwrap().to_string()
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = outpost(args);
        command.env("OUTPOST_NODE", self.admin());
        command
    }

    pub(crate) async fn run(&self, args: &[&str]) -> CliOutput {
        output(self.command(args).spawn().unwrap()).await
    }

    /// Reruns a command until its output contains `expected`. Polling is needed because a node reports that it is ready
    /// shortly after it starts serving.
    pub(crate) async fn until(&self, args: &[&str], expected: &str) -> String {
        let end = Instant::now() + TIMEOUT;
        loop {
            let stdout = self.run(args).await.ok();
            if stdout.contains(expected) {
                return stdout;
            }
            assert!(Instant::now() < end, "expected `{expected}` in: {stdout}");
        }
    }

    pub(crate) async fn run_with_stdin(&self, args: &[&str], stdin: &str) -> CliOutput {
        let mut child = self.command(args).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).await.unwrap();
        output(child).await
    }
}

#[tokio::test]
async fn scale_reverts_move_of_replicated_module() {
    let shop = Shop::start().await;
    let moved = shop.run(&["move", "storefront", "--to", "node-1"]).await.done();
    assert!(moved.starts_with("storefront now runs only on node-1"), "{moved}");
    assert!(shop.run(&["placement", "history"]).await.ok().contains("make storefront exclusive on node-1"));
    shop.run(&["module", "scale", "storefront", "every"]).await.done();
    let modules = shop.run(&["module", "list"]).await.ok();
    assert!(modules.lines().any(|line| line.contains("storefront") && line.contains("replicated")), "{modules}");
    let moved = shop.run(&["move", "storefront", "--to", "node-1", "-o", "json"]).await.done();
    assert!(moved.contains(r#""outcome": "moved""#), "{moved}");
    assert!(shop.run(&["module", "list", "--local"]).await.ok().contains("HTTP at /"));
}

#[tokio::test]
async fn local_status_and_modules_describe_one_node() {
    let shop = Shop::start().await;
    let status = shop.run(&["status", "--local"]).await.ok();
    for fact in ["shop ", "serving", &shop.node.ingress_address().to_string(), &std::process::id().to_string()] {
        assert!(status.contains(fact), "{fact} in\n{status}");
    }
    let json = shop.run(&["status", "--local", "-o", "json"]).await.ok();
    assert!(json.contains("\"modules\": 12") && json.contains("\"panics\": 0"), "{json}");

    let modules = shop.run(&["module", "list", "--local"]).await.ok();
    assert!(modules.lines().any(|line| line.contains("shop.v1.Cart") && line.contains("running")), "{modules}");
    assert!(shop.run(&["module", "list", "--local", "-o", "json"]).await.ok().contains("\"cycles\": []"));
    assert!(shop.run(&["module", "list", "-o", "mermaid"]).await.ok().contains("m_cart --> m_catalog"));
}

#[tokio::test]
async fn unary_call_prints_its_response() {
    let shop = Shop::start().await;
    let pretty = shop.run(&["call", "shop.v1.Catalog/Get", r#"{"product_id": "kettle"}"#]).await.ok();
    assert!(pretty.contains("\n    \"id\": \"kettle\""), "{pretty}");
    let ingress = shop.node.ingress_address().to_string();
    let args = ["call", "Cart/Get", "-d", "-", "-o", "json", "--emit-defaults", "--address", &ingress];
    assert_eq!(shop.run_with_stdin(&args, r#"{"userId": "ada"}"#).await.ok(), "{\"lines\":[]}\n");
}

#[tokio::test]
async fn server_stream_prints_one_message_per_line() {
    let shop = Shop::start().await;
    shop.run(&["call", "Cart/Add", r#"{"user_id": "ada", "product_id": "mug", "quantity": 1}"#]).await.ok();
    let order = r#"{
        "user_id": "ada", "currency_code": "EUR",
        "address": {"recipient": "Ada", "street": "Main St 1", "city": "Berlin", "postcode": "10115", "country_code": "DE"},
        "card": {"number": "4111 1111 1111 1111", "expiry_month": 12, "expiry_year": 2099}
    }"#;
    let created = shop.run(&["call", "Checkout/PlaceOrder", order, "-o", "json"]).await.ok();
    let id = created.split('"').find(|part| part.starts_with("ORDER-")).unwrap();
    let watched = shop.run(&["call", "Orders/Watch", &format!(r#"{{"order_id": "{id}"}}"#), "-o", "json"]).await.ok();
    assert!(watched.lines().all(|line| line.contains(id)), "{watched}");
    assert!(watched.lines().last().unwrap().contains("ORDER_STATUS_DELIVERED"), "{watched}");
}

#[tokio::test]
async fn client_stream_with_invalid_message_sends_nothing() {
    let shop = Shop::start().await;
    let review = |rating: &str| format!(r#"{{"review": {{"product_id": "mug", "user_id": "a", "rating": {rating}}}}}"#);
    let good = format!("{}{}", review("5"), review("4"));
    let bad = format!("{}\n{}", review("5"), review("\"x\""));

    let broken = shop.run_with_stdin(&["call", "Reviews/Upload", "-d", "-"], &bad).await.failed(2);
    assert!(broken.contains("invalid JSON at line 2") && broken.contains("field `review.rating`"), "{broken}");
    let list = ["call", "Reviews/List", r#"{"product_id": "mug"}"#, "-o", "json"];
    assert_eq!(shop.run(&list).await.ok(), "{\"summary\":{}}\n");

    let args = ["call", "Reviews/Upload", &good, "-o", "json"];
    assert_eq!(shop.run(&args).await.ok(), "{\"summary\":{\"count\":2,\"averageRating\":4.5}}\n");
}

#[tokio::test]
async fn bidirectional_call_prints_responses_immediately() {
    let shop = Shop::start().await;
    let mut child =
        shop.command(&["call", "Support/Chat", "-d", "-", "-o", "json"]).stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let mut responses = BufReader::new(child.stdout.take().unwrap()).lines();
    // Wait for each response before sending the next message, as an interactive user would.
    for (text, response) in [("hello", "Hello!"), ("can I return it?", "30 days"), ("thanks", "welcome")] {
        stdin.write_all(format!("{{\"user_id\": \"ada\", \"text\": \"{text}\"}}\n").as_bytes()).await.unwrap();
        let line = tokio::time::timeout(TIMEOUT, responses.next_line())
            .await
            .expect("timed out waiting for a response")
            .unwrap()
            .unwrap();
        assert!(line.contains(response), "{line}");
    }
    drop(stdin);
    assert_eq!(output(child).await.ok(), "");
}

#[tokio::test]
async fn call_without_method_lists_methods_and_examples() {
    let shop = Shop::start().await;
    let all = shop.run(&["call"]).await.ok();
    assert!(all.lines().any(|line| line.split_whitespace().eq([
        "shop.v1.Orders/Watch",
        "shop.v1.WatchRequest",
        "stream",
        "shop.v1.WatchResponse"
    ])));
    let orders = shop.run(&["call", "Orders"]).await.ok();
    assert!(orders.contains("  {\"order_id\": \"text\"}\n  one of: order_id, idempotency_key\n"), "{orders}");
}

#[tokio::test]
async fn error_messages_and_exit_codes() {
    let shop = Shop::start().await;
    let ingress = shop.node.ingress_address().to_string();
    for (args, code, message) in [
        (&["call", "Catalog/Get", r#"{"product_id": "nope"}"#][..], 1, "error: NOT_FOUND: "),
        (&["call", "Health/Watch", "--timeout", "1ms"], 1, "DEADLINE_EXCEEDED"),
        (&["status", "--node", &ingress], 1, "does not serve the admin API"),
        (&["call", "Admin/Describe"], 2, "use --internal to call a private method"),
        (&["call", "Catlog/Get"], 2, "did you mean `shop.v1.Catalog`?"),
        (&["call", "Catalog/Gte"], 2, "did you mean `Get`?"),
        (&["call", "Catalog/Get", r#"{"id": 1}"#], 2, "valid fields of `shop.v1.CatalogGetRequest`: product_id"),
        (&["call", "Catalog/Get", r#"{"product_id": "#], 2, "invalid JSON at line 1, column 15"),
        (&["call", "Catalog/Get", "{}{}"], 2, "exactly one request message, but the input contains 2"),
        (&["call", "Catalog/Get", "-d", "@/no/such/file"], 2, "failed to read `/no/such/file`: "),
        (&["call", "Reviews/Upload"], 2, "expects a stream of request messages"),
        (&["call", "Catalog/Get", "-H", "no colon"], 2, "missing colon in header"),
        (&["status", "--node", "localhost"], 2, "missing port in address"),
        (&["stauts"], 2, "unrecognized subcommand"),
    ] {
        let err = shop.run(args).await.failed(code);
        assert!(err.contains(message), "{args:?}: {err}");
    }
}

#[tokio::test]
async fn status_retries_the_connection_until_its_wait_is_over() {
    // A socket that is bound but not listening refuses connections, and keeps other tests from taking the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let started_at = tokio::time::Instant::now();
    output(outpost(&["status", "--check", "--wait", "1s", "--node", &address]).spawn().unwrap()).await.failed(4);
    assert!(started_at.elapsed().as_secs() >= 1, "the command gave up early");
}

#[tokio::test]
async fn absent_or_non_grpc_server_is_reported_unreachable() {
    // Bind a port and release it immediately to get an address that nothing is listening on.
    let unused = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let err = output(outpost(&["status", "--node", &unused]).spawn().unwrap()).await.failed(4);
    let expected = format!("failed to connect to {unused}: connection refused; check that the application is running");
    assert!(err.contains(&expected), "{err}");

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        loop {
            let (mut connection, _) = listener.accept().await.unwrap();
            let _ = connection.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n").await;
        }
    });
    let err = output(outpost(&["call", "--address", &address]).spawn().unwrap()).await.failed(4);
    assert!(err.contains("no valid gRPC response") && err.contains("--tls"), "{err}");
}

#[tokio::test]
async fn operator_calls_a_module_through_the_admin_api() {
    let shop = Shop::start().await;
    let response = shop.run(&["call", "--internal", "Catalog/Get", r#"{"product_id": "mug"}"#]).await.ok();
    assert!(response.contains("\"mug\""), "{response}");
}

#[tokio::test]
async fn server_without_reflection_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (_, health) = tonic_health::server::health_reporter();
    let server = tonic::transport::Server::builder();
    let mut tasks = JoinSet::new();
    tasks.spawn(server.serve_with_incoming(health, TcpListenerStream::new(listener)));
    let err = output(outpost(&["call", "--address", &address]).spawn().unwrap()).await.failed(1);
    assert!(err.contains("does not support server reflection"), "{err}");
}

#[tokio::test]
async fn call_works_with_v1alpha_reflection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address: SocketAddr = listener.local_addr().unwrap();
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1alpha()
        .unwrap();
    let (_, health) = tonic_health::server::health_reporter();
    let both = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        if request.uri().path().contains(".Health/") {
            health.clone().call(request)
        } else {
            reflection.clone().call(request)
        }
    });
    let server = tonic::transport::Server::builder();
    let mut tasks = JoinSet::new();
    tasks.spawn(server.serve_with_incoming(both, TcpListenerStream::new(listener)));
    let args = ["call", "Health/Check", "--address", &address.to_string()];
    let response = output(outpost(&args).spawn().unwrap()).await.ok();
    assert_eq!(response, "{\n  \"status\": \"SERVING\"\n}\n");
}

#[cfg(unix)]
#[tokio::test]
async fn ctrl_c_cancels_call() {
    let shop = Shop::start().await;
    let mut child = shop.command(&["call", "Health/Watch", "-o", "json"]).spawn().unwrap();
    let mut responses = BufReader::new(child.stdout.take().unwrap()).lines();
    let first =
        tokio::time::timeout(TIMEOUT, responses.next_line()).await.expect("timed out waiting for a response").unwrap();
    assert_eq!(first.as_deref(), Some("{\"status\":\"SERVING\"}"));
    send("-INT", &child).await;
    assert_eq!(output(child).await.failed(130), "");
}

#[tokio::test]
async fn closed_stdout_is_not_an_error() {
    let shop = Shop::start().await;
    // The first command notices when a write fails. The second has nothing more to write and would otherwise hang.
    for args in [&["module", "list", "--local", "-o", "json"][..], &["call", "Health/Watch", "-o", "json"]] {
        let mut child = shop.command(args).spawn().unwrap();
        drop(child.stdout.take());
        assert_eq!(output(child).await.ok(), "");
    }
}

/// Compares the running shop, its `.proto` files, and a modified copy of those files.
#[tokio::test]
async fn check_compat_reports_wire_incompatibility() {
    let shop = Shop::start().await;
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop/proto");
    let ingress = shop.node.ingress_address().to_string();
    let same = shop.run(&["cluster", "check-compat", &ingress, sources]).await;
    assert!(same.code == Some(0) && same.out.starts_with("compatible: "), "{same:?}");
    assert!(same.err.contains("does not list shop.v1.OrderSaga.Charged, "), "{same:?}");

    let changed = tempfile::tempdir().unwrap();
    let copied = Command::new("cp").args(["-r", sources]).arg(changed.path()).status().await.unwrap();
    assert!(copied.success());
    let changed = changed.path().join("proto");
    let file = changed.join("shop/v1/cart.proto");
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(text.contains("string user_id = 1;"));
    std::fs::write(&file, text.replacen("string user_id = 1;", "int64 user_id = 1;", 1)).unwrap();
    let changed = changed.display().to_string();
    for old in [&*ingress, sources] {
        let apart = shop.run(&["cluster", "check-compat", old, &changed]).await;
        assert!(apart.out.contains("user_id") && apart.out.contains("field-type"), "{apart:?}");
        assert!(apart.failed(1).ends_with("error: found 1 incompatible change between the two versions\n"));
    }
    let json = shop.run(&["cluster", "check-compat", sources, &changed, "-o", "json"]).await;
    assert!(json.out.contains("\"compatible\": false") && json.out.contains("\"rule\": \"field-type\""), "{json:?}");
    json.failed(1);
}

#[tokio::test]
async fn check_compat_allows_removing_retired_method() {
    let version = |methods: &str| {
        let dir = tempfile::tempdir().unwrap();
        let text =
            format!("syntax = 'proto3'; import 'outpost/v1/options.proto'; message M {{}} service S {{ {methods} }}");
        std::fs::write(dir.path().join("a.proto"), text).unwrap();
        dir
    };
    let old = version("rpc On(M) returns (M) { option (outpost.v1.retired) = true; }");
    let new = version("");
    let command = ["cluster", "check-compat", old.path().to_str().unwrap(), new.path().to_str().unwrap()];
    let stdout = output(outpost(&command).spawn().unwrap()).await.ok();
    assert!(stdout.starts_with("compatible: "), "{stdout}");
}

#[tokio::test]
async fn check_compat_rejects_invalid_version_source() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(path("bad.binpb"), b"\xff\xff").unwrap();
    std::fs::create_dir(path("empty")).unwrap();
    std::fs::create_dir(path("broken")).unwrap();
    std::fs::write(path("broken/a.proto"), "syntax = \"proto3\";\nmessage {").unwrap();
    for (version, part) in [
        ("no such thing".to_owned(), "is not a .proto directory"),
        (path("bad.binpb"), "is not a valid descriptor set"),
        (path("empty"), "no .proto files found"),
        (path("broken"), "a.proto:2"),
    ] {
        let error = output(outpost(&["cluster", "check-compat", &version, &version]).spawn().unwrap()).await.failed(2);
        assert!(error.contains(part), "{part} in {error}");
    }
}

/// Installs a fake `kubectl` that logs its PID and arguments and then runs `body`. Returns a `PATH` that includes it.
fn kubectl(dir: &std::path::Path, body: &str) -> String {
    use std::os::unix::fs::PermissionsExt as _;
    let path = dir.join("kubectl");
    let log = dir.join("kubectl.log");
    let script = format!("#!/bin/sh\necho \"$$ $*\" >> {}\nfor last; do :; done\n{body}\n", log.display());
    std::fs::write(&path, script).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    format!("{}:{}", dir.display(), std::env::var("PATH").unwrap())
}

#[tokio::test]
async fn context_connects_through_kubectl_port_forward() {
    let shop = Shop::start().await;
    let dir = tempfile::tempdir().unwrap();
    let admin = shop.node.admin_address().unwrap().port();
    let ingress = shop.node.ingress_address().port();
    let forward = format!(
        "case $last in :7001) port={admin};; :{ingress}) port={ingress};; *) exit 9;; esac\n\
         echo \"Forwarding from 127.0.0.1:$port -> ${{last#:}}\"\nexec sleep 600"
    );
    let path = kubectl(dir.path(), &forward);
    let contexts = dir.path().join("contexts.toml");
    let run = async |args: &[&str]| {
        let mut command = outpost(args);
        output(command.env("PATH", &path).env("OUTPOST_CONTEXTS", &contexts).spawn().unwrap()).await
    };
    let set =
        ["context", "set", "k", "--kubernetes", "deployment/shop", "--namespace", "shop", "--kube-context", "kind"];
    run(&set).await.ok();
    assert!(run(&["context", "list"]).await.ok().contains("deployment/shop in namespace shop"));
    assert!(run(&["status", "--local"]).await.ok().contains("serving"));
    let called = run(&["call", "Catalog/Get", r#"{"product_id": "kettle"}"#, "-o", "json"]).await.ok();
    assert!(called.contains("kettle"), "{called}");

    let log = std::fs::read_to_string(dir.path().join("kubectl.log")).unwrap();
    let requests: Vec<(&str, &str)> = log.lines().map(|line| line.split_once(' ').unwrap()).collect();
    let expected =
        |port: u16| format!("--context=kind --namespace=shop port-forward --address 127.0.0.1 deployment/shop :{port}");
    let arguments: Vec<&str> = requests.iter().map(|(_, arguments)| *arguments).collect();
    assert_eq!(arguments, [expected(7001), expected(7001), expected(ingress)]);
    // No kubectl process should outlive the CLI.
    for (process, _) in requests {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while std::path::Path::new("/proc").join(process).exists() {
            assert!(tokio::time::Instant::now() < deadline, "kubectl {process} is still running");
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
async fn kubectl_errors_are_shown() {
    let dir = tempfile::tempdir().unwrap();
    let contexts = dir.path().join("contexts.toml");
    std::fs::write(&contexts, "current = \"k\"\n[contexts.k]\nkubernetes = { target = \"deployment/shop\" }\n")
        .unwrap();
    for (body, part) in [
        ("echo 'Error from server (NotFound): deployments.apps \"shop\" not found' >&2; exit 1", "\"shop\" not found"),
        ("echo hello", "got `hello`"),
    ] {
        let path = kubectl(dir.path(), body);
        let mut command = outpost(&["status"]);
        let failed = output(command.env("PATH", path).env("OUTPOST_CONTEXTS", &contexts).spawn().unwrap()).await;
        let error = failed.failed(4);
        assert!(error.contains(part) && error.contains("deployment/shop"), "{error}");
    }
    let mut command = outpost(&["status"]);
    let missing = output(command.env("PATH", "/none").env("OUTPOST_CONTEXTS", &contexts).spawn().unwrap()).await;
    assert!(missing.failed(4).contains("failed to run kubectl"));
}

#[tokio::test]
async fn token_generate_prints_secret_and_hash_setting() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = tempfile::tempdir().unwrap();
    let run = async |args: &[&str]| output(outpost(args).current_dir(dir.path()).spawn().unwrap()).await;
    let printed = run(&["token", "generate"]).await.ok();
    let (secret, setting) = printed.trim_end().split_once('\n').unwrap();
    let hash = secret.parse::<Token>().unwrap().hash();
    assert_eq!(setting, format!("token_sha256 = [\"{hash}\"]"));

    let setting = run(&["token", "generate", "--out", "ci.token"]).await.ok();
    let path = dir.path().join("ci.token");
    let written = std::fs::read_to_string(&path).unwrap();
    let token: Token = written.trim().parse().unwrap();
    assert_eq!(setting, format!("token_sha256 = [\"{}\"]\n", token.hash()));
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let taken = run(&["token", "generate", "--out", "ci.token"]).await.failed(2);
    assert!(taken.contains("ci.token") && taken.contains("choose a different path"), "{taken}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), written);

    let json = run(&["token", "generate", "-o", "json"]).await.ok();
    assert!(json.contains("\"token\": \"outpost_token_") && json.contains("\"token_sha256\""), "{json}");
    let limited = run(&["token", "generate", "--out", "limited.token", "--for", "90d"]).await.ok();
    let until = limited.split_once(" until ").unwrap().1.strip_suffix("Z\"]\n").unwrap();
    assert!(until.len() == "2027-01-31T00:00:00".len() && until.starts_with('2'), "{limited}");
    let endless = run(&["token", "generate", "--for", "9000years"]).await.failed(2);
    assert!(endless.contains("--for"), "{endless}");
    let json = run(&["token", "generate", "-o", "json", "--out", "other.token"]).await.ok();
    assert!(json.contains("\"other.token\"") && !json.contains("outpost_token_"), "{json}");
}

/// Starts a shop with an operator `ci` that authenticates with a token. Also returns the paths of a valid token file
/// and a malformed one.
pub(crate) async fn with_token(dir: &Path, scope: &str, settings: &[(&str, &str)]) -> (Shop, String, String) {
    let token = Token::new([1; 32]);
    let write = |name: &str, content: &str| {
        let path = dir.join(name);
        std::fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let operators = format!("[ci]\nscope = \"{scope}\"\ntoken_sha256 = [\"{}\"]", token.hash());
    let operators = write("operators.toml", &operators);
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:").set("admin.operators", &operators);
    let sources = settings.iter().fold(sources, |sources, (key, value)| sources.set(key, value));
    let shop = Shop { node: shop::app().start(&sources).await.unwrap() };
    (shop, write("ci.token", &format!("{}\n", token.secret())), write("bad.token", &token.secret()[..70]))
}

#[tokio::test]
async fn secret_file_is_private_and_never_overwritten() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("shop.secret");
    let arguments = ["secret", "generate", "--out", path.to_str().unwrap()];
    let generate = async || output(outpost(&arguments).spawn().unwrap()).await;
    assert_eq!(generate().await.ok(), "");
    let written = std::fs::read_to_string(&path).unwrap();
    outpost_credentials::secret::ClusterSecret::parse(&written).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(generate().await.failed(2).contains("never overwritten"));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), written);
}

#[tokio::test]
async fn generated_secret_authenticates_to_admin_api() {
    let dir = tempfile::tempdir().unwrap();
    let generate = async || output(outpost(&["secret", "generate"]).spawn().unwrap()).await.ok();
    let secret = generate().await;
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:").set("cluster.secret", &secret);
    let shop = Shop { node: shop::app().start(&sources).await.unwrap() };
    let file = dir.path().join("shop.secret");
    std::fs::write(&file, &secret).unwrap();
    shop.until(&["status", "--secret-file", file.to_str().unwrap()], "1 ready").await;

    let with_variable = async |secret: &str| {
        output(shop.command(&["status"]).env("OUTPOST_CLUSTER__SECRET", secret).spawn().unwrap()).await
    };
    assert!(with_variable(&secret).await.ok().contains("1 ready"));
    assert!(with_variable(&generate().await).await.failed(4).contains("certificate"));
    let too_early = format!("{},{secret}", generate().await.trim());
    assert!(with_variable(&too_early).await.failed(4).contains("must accept the first one"));
    assert!(!with_variable("sesame").await.failed(2).contains("sesame"));
}

#[tokio::test]
async fn token_authenticates_to_admin_api() {
    let dir = tempfile::tempdir().unwrap();
    let (shop, token, bad) = with_token(dir.path(), "operate", &[]).await;
    let anonymous = shop.run(&["status"]).await.failed(1);
    assert!(anonymous.contains("UNAUTHENTICATED") && anonymous.contains("--token-file"), "{anonymous}");
    shop.until(&["status", "--token-file", &token], "1 ready").await;
    let by_variable = shop.command(&["node", "list"]).env("OUTPOST_TOKEN_FILE", &token).spawn().unwrap();
    assert!(output(by_variable).await.ok().contains("ready"));
    // The token only applies to the admin API, not to the ingress.
    let called = ["call", "Catalog/Get", r#"{"product_id": "kettle"}"#, "--token-file", &token];
    assert!(shop.run(&called).await.ok().contains("kettle"));
    let small = shop.run(&["cluster", "adopt-store", "--token-file", &token]).await.failed(1);
    assert!(small.contains("PERMISSION_DENIED") && small.contains("`ci`"), "{small}");

    let unreadable = shop.run(&["status", "--token-file", &bad]).await.failed(2);
    assert!(unreadable.contains("bad.token") && !unreadable.contains("0101"), "{unreadable}");
    for node in ["10.0.0.1:7001", "node.example:7001"] {
        let plain = shop.run(&["status", "--node", node, "--token-file", &token]).await.failed(2);
        assert!(plain.contains("refusing to send the token to") && plain.contains("plaintext"), "{plain}");
    }

    let contexts = dir.path().join("contexts.toml");
    let run = async |args: &[&str]| output(outpost(args).env("OUTPOST_CONTEXTS", &contexts).spawn().unwrap()).await;
    run(&["context", "set", "here", "--node", &shop.admin(), "--token-file", &token]).await.ok();
    assert!(run(&["status"]).await.ok().contains("1 ready"));
    let listed = run(&["context", "list"]).await.ok();
    assert!(listed.contains("ci.token") && !listed.contains("outpost_token_"), "{listed}");
    assert!(!std::fs::read_to_string(&contexts).unwrap().contains("outpost_token_"));
}

#[tokio::test]
async fn token_is_sent_only_to_the_intended_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let contexts = dir.path().join("contexts.toml");
    let run = async |args: &[&str]| {
        let mut command = outpost(args);
        output(command.current_dir(dir.path()).env("OUTPOST_CONTEXTS", &contexts).spawn().unwrap()).await
    };
    let authority = Authority::new();
    let files = authority.issue_files("spiffe://example.org/outpost/shop/node/node-1", Kind::Good);
    let authorities = authority.write("ca.pem", authority.pem()).to_str().unwrap().to_owned();
    let settings = [
        ("node.name", "node-1"),
        ("cluster.secret", SECRET),
        ("trust.certificate", files.certificate.to_str().unwrap()),
        ("trust.key", files.key.to_str().unwrap()),
        ("trust.ca", authorities.as_str()),
    ];
    let (shop, token, _) = with_token(dir.path(), "operate", &settings).await;
    let admin = shop.admin();

    for (name, cluster) in [("shop", "shop"), ("bank", "bank")] {
        let set = ["context", "set", name, "--node", &admin, "--ca", &authorities, "--cluster", cluster];
        run(&[&set[..], &["--token-file", &token]].concat()).await.ok();
    }
    run(&["status"]).await.ok();
    let other = run(&["status", "--context", "bank"]).await.failed(4);
    assert!(other.contains("which is not part of cluster `bank`"), "{other}");
    let half = run(&["context", "set", "x", "--node", &admin, "--ca", &authorities]).await.failed(2);
    assert!(half.contains("`ca` and `cluster`"), "{half}");
}
