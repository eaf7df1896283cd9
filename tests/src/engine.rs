//! Runs a test on both SQLite and PostgreSQL.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::unwrap_used,
    reason = "the tests explain the fixture"
)]

use tempfile::TempDir;

use crate::{
    cluster::{Setup, nodes},
    postgres::Postgres,
};

/// A database dedicated to one test.
pub enum Engine {
    Sqlite(TempDir),
    Postgres(Postgres),
}

impl Engine {
    pub fn sqlite() -> Self {
        Self::Sqlite(tempfile::tempdir().unwrap())
    }

    pub fn url(&self) -> String {
        match self {
            Self::Sqlite(dir) => format!("sqlite:{}/store.db", dir.path().display()),
            Self::Postgres(server) => server.url(),
        }
    }

    pub fn nodes(&self, count: usize) -> Setup {
        nodes(count).set("store.url", &self.url()).set("metrics.listen", "127.0.0.1:0")
    }

    /// Returns a setup for a test that stops a node. Its short lease speeds up failovers, but can expire under load.
    pub fn mortal_nodes(&self, count: usize) -> Setup {
        self.nodes(count).set("cluster.lease_duration", "2s")
    }

    /// Runs statements in one transaction. For a single query, returns the rows with columns separated by `|`.
    pub async fn sql(&self, statements: &str) -> Vec<String> {
        let dir = match self {
            Self::Sqlite(dir) => dir,
            Self::Postgres(server) => return server.sql(statements).await,
        };
        let sql = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
        if !statements.starts_with("SELECT") {
            sql.execute_batch(&format!("BEGIN IMMEDIATE; {statements}; COMMIT")).unwrap();
            return Vec::new();
        }
        let text = |value| match value {
            rusqlite::types::Value::Text(text) => text,
            rusqlite::types::Value::Integer(number) => number.to_string(),
            other => format!("{other:?}"),
        };
        let columns = |row: &rusqlite::Row<'_>| {
            Ok((0..row.as_ref().column_count()).map(|index| text(row.get_unwrap(index))).collect::<Vec<_>>().join("|"))
        };
        sql.prepare(statements).unwrap().query_map((), columns).unwrap().map(Result::unwrap).collect()
    }

    /// Copies the database while it is in use.
    pub async fn copy(&self) -> Self {
        match self {
            Self::Sqlite(dir) => {
                let copy = tempfile::tempdir().unwrap();
                let sql = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
                sql.execute("VACUUM INTO ?1", [copy.path().join("store.db").to_str()]).unwrap();
                Self::Sqlite(copy)
            }
            Self::Postgres(server) => {
                let copy = Postgres::start().await;
                copy.sql(&server.dump()).await;
                Self::Postgres(copy)
            }
        }
    }

    /// Makes every commit fail that sets a counter to 13.
    pub async fn reject_13(&self) {
        let statement = match self {
            Self::Sqlite(_) => {
                "CREATE TRIGGER unlucky BEFORE INSERT ON outpost_entities WHEN NEW.state = '13' BEGIN SELECT \
                 RAISE(ABORT, 'unlucky'); END"
            }
            Self::Postgres(_) => "ALTER TABLE outpost_entities ADD CONSTRAINT unlucky CHECK (state <> '13')",
        };
        self.sql(statement).await;
    }

    /// Copies the tables that contain the entities.
    pub async fn back_up(&self) {
        self.back_up_tables(&Self::TABLES).await;
    }

    pub async fn restore(&self) {
        self.restore_tables(&Self::TABLES).await;
    }

    pub async fn back_up_tables(&self, tables: &[&str]) {
        let copy = |table| format!("CREATE TABLE old_{table} AS SELECT * FROM {table};");
        self.sql(&tables.iter().map(copy).collect::<String>()).await;
    }

    pub async fn restore_tables(&self, tables: &[&str]) {
        let mut statements = String::new();
        if let Self::Postgres(_) = self {
            // Keep the nodes from writing to a table between its two statements. Waiting for one lock while holding
            // another could deadlock with a node, so take all of them or none.
            statements += &format!(
                "DO $$ BEGIN LOOP \
                     BEGIN LOCK TABLE {} NOWAIT; EXIT; \
                     EXCEPTION WHEN lock_not_available THEN PERFORM pg_sleep(0.001); END; \
                 END LOOP; END $$;",
                tables.join(", ")
            );
        }
        for table in tables {
            statements += &format!("DELETE FROM {table}; INSERT INTO {table} SELECT * FROM old_{table};");
        }
        self.sql(&statements).await;
    }

    const TABLES: [&str; 3] = ["outpost_positions", "outpost_fence", "outpost_entities"];
}

/// Defines each test once for SQLite and once for PostgreSQL.
#[macro_export]
macro_rules! on_both_engines {
    ($($(#[$attribute:meta])* $name:ident),* $(,)?) => {
        mod sqlite {
            $(#[tokio::test]
            $(#[$attribute])*
            async fn $name() {
                super::$name($crate::engine::Engine::sqlite()).await;
            })*
        }

        mod postgres {
            $(#[tokio::test]
            $(#[$attribute])*
            async fn $name() {
                let server = $crate::postgres::Postgres::database().await;
                super::$name($crate::engine::Engine::Postgres(server)).await;
            })*
        }
    };
}
