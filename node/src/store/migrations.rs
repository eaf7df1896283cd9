//! Numbered schema migrations for the store.

use super::dialect::Dialect;

/// The SQLite and PostgreSQL scripts for each migration. A store's schema version is the number of applied migrations.
const MIGRATIONS: [(&str, &str); 2] = [
    (include_str!("migrations/001-sqlite.sql"), include_str!("migrations/001-postgres.sql")),
    (include_str!("migrations/002-sqlite.sql"), include_str!("migrations/002-postgres.sql")),
];

/// The schema version required by this version of Outpost.
pub(super) const SCHEMA_VERSION: i64 = MIGRATIONS.len() as i64;

/// Returns a script that migrates a store from version `from` to [`SCHEMA_VERSION`] in a single transaction.
///
/// An empty database has version 0. The script fails if another node has already applied it.
pub(super) fn script(dialect: Dialect, from: i64) -> String {
    let mut script = String::new();
    if dialect == Dialect::Postgres {
        // At a stricter isolation level, we would not see the row inserted by a node that held the lock before us.
        script += "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;";
    }
    // On PostgreSQL, this also acquires the lock for schema changes.
    script += &format!("{};\n", dialect.table());
    for (sqlite, postgres) in MIGRATIONS.iter().skip(from as usize) {
        script += if dialect == Dialect::Postgres { postgres } else { sqlite };
    }
    if dialect == Dialect::Postgres {
        script += include_str!("migrations/functions-postgres.sql");
    }
    let id = format!("{:032x}", rand::random::<u128>());
    script += &format!("INSERT INTO outpost_store SELECT '{id}', 0 WHERE NOT EXISTS (SELECT 1 FROM outpost_store);");
    script + &format!("UPDATE outpost_store SET format = {SCHEMA_VERSION}")
}
