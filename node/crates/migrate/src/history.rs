//! Compares the application's migrations with sqlx's history tables.

use std::{collections::BTreeMap, time::Duration};

use data_encoding::HEXLOWER;
use sqlx::{
    AssertSqlSafe, PgConnection, Row as _, SqlSafeStr as _,
    migrate::{Migrate as _, MigrateError, Migration},
};

use crate::{
    MigrationError, MigrationSet, syntax,
    text::{identifier, literal, run},
};

/// A migration, along with the set that it belongs to.
pub(super) struct SetMigration<'a> {
    pub(super) set: MigrationSet<'a>,
    pub(super) migration: &'a Migration,
    /// The history table of the set.
    table: String,
}

/// A row of a history table.
struct AppliedMigration {
    table: String,
    version: i64,
    /// The name that its file had, without the extension.
    name: String,
    checksum: Vec<u8>,
}

impl<'a> MigrationSet<'a> {
    /// Returns the history table. `sqlx.toml` names one for a whole crate, so a module only uses it in its own schema.
    async fn table(&self, connection: &mut PgConnection) -> Result<String, sqlx::Error> {
        let configured = &self.migrator.table_name;
        let Some(schema) = self.schema.map(identifier) else { return Ok(configured.to_string()) };
        let default = format!("{schema}._sqlx_migrations");
        let is_in_schema = syntax::table_name(configured).is_some_and(|name| name.starts_with(&format!("{schema}.")));
        if is_in_schema && !exists(connection, "to_regclass", &default).await? {
            return Ok(configured.to_string());
        }
        Ok(default)
    }

    fn qualify(&self, name: String) -> String {
        match self.schema {
            Some(schema) => format!("{schema}/{name}"),
            None => name,
        }
    }

    /// Creates the set's schemas and history table. Creating either needs a privilege even if it exists, so look first.
    pub(super) async fn create_history(&self, connection: &mut PgConnection) -> Result<(), MigrateError> {
        let configured = self.migrator.create_schemas.iter().map(ToString::to_string);
        for schema in configured.chain(self.schema.map(identifier)) {
            if !exists(connection, "to_regnamespace", &schema).await? {
                connection.create_schema_if_not_exists(&schema).await?;
            }
        }
        let table = self.table(connection).await?;
        if !exists(connection, "to_regclass", &table).await? {
            connection.ensure_migrations_table(&table).await?;
        }
        Ok(())
    }

    /// Returns the migrations by version. A merge of two branches can leave two files with the same one.
    fn files(self, table: &str) -> Result<BTreeMap<i64, SetMigration<'a>>, MigrationError> {
        let mut files = BTreeMap::new();
        for migration in self.migrator.iter().filter(|migration| migration.migration_type.is_up_migration()) {
            let file = SetMigration { set: self, migration, table: table.to_owned() };
            let second = file.name();
            if let Some(first) = files.insert(migration.version, file) {
                return Err(MigrationError::SameVersion { first: first.name(), second });
            }
        }
        Ok(files)
    }

    async fn applied(
        &self,
        connection: &mut PgConnection,
        table: &str,
    ) -> Result<Vec<AppliedMigration>, MigrationError> {
        let mut applied = Vec::new();
        if !exists(connection, "to_regclass", table).await? {
            return Ok(applied);
        }
        let read = format!("SELECT version, description, checksum, success FROM {table} ORDER BY version");
        for row in run(connection, &read).await? {
            let version = row.try_get(0)?;
            if !row.try_get::<bool, _>(3)? {
                return Err(MigrationError::Dirty { version, table: table.to_owned() });
            }
            let name = self.qualify(format!("{version}_{}", row.try_get::<&str, _>(1)?.replace(' ', "_")));
            applied.push(AppliedMigration { table: table.to_owned(), version, name, checksum: row.try_get(2)? });
        }
        Ok(applied)
    }
}

async fn exists(connection: &mut PgConnection, lookup: &str, name: &str) -> Result<bool, sqlx::Error> {
    run(connection, &format!("SELECT {lookup}({}) IS NOT NULL", literal(name))).await?[0].try_get(0)
}

impl SetMigration<'_> {
    /// Returns `VERSION` or `SCHEMA/VERSION`.
    pub(super) fn id(&self) -> String {
        self.set.qualify(self.migration.version.to_string())
    }

    /// Returns the name of the file, apart from any leading zeros.
    pub(super) fn name(&self) -> String {
        let Migration { description, migration_type, .. } = self.migration;
        format!("{}_{}{}", self.id(), description.replace(' ', "_"), migration_type.suffix())
    }

    /// Returns the statement that adds the migration to the history.
    pub(super) fn record(&self, took: Duration) -> String {
        let Migration { version, description, checksum, .. } = self.migration;
        format!(
            "INSERT INTO {} (version, description, success, checksum, execution_time) \
             VALUES ({version}, {}, true, decode('{}', 'hex'), {})",
            self.table,
            literal(description),
            HEXLOWER.encode(checksum),
            took.as_nanos()
        )
    }

    /// Rejects a script that creates the store. It would fail with a puzzling error, or leave a store without any rows.
    fn reject_dump(&self) -> Result<(), MigrationError> {
        for table in syntax::created_tables(self.migration.sql.as_str()) {
            if let Some(store) = table.strip_suffix(".\"outpost_store\"") {
                let store = store.trim_matches('"').to_owned();
                return Err(MigrationError::Dump { name: self.name(), table: table.replace('"', ""), store });
            }
        }
        Ok(())
    }
}

/// Compares a migration's checksum, regardless of whether Git has converted its line endings.
fn has_checksum(migration: &Migration, checksum: &[u8]) -> bool {
    if *migration.checksum == *checksum {
        return true;
    }
    let unix = migration.sql.as_str().replace("\r\n", "\n");
    let windows = unix.replace('\n', "\r\n");
    [unix, windows].into_iter().any(|sql| {
        let sql = AssertSqlSafe(sql).into_sql_str();
        *Migration::new(migration.version, "".into(), migration.migration_type, sql, false).checksum == *checksum
    })
}

/// Returns the migrations that have not been applied, in the order of their versions.
///
/// The history may contain migrations that a set lacks, as it does after a rollback. Such a set has nothing to apply.
/// If it does, a file has been renamed or lost, or the release comes from another branch.
pub(super) async fn pending<'a>(
    connection: &mut PgConnection,
    sets: &[MigrationSet<'a>],
) -> Result<Vec<SetMigration<'a>>, MigrationError> {
    let mut pending = Vec::new();
    let mut unknown = Vec::new();
    for set in sets {
        let table = set.table(connection).await?;
        let mut files = set.files(&table)?;
        for applied in set.applied(connection, &table).await? {
            match files.remove(&applied.version) {
                Some(file) if has_checksum(file.migration, &applied.checksum) => {}
                Some(file) => return Err(MigrationError::Modified { name: file.name() }),
                None => unknown.push(applied),
            }
        }
        pending.extend(files.into_values());
    }
    pending.sort_by_key(|file| (file.migration.version, file.set.schema));
    check_pending(&pending, &unknown)?;
    Ok(pending)
}

fn check_pending(pending: &[SetMigration<'_>], unknown: &[AppliedMigration]) -> Result<(), MigrationError> {
    for file in pending {
        file.reject_dump()?;
        if let Some(applied) = unknown.iter().find(|applied| has_checksum(file.migration, &applied.checksum)) {
            return Err(MigrationError::Renamed { name: file.name(), applied: applied.name.clone() });
        }
    }
    for file in pending.iter().filter(|file| !file.set.migrator.ignore_missing) {
        if let Some(applied) = unknown.iter().find(|applied| applied.table == file.table) {
            return Err(MigrationError::Missing { applied: applied.name.clone(), pending: file.name() });
        }
    }
    Ok(())
}
