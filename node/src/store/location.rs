//! Reads `store.url`, and chooses the engine.

use std::{io, path::PathBuf, sync::Arc};

use super::engine::Engine;
use crate::config::Settings;

/// The name of the default file, in the data directory.
const FILE: &str = "store.db";

/// An engine that has not been asked anything yet.
#[derive(Debug)]
pub(crate) struct Location {
    pub(crate) engine: Arc<dyn Engine>,
    /// The place, for people. It has no password.
    pub(crate) place: String,
}

/// An unusable `store.url`. No message contains the password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LocationError {
    #[error("it must begin with `sqlite:` or `postgres://`")]
    UnknownScheme,
    #[error("write `sqlite:PATH`, without options")]
    InvalidSqliteUrl,
    /// The path of the SQLite file can't be made absolute.
    #[error(transparent)]
    Path(#[from] io::Error),
    #[cfg(feature = "postgres")]
    #[error(transparent)]
    InvalidPostgresUrl(#[from] super::postgres::UrlError),
    #[cfg(not(feature = "sqlite"))]
    #[error("SQLite needs the cargo feature `sqlite` of `outpost-rs`")]
    SqliteDisabled,
    #[cfg(not(feature = "postgres"))]
    #[error("PostgreSQL needs the cargo feature `postgres` of `outpost-rs`")]
    PostgresDisabled,
}

impl Location {
    /// Returns the location that the settings name, or `None` if the node has neither a URL nor a data directory.
    pub(crate) fn of(settings: &Settings) -> Result<Option<Self>, LocationError> {
        let url = settings.store.url.expose();
        let location = match url.split_once(':') {
            _ if url.is_empty() => {
                return settings.node.data_dir.as_ref().map(|dir| sqlite(Some(dir.join(FILE)))).transpose();
            }
            #[cfg(outpost_simulation)]
            _ if url == super::simulated::STORE => Ok(Self { engine: super::simulated::engine(), place: url.into() }),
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
}

#[cfg(feature = "sqlite")]
fn sqlite(file: Option<PathBuf>) -> Result<Location, LocationError> {
    let file = file.map(std::path::absolute).transpose()?;
    let place = file.as_ref().map_or("sqlite::memory:".to_owned(), |file| format!("sqlite:{}", file.display()));
    Ok(Location { engine: Arc::new(super::sqlite::Sqlite::new(file)), place })
}

#[cfg(not(feature = "sqlite"))]
fn sqlite(_: Option<PathBuf>) -> Result<Location, LocationError> {
    Err(LocationError::SqliteDisabled)
}

#[cfg(feature = "postgres")]
fn postgres(settings: &Settings) -> Result<Location, LocationError> {
    let server = super::postgres::Server::new(&settings.store)?;
    Ok(Location {
        place: server.place(),
        engine: Arc::new(super::postgres::Postgres::new(server, settings.store.timeout.get())),
    })
}

#[cfg(not(feature = "postgres"))]
fn postgres(_: &Settings) -> Result<Location, LocationError> {
    Err(LocationError::PostgresDisabled)
}
