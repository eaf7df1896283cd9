//! Reads types and tables from the server's catalog. sqlx's own copies would be stale after the migration.

use std::{collections::HashMap, fmt, sync::Arc};

use sqlx::{PgConnection, Row as _, postgres::types::Oid};

use crate::{
    syntax,
    text::{literal, run},
};

/// A type with its contents. A domain is represented by its base type, as it is on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SqlType {
    Scalar(String),
    Enum { name: String, values: Vec<String> },
    Composite { name: String, fields: Vec<(String, SqlType)> },
    Array(Box<SqlType>),
}

impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(name) | Self::Enum { name, .. } | Self::Composite { name, .. } => f.write_str(name),
            Self::Array(element) => write!(f, "{element}[]"),
        }
    }
}

/// A column of a table or a view.
#[derive(Debug, Clone)]
pub(super) struct TableColumn {
    pub(super) table_id: Oid,
    pub(super) table: String,
    pub(super) number: i16,
    pub(super) name: String,
    /// The column's own type, which may be a domain, with its length and collation.
    pub(super) declaration: String,
    /// `None` for the column of a view, which has no constraints.
    pub(super) is_nullable: Option<bool>,
    /// Whether an `INSERT` has to provide a value.
    pub(super) is_required: bool,
}

/// The parts of the catalog that have been read at one point in time.
#[derive(Default)]
pub(super) struct Catalog {
    types: HashMap<Oid, SqlType>,
    /// The columns of each table, by the expression that has found it.
    tables: HashMap<String, Arc<[TableColumn]>>,
}

impl Catalog {
    /// Returns a type, or `None` if it has been dropped.
    pub(super) async fn sql_type(&mut self, connection: &mut PgConnection, id: Oid) -> sqlx::Result<Option<SqlType>> {
        if let Some(known) = self.types.get(&id) {
            return Ok(Some(known.clone()));
        }
        let read = format!(
            "SELECT CASE WHEN typnamespace = 'pg_catalog'::regnamespace THEN typname::text ELSE oid::regtype::text END, \
                 CASE WHEN typtype = 'b' AND typcategory = 'A' THEN 'a' ELSE typtype::text END, \
                 ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = pg_type.oid ORDER BY enumsortorder), \
                 fields.names, coalesce(fields.types, ARRAY[coalesce(nullif(typbasetype, 0), typelem)]) \
             FROM pg_type, LATERAL ( \
                 SELECT array_agg(attname::text ORDER BY attnum), array_agg(atttypid ORDER BY attnum) FROM pg_attribute \
                 WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped \
             ) AS fields (names, types) WHERE oid = {}",
            id.0
        );
        let Some(row) = run(connection, &read).await?.pop() else { return Ok(None) };
        let name: String = row.try_get(0)?;
        let kind: &str = row.try_get(1)?;
        let mut inner = Vec::new();
        if ["a", "c", "d"].contains(&kind) {
            for id in row.try_get::<Vec<Oid>, _>(4)? {
                inner.extend(Box::pin(self.sql_type(connection, id)).await?);
            }
        }
        let found = match (kind, &inner[..]) {
            ("d", [base]) => base.clone(),
            ("a", [element]) => SqlType::Array(Box::new(element.clone())),
            ("e", _) => SqlType::Enum { name, values: row.try_get(2)? },
            ("c", _) => {
                let names = row.try_get::<Option<Vec<String>>, _>(3)?.unwrap_or_default();
                SqlType::Composite { name, fields: names.into_iter().zip(inner).collect() }
            }
            _ => SqlType::Scalar(name),
        };
        self.types.insert(id, found.clone());
        Ok(Some(found))
    }

    pub(super) async fn column(
        &mut self,
        connection: &mut PgConnection,
        table: Oid,
        number: i16,
    ) -> sqlx::Result<Option<TableColumn>> {
        let columns = self.columns(connection, table.0.to_string()).await?;
        Ok(columns.iter().find(|column| column.number == number).cloned())
    }

    /// Returns the columns of the table with the given quoted name.
    pub(super) async fn table(
        &mut self,
        connection: &mut PgConnection,
        name: &str,
    ) -> sqlx::Result<Arc<[TableColumn]>> {
        self.columns(connection, format!("to_regclass({})", literal(name))).await
    }

    async fn columns(&mut self, connection: &mut PgConnection, table: String) -> sqlx::Result<Arc<[TableColumn]>> {
        if let Some(known) = self.tables.get(&table) {
            return Ok(Arc::clone(known));
        }
        let triggers = InsertTrigger::read(connection, &table).await?;
        let read = format!(
            "SELECT attrelid, relname::text, attnum, attname::text, concat_ws(' ', atttypid, atttypmod, attcollation), \
                 CASE WHEN relkind IN ('r', 'p') THEN NOT (attnotnull OR typnotnull) END, \
                 (attnotnull OR typnotnull) AND NOT atthasdef AND typdefault IS NULL AND attidentity = '' \
             FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid JOIN pg_type ON pg_type.oid = atttypid \
             WHERE attrelid = {table} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
        );
        let mut columns = Vec::new();
        for row in run(connection, &read).await? {
            let name: String = row.try_get(3)?;
            let is_filled = triggers.iter().any(|trigger| trigger.fills(&name));
            columns.push(TableColumn {
                table_id: row.try_get(0)?,
                table: row.try_get(1)?,
                number: row.try_get(2)?,
                name,
                declaration: row.try_get(4)?,
                is_nullable: row.try_get(5)?,
                is_required: row.try_get::<bool, _>(6)? && !is_filled,
            });
        }
        Ok(Arc::clone(self.tables.entry(table).or_insert(columns.into())))
    }
}

/// An enabled trigger that runs before each row is inserted.
struct InsertTrigger {
    assigned: Vec<String>,
    /// Generic functions, such as `tsvector_update_trigger`, receive the name of their column first.
    arguments: Vec<u8>,
}

impl InsertTrigger {
    async fn read(connection: &mut PgConnection, table: &str) -> sqlx::Result<Vec<Self>> {
        // These bits of `tgtype` stand for `FOR EACH ROW`, `BEFORE` and `INSERT`.
        let read = format!(
            "SELECT prosrc, tgargs FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid \
             WHERE tgrelid = {table} AND tgtype & 7 = 7 AND tgenabled IN ('O', 'A')"
        );
        let mut triggers = Vec::new();
        for row in run(connection, &read).await? {
            triggers.push(Self { assigned: syntax::assigned_columns(row.try_get(0)?), arguments: row.try_get(1)? });
        }
        Ok(triggers)
    }

    fn fills(&self, column: &str) -> bool {
        self.assigned.iter().any(|name| name == column)
            || self.arguments.split(|byte| *byte == 0).next() == Some(column.as_bytes())
    }
}
