//! Runs a dedicated PostgreSQL server for a test, optionally behind PgBouncer.
//!
//! The binaries are looked up in `PATH` and in Debian's install directories. `.ci/run` installs them.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use outpost_testkit::until;
use tempfile::TempDir;
use tokio_postgres::{NoTls, SimpleQueryMessage};

use crate::ports;

/// UID of the `nobody` user, needed because PostgreSQL and PgBouncer refuse to run as root.
const NOBODY: u32 = 65534;

/// A server with a `shop` database owned by the unprivileged `shop` role. Dropping it stops the server and deletes its
/// data.
#[derive(Debug)]
pub struct Postgres {
    /// The port on 127.0.0.1.
    pub port: u16,
    server: Option<Daemon>,
    dir: TempDir,
}

/// A child process that is terminated immediately on drop.
#[derive(Debug)]
pub struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        // SIGQUIT makes both programs exit immediately, and PostgreSQL also terminates its child processes.
        let _ = Command::new("kill").args(["-s", "QUIT", &self.0.id().to_string()]).status();
        let _ = self.0.wait();
    }
}

fn find(program: &str) -> Option<PathBuf> {
    let debian =
        fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|version| version.path().join("bin"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).chain(debian).chain(["/usr/sbin".into()]).map(|it| it.join(program));
    let found = files.find(|file| file.is_file());
    if found.is_none() {
        // `.ci/run` reports this too, and fails in CI.
        eprintln!("SKIPPED: this test needs {program}");
    }
    found
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

impl Postgres {
    /// Starts a server with fsync disabled. If PostgreSQL is not installed, prints a notice and returns `None`.
    pub async fn start() -> Option<Self> {
        Self::with("fsync = off").await
    }

    /// Starts a server with these lines in its configuration.
    ///
    /// # Panics
    /// Panics if the server does not start.
    pub async fn with(settings: &str) -> Option<Self> {
        let mut server = Self::uninitialized();
        run(server.command("initdb")?.args([
            "--pgdata=data",
            "--username=admin",
            "--auth=trust",
            "--no-sync",
            "--locale=C",
            "--encoding=UTF8",
        ]));
        server.configure(settings);
        server.resume().await;
        server.as_role("admin", "postgres", "CREATE ROLE shop LOGIN").await.expect("failed to create role");
        server
            .as_role("admin", "postgres", "CREATE DATABASE shop OWNER shop")
            .await
            .expect("failed to create database");
        Some(server)
    }

    /// Starts a standby that streams from this server, under the name `standby`.
    ///
    /// # Panics
    /// Panics if the standby does not start.
    pub async fn standby(&self) -> Self {
        let mut standby = Self::uninitialized();
        let source = format!("--dbname=host=127.0.0.1 port={} user=admin application_name=standby", self.port);
        let mut copy = standby.command("pg_basebackup").expect("PostgreSQL client tools not found");
        run(copy.args(["--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync", &source]));
        standby.configure("synchronous_standby_names = ''");
        standby.resume().await;
        standby
    }

    fn uninitialized() -> Self {
        let server = Self {
            port: ports::reserve().port(),
            server: None,
            dir: tempfile::tempdir().expect("failed to create temp dir"),
        };
        server.chown_to_nobody(server.dir.path());
        server
    }

    fn chown_to_nobody(&self, path: &Path) {
        if is_root() {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).expect("failed to change file owner");
        }
    }

    fn command(&self, program: &str) -> Option<Command> {
        let mut command = Command::new(find(program)?);
        command.current_dir(self.dir.path()).stdin(Stdio::null());
        if is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        Some(command)
    }

    fn spawn(&self, command: &mut Command) -> Daemon {
        let log =
            File::options().create(true).append(true).open(self.dir.path().join("log")).expect("failed to open log");
        Daemon(command.stdout(Stdio::null()).stderr(log).spawn().expect("failed to spawn process"))
    }

    /// Appends settings to the configuration file. They take effect on the next start.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    pub fn configure(&self, settings: &str) {
        let mut file = File::options()
            .append(true)
            .open(self.dir.path().join("data/postgresql.conf"))
            .expect("failed to open file");
        let own = format!("port = {}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''", self.port);
        writeln!(file, "{own}\n{settings}").expect("failed to write file");
    }

    /// Writes a file to the data directory, readable only by the server.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    pub fn write(&self, name: &str, content: &[u8]) {
        let path = self.dir.path().join("data").join(name);
        fs::write(&path, content).expect("failed to write file");
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .expect("failed to set permissions");
        self.chown_to_nobody(&path);
    }

    /// Stops the server immediately to simulate a crash.
    pub fn crash(&mut self) {
        self.server = None;
    }

    /// Restarts the server after a crash and waits until it accepts queries.
    ///
    /// # Panics
    /// Panics if the server does not become ready in time.
    pub async fn resume(&mut self) {
        self.server = Some(self.spawn(self.command("postgres").expect("postgres not found").args(["-D", "data"])));
        let log = || fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        until("PostgreSQL to start", async || self.as_role("admin", "postgres", "").await.map_err(|it| it + &log()))
            .await;
    }

    /// Starts PgBouncer in transaction mode, with two connections to the server. Returns it with its port.
    pub async fn bouncer(&self) -> Option<(Daemon, u16)> {
        let port = ports::reserve().port();
        let settings = format!(
            "[databases]\nshop = host=127.0.0.1 port={} user=shop\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port \
             = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 2\n",
            self.port
        );
        self.write("pgbouncer.ini", settings.as_bytes());
        let bouncer = self.spawn(self.command("pgbouncer")?.arg("data/pgbouncer.ini"));
        until("PgBouncer to start", async || query(&Self::url_at(port), "SELECT 1").await).await;
        Some((bouncer, port))
    }

    /// Returns the URL of the database `shop`.
    #[must_use]
    pub fn url(&self) -> String {
        Self::url_at(self.port)
    }

    /// Returns the URL of the `shop` database on the given port.
    #[must_use]
    pub fn url_at(port: u16) -> String {
        format!("postgres://shop@127.0.0.1:{port}/shop")
    }

    /// Runs statements in the database `shop`, as the superuser. Returns each row, with `|` between its columns.
    ///
    /// # Panics
    /// Panics if a statement fails.
    pub async fn sql(&self, statements: &str) -> Vec<String> {
        self.as_role("admin", "shop", statements).await.unwrap_or_else(|error| panic!("{statements}: {error}"))
    }

    /// Returns a SQL dump of the `shop` database that can be restored with [`Self::sql`].
    ///
    /// # Panics
    /// Panics if `pg_dump` fails.
    #[must_use]
    pub fn dump(&self) -> String {
        let mut dump = self.command("pg_dump").expect("PostgreSQL client tools not found");
        let output = dump.args(["--inserts", &self.url()]).output().expect("failed to spawn process");
        assert!(output.status.success(), "{dump:?}: {}", String::from_utf8_lossy(&output.stderr));
        // Lines starting with a backslash are psql meta-commands, which the server doesn't understand.
        String::from_utf8_lossy(&output.stdout).split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect()
    }

    async fn as_role(&self, role: &str, database: &str, statements: &str) -> Result<Vec<String>, String> {
        query(&format!("postgres://{role}@127.0.0.1:{}/{database}", self.port), statements).await
    }
}

async fn query(url: &str, statements: &str) -> Result<Vec<String>, String> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.map_err(|error| format!("{error:?}"))?;
    let (messages, _) = tokio::join!(async move { client.simple_query(statements).await }, connection);
    let rows = messages.map_err(|error| format!("{error:?}"))?.into_iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|index| row.get(index).unwrap_or_default()).collect::<Vec<_>>().join("|"))
        }
        _ => None,
    });
    Ok(rows.collect())
}
