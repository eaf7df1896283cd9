//! Archives of the data that each release has stored, which are kept in `tests/releases`.
//!
//! `tests/releases/record.sh` creates them by running every test named `releases::data_of_each_release*` with
//! `TEST_RECORD`. They are never rewritten, so a test must keep accepting them, no matter how old they are.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use outpost_tests::{
    cluster::{Setup, nodes},
    postgres::Postgres,
};

/// A delay that is long enough that nothing in an old archive becomes due by itself.
pub(crate) const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
const DUMP: &str = "store.sql";

#[derive(Clone, Copy)]
pub(crate) enum Engine {
    Sqlite,
    Postgres,
}

/// A node's data directory and store.
pub(crate) struct Data {
    pub(crate) dir: tempfile::TempDir,
    /// The PostgreSQL server, or `None` if the store is a SQLite file in `dir`.
    postgres: Option<Postgres>,
}

/// Calls `read` on the output of `write`, and on every release's archive called `name`.
pub(crate) async fn check(engine: Engine, name: &str, write: impl AsyncFn(&Data), read: impl AsyncFn(&Data)) {
    let name = format!("{name}.tar.gz");
    let Some(data) = Data::empty(engine).await else { return };
    write(&data).await;
    let scratch = tempfile::tempdir().unwrap();
    let current = env::var_os("TEST_RECORD").map_or(scratch.path().to_owned(), PathBuf::from).join(&name);
    let is_released = current.exists() && current.with_file_name("commit").exists();
    assert!(!is_released, "refusing to overwrite {}; unset TEST_RECORD", current.display());
    data.pack(&current);

    for archive in recorded(&name).into_iter().chain([current]) {
        eprintln!("reading {}", archive.display());
        let data = Data::empty(engine).await.unwrap();
        data.unpack(&archive).await;
        read(&data).await;
    }
}

/// Returns every release's archive called `name`, and panics if one is missing.
fn recorded(name: &str) -> Vec<PathBuf> {
    let mut archives = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/releases")).unwrap() {
        let release = entry.unwrap().path();
        let predates_test = release.ends_with("store-1") && !matches!(name, "sqlite.tar.gz" | "postgres.tar.gz");
        if !release.is_dir() || predates_test {
            continue;
        }
        let archive = release.join(name);
        assert!(
            archive.exists(),
            "{} is missing; restore it, or record it with that release's code",
            archive.display()
        );
        archives.push(archive);
    }
    archives
}

impl Data {
    /// Returns `None` if the engine is not installed.
    async fn empty(engine: Engine) -> Option<Self> {
        let postgres = match engine {
            Engine::Sqlite => None,
            Engine::Postgres => Some(Postgres::start().await?),
        };
        Some(Self { dir: tempfile::tempdir().unwrap(), postgres })
    }

    /// Returns the value for `store.url`, which is empty for the default SQLite store.
    pub(crate) fn store_url(&self) -> String {
        self.postgres.as_ref().map(Postgres::url).unwrap_or_default()
    }

    /// Returns the setup for a single node that uses this data.
    pub(crate) fn setup(&self) -> Setup {
        nodes(1)
            .set("node.data_dir", &self.dir.path().to_string_lossy())
            .set("store.url", &self.store_url())
            .set("cluster.lease_duration", "2s")
            .set("delivery.max_attempts", "1")
    }

    fn pack(&self, archive: &Path) {
        if let Some(postgres) = &self.postgres {
            fs::write(self.dir.path().join(DUMP), postgres.dump()).unwrap();
        }
        self.tar("-czf", archive);
    }

    async fn unpack(&self, archive: &Path) {
        self.tar("-xzf", archive);
        if let Some(postgres) = &self.postgres {
            postgres.sql(&fs::read_to_string(self.dir.path().join(DUMP)).unwrap()).await;
        }
    }

    fn tar(&self, mode: &str, archive: &Path) {
        let mut tar = Command::new("tar");
        tar.current_dir(self.dir.path()).arg("--numeric-owner").arg(mode).arg(archive).arg(".");
        assert!(tar.status().unwrap().success(), "{tar:?}");
    }
}
