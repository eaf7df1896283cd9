//! Finds or starts the PostgreSQL server for development and tests. The functions in this module block.
//!
//! Several processes can share the server of one directory. The first of them starts it, and the last one stops it.

use std::{
    env,
    fs::{self, File},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::{self, Write as _},
    net::{Ipv4Addr, TcpListener},
    os::unix::{
        fs::{DirBuilderExt as _, chown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The user and group `nobody`, since PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

/// The directories that have one subdirectory for each installed version, on Debian, Red Hat and macOS.
const INSTALL_ROOTS: [&str; 5] = [
    "/usr/lib/postgresql",
    "/usr",
    "/opt/homebrew/opt",
    "/usr/local/opt",
    "/Applications/Postgres.app/Contents/Versions",
];

#[derive(Debug, thiserror::Error)]
pub enum LocalServerError {
    #[error(
        "PostgreSQL is not installed; run `{}`, or set `DATABASE_URL`",
        if cfg!(target_os = "macos") { "brew install postgresql" } else { "apt install postgresql" }
    )]
    NotInstalled,
    #[error("failed to set up PostgreSQL in `{}`: {error}; set `DATABASE_URL` to use another server", dir.display())]
    Failed { dir: PathBuf, error: io::Error },
}

/// A server that can be connected to for as long as this value exists.
#[derive(Debug)]
pub struct DevServer {
    pub url: String,
    /// The server's files, or `None` if the URL comes from the environment.
    local: Option<(ServerDir, File)>,
}

#[derive(Debug)]
struct ServerDir {
    path: PathBuf,
    programs: PathBuf,
}

impl DevServer {
    /// Uses the server that the project has configured, if any, or else runs an installed one in `dir`.
    pub fn find_or_start(configured_url: Option<String>, dir: &Path) -> Result<Self, LocalServerError> {
        if let Some(url) = configured_url {
            return Ok(Self { url, local: None });
        }
        let programs = find_programs().ok_or(LocalServerError::NotInstalled)?;
        let dir = ServerDir { path: accessible(dir), programs };
        match dir.join() {
            Ok((url, share)) => Ok(Self { url, local: Some((dir, share)) }),
            Err(error) => Err(LocalServerError::Failed { dir: dir.path, error }),
        }
    }

    /// Returns the server's directory, or `None` if the URL comes from the environment.
    pub fn dir(&self) -> Option<&Path> {
        self.local.as_ref().map(|(dir, _)| &*dir.path)
    }
}

impl Drop for DevServer {
    fn drop(&mut self) {
        if let Some((dir, share)) = &self.local {
            // If this fails, the next user finds the server running.
            let _ = dir.leave(share);
        }
    }
}

/// Returns the directory of `initdb`, preferring `PATH` to the latest version in the usual places.
fn find_programs() -> Option<PathBuf> {
    let mut installed = Vec::new();
    for root in INSTALL_ROOTS {
        installed.extend(fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path().join("bin")));
    }
    installed.sort();
    let path = env::var_os("PATH").unwrap_or_default();
    let mut dirs = env::split_paths(&path).chain(installed.into_iter().rev());
    // Homebrew's libpq has these tools, but not the server.
    dirs.find(|dir| ["initdb", "pg_ctl", "postgres"].iter().all(|program| dir.join(program).is_file()))
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns `dir`, or a place for it in the temporary directory if the server's user would be unable to reach it.
fn accessible(dir: &Path) -> PathBuf {
    let is_reachable = |ancestor: &Path| {
        fs::metadata(ancestor).map_or(true, |it| std::os::unix::fs::MetadataExt::mode(&it) & 0o001 != 0)
    };
    if !is_root() || dir.ancestors().skip(1).all(is_reachable) {
        return dir.to_owned();
    }
    let mut hasher = DefaultHasher::new();
    dir.hash(&mut hasher);
    env::temp_dir().join(format!("outpost-postgres-{:016x}", hasher.finish()))
}

impl ServerDir {
    /// Starts the server unless it is running. Returns its URL, and a shared lock that keeps it running.
    fn join(&self) -> io::Result<(String, File)> {
        fs::create_dir_all(self.path.parent().unwrap_or(&self.path))?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        if is_root() {
            chown(&self.path, Some(NOBODY), Some(NOBODY))?;
        }
        let _turn = self.take_turn()?;
        if !self.path.join("data").exists() {
            self.initialize()?;
        }
        if self.run("pg_ctl", &["status", "--pgdata=data"]).is_err() {
            self.start()?;
        }
        let share = File::create(self.path.join("users.lock"))?;
        share.lock_shared()?;
        let password = fs::read_to_string(self.path.join("password"))?;
        let port = fs::read_to_string(self.path.join("port"))?;
        Ok((format!("postgres://postgres:{password}@127.0.0.1:{port}/postgres"), share))
    }

    fn leave(&self, share: &File) -> io::Result<()> {
        let _turn = self.take_turn()?;
        share.unlock()?;
        if share.try_lock().is_ok() {
            self.run("pg_ctl", &["stop", "--pgdata=data", "--mode=fast"])?;
            share.unlock()?;
        }
        Ok(())
    }

    fn take_turn(&self) -> io::Result<File> {
        let turn = File::create(self.path.join("turn.lock"))?;
        turn.lock()?;
        Ok(turn)
    }

    fn initialize(&self) -> io::Result<()> {
        // An earlier attempt may have been interrupted.
        let _ = fs::remove_dir_all(self.path.join("new"));
        let password = self.path.join("password");
        fs::write(&password, format!("{:032x}", rand::random::<u128>()))?;
        if is_root() {
            chown(&password, Some(NOBODY), Some(NOBODY))?;
        }
        // SCRAM would take a debug build a tenth of a second for each connection, and this stays on the loopback interface.
        let options = ["--username=postgres", "--auth=password", "--pwfile=password", "--locale=C", "--encoding=UTF8"];
        self.run("initdb", &[&["--pgdata=new", "--no-sync"], &options[..]].concat())?;
        let mut settings = File::options().append(true).open(self.path.join("new/postgresql.conf"))?;
        writeln!(settings, "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nmax_connections = 1000")?;
        fs::rename(self.path.join("new"), self.path.join("data"))
    }

    /// Starts the server, on the same port as last time if that is free.
    fn start(&self) -> io::Result<()> {
        let last = fs::read_to_string(self.path.join("port")).ok().and_then(|port| port.parse().ok()).unwrap_or(0);
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, last)).or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let port = listener.local_addr()?.port();
        drop(listener);
        fs::write(self.path.join("port"), port.to_string())?;
        self.run("pg_ctl", &["start", "--pgdata=data", "--log=log", &format!("--options=-p {port}")]).map_err(|error| {
            let log = fs::read_to_string(self.path.join("log")).unwrap_or_default();
            log.lines().rfind(|line| line.contains("FATAL")).map_or(error, |line| io::Error::other(line.to_owned()))
        })
    }

    fn run(&self, program: &str, arguments: &[&str]) -> io::Result<()> {
        let mut command = Command::new(self.programs.join(program));
        command.args(arguments).current_dir(&self.path).stdin(Stdio::null()).process_group(0);
        if is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let output = command.output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("`{program}` failed: {}", String::from_utf8_lossy(&output.stderr).trim())))
    }
}
