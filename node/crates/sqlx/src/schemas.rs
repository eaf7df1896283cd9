//! Keeps modules out of each other's schemas, in development and in tests.
//!
//! Each module gets a role and a pool of its own. Privileges alone would make the server's error name only the table, so
//! the roles may use all tables, and a row security policy rejects the wrong ones. The application's own role owns the
//! tables, so the policy never applies to it.

use outpost_core::config::SchemaName;
use outpost_migrate::text::{code, describe, literal, run};
use serde_json::json;
use sqlx::{PgConnection, Row as _, postgres::PgConnectOptions};

use crate::{Migrations, error::DatabaseError};

/// The schema of a module that owns its tables.
#[derive(Debug)]
pub struct ModuleSchema {
    pub name: String,
    pub migrations: Migrations,
}

/// A module that uses the database.
#[derive(Debug)]
pub struct SqlModule<'a> {
    pub name: &'a str,
    pub schema: Option<&'a ModuleSchema>,
    /// Each published view, with a module that may read it.
    pub readers: &'a [(String, String)],
}

/// Sets up the roles, and returns each module with its role. Returns none if no module has a schema.
pub(crate) async fn enforce(
    connection: &mut PgConnection,
    store: &SchemaName,
    modules: &[SqlModule<'_>],
) -> Result<Vec<(String, String)>, DatabaseError> {
    const INSUFFICIENT_PRIVILEGE: &str = "42501";
    if modules.iter().all(|module| module.schema.is_none()) {
        return Ok(Vec::new());
    }
    // Roles belong to the whole server, so their names include that of the user. They are limited to 63 bytes.
    let user: String = run(connection, "SELECT left(md5(current_user), 6)").await?[0].try_get(0)?;
    let mut roles = Vec::new();
    let mut records = Vec::new();
    for &SqlModule { name: module, schema, readers } in modules {
        let role = format!("outpost.{user}.{module}");
        records.push(json!({"module": module, "role": role, "schema": schema.map(|it| &it.name), "readers": readers}));
        roles.push((module.to_owned(), role));
    }
    let script = format!(
        "SELECT set_config('outpost.store', '{store}', true), set_config('outpost.modules', {}, true); {}",
        literal(&json!(records).to_string()),
        include_str!("schemas.sql")
    );
    match run(connection, &script).await {
        Ok(_) => Ok(roles),
        Err(error) if code(&error) == Some(INSUFFICIENT_PRIVILEGE) => {
            let error = describe(&error);
            tracing::warn!(error, "cannot enforce the schemas of modules; give the database user `CREATEROLE`");
            Ok(Vec::new())
        }
        Err(error) => Err(DatabaseError::Schemas(describe(&error))),
    }
}

/// Returns options whose sessions act as `role`.
pub(crate) fn with_role(options: &PgConnectOptions, role: &str) -> PgConnectOptions {
    options.clone().options([("role", role)])
}
