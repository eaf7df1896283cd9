//! Parses `store.url` and selects the storage engine.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
use std::sync::Arc;
use std::{io, path::PathBuf};

use outpost_core::config::Settings;
use outpost_store::database::StoreLocation;

/// File name of the default SQLite database in the data directory.
const FILE: &str = "store.db";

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
    #[error("SQLite support is disabled; enable the `sqlite` feature of `outpost-rs`")]
    SqliteDisabled,
    #[cfg(not(feature = "postgres"))]
    #[error("PostgreSQL support is disabled; enable the `postgres` feature of `outpost-rs`")]
    PostgresDisabled,
}

/// Resolves the store location from the settings. Returns `None` if neither a URL nor a data directory is set.
pub(super) fn locate(settings: &Settings) -> Result<Option<StoreLocation>, LocationError> {
    let url = settings.store.url.expose();
    let location = match url.split_once(':') {
        _ if url.is_empty() => {
            return settings.node.data_dir.as_ref().map(|dir| sqlite(Some(dir.join(FILE)))).transpose();
        }
        #[cfg(outpost_simulation)]
        _ if url == outpost_sqlite::simulated::STORE => {
            Ok(StoreLocation { engine: outpost_sqlite::simulated::engine(), display_url: url.into() })
        }
        Some(("sqlite", ":memory:")) => sqlite(None),
        Some(("sqlite", path)) => match path.strip_prefix("//").unwrap_or(path) {
            path if path.is_empty() || path.contains('?') => Err(LocationError::InvalidSqliteUrl),
            path => sqlite(Some(path.into())),
        },
        Some(("postgres" | "postgresql", _)) => postgres(settings),
        _ => Err(LocationError::UnknownScheme),
    };
    location.map(Some)
}

#[cfg(feature = "sqlite")]
fn sqlite(file: Option<PathBuf>) -> Result<StoreLocation, LocationError> {
    let file = file.map(std::path::absolute).transpose()?;
    let display_url = file.as_ref().map_or("sqlite::memory:".to_owned(), |file| format!("sqlite:{}", file.display()));
    Ok(StoreLocation { engine: Arc::new(outpost_sqlite::SqliteEngine::new(file)), display_url })
}

#[cfg(not(feature = "sqlite"))]
fn sqlite(_: Option<PathBuf>) -> Result<StoreLocation, LocationError> {
    Err(LocationError::SqliteDisabled)
}

#[cfg(feature = "postgres")]
fn postgres(settings: &Settings) -> Result<StoreLocation, LocationError> {
    let store = &settings.store;
    let server = outpost_postgres::PgServer::new(store)?;
    Ok(StoreLocation {
        display_url: server.display_url(),
        engine: Arc::new(outpost_postgres::PostgresEngine::new(server, store.schema.clone(), store.timeout.get())),
    })
}

#[cfg(not(feature = "postgres"))]
fn postgres(_: &Settings) -> Result<StoreLocation, LocationError> {
    Err(LocationError::PostgresDisabled)
}
