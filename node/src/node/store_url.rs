//! Parses `store.url` and selects the storage engine.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
use std::sync::Arc;
use std::{io, path::PathBuf};

use outpost_core::config::Configuration;
use outpost_store::database::StoreLocation;

/// The URL of a database that is private to the process.
pub(super) const IN_MEMORY: &str = "sqlite::memory:";

/// Error returned when `store.url` is invalid. The messages never include the password.
#[derive(Debug, thiserror::Error)]
pub(super) enum LocationError {
    #[error("unsupported URL scheme; expected `sqlite:` or `postgres://`")]
    UnknownScheme,
    #[error("invalid SQLite URL; expected `sqlite:PATH` with no query parameters")]
    InvalidSqliteUrl,
    /// The SQLite path could not be converted to an absolute path.
    #[error(transparent)]
    Path(#[from] io::Error),
    #[cfg(feature = "postgres")]
    #[error(transparent)]
    InvalidPostgresUrl(#[from] outpost_postgres::UrlError),
    #[cfg(not(feature = "sqlite"))]
    #[error(
        "SQLite support is disabled; set `store.url` to a PostgreSQL database (`DATABASE_URL` is enough if the program \
         uses SQL or jobs), or enable the `sqlite` feature of `outpost-rs`"
    )]
    SqliteDisabled,
    #[cfg(not(feature = "postgres"))]
    #[error("PostgreSQL support is disabled; enable the `postgres` feature of `outpost-rs`")]
    PostgresDisabled,
}

/// The engine that a URL has selected.
pub(super) struct LocatedStore {
    pub(super) location: StoreLocation,
    /// The absolute path of the database, if it is a file.
    pub(super) file: Option<PathBuf>,
    /// Set if the engine is PostgreSQL.
    #[cfg(feature = "sqlx")]
    pub(super) follower: Option<outpost_postgres::PrimaryFollower>,
}

impl From<StoreLocation> for LocatedStore {
    fn from(location: StoreLocation) -> Self {
        Self {
            location,
            file: None,
            #[cfg(feature = "sqlx")]
            follower: None,
        }
    }
}

pub(super) fn locate(url: &str, configuration: &Configuration) -> Result<LocatedStore, LocationError> {
    match url.split_once(':') {
        #[cfg(outpost_simulation)]
        _ if url == outpost_sqlite::simulated::STORE => {
            Ok(StoreLocation { engine: outpost_sqlite::simulated::engine(), display_url: url.into() }.into())
        }
        _ if url == IN_MEMORY => Ok(sqlite(None)?.into()),
        Some(("sqlite", path)) => {
            let path = path.strip_prefix("//").unwrap_or(path);
            if path.is_empty() || path.contains('?') {
                return Err(LocationError::InvalidSqliteUrl);
            }
            let file = std::path::absolute(path)?;
            Ok(LocatedStore { file: Some(file.clone()), ..sqlite(Some(file))?.into() })
        }
        Some(("postgres" | "postgresql", _)) => postgres(configuration),
        _ => Err(LocationError::UnknownScheme),
    }
}

#[cfg(feature = "sqlite")]
fn sqlite(file: Option<PathBuf>) -> Result<StoreLocation, LocationError> {
    let display_url = file.as_ref().map_or(IN_MEMORY.to_owned(), |file| format!("sqlite:{}", file.display()));
    Ok(StoreLocation { engine: Arc::new(outpost_sqlite::SqliteEngine::new(file)), display_url })
}

#[cfg(not(feature = "sqlite"))]
fn sqlite(_: Option<PathBuf>) -> Result<StoreLocation, LocationError> {
    Err(LocationError::SqliteDisabled)
}

#[cfg(feature = "postgres")]
fn postgres(configuration: &Configuration) -> Result<LocatedStore, LocationError> {
    let store = &configuration.settings.store;
    let server = outpost_postgres::PgServer::new(store, &configuration.postgres)?;
    let display_url = server.display_url();
    let engine = outpost_postgres::PostgresEngine::new(server, store.schema.clone(), store.timeout.get());
    Ok(LocatedStore {
        file: None,
        #[cfg(feature = "sqlx")]
        follower: Some(engine.follower()),
        location: StoreLocation { engine: Arc::new(engine), display_url },
    })
}

#[cfg(not(feature = "postgres"))]
fn postgres(_: &Configuration) -> Result<LocatedStore, LocationError> {
    Err(LocationError::PostgresDisabled)
}
