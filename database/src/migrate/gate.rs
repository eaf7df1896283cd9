//! Finds the queries of a running release that a migration breaks.
//!
//! Each query is prepared before and after the migration, in its transaction. That reveals missing objects and changed
//! results. Only running an `INSERT` would reveal a missing value, so those are compared with the catalog instead.

use std::{collections::BTreeSet, fmt::Write as _};

use sqlx::{
    AssertSqlSafe, Column as _, Either, Executor as _, PgConnection, Row as _, SqlSafeStr as _, Statement as _,
    TypeInfo as _,
    postgres::{PgColumn, PgTypeInfo},
};

use super::{
    apply::LOCK_ERRORS,
    syntax::{self, Insert},
};
use crate::text::{code, describe, literal, run};

/// Maximum number of broken queries in an error.
const MAX_LISTED: usize = 5;

/// A query that sqlx's macros have checked, in a release of the application.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckedQuery {
    pub sql: String,
    pub version: String,
}

/// The types of a query's parameters, and the names and types of its result columns.
struct QueryShape {
    parameters: Vec<PgTypeInfo>,
    columns: Vec<(String, String)>,
}

/// The queries that work before a migration.
pub(super) struct QueryShapes<'a> {
    shapes: Vec<(&'a CheckedQuery, QueryShape)>,
    /// The tables that they insert into.
    tables: BTreeSet<String>,
    columns: Vec<TableColumn>,
}

struct TableColumn {
    table: String,
    name: String,
    /// Whether an `INSERT` has to provide a value.
    is_required: bool,
}

enum Breakage {
    Invalid(String),
    ResultChanged(String),
    MissingValue { table: String, column: String },
}

impl Breakage {
    fn problem(&self) -> String {
        match self {
            Self::Invalid(problem) | Self::ResultChanged(problem) => problem.clone(),
            Self::MissingValue { table, column } => {
                format!("it provides no value for column \"{column}\" of {table}, which is NOT NULL and has no default")
            }
        }
    }

    fn remedy(&self) -> &'static str {
        match self {
            Self::Invalid(_) => {
                "first release code that doesn't use the old column, table or index, and remove that in the next release; \
                 to rename one, add the new one first, and write to both"
            }
            Self::ResultChanged(_) => {
                "first release code that lists the columns it reads, and casts a column whose type will change; then \
                 change the table in the next release"
            }
            Self::MissingValue { .. } => {
                "give the column a default, or leave it nullable until the next release, when all code provides a value"
            }
        }
    }
}

impl<'a> QueryShapes<'a> {
    /// Prepares the queries, and ignores those that are broken already. This must run in a transaction.
    pub(super) async fn read(connection: &mut PgConnection, queries: &'a [CheckedQuery]) -> Result<Self, sqlx::Error> {
        let mut shapes = Vec::new();
        let mut tables = BTreeSet::new();
        run(connection, "SAVEPOINT checked_queries").await?;
        for query in queries {
            if let Ok(shape) = prepare(connection, &query.sql, &[]).await? {
                shapes.push((query, shape));
                tables.extend(syntax::inserts(&query.sql).into_iter().map(|insert| insert.table));
            }
        }
        let columns = read_columns(connection, &tables).await?;
        // Holding on to the locks of the queries would make deadlocks likely.
        run(connection, "ROLLBACK TO checked_queries; RELEASE checked_queries").await?;
        Ok(Self { shapes, tables, columns })
    }

    /// Prepares the queries again. If some are broken now, this returns lines that say how, and what to do instead.
    pub(super) async fn find_breaks(&self, connection: &mut PgConnection) -> Result<Option<String>, sqlx::Error> {
        let mut breaks = Vec::new();
        run(connection, "SAVEPOINT checked_queries").await?;
        let columns = read_columns(connection, &self.tables).await?;
        for (query, before) in &self.shapes {
            // The running release still sends the types that it was compiled with.
            let breakage = match prepare(connection, &query.sql, &before.parameters).await? {
                Err(problem) => Some(Breakage::Invalid(problem)),
                Ok(after) => changed_result(&before.columns, &after.columns).or_else(|| {
                    syntax::inserts(&query.sql).iter().find_map(|insert| self.missing_value(insert, &columns))
                }),
            };
            breaks.extend(breakage.map(|breakage| (*query, breakage)));
        }
        Ok((!breaks.is_empty()).then(|| report(&breaks)))
    }

    fn missing_value(&self, insert: &Insert, columns: &[TableColumn]) -> Option<Breakage> {
        for column in columns.iter().filter(|column| column.is_required && column.table == insert.table) {
            let before = self.columns.iter().find(|old| old.table == column.table && old.name == column.name);
            let is_provided = insert.columns.as_ref().map_or(before.is_some(), |names| names.contains(&column.name));
            if !is_provided && !before.is_some_and(|old| old.is_required) {
                return Some(Breakage::MissingValue { table: column.table.clone(), column: column.name.clone() });
            }
        }
        None
    }
}

/// Prepares a query. If the server rejects it, this returns the reason, and rolls back to the savepoint.
async fn prepare(
    connection: &mut PgConnection,
    sql: &str,
    parameters: &[PgTypeInfo],
) -> Result<Result<QueryShape, String>, sqlx::Error> {
    // Both sqlx and PgBouncer cache statements by their text.
    let uncached = format!("/* {:016x} */ {sql}", rand::random::<u64>());
    let statement = match connection.prepare_with(AssertSqlSafe(uncached).into_sql_str(), parameters).await {
        Ok(statement) => statement,
        Err(error) if is_rejection(&error) => {
            run(connection, "ROLLBACK TO checked_queries").await?;
            return Ok(Err(describe(&error)));
        }
        Err(error) => return Err(error),
    };
    let parameters = match statement.parameters() {
        Some(Either::Left(types)) => types.to_vec(),
        _ => Vec::new(),
    };
    if let Some(problem) = find_conflict_problem(connection, sql, parameters.len()).await? {
        return Ok(Err(problem));
    }
    let mut columns = Vec::new();
    for column in statement.columns() {
        columns.push((column.name().to_owned(), type_of(connection, column).await?));
    }
    Ok(Ok(QueryShape { parameters, columns }))
}

/// Returns the type of a result column. That includes its length or precision, which also invalidates a statement.
async fn type_of(connection: &mut PgConnection, column: &PgColumn) -> Result<String, sqlx::Error> {
    const TYPES_WITH_MODIFIERS: [&str; 10] =
        ["VARCHAR", "CHAR", "NUMERIC", "BIT", "VARBIT", "TIME", "TIMETZ", "TIMESTAMP", "TIMESTAMPTZ", "INTERVAL"];
    let name = column.type_info().name();
    let Some(table) = column.relation_id() else { return Ok(name.to_owned()) };
    let Some(number) = column.relation_attribute_no() else { return Ok(name.to_owned()) };
    if !TYPES_WITH_MODIFIERS.contains(&name.trim_end_matches("[]")) {
        return Ok(name.to_owned());
    }
    let read = format!(
        "SELECT coalesce(substring(format_type(atttypid, atttypmod) FROM '[(].*[)]'), '') FROM pg_attribute \
         WHERE attrelid = {} AND attnum = {number}",
        table.0
    );
    Ok(format!("{name}{}", run(connection, &read).await?[0].try_get::<&str, _>(0)?))
}

/// Returns the reason why no index matches a query's `ON CONFLICT` clause. Only the planner looks for one.
async fn find_conflict_problem(
    connection: &mut PgConnection,
    sql: &str,
    parameters: usize,
) -> Result<Option<String>, sqlx::Error> {
    /// The SQLSTATE `invalid_column_reference`.
    const NO_INDEX: &str = "42P10";
    if !sql.to_ascii_lowercase().contains("conflict") {
        return Ok(None);
    }
    let name = format!("outpost_{:016x}", rand::random::<u64>());
    let arguments = if parameters == 0 { String::new() } else { format!("({})", vec!["NULL"; parameters].join(", ")) };
    let plan = format!("PREPARE {name} AS {sql}\n; EXPLAIN EXECUTE {name}{arguments}; DEALLOCATE {name}");
    match run(connection, &plan).await {
        Ok(_) => Ok(None),
        Err(error) if is_rejection(&error) => {
            run(connection, "ROLLBACK TO checked_queries").await?;
            Ok((code(&error) == Some(NO_INDEX)).then(|| describe(&error)))
        }
        Err(error) => Err(error),
    }
}

fn is_rejection(error: &sqlx::Error) -> bool {
    code(error).is_some_and(|code| !LOCK_ERRORS.contains(&code))
}

async fn read_columns(
    connection: &mut PgConnection,
    tables: &BTreeSet<String>,
) -> Result<Vec<TableColumn>, sqlx::Error> {
    let names: Vec<String> = tables.iter().map(|table| literal(table)).collect();
    let read = format!(
        "SELECT name, attname::text, (attnotnull OR typnotnull) AND NOT atthasdef AND typdefault IS NULL AND attidentity = '' \
         FROM unnest(ARRAY[{}]::text[]) AS name JOIN pg_attribute ON attrelid = to_regclass(name) \
         JOIN pg_type ON pg_type.oid = atttypid WHERE attnum > 0 AND NOT attisdropped",
        names.join(", ")
    );
    let mut columns = Vec::new();
    for row in run(connection, &read).await? {
        columns.push(TableColumn { table: row.try_get(0)?, name: row.try_get(1)?, is_required: row.try_get(2)? });
    }
    Ok(columns)
}

fn changed_result(before: &[(String, String)], after: &[(String, String)]) -> Option<Breakage> {
    let names =
        |columns: &[(String, String)]| columns.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
    if names(before) != names(after) {
        let problem = format!("its result changes from ({}) to ({})", names(before), names(after));
        return Some(Breakage::ResultChanged(problem));
    }
    let ((name, old), (_, new)) = before.iter().zip(after).find(|(old, new)| old != new)?;
    Some(Breakage::ResultChanged(format!("the type of column \"{name}\" changes from {old} to {new}")))
}

fn report(breaks: &[(&CheckedQuery, Breakage)]) -> String {
    let mut text = String::new();
    for (CheckedQuery { sql, version }, breakage) in breaks.iter().take(MAX_LISTED) {
        let sql = sql.split_whitespace().collect::<Vec<_>>().join(" ");
        let _ = writeln!(text, "  version {version} runs `{sql:.300}`\n    {}", breakage.problem());
    }
    if breaks.len() > MAX_LISTED {
        let _ = writeln!(text, "  and {} more queries", breaks.len() - MAX_LISTED);
    }
    let remedies: BTreeSet<&str> = breaks.iter().map(|(_, breakage)| breakage.remedy()).collect();
    let remedies: Vec<String> = remedies.iter().map(|remedy| format!("to do this in two releases: {remedy}")).collect();
    text + &remedies.join("\n")
}
