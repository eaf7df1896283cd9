//! Finds the queries of a running release that a migration breaks.
//!
//! Each query is prepared before the first migration, and again in the transaction of each. That reveals missing objects
//! and changed results. Only running an `INSERT` would reveal a missing value, so those are compared with the catalog instead.

mod catalog;
mod compare;
mod shape;

use std::{collections::BTreeSet, fmt::Write as _};

use sqlx::{Connection as _, PgConnection};

use crate::{
    releases::{CheckedQuery, RunningReleases},
    text::run,
};
use catalog::Catalog;
use compare::Breakage;
use shape::QueryShape;

/// Maximum number of broken queries in an error.
const MAX_LISTED: usize = 5;

/// A query that works before the migrations.
struct WorkingQuery {
    query: CheckedQuery,
    version: String,
    shape: QueryShape,
}

#[derive(Default)]
pub(super) struct QueryCheck {
    pub(super) running: RunningReleases,
    /// What the running releases expect. A migration is compared with this, rather than with the one before it.
    baseline: Option<Vec<WorkingQuery>>,
    /// The warnings of earlier migrations, which later ones would otherwise repeat.
    reported: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct CheckFindings {
    /// Lines that say which queries are broken, how, and what to do instead.
    pub(super) breaks: Option<String>,
    pub(super) warnings: BTreeSet<String>,
}

impl QueryCheck {
    pub(super) fn new(running: RunningReleases) -> Self {
        Self { running, ..Self::default() }
    }

    pub(super) fn needs_baseline(&self) -> bool {
        self.baseline.is_none() && !self.running.queries.is_empty()
    }

    /// Keeps later migrations from being blamed for a change that was not checked.
    pub(super) fn forget_baseline(&mut self) {
        self.baseline = None;
    }

    /// Prepares the queries, and ignores those that are broken already. This must run in a transaction.
    pub(super) async fn read_baseline(&mut self, connection: &mut PgConnection) -> Result<(), sqlx::Error> {
        let mut catalog = Catalog::default();
        let mut working = Vec::new();
        run(connection, shape::SAVEPOINT).await?;
        for (query, version) in &self.running.queries {
            if let Ok(shape) = QueryShape::read(connection, &mut catalog, &query.sql, &[]).await? {
                working.push(WorkingQuery { query: query.clone(), version: version.clone(), shape });
            }
        }
        self.baseline = Some(working);
        connection.clear_cached_statements().await
    }

    /// Returns `true` the first time that it is called with a warning.
    pub(super) fn is_new(&mut self, warning: &str) -> bool {
        self.reported.insert(warning.to_owned())
    }

    /// Prepares the queries again, in the transaction of a migration.
    pub(super) async fn compare(&self, connection: &mut PgConnection) -> Result<CheckFindings, sqlx::Error> {
        let mut catalog = Catalog::default();
        let mut findings = CheckFindings::default();
        let mut breaks = Vec::new();
        let mut invalidated = Vec::new();
        run(connection, shape::SAVEPOINT).await?;
        for working in self.baseline.iter().flatten() {
            let WorkingQuery { query, shape: before, .. } = working;
            // The running release still sends the types that it was compiled with.
            let after = match QueryShape::read(connection, &mut catalog, &query.sql, &before.parameters).await? {
                Ok(after) => after,
                Err(problem) => {
                    breaks.push((working, Breakage::Invalid(problem)));
                    continue;
                }
            };
            match compare::compare(query, before, &after, &mut findings.warnings) {
                Err(breakage) => breaks.push((working, breakage)),
                Ok(()) if compare::invalidates_statement(before, &after) => invalidated.push(working),
                Ok(()) => {}
            }
        }
        if let Some(first) = invalidated.first() {
            if shape::outlives_client(connection).await? {
                breaks.extend(invalidated.iter().map(|working| (*working, Breakage::StaleInPooler)));
            }
            findings.warnings.insert(format!(
                "changes the result of running queries such as `{}` ({} in all); inside a transaction, each can fail \
                 once for every open connection",
                excerpt(&first.query),
                invalidated.len()
            ));
        }
        connection.clear_cached_statements().await?;
        findings.breaks = (!breaks.is_empty()).then(|| report(&breaks));
        Ok(findings)
    }
}

/// Describes each of the queries that the server rejects, as it does after a rollback to a much older release.
pub async fn find_broken(
    connection: &mut PgConnection,
    queries: &BTreeSet<CheckedQuery>,
) -> Result<Vec<String>, sqlx::Error> {
    let mut broken = Vec::new();
    run(connection, &format!("BEGIN; SET LOCAL lock_timeout = '1s'; {}", shape::SAVEPOINT)).await?;
    for query in queries {
        if let Err(problem) = shape::prepare(connection, &query.sql, &[]).await? {
            broken.push(format!("`{}`: {problem}", excerpt(query)));
        }
    }
    connection.clear_cached_statements().await?;
    run(connection, "ROLLBACK").await?;
    Ok(broken)
}

fn excerpt(query: &CheckedQuery) -> String {
    format!("{:.300}", query.sql.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn report(breaks: &[(&WorkingQuery, Breakage)]) -> String {
    let mut text = String::new();
    for (WorkingQuery { query, version, .. }, breakage) in breaks.iter().take(MAX_LISTED) {
        let _ = writeln!(text, "  version {version} runs `{}`\n    {breakage}", excerpt(query));
    }
    if breaks.len() > MAX_LISTED {
        let _ = writeln!(text, "  and {} more queries", breaks.len() - MAX_LISTED);
    }
    let remedies: BTreeSet<&str> = breaks.iter().map(|(_, breakage)| breakage.remedy()).collect();
    let remedies: Vec<String> = remedies.iter().map(|remedy| format!("to do this in two releases: {remedy}")).collect();
    text + &remedies.join("\n")
}
