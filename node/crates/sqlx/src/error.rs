//! The errors that keep a node from using the application's database.

use outpost_database::{migrate::MigrationError, text::describe};
use outpost_module::StartError;
use outpost_store::engine::StoreError;

#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error("failed to connect to the database: {0}")]
    Primary(#[from] StoreError),
    #[error("failed to connect to the database: {0}")]
    Connect(String),
    #[error("failed to use the database: {}", describe(.0))]
    Query(#[from] sqlx::Error),
    #[error(
        "the application's pool connects to {pool}, but the store is at {store}; a `Tx` can only commit messages if they \
         are the same database, so set `store.url` to that of the pool"
    )]
    OtherDatabase { pool: String, store: String },
    #[error(transparent)]
    Migration(#[from] MigrationError),
    #[error("failed to enforce the schemas of modules (`sql.enforce_schemas`): {0}")]
    Schemas(String),
}

impl From<DatabaseError> for StartError {
    fn from(error: DatabaseError) -> Self {
        Self::Database(error.to_string())
    }
}
