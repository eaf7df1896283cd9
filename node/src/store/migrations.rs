//! Brings the schema of the store up to date, by numbered migrations.

use super::dialect::Dialect;

/// The SQL of each migration, for SQLite and for PostgreSQL. A store's format is the number of migrations that it has had.
const MIGRATIONS: [(&str, &str); 2] = [
    (include_str!("migrations/001-sqlite.sql"), include_str!("migrations/001-postgres.sql")),
    (include_str!("migrations/002-sqlite.sql"), include_str!("migrations/002-postgres.sql")),
];

/// The format that this version of Outpost uses.
pub(super) const FORMAT: i64 = MIGRATIONS.len() as i64;

/// Returns the script that brings a store from a format to [`FORMAT`], in one transaction. An empty database has format 0.
///
/// The script fails if another node has run it first.
pub(super) fn script(dialect: Dialect, from: i64) -> String {
    let mut script = String::new();
    if dialect == Dialect::Postgres {
        // At a stricter level, a node would not see the row of the node that it has waited for.
        script += "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;";
    }
    // On PostgreSQL, this also takes the lock for schema changes.
    script += &format!("{};\n", dialect.table());
    for (sqlite, postgres) in MIGRATIONS.iter().skip(from as usize) {
        script += if dialect == Dialect::Postgres { postgres } else { sqlite };
    }
    if dialect == Dialect::Postgres {
        script += include_str!("migrations/functions-postgres.sql");
    }
    let id = format!("{:032x}", rand::random::<u128>());
    script += &format!("INSERT INTO outpost_store SELECT '{id}', 0 WHERE NOT EXISTS (SELECT 1 FROM outpost_store);");
    script + &format!("UPDATE outpost_store SET format = {FORMAT}")
}
