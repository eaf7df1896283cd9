//! Starts the peers that `setup.sh` has installed.

use std::{
    fs,
    net::SocketAddr,
    num::NonZero,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use outpost_testkit::until;
use outpost_tests::{measure::Process, ports};
use tokio::net::TcpStream;

use crate::{
    client::Connection,
    contender::{Api, Contender},
    database::Database,
    options::Options,
};

const SCRIPTS: [(&str, &str); 4] = [
    ("dbos.js", include_str!("peers/dbos.js")),
    ("graphile.js", include_str!("peers/graphile.js")),
    ("restate.js", include_str!("peers/restate.js")),
    ("serve.js", include_str!("peers/serve.js")),
];

/// The directory that the peers are installed in.
pub(crate) struct Peers(PathBuf);

impl Peers {
    /// Returns `None` if the peers are disabled, or prints a hint and returns `None` if they are not installed.
    pub(crate) fn find(options: &Options) -> Option<Self> {
        if !options.has_peers {
            return None;
        }
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/peers");
        let manifest = fs::read_to_string(dir.join("package.json")).unwrap_or_default();
        // The link to the Restate server is created last, so it shows that the installation has finished.
        if manifest != include_str!("peers/package.json") || !dir.join("restate-server").exists() {
            eprintln!(
                "skipping the peers, which are missing or outdated; to install them, run `benches/jobs/setup.sh`"
            );
            return None;
        }
        // Node.js resolves imports relative to the script, so the scripts have to be next to `node_modules`.
        for (name, text) in SCRIPTS {
            fs::write(dir.join(name), text).expect("failed to write script");
        }
        Some(Self(dir))
    }

    pub(crate) async fn restate(&self) -> Contender {
        let [handlers, ingress, admin, cluster] = [(); 4].map(|()| ports::reserve());
        let node = self.node("restate.js", handlers, &[]).await;
        let dir = tempfile::tempdir().expect("failed to create temporary directory");
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let mut command = Command::new(self.0.join("restate-server"));
        command.args(["--listen-mode=tcp", "--advertised-host=127.0.0.1", "--no-logo"]).current_dir(dir.path());
        command.envs([
            ("RESTATE_BIND_ADDRESS", cluster.to_string()),
            ("RESTATE_INGRESS__BIND_ADDRESS", ingress.to_string()),
            ("RESTATE_ADMIN__BIND_ADDRESS", admin.to_string()),
            // Fewer partitions than the default of 24 result in larger batches.
            ("RESTATE_DEFAULT_NUM_PARTITIONS", cores.to_string()),
        ]);
        // Outpost doesn't keep a history of finished calls either.
        command.env("RESTATE_DEFAULT_JOURNAL_RETENTION", "0s");
        command.env("RESTATE_DISABLE_TELEMETRY", "true").env("RESTATE_LOG_FILTER", "error");
        let server = Process::start(command.stdout(Stdio::null()));
        post_until_accepted(admin, "/deployments", &format!(r#"{{"uri":"http://{handlers}"}}"#)).await;
        post_until_accepted(ingress, "/stock/0/read", "{}").await;
        Contender {
            name: "Restate",
            address: ingress,
            api: Api::Restate,
            _processes: Box::new((server, node, dir)),
            database: None,
            queue_table: None,
        }
    }

    pub(crate) async fn dbos(&self) -> Contender {
        self.on_postgres("DBOS", "dbos.js", "").await
    }

    /// Starts graphile-worker with one of the presets in `graphile.js`.
    pub(crate) async fn graphile(&self, name: &'static str, preset: &str) -> Contender {
        let mut contender = self.on_postgres(name, "graphile.js", preset).await;
        contender.queue_table = Some("graphile_worker._private_jobs");
        contender
    }

    async fn on_postgres(&self, name: &'static str, script: &str, preset: &str) -> Contender {
        let database = Database::start().await;
        let address = ports::reserve();
        let process = self.node(script, address, &[&database.server.url(), preset]).await;
        let database = Some(database);
        Contender { name, address, api: Api::Driver, _processes: Box::new(process), database, queue_table: None }
    }

    /// Runs a script, and waits until it listens on `address`.
    async fn node(&self, script: &str, address: SocketAddr, args: &[&str]) -> Process {
        let mut command = Command::new(self.0.join("node/bin/node"));
        command.arg(self.0.join(script)).arg(address.port().to_string()).args(args);
        // Restate's SDK logs every invocation by default.
        command.env("NODE_ENV", "production").env("RESTATE_LOGGING", "ERROR");
        let process = Process::start(command.stdout(Stdio::null()));
        wait_for_listener(script, address).await;
        process
    }
}

async fn wait_for_listener(name: &str, address: SocketAddr) {
    let reason = format!("`{name}` to be available");
    until(&reason, async || TcpStream::connect(address).await.map_err(|error| error.to_string())).await;
}

async fn post_until_accepted(address: SocketAddr, path: &str, body: &str) {
    wait_for_listener(path, address).await;
    let post = async || match Connection::open(address).await.send(path, "", body).await {
        Ok((200 | 201, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until(&format!("Restate to accept `{path}`"), post).await;
}
