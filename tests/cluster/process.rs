//! Tests a program's commands, signal handling and exit codes by running it as a real process.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt as _,
    process::{Output, Stdio},
    sync::{Arc, Mutex},
};

use outpost_testkit::{until, within};
use outpost_tests::{
    frames::PREFACE,
    ports,
    v1::{Answer, Ask, Deed, kinds_client::KindsClient},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::{Child, Command},
    sync::mpsc,
    task::JoinSet,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming, transport::Channel};

const KINDS: &str = env!("CARGO_BIN_EXE_node");

/// Returns a command that runs the program with a clean environment.
fn command(arguments: &[&str]) -> Command {
    under(Command::new(KINDS), arguments)
}

fn under(mut command: Command, arguments: &[&str]) -> Command {
    command.args(arguments).env_clear().env("TEST_APP", "kinds").current_dir(env!("CARGO_TARGET_TMPDIR"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Runs the program to completion.
async fn run(arguments: &[&str]) -> Output {
    within("the process to end", command(arguments).output()).await.unwrap()
}

fn out(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn err(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

const ANY_PORT: [&str; 6] =
    ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0"];

/// A running instance of the program.
struct Server {
    child: Child,
    address: String,
    log: Arc<Mutex<String>>,
    /// Task that reads stderr into `log`. Shutting it down closes the pipe.
    reading: JoinSet<()>,
}

impl Server {
    async fn start(settings: &[&str]) -> Self {
        Self::spawn(command(&[&ANY_PORT, settings].concat())).await
    }

    /// Spawns the program and waits until it is serving.
    async fn spawn(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::null()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let log = Arc::new(Mutex::new(String::new()));
        let mut reading = JoinSet::new();
        let read = Arc::clone(&log);
        reading.spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let mut log = read.lock().unwrap();
                log.push_str(&line);
                log.push('\n');
            }
        });
        let mut server = Self { child, address: String::new(), log, reading };
        let line = server.logs("serving").await;
        let address = line.split("ingress=").nth(1).unwrap_or_else(|| panic!("no address: {line}"));
        server.address = address.split_whitespace().next().unwrap().to_owned();
        server
    }

    fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits for a log line that contains `part` and returns it.
    async fn logs(&self, part: &str) -> String {
        self.logs_times(part, 1).await
    }

    /// Waits until `times` log lines contain `part`, and returns the last of them.
    async fn logs_times(&self, part: &str, times: usize) -> String {
        until(&format!("{times} lines with `{part}`"), async || {
            let log = self.log();
            let line = log.lines().filter(|line| line.contains(part)).nth(times - 1);
            line.map(str::to_owned).ok_or(log.clone())
        })
        .await
    }

    fn client(&self) -> KindsClient<Channel> {
        let endpoint = tonic::transport::Endpoint::try_from(format!("http://{}", self.address)).unwrap();
        KindsClient::new(endpoint.connect_lazy())
    }

    async fn signal(&self, name: &str) {
        let pid = self.child.id().expect("the process should be running").to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status().await.unwrap();
        assert!(sent.success(), "kill -s {name} {pid}");
    }

    async fn exit_code(&mut self) -> Option<i32> {
        let ended = within("the process to end", self.child.wait()).await.unwrap();
        ended.code()
    }
}

fn ask(deed: Deed) -> Ask {
    Ask { text: "hello".to_owned(), deed: deed.into(), ..Ask::default() }
}

/// Opens a bidirectional stream that stays open until the returned sender is dropped.
async fn open_call(client: &mut KindsClient<Channel>) -> (mpsc::Sender<Ask>, Streaming<Answer>) {
    let (tx, rx) = mpsc::channel(1);
    tx.send(ask(Deed::Unspecified)).await.unwrap();
    let mut responses = client.bidi(ReceiverStream::new(rx)).await.unwrap().into_inner();
    responses.message().await.unwrap().unwrap();
    (tx, responses)
}

// Logging

#[tokio::test]
async fn healthy_start_logs_at_most_ten_lines_and_no_warnings() {
    let server = Server::start(&[]).await;
    server.client().unary(ask(Deed::Unspecified)).await.unwrap();
    // The log is read asynchronously, so use the shutdown line to know that we have seen everything before it.
    server.signal("TERM").await;
    let stopping = server.logs("stopping").await;
    let log = server.log();
    let startup: Vec<&str> = log.lines().take_while(|line| *line != stopping).collect();
    assert!(startup.len() <= 10, "expected at most 10 lines, got {}:\n{log}", startup.len());
    assert!(startup.iter().all(|line| line.contains(" INFO ")), "expected only INFO lines:\n{log}");
}

// Signals

#[tokio::test]
async fn signal_drains_calls_before_exit() {
    for signal in ["TERM", "INT"] {
        let mut server = Server::start(&[]).await;
        let (tx, mut responses) = open_call(&mut server.client()).await;
        server.signal(signal).await;
        server.logs("stopping").await;
        tx.send(ask(Deed::Unspecified)).await.unwrap();
        assert_eq!(responses.message().await.expect("the call should continue").unwrap().text, "hello");
        assert_eq!(server.child.try_wait().unwrap(), None, "the process should wait for the call");
        drop(tx);
        assert_eq!(responses.message().await.expect("the call should complete"), None);
        assert_eq!(server.exit_code().await, Some(0), "{signal}: {}", server.log());
    }
}

#[tokio::test]
async fn second_signal_exits_immediately() {
    for (first, second, code) in [("TERM", "TERM", 143), ("INT", "INT", 130), ("INT", "TERM", 143)] {
        let mut server = Server::start(&[]).await;
        let (_tx, mut responses) = open_call(&mut server.client()).await;
        server.signal(first).await;
        server.logs("stopping").await;
        server.signal(second).await;
        assert_eq!(server.exit_code().await, Some(code), "{first}, {second}: {}", server.log());
        let line = server.logs("cancelling in-flight calls").await;
        assert!(line.contains("module=kinds calls=1"), "{line}");
        responses.message().await.expect_err("the call should be cancelled");
    }
}

#[tokio::test]
async fn calls_are_cancelled_at_stop_timeout() {
    let mut server = Server::start(&["--set", "node.stop_timeout=200ms"]).await;
    let (_tx, _responses) = open_call(&mut server.client()).await;
    let _silent = TcpStream::connect(&server.address).await.unwrap();
    server.signal("TERM").await;
    assert_eq!(server.exit_code().await, Some(0), "{}", server.log());
    let line = server.logs("cancelling in-flight calls").await;
    assert!(line.contains("module=kinds calls=1"), "{line}");
    let line = server.logs("stopped forcibly").await;
    assert!(line.contains("calls_cancelled=1"), "{line}");
}

/// With no other node to fail over to, exiting would only lose the in-memory state of every module.
#[tokio::test]
async fn blocked_sole_node_keeps_running_and_names_the_module() {
    let server = Server::start(&["--set", "node.worker_threads=1", "--set", "supervision.stuck_threshold=1s"]).await;
    let mut client = server.client();
    let mut calls = JoinSet::new();
    calls.spawn(async move { client.unary(ask(Deed::Block)).await });
    let line = server.logs("no other node can take over").await;
    assert!(line.contains("/kinds.v1.Kinds/Unary has blocked its thread"), "{line}");
    assert!(calls.try_join_next().is_none(), "the process should still be running");
}

// Startup failures

#[tokio::test]
async fn invalid_settings_are_named_and_exit_with_2() {
    for (arguments, said) in [
        (&["--set", "ingress.listn=127.0.0.1:0"][..], &["ingress.listn", "did you mean `ingress.listen`?"][..]),
        (&["--listen", "somewhere"], &["flag --listen", "`ingress.listen", "127.0.0.1:7000"]),
        (&["--log", "shop=loud"], &["flag --log", "`log.filter"]),
        (&["--listen", "0.0.0.0:0"], &["flag --listen", "ingress.allow_plaintext"]),
        (&["--config", "absent.toml"], &["absent.toml"]),
        (&["config", "--set", "modules.kinds.a=1"], &["`kinds` does not take any configuration"]),
    ] {
        let output = run(arguments).await;
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {}", err(&output));
        assert_eq!(out(&output), "", "{arguments:?}");
        for line in err(&output).lines() {
            assert!(line.starts_with("kinds: error: "), "{line}");
        }
        for part in said {
            assert!(err(&output).contains(part), "{arguments:?}: `{part}` not found in: {}", err(&output));
        }
    }
    for arguments in [&["--nonsense"][..], &["nonsense"], &["--set", "nonsense"], &["modules", "-o", "nonsense"]] {
        let output = run(arguments).await;
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(err(&output).contains("nonsense"), "{}", err(&output));
    }
}

#[tokio::test]
async fn an_address_that_is_taken_exits_with_3() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let output = run(&["--admin-listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0", "--listen", &address]).await;
    assert_eq!(output.status.code(), Some(3), "{}", err(&output));
    for part in [address.as_str(), "`ingress.listen`", "choose another port"] {
        assert!(err(&output).contains(part), "{}", err(&output));
    }
}

// Command output

#[tokio::test]
async fn modules_command_lists_services_and_dependencies() {
    let output = run(&["modules"]).await;
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    let text = out(&output);
    let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["MODULE", "SERVICES", "PUBLIC", "CALLS"]);
    assert_eq!(rows[1].join(" "), "kinds kinds.v1.Kinds Bidi, ClientStream, ServerStream, Unary -");
    assert_eq!(rows[2].join(" "), "relay kinds.v1.Relay Unary kinds");

    let text = out(&run(&["modules", "-o", "json"]).await);
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(json["modules"][1]["name"], "relay", "{json}");
    assert_eq!(json["modules"][1]["services"], serde_json::json!(["kinds.v1.Relay"]));
    assert_eq!(json["modules"][1]["dependencies"], serde_json::json!(["kinds"]));
    assert_eq!(json["cycles"], serde_json::json!([]));

    let text = out(&run(&["modules", "--output", "mermaid"]).await);
    assert!(text.starts_with("graph LR\n"), "{text}");
    assert!(text.contains("m_relay --> m_kinds"), "{text}");
}

#[tokio::test]
async fn settings_are_printed_with_their_origins() {
    let mut command = command(&["config", "--listen", "127.0.0.1:0", "--set", "node.stop_timeout=7s"]);
    command.env("OUTPOST_LOG__FILTER", "warn");
    let output = within("the process to end", command.output()).await.unwrap();
    let text = out(&output);
    let line = |key: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("{key} = "))).unwrap_or_else(|| panic!("{text}"));
        let (setting, origin) = line.split_once("  # ").unwrap();
        (setting.trim_end().to_owned(), origin.to_owned())
    };
    let pair = |setting: &str, origin: &str| (setting.to_owned(), origin.to_owned());
    assert_eq!(line("ingress.listen"), pair("ingress.listen = \"127.0.0.1:0\"", "flag --listen"));
    assert_eq!(line("node.stop_timeout"), pair("node.stop_timeout = \"7s\"", "flag --set node.stop_timeout"));
    assert_eq!(line("log.filter"), pair("log.filter = \"warn\"", "environment variable OUTPOST_LOG__FILTER"));
    assert_eq!(line("ingress.max_connections"), pair("ingress.max_connections = 12000", "default"));

    // The output is itself a valid configuration file.
    let path = format!("{}/printed-{}.toml", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, &text).unwrap();
    let again = run(&["config", "--config", &path, "-o", "json"]).await;
    std::fs::remove_file(&path).unwrap();
    assert_eq!(again.status.code(), Some(0), "{}", err(&again));
    let json: serde_json::Value = serde_json::from_str(&out(&again)).unwrap();
    let entries = json.as_array().unwrap();
    let entry = entries.iter().find(|entry| entry["key"] == "node.stop_timeout").unwrap();
    assert_eq!(entry["value"], "\"7s\"");
    let number = text.lines().position(|line| line.starts_with("node.stop_timeout")).unwrap() + 1;
    assert_eq!(entry["origin"], format!("{path}:{number}"));
}

#[tokio::test]
async fn help_shows_examples_that_can_be_copied() {
    let output = run(&["--help"]).await;
    assert_eq!(output.status.code(), Some(0));
    let text = out(&output);
    for part in ["Examples:", "kinds --listen 127.0.0.1:8000", "kinds modules -o mermaid", "Exit codes:", "--set"] {
        assert!(text.contains(part), "`{part}` not found in: {text}");
    }
    assert!(!text.contains("APP "), "{text}");
    assert_eq!(out(&run(&["--version"]).await).trim(), "kinds 1.0.0");
}

#[tokio::test]
async fn closed_stdout_is_not_an_error() {
    for arguments in [&["modules"][..], &["config"], &["config", "-o", "json"], &["store-schema"], &["--help"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = command(arguments);
        let output = within("the process to end", command.stdout(writer).output()).await.unwrap();
        assert_eq!((output.status.code(), err(&output).as_str()), (Some(0), ""), "{arguments:?}");
    }
}

// Environment

#[tokio::test]
async fn kubernetes_service_variables_are_ignored() {
    let mut command = command(&ANY_PORT);
    for (name, value) in [
        ("OUTPOST_SERVICE_HOST", "10.0.0.1"),
        ("OUTPOST_SERVICE_PORT", "7000"),
        ("OUTPOST_SERVICE_PORT_GRPC", "7000"),
        ("OUTPOST_PORT", "tcp://10.0.0.1:7000"),
        ("OUTPOST_PORT_7000_TCP", "tcp://10.0.0.1:7000"),
        ("OUTPOST_PORT_7000_TCP_PROTO", "tcp"),
        ("OUTPOST_PORT_7000_TCP_ADDR", "10.0.0.1"),
        ("OUTPOST_ADMIN_SERVICE_HOST", "10.0.0.1"),
        ("OUTPOST_ADMIN_PORT", "tcp://10.0.0.1:7001"),
    ] {
        command.env(name, value);
    }
    let mut server = Server::spawn(command).await;
    server.client().unary(ask(Deed::Unspecified)).await.unwrap();
    server.signal("TERM").await;
    assert_eq!(server.exit_code().await, Some(0));
}

#[tokio::test]
async fn foreign_non_utf8_variables_are_ignored() {
    let mut command = command(&["config"]);
    command.env("LATIN1", OsStr::from_bytes(b"caf\xe9"));
    let output = within("the process to end", command.output()).await.unwrap();
    assert_eq!((output.status.code(), err(&output).as_str()), (Some(0), ""));
}

#[tokio::test]
async fn panic_text_is_logged_and_hidden_from_clients() {
    let server = Server::start(&[]).await;
    let mut client = server.client();
    let status = client.unary(ask(Deed::Panic)).await.unwrap_err();
    assert_eq!(status.code(), Code::Internal);
    assert!(!format!("{status:?}").contains("secret"), "{status:?}");
    let mut responses = client.server_stream(ask(Deed::Panic)).await.unwrap().into_inner();
    let status = responses.message().await.unwrap_err();
    assert!(!format!("{status:?}").contains("secret"), "{status:?}");
    server.logs("method panicked").await;
    assert!(server.log().contains("a secret that must not leave the process"), "{}", server.log());
    client.unary(ask(Deed::Unspecified)).await.expect("the module should keep serving");
}

#[tokio::test]
async fn closed_log_pipe_ends_no_call() {
    let mut server = Server::start(&[]).await;
    server.reading.shutdown().await;
    let mut client = server.client();
    for _ in 0..3 {
        let status = client.unary(ask(Deed::Panic)).await.unwrap_err();
        assert_eq!(status.code(), Code::Internal, "{status:?}");
        client.unary(ask(Deed::Unspecified)).await.expect("the module should keep serving");
    }
}

#[tokio::test]
async fn closed_log_pipe_ends_no_listener() {
    let mut server = Server::start(&["--set", "ingress.max_connections=1"]).await;
    let mut client = server.client();
    client.unary(ask(Deed::Unspecified)).await.unwrap();
    server.reading.shutdown().await;
    // Exceed the connection limit so that the listener logs a line.
    let mut refused = TcpStream::connect(&server.address).await.unwrap();
    within("the connection to close", refused.read_to_end(&mut Vec::new())).await.unwrap();
    client.unary(ask(Deed::Unspecified)).await.expect("the existing connection should stay open");
    drop(client);
    until("another connection to be served", async || {
        let response = server.client().unary(ask(Deed::Unspecified)).await;
        response.map_err(|status| format!("{status:?}"))
    })
    .await;
}

#[tokio::test]
async fn closed_log_pipe_does_not_fail_the_stop() {
    let mut server = Server::start(&[]).await;
    server.reading.shutdown().await;
    server.signal("TERM").await;
    assert_eq!(server.exit_code().await, Some(0));
}

/// Returns the CPU time used by a process, in seconds.
fn processor_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    // Skip past the process name, which is in parentheses and may contain spaces.
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    ticks as f64 / 100.0
}

#[tokio::test]
async fn ingress_recovers_after_running_out_of_file_descriptors() {
    let mut prlimit = Command::new("prlimit");
    prlimit.args(["--nofile=64:64", KINDS]);
    let settings = ["--set", "ingress.preface_timeout=10m", "--set", "node.worker_threads=2"];
    let mut prlimit = under(prlimit, &[&ANY_PORT, &settings[..]].concat());
    prlimit.env("PATH", std::env::var_os("PATH").unwrap());
    let mut server = Server::spawn(prlimit).await;
    let mut before = server.client();
    before.unary(ask(Deed::Unspecified)).await.unwrap();

    let mut held = Vec::new();
    for _ in 0..100 {
        held.push(TcpStream::connect(&server.address).await.unwrap());
    }
    server.logs("failed to accept connection").await;
    let pid = server.child.id().unwrap();
    let used = processor_seconds(pid);
    // Wait for the backoff to reach one second, then check that the listener is not spinning.
    server.logs_times("retry_in_ms=1000", 2).await;
    let used = processor_seconds(pid) - used;
    assert!(used < 0.5, "used {used}s of CPU time while backing off");
    let tries = server.log().matches("failed to accept connection").count();
    assert!(tries < 30, "{tries} attempts: {}", server.log());
    before.unary(ask(Deed::Unspecified)).await.expect("existing connections should still work");

    drop(held);
    let response = within("a new connection to be served", server.client().unary(ask(Deed::Unspecified))).await;
    response.expect("new connections should be accepted again");
    server.signal("TERM").await;
    assert_eq!(server.exit_code().await, Some(0), "{}", server.log());
}

#[tokio::test]
async fn signal_during_start_ends_the_program() {
    // The signal may arrive before the handler is installed, in which case it kills the process.
    let mut child = command(&ANY_PORT).spawn().unwrap();
    let pid = child.id().unwrap().to_string();
    assert!(Command::new("kill").args(["-s", "TERM", &pid]).status().await.unwrap().success());
    let ended = within("the process to end", child.wait()).await.unwrap();
    let killed = ended.code().is_none();
    assert!(killed || matches!(ended.code(), Some(0 | 143)), "{ended:?}");
}

#[tokio::test]
async fn malformed_input_does_not_end_the_program() {
    let server = Server::start(&["--set", "ingress.preface_timeout=200ms"]).await;
    let after_preface = [PREFACE, &[255; 9]].concat();
    for nonsense in [&b"\x16\x03\x01\x02\x00"[..], b"GET", &after_preface, &[0; 4096]] {
        let mut stream = TcpStream::connect(&server.address).await.unwrap();
        stream.write_all(nonsense).await.unwrap();
        // The server may respond, close or reset the connection, so ignore the result.
        let _ = within("the connection to close", stream.read_to_end(&mut Vec::new())).await;
    }
    server.client().unary(ask(Deed::Unspecified)).await.unwrap();
    assert!(!server.log().contains("panic"), "{}", server.log());
}

#[tokio::test]
async fn custom_command_receives_resource_and_arguments() {
    let run = async |arguments: &[&str]| {
        let mut command = command(arguments);
        command.env("TEST_APP", "resources").env("OUTPOST_RESOURCES__MAIN_DB__URL", "here");
        within("the process to end", command.output()).await.unwrap()
    };
    assert!(out(&run(&["--help"]).await).contains("Brings the tables up to date"));
    assert_eq!(run(&["migrate"]).await.status.code(), Some(0));
    let failed = run(&["migrate", "users", "--set", "resources.main-db.url=there", "--", "--all"]).await;
    assert_eq!(err(&failed), "resources: error: command `migrate` failed: there lacks users and --all\n");
    assert_eq!(failed.status.code(), Some(1));
}

#[tokio::test]
async fn port_variable_serves_ipv4_and_ipv6() {
    let port = ports::reserve().port();
    let mut command = command(&["--admin-listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0"]);
    let _server = command.env("PORT", port.to_string()).stderr(Stdio::null()).spawn().unwrap();
    for host in ["127.0.0.1", "[::1]"] {
        let client = KindsClient::new(Channel::from_shared(format!("http://{host}:{port}")).unwrap().connect_lazy());
        until(host, async || client.clone().unary(Ask::default()).await.map_err(|it| it.to_string())).await;
    }
}
