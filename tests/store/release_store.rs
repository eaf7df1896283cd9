//! A store on either engine, which can be saved to a file and restored from it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use outpost_tests::postgres::Postgres;
use rusqlite::Connection;
use tempfile::TempDir;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Sqlite,
    Postgres,
}

impl Engine {
    /// Returns the file in `dir` that holds a saved store.
    fn file_in(self, dir: &Path) -> PathBuf {
        match self {
            Self::Sqlite => dir.join("sqlite.db"),
            Self::Postgres => dir.join("postgres.sql"),
        }
    }
}

pub(crate) enum Store {
    Sqlite(TempDir),
    Postgres(Postgres),
}

impl Store {
    pub(crate) async fn empty(engine: Engine) -> Self {
        match engine {
            Engine::Sqlite => Self::Sqlite(tempfile::tempdir().unwrap()),
            Engine::Postgres => Self::Postgres(Postgres::database().await),
        }
    }

    /// Returns a copy of the store that was saved in `dir`.
    pub(crate) async fn restore(engine: Engine, dir: &Path) -> Self {
        let file = engine.file_in(dir);
        let saved = fs::read(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let store = Self::empty(engine).await;
        match &store {
            Self::Sqlite(dir) => fs::write(engine.file_in(dir.path()), saved).unwrap(),
            Self::Postgres(database) => drop(database.sql(str::from_utf8(&saved).unwrap()).await),
        }
        store
    }

    /// Saves the store in `dir`, as a backup would.
    pub(crate) fn save(&self, dir: &Path) {
        let file = self.engine().file_in(dir);
        assert!(!file.exists(), "{} exists, and a recorded store must never be replaced", file.display());
        match self {
            Self::Sqlite(dir) => drop(connect(dir).execute("VACUUM INTO ?1", [file.to_str()]).unwrap()),
            Self::Postgres(database) => fs::write(file, database.dump()).unwrap(),
        }
    }

    pub(crate) fn engine(&self) -> Engine {
        match self {
            Self::Sqlite(_) => Engine::Sqlite,
            Self::Postgres(_) => Engine::Postgres,
        }
    }

    /// Returns the value for `store.url`.
    pub(crate) fn url(&self) -> String {
        match self {
            Self::Sqlite(dir) => format!("sqlite:{}", Engine::Sqlite.file_in(dir.path()).display()),
            Self::Postgres(database) => database.url(),
        }
    }

    /// Runs a query that returns one column of text.
    pub(crate) async fn query(&self, sql: &str) -> Vec<String> {
        match self {
            Self::Sqlite(dir) => {
                let connection = connect(dir);
                let mut statement = connection.prepare(sql).unwrap();
                statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
            }
            Self::Postgres(database) => database.sql(sql).await,
        }
    }

    /// Returns the names of Outpost's tables that have no rows.
    pub(crate) async fn empty_tables(&self) -> Vec<String> {
        let tables = match self {
            Self::Sqlite(_) => self.query("SELECT name FROM sqlite_schema WHERE type = 'table'").await,
            Self::Postgres(_) => self.query("SELECT tablename FROM pg_tables WHERE schemaname = 'outpost'").await,
        };
        assert!(!tables.is_empty(), "the store has no tables");
        let mut empty = Vec::new();
        for table in tables {
            if self.query(&format!("SELECT 'row' FROM {table} LIMIT 1")).await.is_empty() {
                empty.push(table);
            }
        }
        empty
    }
}

fn connect(dir: &TempDir) -> Connection {
    Connection::open(Engine::Sqlite.file_in(dir.path())).unwrap()
}
