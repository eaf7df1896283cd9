//! Reads `store.url`, and chooses the engine.

use std::{path::PathBuf, sync::Arc};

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

impl Location {
    /// Returns the location that the settings name, or `None` if the node has neither a URL nor a data directory.
    ///
    /// # Errors
    /// The URL can't be used. The text is for people, and has no password.
    pub(crate) fn of(settings: &Settings) -> Result<Option<Self>, String> {
        let url = settings.store.url.expose();
        let location = match url.split_once(':') {
            _ if url.is_empty() => {
                return settings.node.data_dir.as_ref().map(|dir| sqlite(Some(dir.join(FILE)))).transpose();
            }
            #[cfg(outpost_simulation)]
            _ if url == super::simulated::STORE => Ok(Self { engine: super::simulated::engine(), place: url.into() }),
            Some(("sqlite", ":memory:")) => sqlite(None),
            Some(("sqlite", path)) => match path.strip_prefix("//").unwrap_or(path) {
                path if path.is_empty() || path.contains('?') => Err("write `sqlite:PATH`, without options".to_owned()),
                path => sqlite(Some(path.into())),
            },
            Some(("postgres" | "postgresql", _)) => postgres(settings),
            _ => Err("it must begin with `sqlite:` or `postgres://`".to_owned()),
        };
        location.map(Some)
    }
}

#[cfg(feature = "sqlite")]
fn sqlite(file: Option<PathBuf>) -> Result<Location, String> {
    let file = file.map(std::path::absolute).transpose().map_err(|error| error.to_string())?;
    let place = file.as_ref().map_or("sqlite::memory:".to_owned(), |file| format!("sqlite:{}", file.display()));
    Ok(Location { engine: Arc::new(super::sqlite::Sqlite::new(file)), place })
}

#[cfg(not(feature = "sqlite"))]
fn sqlite(_: Option<PathBuf>) -> Result<Location, String> {
    Err("SQLite needs the cargo feature `sqlite` of `outpost-rs`".to_owned())
}

#[cfg(feature = "postgres")]
fn postgres(settings: &Settings) -> Result<Location, String> {
    let server = super::postgres::Server::new(&settings.store)?;
    Ok(Location {
        place: server.place(),
        engine: Arc::new(super::postgres::Postgres::new(server, settings.store.timeout.get())),
    })
}

#[cfg(not(feature = "postgres"))]
fn postgres(_: &Settings) -> Result<Location, String> {
    Err("PostgreSQL needs the cargo feature `postgres` of `outpost-rs`".to_owned())
}
