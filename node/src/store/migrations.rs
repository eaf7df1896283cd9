//! Numbered schema migrations for the store.
//!
//! **Invariant (INV-18):** a migration only adds to the schema. Nodes that are already running keep working during and
//! after it, and an older version of the application can start on a newer schema. In practice, this means:
//!
//! - Never change a migration that has been released.
//! - Never drop or rename anything, and give new columns a default. Queries must name the columns that they insert,
//!   because SQLite otherwise expects a value for each one.
//! - To change what a function does, create another one whose name ends in the number of the new migration.
//! - Don't take locks that block reads or writes of an existing table.
//!
//! The version is stored in `outpost_store.schema_version`. Outpost 0.2 counted its own migrations in a column called
//! `format`, so its databases have no version that could be mistaken for one of ours.

use super::{
    dialect::{CREATE_FENCE_TABLE, Dialect},
    engine::StoreError,
};

/// One step of the schema, as a script for each engine.
#[derive(Debug, Clone, Copy)]
pub struct Migration {
    /// SQLite statements, each of which ends with a semicolon.
    pub sqlite: &'static str,
    /// PL/pgSQL statements, each of which ends with a semicolon.
    pub postgres: &'static str,
}

/// All migrations, in order. A store's schema version is the number of applied migrations.
pub const MIGRATIONS: &[Migration] = &[Migration {
    sqlite: include_str!("migrations/001-sqlite.sql"),
    postgres: include_str!("migrations/001-postgres.sql"),
}];

/// Returns a script that applies the `migrations` that a store with version `from` lacks. An empty database has
/// version 0.
///
/// The script must run as a single transaction. It may fail if another node has migrated the store in the meantime.
pub(super) fn script(dialect: Dialect, migrations: &[Migration], from: i64) -> String {
    match dialect {
        Dialect::Sqlite => sqlite_script(migrations, from),
        Dialect::Postgres => postgres_script(migrations),
    }
}

fn sqlite_script(migrations: &[Migration], from: i64) -> String {
    let mut script = String::new();
    for migration in &migrations[from as usize..] {
        script += migration.sqlite;
        script.push('\n');
    }
    let to = migrations.len();
    if from == 0 {
        let id = rand::random::<u128>();
        script += &format!("{CREATE_FENCE_TABLE};\n");
        script + &format!("INSERT INTO outpost_store (id, schema_version) VALUES ('{id:032x}', {to})")
    } else {
        // If the version has changed, this yields NULL, which the column rejects.
        script + &format!("UPDATE outpost_store SET schema_version = CASE schema_version WHEN {from} THEN {to} END")
    }
}

/// Returns a script that applies the `migrations` that a PostgreSQL database lacks, and does nothing if there are none.
///
/// The script must run as a single transaction. Several sessions can run it concurrently.
#[must_use]
pub fn postgres_script(migrations: &[Migration]) -> String {
    let mut script = String::from(include_str!("migrations/prelude-postgres.sql"));
    script += &format!(
        "\nDO $$ BEGIN\n\
         IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('outpost_store') AND attname = 'format') THEN\n\
         RAISE $message${}$message$;\n\
         END IF; END $$;\n",
        StoreError::Obsolete
    );
    for (version, Migration { postgres, .. }) in (1..).zip(migrations) {
        let condition = match version {
            1 => "to_regclass('outpost_store') IS NULL".to_owned(),
            _ => format!("(SELECT schema_version FROM outpost_store) < {version}"),
        };
        script += &format!("\nDO $migration_{version}$ BEGIN IF {condition} THEN\n\n{postgres}\n");
        if version == 1 {
            script += &format!("{};\n", Dialect::Postgres.table().replacen("SELECT", "PERFORM", 1));
            script += "INSERT INTO outpost_store VALUES (replace(gen_random_uuid()::text, '-', ''), 1);\n";
        } else {
            script += &format!("UPDATE outpost_store SET schema_version = {version};\n");
        }
        script += &format!("END IF; END $migration_{version}$;\n");
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_migrations_are_additive_and_their_functions_are_versioned() {
        for (version, Migration { sqlite, postgres }) in (1..).zip(MIGRATIONS).skip(1) {
            for line in sqlite.lines().chain(postgres.lines()).filter(|line| !line.trim_start().starts_with("--")) {
                for keyword in ["DROP ", "RENAME ", "OR REPLACE", "ALTER COLUMN"] {
                    assert!(!line.contains(keyword), "migration {version} is not additive: {line}");
                }
                if let Some(signature) = line.strip_prefix("CREATE FUNCTION ") {
                    assert!(signature.contains(&format!("_{version}(")), "function is not versioned: {line}");
                }
            }
        }
    }
}

/// The PostgreSQL scripts need a server, so the integration tests cover them.
#[cfg(all(test, feature = "sqlite"))]
mod sqlite_tests {
    use std::{sync::Arc, time::Duration};

    use futures_util::future::join_all;
    use tempfile::TempDir;

    use super::*;
    use crate::store::{database::StoreDatabase, location::StoreLocation, sqlite::SqliteEngine};

    const CREATE: &str = "CREATE TABLE steps (number INTEGER); INSERT INTO steps VALUES (1);";
    const SECOND: &str = "INSERT INTO steps VALUES (2);";
    const THIRD: &str = "INSERT INTO steps VALUES (3);";

    fn followed_by(scripts: &[&'static str]) -> Vec<Migration> {
        let mut migrations = MIGRATIONS.to_vec();
        for &sqlite in scripts {
            migrations.push(Migration { sqlite, postgres: "" });
        }
        migrations
    }

    fn open(dir: &TempDir) -> StoreDatabase {
        let engine = Arc::new(SqliteEngine::new(Some(dir.path().join("store.db"))));
        let location = StoreLocation { engine, display_url: String::new() };
        StoreDatabase::new(location, Duration::from_secs(60), Arc::default())
    }

    /// Returns the number of test migrations that the store has recorded, and the rows that they have inserted.
    async fn applied(database: &StoreDatabase) -> (i64, Vec<i64>) {
        let version = database.engine.schema_version().await.unwrap();
        let rows = database.query("SELECT number FROM steps ORDER BY rowid", Vec::new()).await.unwrap();
        (version - MIGRATIONS.len() as i64, rows.into_iter().map(|mut row| row.number()).collect())
    }

    #[tokio::test]
    async fn missing_migrations_are_applied_in_order_and_a_newer_schema_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let database = open(&dir);
        let identity = database.identify().await.unwrap();
        database.migrate(&followed_by(&[CREATE])).await.unwrap();
        database.migrate(&followed_by(&[CREATE, SECOND, THIRD])).await.unwrap();
        database.migrate(&followed_by(&[CREATE, SECOND])).await.unwrap();
        assert_eq!(applied(&database).await, (3, vec![1, 2, 3]));
        assert_eq!(database.identify().await.unwrap(), identity);
    }

    #[tokio::test]
    async fn nodes_that_start_together_apply_each_migration_once() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = [open(&dir), open(&dir), open(&dir), open(&dir)];
        for migrations in [followed_by(&[CREATE]), followed_by(&[CREATE, SECOND])] {
            for result in join_all(nodes.iter().map(|node| node.migrate(&migrations))).await {
                result.unwrap();
            }
        }
        // A node that read the version before the others migrated must not repeat their work.
        let late = sqlite_script(&followed_by(&[CREATE, SECOND]), MIGRATIONS.len() as i64 + 1);
        nodes[0].engine.migrate(late).await.unwrap_err();
        assert_eq!(applied(&nodes[0]).await, (2, vec![1, 2]));
    }

    #[tokio::test]
    async fn failing_migration_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let database = open(&dir);
        database.migrate(&followed_by(&[CREATE])).await.unwrap();
        let failing = followed_by(&[CREATE, SECOND, "INSERT INTO missing VALUES (3);"]);
        let error = database.migrate(&failing).await.unwrap_err().to_string();
        assert!(error.contains("failed to migrate the schema") && error.contains("no such table: missing"), "{error}");
        assert_eq!(applied(&database).await, (1, vec![1]));
    }

    /// A node that could not connect at startup, or whose database was restored, registers without identifying it first.
    #[tokio::test]
    async fn node_does_not_register_in_a_database_of_0_2() {
        let dir = tempfile::tempdir().unwrap();
        let database = open(&dir);
        database.migrate(MIGRATIONS).await.unwrap();
        database.engine.migrate("ALTER TABLE outpost_store RENAME schema_version TO format".to_owned()).await.unwrap();
        assert_eq!(database.register("n1").await.unwrap_err(), StoreError::Obsolete);
        assert!(database.query("SELECT writer FROM outpost_positions", Vec::new()).await.unwrap().is_empty());
    }
}
