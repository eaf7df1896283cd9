//! Detects a pooler that shares server connections among its clients without keeping their prepared statements apart.

use std::time::Duration;

use outpost_migrate::text::{code, connect, location, run};
use sqlx::{Connection as _, PgConnection, postgres::PgConnectOptions};
use tokio::time::timeout;

use crate::error::DatabaseError;

/// Limits the wait for a second server connection, which a busy pooler may not have.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The SQLSTATEs `duplicate_prepared_statement` and `invalid_sql_statement_name`.
const SYMPTOMS: [&str; 2] = ["42P05", "26000"];

/// Fails if queries would fail as soon as two of them run at the same time.
pub(crate) async fn check(options: &PgConnectOptions) -> Result<(), DatabaseError> {
    let mut first = connect(options).await?;
    let mut second = connect(options).await?;
    match timeout(PROBE_TIMEOUT, probe(&mut first, &mut second)).await {
        Ok(Err(error)) if code(&error).is_some_and(|code| SYMPTOMS.contains(&code)) => {
            Err(DatabaseError::Pooler(location(options)))
        }
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok(())) => {
            let _ = tokio::join!(first.close(), second.close());
            Ok(())
        }
        Err(_) => Ok(()),
    }
}

/// Both clients give their statement the same name. Whichever server connection the second one gets, one of them then
/// either finds that name taken or its statement missing.
async fn probe(first: &mut PgConnection, second: &mut PgConnection) -> sqlx::Result<()> {
    let query = || sqlx::query("SELECT $1").bind(true);
    query().execute(&mut *first).await?;
    run(second, "BEGIN").await?;
    query().execute(&mut *second).await?;
    query().execute(first).await?;
    run(second, "COMMIT").await.map(drop)
}
