#!/usr/bin/env bash
# graphile_worker 0.14.1: a cron entry without a payload enqueues JSON `null`, which a task declared as
# `struct Digest {}` cannot be deserialized from.
#
# The typed builder accepts the task and the worker starts without an error, but the handler never runs. Each occurrence
# stays in the job table and is retried. Declare the task as a unit struct, or give the entry a payload.
# Observed: `struct Unit;` and `struct WithPayload {}` ran. The job for `struct Braces {}` had the payload `null` and failed
# with "invalid type: null, expected struct Braces".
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
graphile_worker = { version = "=0.14.1", default-features = false, features = ["runtime-tokio", "driver-sqlx"] }
graphile_worker_crontab_runner = { version = "=0.7.13", default-features = false }
serde = { version = "1", features = ["derive"] }
tokio = { version = "1", features = ["full"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use graphile_worker::{Cron, IntoTaskHandlerResult, TaskHandler, WorkerContext, WorkerOptions};

#[derive(serde::Serialize, serde::Deserialize)]
struct Unit;
#[derive(serde::Serialize, serde::Deserialize)]
struct Braces {}
#[derive(serde::Serialize, serde::Deserialize)]
struct WithPayload {}

macro_rules! tasks {
    ($($task:ident),*) => {$(
        impl TaskHandler for $task {
            const IDENTIFIER: &'static str = stringify!($task);

            async fn run(self, _: WorkerContext) -> impl IntoTaskHandlerResult {
                println!("{} ran", Self::IDENTIFIER);
            }
        }
    )*};
}
tasks!(Unit, Braces, WithPayload);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = WorkerOptions::default()
        .database_url(&std::env::var("DATABASE_URL")?)
        .define_job::<Unit>()
        .define_job::<Braces>()
        .define_job::<WithPayload>()
        .with_cron(Cron::every_minute::<Unit>())
        .with_cron(Cron::every_minute::<Braces>())
        .with_cron(Cron::every_minute::<WithPayload>().payload(WithPayload {})?);
    Ok(options.init().await?.run().await?)
}
R
cargo build --quiet --target-dir target
micromamba create --quiet --yes --prefix "$folder/conda" --channel conda-forge postgresql=18.6 >/dev/null
export PATH=$folder/conda/bin:$PATH PGHOST=$folder PGUSER=app PGDATABASE=postgres

# The server doesn't run as root.
unprivileged=()
if [ "$(id -u)" = 0 ]; then
  chown nobody "$folder"
  unprivileged=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
"${unprivileged[@]}" initdb --pgdata data --username app --auth trust --no-sync >/dev/null
"${unprivileged[@]}" postgres -D data -k "$folder" -c listen_addresses= 2>postgres.log &
until pg_isready --quiet; do sleep 0.1; done
DATABASE_URL="postgres:///postgres?host=$folder&user=app" target/debug/finding >worker.log &

# Wait for the next full minute.
for _ in $(seq 90); do
  sleep 1
  psql --no-psqlrc --tuples-only --no-align >failed 2>/dev/null \
    --command 'SELECT payload, last_error FROM graphile_worker._private_jobs WHERE last_error IS NOT NULL' || true
  if [ -s failed ] && [ "$(wc -l <worker.log)" -ge 2 ]; then break; fi
done
cat worker.log failed
[ "$(sort -u worker.log | xargs)" = "Unit ran WithPayload ran" ]
grep -q '^null|.*invalid type: null, expected struct Braces' failed
