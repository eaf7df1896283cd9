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
//! Migration 2 predates these rules.

use super::dialect::{CREATE_FENCE_TABLE, Dialect};

/// The SQLite and PostgreSQL scripts for each migration. A store's schema version is the number of applied migrations.
const MIGRATIONS: [(&str, &str); 9] = [
    (include_str!("migrations/001-sqlite.sql"), include_str!("migrations/001-postgres.sql")),
    (include_str!("migrations/002-sqlite.sql"), include_str!("migrations/002-postgres.sql")),
    (include_str!("migrations/003-sqlite.sql"), include_str!("migrations/003-postgres.sql")),
    (include_str!("migrations/004-sqlite.sql"), include_str!("migrations/004-postgres.sql")),
    (include_str!("migrations/005-sqlite.sql"), include_str!("migrations/005-postgres.sql")),
    (include_str!("migrations/006-sqlite.sql"), include_str!("migrations/006-postgres.sql")),
    (include_str!("migrations/007-sqlite.sql"), include_str!("migrations/007-postgres.sql")),
    (include_str!("migrations/008-sqlite.sql"), include_str!("migrations/008-postgres.sql")),
    (include_str!("migrations/009-sqlite.sql"), include_str!("migrations/009-postgres.sql")),
];

/// The oldest schema version that this version of Outpost can use.
pub(crate) const SCHEMA_VERSION: i64 = MIGRATIONS.len() as i64;

/// Returns a script that migrates a store from version `from` to [`SCHEMA_VERSION`]. An empty database has version 0.
///
/// The script must run as a single transaction. It may fail if another node has applied it in the meantime.
pub(super) fn script(dialect: Dialect, from: i64) -> String {
    match dialect {
        Dialect::Sqlite => sqlite_script(from),
        Dialect::Postgres => postgres_script(),
    }
}

fn sqlite_script(from: i64) -> String {
    let mut script = format!("{CREATE_FENCE_TABLE};\n");
    for (sqlite, _) in MIGRATIONS.iter().skip(from as usize) {
        script += sqlite;
    }
    let id = format!("{:032x}", rand::random::<u128>());
    script += &format!("INSERT INTO outpost_store SELECT '{id}', 0 WHERE NOT EXISTS (SELECT 1 FROM outpost_store);");
    script + &format!("UPDATE outpost_store SET format = {SCHEMA_VERSION}")
}

/// Returns a script that applies any missing migrations to a PostgreSQL database, and does nothing if there are none.
///
/// The script must run as a single transaction. Several sessions can run it concurrently.
pub(crate) fn postgres_script() -> String {
    let mut script = String::from(include_str!("migrations/prelude-postgres.sql"));
    for (version, (_, postgres)) in (1..).zip(MIGRATIONS) {
        let condition = match version {
            1 => "to_regclass('outpost_store') IS NULL".to_owned(),
            _ => format!("(SELECT format FROM outpost_store) < {version}"),
        };
        script += &format!("\nDO $migration_{version}$ BEGIN IF {condition} THEN\n\n{postgres}\n");
        if version == 1 {
            script += &format!("{};\n", Dialect::Postgres.table().replacen("SELECT", "PERFORM", 1));
            script += "INSERT INTO outpost_store VALUES (replace(gen_random_uuid()::text, '-', ''), 1);\n";
        } else {
            script += &format!("UPDATE outpost_store SET format = {version};\n");
        }
        script += &format!("END IF; END $migration_{version}$;\n");
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migrations_are_additive_and_functions_are_versioned() {
        for (version, (sqlite, postgres)) in (1..).zip(MIGRATIONS).skip(2) {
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
