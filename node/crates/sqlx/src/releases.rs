//! Records the checked queries of each process, and finds those of the processes that are running (INV-18).

use std::{collections::BTreeSet, time::Duration};

use outpost_core::config::SchemaName;
use outpost_database::{
    migrate::CheckedQuery,
    text::{literal, run},
};
use outpost_proto::id::Incarnation;
use outpost_store::schema::qualify;
use sqlx::{PgConnection, Row as _};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The processes that have checked queries and a lease.
const PROCESSES: &str = "outpost_checked_queries JOIN outpost_leases USING (node, generation)";

pub(crate) async fn running_queries(
    connection: &mut PgConnection,
    schema: &SchemaName,
) -> Result<Vec<CheckedQuery>, sqlx::Error> {
    let read = qualify(&format!("SELECT DISTINCT version, queries FROM {PROCESSES}"), schema);
    let mut queries = Vec::new();
    for row in run(connection, &read).await? {
        let version: String = row.try_get(0)?;
        let texts: Vec<String> = serde_json::from_str(row.try_get(1)?).unwrap_or_default();
        queries.extend(texts.into_iter().map(|sql| CheckedQuery { sql, version: version.clone() }));
    }
    queries.sort();
    queries.dedup_by(|later, earlier| later.sql == earlier.sql);
    Ok(queries)
}

/// Returns `true` as soon as one of the processes renews its lease, or `false` once all leases have run out.
pub(crate) async fn is_any_alive(connection: &mut PgConnection, schema: &SchemaName) -> Result<bool, sqlx::Error> {
    let read = qualify(&format!("SELECT node, generation, sequence, lease_ms FROM {PROCESSES}"), schema);
    let started_at = Instant::now();
    let mut first = None;
    loop {
        let mut renewals = BTreeSet::<(String, i64, i64)>::new();
        let mut lease = Duration::ZERO;
        for row in run(connection, &read).await? {
            renewals.insert((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
            lease = lease.max(Duration::from_millis(row.try_get::<i64, _>(3)?.unsigned_abs()));
        }
        if !renewals.is_subset(first.get_or_insert_with(|| renewals.clone())) {
            return Ok(true);
        }
        if started_at.elapsed() >= lease {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Stores the queries of this process, and deletes those of processes that are long gone.
pub(crate) async fn record(
    connection: &mut PgConnection,
    schema: &SchemaName,
    me: &Incarnation,
    version: &str,
    queries: &BTreeSet<String>,
) -> Result<(), sqlx::Error> {
    // A process that is starting has no lease yet.
    const FORGET: &str = "DELETE FROM outpost_checked_queries WHERE recorded_at < now() - interval '1 hour' \
                          AND (node, generation) NOT IN (SELECT node, generation FROM outpost_leases)";
    const INSERT: &str = "INSERT INTO outpost_checked_queries (node, generation, version, queries)";
    if queries.is_empty() {
        return Ok(());
    }
    let statements = format!(
        "{}; {} VALUES ({}, {}, {}, {}) ON CONFLICT DO NOTHING",
        qualify(FORGET, schema),
        qualify(INSERT, schema),
        literal(me.node.as_str()),
        me.generation,
        literal(version),
        literal(&serde_json::json!(queries).to_string())
    );
    run(connection, &statements).await.map(drop)
}
