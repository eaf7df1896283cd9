//! Runs a real PostgreSQL for one test, and PgBouncer in front of it.
//!
//! The programs come from `PATH`, or from Debian's folders. `.ci/run` installs them.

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

/// The user `nobody`. Neither program runs as root.
const NOBODY: u32 = 65534;

/// A server whose database `shop` belongs to the ordinary role `shop`. Dropping the value ends the server, and deletes its data.
#[derive(Debug)]
pub struct Postgres {
    /// The port on 127.0.0.1.
    pub port: u16,
    server: Option<Daemon>,
    dir: TempDir,
}

/// A process that ends at once when the value is dropped.
#[derive(Debug)]
pub struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        // Both programs take this signal for a crash, and PostgreSQL ends its other processes too.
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
    /// Starts a server that syncs nothing. Returns `None` and says so if PostgreSQL is not installed.
    pub async fn start() -> Option<Self> {
        Self::with("fsync = off").await
    }

    /// Starts a server with these lines in its configuration.
    ///
    /// # Panics
    /// When the server does not start.
    pub async fn with(settings: &str) -> Option<Self> {
        let mut server = Self::unborn();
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
        server.as_role("admin", "postgres", "CREATE ROLE shop LOGIN").await.expect("a role");
        server.as_role("admin", "postgres", "CREATE DATABASE shop OWNER shop").await.expect("a database");
        Some(server)
    }

    /// Starts a standby that streams from this server, under the name `standby`.
    ///
    /// # Panics
    /// When the standby does not start.
    pub async fn standby(&self) -> Self {
        let mut standby = Self::unborn();
        let source = format!("--dbname=host=127.0.0.1 port={} user=admin application_name=standby", self.port);
        let mut copy = standby.command("pg_basebackup").expect("it comes with the server");
        run(copy.args(["--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync", &source]));
        standby.configure("synchronous_standby_names = ''");
        standby.resume().await;
        standby
    }

    fn unborn() -> Self {
        let server = Self { port: ports::reserve().port(), server: None, dir: tempfile::tempdir().expect("a folder") };
        server.give_away(server.dir.path());
        server
    }

    fn give_away(&self, path: &Path) {
        if is_root() {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).expect("root may give a file away");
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
        let log = File::options().create(true).append(true).open(self.dir.path().join("log")).expect("a log");
        Daemon(command.stdout(Stdio::null()).stderr(log).spawn().expect("the program starts"))
    }

    /// Adds lines to the configuration, for the next start.
    ///
    /// # Panics
    /// When the file can't be written.
    pub fn configure(&self, settings: &str) {
        let mut file = File::options().append(true).open(self.dir.path().join("data/postgresql.conf")).expect("a file");
        let own = format!("port = {}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''", self.port);
        writeln!(file, "{own}\n{settings}").expect("room on the disk");
    }

    /// Writes a file into the data folder, which only the server may read.
    ///
    /// # Panics
    /// When the file can't be written.
    pub fn write(&self, name: &str, content: &[u8]) {
        let path = self.dir.path().join("data").join(name);
        fs::write(&path, content).expect("room on the disk");
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("it is ours");
        self.give_away(&path);
    }

    /// Ends the server as a crash would.
    pub fn crash(&mut self) {
        self.server = None;
    }

    /// Starts the server after a crash, and waits until it answers.
    ///
    /// # Panics
    /// When it does not.
    pub async fn resume(&mut self) {
        self.server = Some(self.spawn(self.command("postgres").expect("it comes with initdb").args(["-D", "data"])));
        let log = || fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        until("PostgreSQL to answer", async || self.as_role("admin", "postgres", "").await.map_err(|it| it + &log()))
            .await;
    }

    /// Starts PgBouncer in transaction mode, with two connections to the server. Returns it with its port.
    pub async fn bouncer(&self) -> Option<(Daemon, u16)> {
        let port = ports::reserve().port();
        let settings = format!(
            "[databases]\nshop = host=127.0.0.1 port={} user=shop\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 2\n",
            self.port
        );
        self.write("pgbouncer.ini", settings.as_bytes());
        let bouncer = self.spawn(self.command("pgbouncer")?.arg("data/pgbouncer.ini"));
        until("PgBouncer to answer", async || query(&Self::url_at(port), "SELECT 1").await).await;
        Some((bouncer, port))
    }

    /// Returns the URL of the database `shop`.
    #[must_use]
    pub fn url(&self) -> String {
        Self::url_at(self.port)
    }

    /// Returns the URL of the database `shop` behind another port.
    #[must_use]
    pub fn url_at(port: u16) -> String {
        format!("postgres://shop@127.0.0.1:{port}/shop")
    }

    /// Runs statements in the database `shop`, as the superuser. Returns each row, with `|` between its columns.
    ///
    /// # Panics
    /// When a statement fails.
    pub async fn sql(&self, statements: &str) -> Vec<String> {
        self.as_role("admin", "shop", statements).await.unwrap_or_else(|error| panic!("{statements}: {error}"))
    }

    /// Returns statements that [`Self::sql`] turns into a copy of the database `shop`.
    ///
    /// # Panics
    /// When `pg_dump` fails.
    #[must_use]
    pub fn dump(&self) -> String {
        let mut dump = self.command("pg_dump").expect("it comes with the server");
        let output = dump.args(["--inserts", &self.url()]).output().expect("the program starts");
        assert!(output.status.success(), "{dump:?}: {}", String::from_utf8_lossy(&output.stderr));
        // Only psql knows the lines that begin with a backslash.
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
