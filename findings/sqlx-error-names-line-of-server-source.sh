#!/usr/bin/env bash
# sqlx 0.9.1: the text of a PostgreSQL error ends in "at line N", which is a line of the server's C source.
#
# It reads like a position in the query or the migration, and sends people looking for a line that doesn't exist. For the
# real position, downcast the error to `PgDatabaseError` and use `position`. `message` has no suffix.
# Observed: the one-line query `SELECT nope` failed with `column "nope" does not exist at line N`, where N was in the
# thousands and equal to `line()`, and `file()` was `parse_relation.c`.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'T'
[package]
name = "finding"
edition = "2024"

[dependencies]
sqlx = { version = "=0.9.1", default-features = false, features = ["postgres", "runtime-tokio"] }
sqlx-postgres = { version = "=0.9.1", default-features = false }
tokio = { version = "1", features = ["macros", "rt"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use sqlx::{Connection, PgConnection, postgres::PgDatabaseError};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut connection = PgConnection::connect(&std::env::var("DATABASE_URL")?).await?;
    let error = sqlx::query("SELECT nope").execute(&mut connection).await.unwrap_err();
    let server: &PgDatabaseError = error.as_database_error().unwrap().downcast_ref();
    println!("{error} ({}:{})", server.file().unwrap(), server.line().unwrap());
    Ok(())
}
R
cargo build --quiet --target-dir target
micromamba create --quiet --yes --prefix "$folder/conda" --channel conda-forge postgresql=18.6 >/dev/null
export PATH=$folder/conda/bin:$PATH PGHOST=$folder

# The server doesn't run as root.
unprivileged=()
if [ "$(id -u)" = 0 ]; then
  chown nobody "$folder"
  unprivileged=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
"${unprivileged[@]}" initdb --pgdata data --username app --auth trust --no-sync >/dev/null
"${unprivileged[@]}" postgres -D data -k "$folder" -c listen_addresses= 2>postgres.log &
until pg_isready --quiet; do sleep 0.1; done
DATABASE_URL="postgres:///postgres?host=$folder&user=app" target/debug/finding | tee output
grep -Eq 'column "nope" does not exist at line ([0-9]{4}) \(parse_relation.c:\1\)' output
