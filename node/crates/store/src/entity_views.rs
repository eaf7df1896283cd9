//! The views through which SQL reads the entities of durable modules on PostgreSQL.
//!
//! Their names and columns are public, unlike those of the store's tables.

use std::fmt::Write as _;

use outpost_core::config::SchemaName;

use crate::schema::qualify;

/// Returns the qualified name of a module's view. Module names contain no underscores, so these are unique.
pub fn name(schema: &SchemaName, module: &str) -> String {
    format!("\"{schema}\".entities_{}", module.replace('-', "_"))
}

/// Returns a script that creates the missing views, as far as its role is allowed to.
///
/// Several sessions can run it concurrently.
pub fn script(schema: &SchemaName, modules: &[&str]) -> String {
    let mut script = String::new();
    for module in modules {
        let view = name(schema, module);
        // `OFFSET` keeps PostgreSQL from making the view updatable.
        let query = format!(
            "SELECT outpost_key_text(key) AS key, outpost_state_json(state) AS state, version, \
             to_timestamp(changed_ms / 1000.0) AS changed_at \
             FROM (SELECT * FROM outpost_entities WHERE module = '{module}' OFFSET 0) AS entity"
        );
        let _ = write!(
            script,
            "\nDO $$ BEGIN IF to_regclass('{view}') IS NULL THEN\n    CREATE VIEW {view} AS {};\nEND IF;\n\
             EXCEPTION WHEN duplicate_table OR duplicate_object OR unique_violation OR insufficient_privilege THEN NULL; \
             END $$;\n",
            qualify(&query, schema)
        );
    }
    script
}
