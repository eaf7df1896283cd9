//! Records the checked queries of each process in the store, and finds those of the processes that are running.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use sqlx::{PgConnection, Row as _};
use tokio::time::{Instant, sleep};

use crate::text::{identifier, literal, run};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the comment that follows a stored query. Every release stores a list of SQL texts, which any other can prepare.
const NULLABLE: &str = "\n-- nullable columns:";

/// A query that sqlx's macros have checked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckedQuery {
    pub sql: String,
    /// The positions of the result columns that sqlx has inferred to be nullable.
    pub nullable: Vec<usize>,
}

impl CheckedQuery {
    /// Reads a file of the `.sqlx` directory. Returns `None` if it is meant for another kind of database.
    pub fn from_file(text: &str) -> Result<Option<Self>, serde_json::Error> {
        #[derive(serde::Deserialize)]
        struct QueryFile {
            db_name: String,
            query: String,
            #[serde(default)]
            describe: Describe,
        }
        #[derive(Default, serde::Deserialize)]
        struct Describe {
            nullable: Vec<Option<bool>>,
        }
        let file: QueryFile = serde_json::from_str(text)?;
        let mut nullable = Vec::new();
        for (position, is_nullable) in file.describe.nullable.into_iter().enumerate() {
            if is_nullable.unwrap_or(true) {
                nullable.push(position);
            }
        }
        Ok((file.db_name == "PostgreSQL").then_some(Self { sql: file.query, nullable }))
    }

    fn encode(&self) -> String {
        let positions: String = self.nullable.iter().map(|position| format!(" {position}")).collect();
        format!("{}{NULLABLE}{positions}", self.sql)
    }

    fn decode(text: &str) -> Self {
        let (sql, positions) = text.rsplit_once(NULLABLE).unwrap_or((text, ""));
        Self { sql: sql.to_owned(), nullable: positions.split(' ').filter_map(|it| it.parse().ok()).collect() }
    }
}

/// What is known about the processes that have a lease.
#[derive(Debug, Default)]
pub(super) struct RunningReleases {
    /// Each distinct query, with a version of the application that runs it.
    pub(super) queries: Vec<(CheckedQuery, String)>,
    /// The nodes that have recorded no queries.
    pub(super) unchecked_nodes: Vec<String>,
}

impl RunningReleases {
    /// Reads the queries of all processes except the `gone` ones.
    pub(super) async fn read(
        connection: &mut PgConnection,
        store: Option<&str>,
        gone: &BTreeSet<(String, i64)>,
    ) -> Result<Self, sqlx::Error> {
        let mut running = Self::default();
        let Some(store) = store.map(identifier) else { return Ok(running) };
        let mut condition = "true".to_owned();
        for (node, generation) in gone {
            condition += &format!(" AND (node, generation) <> ({}, {generation})", literal(node));
        }
        let read = format!(
            "SELECT version, queries, array_agg(DISTINCT node) FROM {store}.outpost_leases \
             LEFT JOIN {store}.outpost_checked_queries USING (node, generation) WHERE {condition} \
             GROUP BY version, queries"
        );
        for row in run(connection, &read).await? {
            let Some(version) = row.try_get::<Option<String>, _>(0)? else {
                running.unchecked_nodes = row.try_get(2)?;
                continue;
            };
            let texts: Vec<String> =
                serde_json::from_str(row.try_get(1)?).map_err(|error| sqlx::Error::Decode(error.into()))?;
            running.queries.extend(texts.iter().map(|text| (CheckedQuery::decode(text), version.clone())));
        }
        running.queries.sort();
        running.queries.dedup_by(|later, earlier| later.0 == earlier.0);
        Ok(running)
    }
}

/// The processes that have a row in the lease table, as node names and generations.
#[derive(Debug, Default)]
pub struct LeaseHolders {
    pub alive: BTreeSet<(String, i64)>,
    /// Those that have stopped or crashed. Their rows remain for a while, or for good if no node is left.
    pub gone: BTreeSet<(String, i64)>,
}

impl LeaseHolders {
    /// Watches the leases until each has been renewed or has run out.
    pub async fn watch(connection: &mut PgConnection, store: &str) -> Result<Self, sqlx::Error> {
        let read = format!("SELECT node, generation, sequence, lease_ms FROM {}.outpost_leases", identifier(store));
        let started_at = Instant::now();
        let mut first_sequences = BTreeMap::<(String, i64), i64>::new();
        let mut alive = BTreeSet::new();
        loop {
            let mut time_to_wait = Duration::ZERO;
            for row in run(connection, &read).await? {
                let process = (row.try_get(0)?, row.try_get(1)?);
                let sequence = row.try_get(2)?;
                if *first_sequences.entry(process.clone()).or_insert(sequence) == sequence {
                    time_to_wait = time_to_wait.max(Duration::from_millis(row.try_get::<i64, _>(3)?.unsigned_abs()));
                } else {
                    alive.insert(process);
                }
            }
            if started_at.elapsed() >= time_to_wait {
                let gone = first_sequences.into_keys().filter(|process| !alive.contains(process)).collect();
                return Ok(Self { alive, gone });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// A process of the application.
#[derive(Debug, Clone, Copy)]
pub struct ReleaseProcess<'a> {
    pub node: &'a str,
    pub generation: u64,
    pub version: &'a str,
}

/// Stores the queries of a process, and deletes those of processes that are long gone.
pub async fn record(
    connection: &mut PgConnection,
    store: &str,
    process: ReleaseProcess<'_>,
    queries: &BTreeSet<CheckedQuery>,
) -> Result<(), sqlx::Error> {
    if queries.is_empty() {
        return Ok(());
    }
    let store = identifier(store);
    let texts: Vec<String> = queries.iter().map(CheckedQuery::encode).collect();
    // A process that is starting has no lease yet.
    let statements = format!(
        "DELETE FROM {store}.outpost_checked_queries WHERE recorded_at < now() - interval '1 hour' \
             AND (node, generation) NOT IN (SELECT node, generation FROM {store}.outpost_leases); \
         INSERT INTO {store}.outpost_checked_queries (node, generation, version, queries) \
         VALUES ({}, {}, {}, {}) ON CONFLICT DO NOTHING",
        literal(process.node),
        process.generation,
        literal(process.version),
        literal(&serde_json::json!(texts).to_string())
    );
    run(connection, &statements).await.map(drop)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn stored_query_is_read_back(sql in "(.|\n-- nullable columns: 7){0,8}", nullable in any::<Vec<usize>>()) {
            let query = CheckedQuery { sql, nullable };
            prop_assert_eq!(CheckedQuery::decode(&query.encode()), query);
        }
    }

    #[test]
    fn column_of_unknown_nullability_is_nullable() {
        let file = r#"{"db_name": "PostgreSQL", "query": "TABLE t", "describe": {"nullable": [false, null, true]}}"#;
        assert_eq!(CheckedQuery::from_file(file).unwrap().unwrap().nullable, [1, 2]);
        assert_eq!(CheckedQuery::from_file(&file.replace("PostgreSQL", "SQLite")).unwrap(), None);
    }
}
