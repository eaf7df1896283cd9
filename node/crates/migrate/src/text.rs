//! Connects, quotes SQL, runs it without preparing it, and describes its errors.

use std::{io, time::Duration};

use sqlx::{
    AssertSqlSafe, Connection as _, PgConnection,
    postgres::{PgConnectOptions, PgDatabaseError, PgRow},
};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens a connection that belongs to no pool.
pub async fn connect(options: &PgConnectOptions) -> Result<PgConnection, sqlx::Error> {
    timeout(CONNECT_TIMEOUT, PgConnection::connect_with(options)).await.unwrap_or_else(|_| {
        let problem = format!("{} did not respond within {CONNECT_TIMEOUT:?}", location(options));
        Err(io::Error::new(io::ErrorKind::TimedOut, problem).into())
    })
}

/// Returns the URL of a database, without its credentials.
pub fn location(options: &PgConnectOptions) -> String {
    // The node's own socket leads to the host.
    let socket = options.get_socket().filter(|socket| !socket.to_string_lossy().contains("outpost-tunnel-"));
    let host = socket.map_or(options.get_host().to_owned(), |socket| socket.display().to_string());
    format!("postgres://{host}:{}/{}", options.get_port(), options.get_database().unwrap_or(options.get_username()))
}

/// Quotes the name of a table, a schema or a role.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes text, in a form that doesn't depend on `standard_conforming_strings`.
pub fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Runs statements in one round trip, and returns their rows. This leaves nothing behind in a pooler's session.
pub async fn run(connection: &mut PgConnection, statements: &str) -> Result<Vec<PgRow>, sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(statements)).fetch_all(connection).await
}

/// Returns the SQLSTATE of an error that the server has reported.
pub fn code(error: &sqlx::Error) -> Option<&str> {
    Some(server_error(error)?.code())
}

/// Returns an error's message, with the server's detail and hint, and a remedy if there is a known one.
pub fn describe(error: &sqlx::Error) -> String {
    let Some(error) = server_error(error) else { return error.to_string() };
    // In sqlx 0.9.1, `Display` appends "at line N", which is a line of the server's source and not of the query.
    let mut text = error.message().to_owned();
    for more in [error.detail(), error.hint()].into_iter().flatten() {
        text += &format!(" ({})", more.trim_end_matches('.').replace('\n', "; "));
    }
    match remedy(error) {
        Some(remedy) => format!("{text}; {remedy}"),
        None => text,
    }
}

/// Returns what to do about an error whose message doesn't say so.
pub fn remedy(error: &PgDatabaseError) -> Option<&'static str> {
    match (error.code(), error.routine()) {
        ("0A000", Some("RevalidateCachedQuery")) => Some(
            "a migration has changed a column that the query returns, so retry the transaction; behind PgBouncer, first \
             run `RECONNECT` in its admin console",
        ),
        ("42601", _) if error.message().ends_with("\"\\\"") => {
            Some("remove the lines that start with a backslash, which only psql understands")
        }
        ("42601", _) if error.message().contains('\u{feff}') => Some("save the file without a byte order mark"),
        ("25001", Some("PreventInTransactionBlock")) => {
            Some("put it in a migration of its own, whose first line is `-- no-transaction`")
        }
        ("3D000", _) => Some("create it with `sqlx database create`, or correct `DATABASE_URL`"),
        _ => None,
    }
}

pub fn server_error(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}
