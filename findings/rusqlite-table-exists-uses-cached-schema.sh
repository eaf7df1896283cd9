#!/usr/bin/env bash
# rusqlite 0.43.0 with its bundled SQLite: `Connection::table_exists` misses a table that another connection has created.
#
# The method calls `sqlite3_table_column_metadata`, which consults the connection's cached schema and doesn't check
# whether it is still current. This matters when several processes migrate one database: the one that loses the race
# still believes that the tables are missing. Query `sqlite_schema` instead.
# Observed: false after the other connection's commit, and true once any statement has read the database.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'T'
[package]
name = "finding"
edition = "2024"

[dependencies]
rusqlite = { version = "=0.43.0", features = ["bundled"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use rusqlite::Connection;

fn main() -> rusqlite::Result<()> {
    let reader = Connection::open("app.db")?;
    assert!(!reader.table_exists(None, "orders")?);
    Connection::open("app.db")?.execute_batch("CREATE TABLE orders (id INTEGER)")?;

    let after_commit = reader.table_exists(None, "orders")?;
    let is_in_schema = reader.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'orders'")?.exists(())?;
    let after_query = reader.table_exists(None, "orders")?;
    println!("SQLite {}: table_exists returns {after_commit} after the commit", rusqlite::version());
    println!("sqlite_schema has the table: {is_in_schema}, after which table_exists returns {after_query}");
    assert!(!after_commit && is_in_schema && after_query, "the behavior has changed");
    Ok(())
}
R
cargo run --quiet
