//! Asks the server what a query takes, returns and inserts into, without running it.

use std::sync::Arc;

use sqlx::{
    AssertSqlSafe, Column as _, Connection as _, Either, Executor as _, PgConnection, SqlSafeStr as _, SqlStr,
    Statement as _,
    postgres::{PgStatement, PgTypeInfo, types::Oid},
};

use super::catalog::{Catalog, SqlType, TableColumn};
use crate::{
    contention::is_lock_error,
    syntax::{self, Insert},
    text::{code, describe, run},
};

/// The savepoint that a rejected query rolls back to.
pub(super) const SAVEPOINT: &str = "SAVEPOINT checked_queries";
const ROLL_BACK: &str = "ROLLBACK TO checked_queries";

pub(super) struct QueryShape {
    pub(super) parameters: Vec<(Oid, SqlType)>,
    pub(super) columns: Vec<ResultColumn>,
    /// Each `INSERT`, with the columns of its table.
    pub(super) inserts: Vec<(Insert, Arc<[TableColumn]>)>,
}

pub(super) struct ResultColumn {
    pub(super) name: String,
    pub(super) type_id: Oid,
    pub(super) sql_type: SqlType,
    /// `None` for an expression.
    pub(super) source: Option<TableColumn>,
}

impl ResultColumn {
    pub(super) fn is_nullable(&self) -> Option<bool> {
        self.source.as_ref()?.is_nullable
    }

    /// Returns what the server compares to decide whether a prepared statement is still valid.
    pub(super) fn declaration(&self) -> (&str, Oid, Option<&str>) {
        (&self.name, self.type_id, self.source.as_ref().map(|source| source.declaration.as_str()))
    }
}

impl QueryShape {
    /// Describes a query, with the given parameter types if there are any. The inner error is that of [`prepare`].
    pub(super) async fn read(
        connection: &mut PgConnection,
        catalog: &mut Catalog,
        sql: &str,
        parameters: &[(Oid, SqlType)],
    ) -> Result<Result<Self, String>, sqlx::Error> {
        let mut types = Vec::new();
        for (number, (id, sql_type)) in (1..).zip(parameters) {
            // An open connection keeps sending the ID that it has looked up.
            if catalog.sql_type(connection, *id).await?.is_none() {
                return Ok(Err(format!("the type {sql_type} of parameter ${number} is dropped or created again")));
            }
            types.push(PgTypeInfo::with_oid(*id));
        }
        let statement = match prepare(connection, sql, &types).await? {
            Ok(statement) => statement,
            Err(problem) => return Ok(Err(problem)),
        };

        let mut shape = Self { parameters: Vec::new(), columns: Vec::new(), inserts: Vec::new() };
        if let Some(Either::Left(types)) = statement.parameters() {
            for info in types {
                shape.parameters.push(resolve(connection, catalog, info).await?);
            }
        }
        if let Some(problem) = find_conflict_problem(connection, sql, shape.parameters.len()).await? {
            return Ok(Err(problem));
        }
        for column in statement.columns() {
            let (type_id, sql_type) = resolve(connection, catalog, column.type_info()).await?;
            let source = match column.relation_id().zip(column.relation_attribute_no()) {
                Some((table, number)) => catalog.column(connection, table, number).await?,
                None => None,
            };
            shape.columns.push(ResultColumn { name: column.name().to_owned(), type_id, sql_type, source });
        }
        for insert in syntax::inserts(sql) {
            let columns = catalog.table(connection, &insert.table).await?;
            shape.inserts.push((insert, columns));
        }
        Ok(Ok(shape))
    }
}

/// Prepares a query. If the server rejects it, this returns the reason, and rolls back to the savepoint.
pub(super) async fn prepare(
    connection: &mut PgConnection,
    sql: &str,
    parameters: &[PgTypeInfo],
) -> Result<Result<PgStatement, String>, sqlx::Error> {
    match connection.prepare_with(uncached(rand::random(), sql), parameters).await {
        Ok(statement) => Ok(Ok(statement)),
        Err(error) if is_rejection(&error) => {
            run(connection, ROLL_BACK).await?;
            Ok(Err(describe(&error)))
        }
        Err(error) => Err(error),
    }
}

/// Makes a statement unique, because both sqlx and PgBouncer cache them by their text.
fn uncached(nonce: u64, sql: &str) -> SqlStr {
    AssertSqlSafe(format!("/* {nonce:016x} */ {sql}")).into_sql_str()
}

async fn resolve(
    connection: &mut PgConnection,
    catalog: &mut Catalog,
    info: &PgTypeInfo,
) -> Result<(Oid, SqlType), sqlx::Error> {
    let missing = || sqlx::Error::TypeNotFound { type_name: info.to_string() };
    let id = info.oid().ok_or_else(missing)?;
    Ok((id, catalog.sql_type(connection, id).await?.ok_or_else(missing)?))
}

/// Returns `true` if the server keeps a statement that its client has closed, as it does behind PgBouncer.
pub(super) async fn outlives_client(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let nonce = rand::random();
    connection.prepare(uncached(nonce, "SELECT")).await?;
    connection.clear_cached_statements().await?;
    let find = format!("SELECT FROM pg_prepared_statements WHERE statement LIKE '/* {nonce:016x} %'");
    Ok(!run(connection, &find).await?.is_empty())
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
            run(connection, ROLL_BACK).await?;
            Ok((code(&error) == Some(NO_INDEX)).then(|| describe(&error)))
        }
        Err(error) => Err(error),
    }
}

/// Returns `true` if an error is about the query, rather than about the connection, a lock or a timeout.
fn is_rejection(error: &sqlx::Error) -> bool {
    let is_about_query = |code: &str| !["08", "25", "53", "57"].iter().any(|class| code.starts_with(class));
    code(error).is_some_and(is_about_query) && !is_lock_error(error)
}
