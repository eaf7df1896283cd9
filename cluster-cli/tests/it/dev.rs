//! `outpost dev` with a shell script for an application: what nodes are started with, and that none is left behind.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt as _, path::Path, process::Stdio, sync::Arc};

use crate::tool::{HANG, line_with, outpost, ran, send};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
};

/// Prints its arguments and number; ends in an orderly way when asked to.
const APPLICATION: &str = "#!/bin/sh
trap 'echo bye; exit 0' TERM
echo \"args $*\"
echo \"pid $$\"
while :; do sleep 0.05; done
";

/// Does not end when asked to.
const STUBBORN: &str = "#!/bin/sh
trap 'echo no' TERM
echo \"pid $$\"
while :; do sleep 0.05; done
";

struct Dev {
    /// Removed with this.
    dir: Arc<TempDir>,
    child: Child,
    stdin: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Dev {
    fn start(application: &str, args: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let program = write_program(dir.path(), application);
        let data = dir.path().join("data").to_str().unwrap().to_owned();
        let args =
            [&["dev", "--dir", &data, "--base-port", BASE], args, &["--", &program, "--config", "x.toml"]].concat();
        let contexts = dir.path().join("contexts.toml");
        let mut child = outpost(&args)
            .env("OUTPOST_NODE", "127.0.0.1:1")
            .env("OUTPOST_CONTEXTS", contexts)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let dir = Arc::new(dir);
        Self { dir, stdin: child.stdin.take().unwrap(), child, lines }
    }

    /// What the tool would find in another terminal.
    fn contexts(&self) -> String {
        fs::read_to_string(self.dir.path().join("contexts.toml")).unwrap()
    }

    async fn types(&mut self, line: &str) {
        self.stdin.write_all(format!("{line}\n").as_bytes()).await.unwrap();
    }

    async fn line(&mut self, text: &str) -> String {
        line_with(&mut self.lines, text).await
    }

    /// The process of a node that has just started.
    async fn pid(&mut self, node: &str) -> String {
        let line = self.line(&format!("{node} | pid ")).await;
        line.rsplit(' ').next().unwrap().to_owned()
    }

    async fn code(mut self) -> Option<i32> {
        // Until it ends, it must be able to write.
        let rest = async { while let Ok(Some(_)) = self.lines.next_line().await {} };
        tokio::time::timeout(HANG, rest).await.expect("it hangs");
        self.child.wait().await.unwrap().code()
    }
}

fn write_program(dir: &Path, text: &str) -> String {
    let path = dir.join("application");
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Below the ports that the system gives out. Clusters that run at once pass over each other's ports.
const BASE: &str = "20000";

async fn is_alive(pid: &str) -> bool {
    Command::new("kill").args(["-0", pid]).stderr(Stdio::null()).status().await.unwrap().success()
}

#[tokio::test]
async fn dev_starts_a_cluster_and_stops_it_gracefully() {
    let mut dev = Dev::start(APPLICATION, &["--set", "log.filter=debug"]);
    let header = dev.line("3 nodes of ").await;
    assert!(header.starts_with("dev    | ") && header.contains("(new)"), "{header}");
    let mut pids = Vec::new();
    let mut seen = String::new();
    while pids.len() < 3 {
        let line = dev.lines.next_line().await.unwrap().unwrap();
        if let Some((_, pid)) = line.split_once(" | pid ") {
            pids.push(pid.to_owned());
        }
        seen += &format!("{line}\n");
    }
    for part in [
        "node-2 | args --listen 127.0.0.1:",
        "--set node.name=node-3 ",
        "--set cluster.initial_voters=[\"node-1\",\"node-2\",\"node-3\"] --set cluster.name=\"dev\" --set trust.certificate=",
        "data/trust/node-2.pem\" ",
        "data/trust/gossip.keys\" --set log.filter=debug --config x.toml\n",
        "data/node-1\"",
    ] {
        assert!(seen.contains(part), "{part} in\n{seen}");
    }
    let contexts = dev.contexts();
    assert!(contexts.contains("[contexts.dev-") && contexts.contains("data/trust/dev.pem"), "{contexts}");
    send("-TERM", &dev.child).await;
    dev.line("| bye").await;
    let dir = Arc::clone(&dev.dir);
    assert_eq!(dev.code().await, Some(0));
    assert!(!fs::read_to_string(dir.path().join("contexts.toml")).unwrap().contains("dev"), "the context went with it");
    for pid in pids {
        assert!(!is_alive(&pid).await, "{pid} was left behind");
    }
}

#[tokio::test]
async fn typed_commands_restart_kill_start_and_add_nodes() {
    let mut dev = Dev::start(APPLICATION, &["--nodes", "2"]);
    // In whichever order they come.
    dev.line("| pid ").await;
    dev.line("| pid ").await;
    dev.types("r 2").await;
    dev.line("node-2 | bye").await;
    dev.line("node-2 has stopped: exit code 0").await;
    let second = dev.pid("node-2").await;
    dev.types("kill node-2").await;
    dev.line("node-2 is down: killed; `s 2` starts it again").await;
    assert!(!is_alive(&second).await);
    dev.types("what").await;
    dev.line("`what` is not a command").await;
    dev.types("s 2").await;
    let second = dev.pid("node-2").await;
    dev.types("add").await;
    let third = dev.line("node-3 | args ").await;
    assert!(
        third.contains("initial_voters=[\"node-1\"]"),
        "the cluster is there already, and this of no effect: {third}"
    );
    assert_eq!(third.matches("2\"").count(), 2, "it knows the other two: {third}");
    dev.pid("node-3").await;
    dev.types("q").await;
    assert_eq!(dev.code().await, Some(0));
    assert!(!is_alive(&second).await);
}

#[tokio::test]
async fn a_node_that_ends_by_itself_is_reported() {
    let mut dev = Dev::start("#!/bin/sh\necho bad settings >&2\nexit 2\n", &["--nodes", "1"]);
    dev.line("node-1 | bad settings").await;
    dev.line("node-1 ended by itself: exit code 2").await;
    drop(std::mem::replace(&mut dev.stdin, placeholder_stdin()));
    assert_eq!(dev.code().await, Some(1), "nobody is left, and nobody can type");
}

#[tokio::test]
async fn node_gets_the_override_for_a_change_of_its_state() {
    let program = r#"#!/bin/sh
case "$*" in *schema:cart:01*) echo "it is allowed"; exit 2;; esac
echo 'add to the settings: `cluster.allow_incompatible = ["schema:cart:01"]`' >&2
exit 2
"#;
    let mut dev = Dev::start(program, &["--nodes", "1"]);
    dev.line("node-1 | it is allowed").await;
    dev.line("node-1 ended by itself").await;
}

/// A stdin of something else, so that the tool's own can be closed.
fn placeholder_stdin() -> ChildStdin {
    Command::new("true").stdin(Stdio::piped()).spawn().unwrap().stdin.take().unwrap()
}

#[tokio::test]
async fn second_ctrl_c_or_stop_timeout_kills_nodes() {
    let mut dev = Dev::start(STUBBORN, &["--nodes", "1"]);
    let pid = dev.pid("node-1").await;
    send("-INT", &dev.child).await;
    dev.line("node-1 | no").await;
    assert!(is_alive(&pid).await, "it may take its time");
    // Until it counts as another wish.
    while dev.child.try_wait().unwrap().is_none() {
        send("-INT", &dev.child).await;
    }
    assert_eq!(dev.code().await, Some(130));
    assert!(!is_alive(&pid).await);

    let mut dev = Dev::start(STUBBORN, &["--nodes", "1", "--stop-timeout", "100ms"]);
    let pid = dev.pid("node-1").await;
    send("-INT", &dev.child).await;
    dev.line("node-1 did not stop in time, and is killed").await;
    assert_eq!(dev.code().await, Some(0));
    assert!(!is_alive(&pid).await);
}

#[tokio::test]
async fn dev_skips_used_ports_and_reuses_earlier_data() {
    let dir = tempfile::tempdir().unwrap();
    let program = write_program(dir.path(), APPLICATION);
    let data = dir.path().join("data");
    fs::create_dir_all(data.join("node-1")).unwrap();
    fs::create_dir_all(data.join("node-4")).unwrap();
    // No other test has ports here.
    let base = 19_500;
    let _taken = TcpListener::bind(("127.0.0.1", base + 1)).unwrap();
    let args = [
        "dev",
        "--insecure",
        "--nodes",
        "1",
        "--dir",
        data.to_str().unwrap(),
        "--base-port",
        &base.to_string(),
        &program,
    ];
    // Nobody types, from the start.
    let mut child = outpost(&args).env("OUTPOST_CONTEXTS", dir.path().join("contexts.toml")).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    line_with(&mut lines, "the cluster has 19510-19514, because ports from 19500 on are in use").await;
    line_with(&mut lines, "from an earlier run").await;
    line_with(&mut lines, "part of this cluster: node-4. If they are most of its voters, the cluster waits for them")
        .await;
    line_with(&mut lines, "export OUTPOST_CONTEXT=dev-19510").await;
    let started = line_with(&mut lines, "node-1 | args ").await;
    assert!(started.contains("initial_voters=[\"node-1\"]"), "{started}");
    send("-TERM", &child).await;
    line_with(&mut lines, "node-1 has stopped").await;
    assert_eq!(child.wait().await.unwrap().code(), Some(0));
}

#[tokio::test]
async fn node_of_a_killed_tool_keeps_the_folder_taken() {
    let mut dev = Dev::start(APPLICATION, &["--nodes", "1"]);
    let pid = dev.pid("node-1").await;
    dev.child.kill().await.unwrap();
    let again = outpost(&["dev", "--dir", "data", "--", "./application"]).current_dir(&*dev.dir).spawn().unwrap();
    let refused = ran(again).await;
    Command::new("kill").args(["-KILL", &pid]).status().await.unwrap();
    assert!(refused.failed(2).contains("if it was killed, end its nodes: pkill"));
}

#[tokio::test]
async fn watcher_quits_although_no_build_has_succeeded() {
    let project = tempfile::tempdir().unwrap();
    let manifest = "package = { name = 'app', edition = '2024' }\nbin = [{ name = 'app', path = 'main.rs' }]";
    fs::write(project.path().join("Cargo.toml"), manifest).unwrap();
    fs::write(project.path().join("main.rs"), "broken").unwrap();
    let mut command = outpost(&["dev", "--watch", "--insecure"]);
    let mut child = command.current_dir(&project).env_remove("CARGO_TARGET_DIR").stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"q\n").await.unwrap();
    let ran = ran(child).await;
    assert!(ran.code == Some(0) && ran.out.contains("the build failed"), "{ran:?}");
}

#[tokio::test]
async fn missing_program_is_reported_before_any_start() {
    let err = ran(outpost(&["dev", "--", "target/release/no-shop"]).spawn().unwrap()).await.failed(2);
    assert!(err.contains("there is no program target/release/no-shop; build it: cargo build --release -p no-shop"));
}

/// The application of this project only tells its version, so no node is ever ready.
#[tokio::test]
async fn watcher_builds_after_each_edit_and_outlasts_a_build_that_fails() {
    let project = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| fs::write(project.path().join(path), text).unwrap();
    let program = r#"fn main() { println!("{}", include_str!("page.txt")); loop { std::thread::park() } }"#;
    write("Cargo.toml", "package = { name = 'app', edition = '2024' }\nbin = [{ name = 'app', path = 'main.rs' }]");
    write("main.rs", "fn main() { broken }");
    write("page.txt", "first");
    let mut command = outpost(&["dev", "--watch", "--insecure", "--nodes", "1", "--base-port", BASE]);
    command.current_dir(&project).env_remove("CARGO_TARGET_DIR").env_remove("RUSTC_WORKSPACE_WRAPPER");
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();

    line_with(&mut errors, "cannot find value `broken`").await;
    line_with(&mut lines, "the build failed").await;
    write("main.rs", program);
    line_with(&mut lines, "node-1 | first").await;
    write("page.txt", "the second");
    line_with(&mut lines, "page.txt has changed").await;
    line_with(&mut lines, "node-1 | the second").await;
    write("main.rs", "fn main() { broken }");
    line_with(&mut lines, "the build failed").await;
    send("-TERM", &child).await;
    // The failed build has stopped no node.
    assert_eq!(line_with(&mut lines, "stopping").await, "dev    | stopping all; Ctrl-C kills them");
    line_with(&mut lines, "node-1 has stopped").await;
    assert_eq!(child.wait().await.unwrap().code(), Some(0));
}

#[tokio::test]
async fn new_writes_a_project_and_replaces_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let new = async |args: &[&str]| ran(outpost(args).current_dir(&dir).spawn().unwrap()).await;
    assert!(new(&["new", "shop", "--checkout", "."]).await.failed(2).contains("no checkout of Outpost"));
    assert!(new(&["dev"]).await.failed(2).contains("`outpost new NAME` creates one"));
    assert!(new(&["new", "shop"]).await.ok().contains("cd shop"));
    assert!(new(&["new", "shop"]).await.failed(2).contains("exists already"));
    assert!(fs::read_to_string(dir.path().join("shop/Cargo.toml")).unwrap().contains("name = \"shop\""));
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1, "nothing else is left");
}
