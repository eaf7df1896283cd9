//! Finds out which messages of a transaction have been rolled back by a `ROLLBACK TO` in the application's own SQL.
//!
//! We don't see that SQL, but the server also rolls back settings. The messages that were added since the previous
//! statement form a batch, whose number we add to a setting before the next one. The commit reads it back.
//!
//! A setting has the bounds of ranges: `0 2 4 5` says that the batches 0, 1 and 4 are left.
//!
//! Only `SET` leaves the snapshot of a transaction to its first query, and it can only assign a constant, so each batch
//! has its own setting. Since the server keeps their names until the session ends, a transaction with very many batches
//! appends the rest to a shared setting. That takes a query, so it is refused if the application may not have run one.

use std::{ops::Range, time::Duration};

use futures_util::FutureExt as _;
use outpost_migrate::text::run;
use sqlx::{Connection as _, PgConnection};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
    time::timeout,
};

/// The statement that follows `BEGIN`.
pub(crate) const INITIALIZE: &str = "SET LOCAL outpost.batches = '0 0'";
/// An expression for the setting that the later batches share.
const SHARED: &str = "coalesce(current_setting('outpost.batches', true), '')";
/// The number of batches that have their own setting.
const SEPARATE_BATCHES: usize = 256;
/// Fails if the snapshot lasts for the whole transaction, and the application has not queried a table to take it.
const CHECK_SNAPSHOT: &str = "DO $$ BEGIN \
    IF current_setting('transaction_isolation') NOT IN ('repeatable read', 'serializable') THEN RETURN; END IF; \
    PERFORM FROM pg_locks WHERE pid = pg_backend_pid() AND relation <> 'pg_locks'::regclass \
        AND mode IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock'); \
    IF NOT FOUND THEN \
        RAISE 'too many messages were sent before this transaction has taken its snapshot; query a table first'; \
    END IF; END $$;";
/// How long [`finish_statements`] can block its task.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Batches {
    /// The positions of the messages in each batch that the server knows.
    recorded: Vec<Range<usize>>,
    /// The position of the next message at the previous statement.
    previous: usize,
    /// The reason why a batch could not be recorded, unless the application's next statement has received that.
    error: Option<sqlx::Error>,
}

impl Batches {
    /// Must be called whenever the application may be about to run a statement. `position` is that of the next message.
    pub(crate) fn record(&mut self, connection: &mut PgConnection, position: usize) {
        let start = std::mem::replace(&mut self.previous, position);
        if start == position {
            return;
        }
        if !finish_statements(connection) {
            self.error.get_or_insert(sqlx::Error::InvalidArgument(
                "cannot tell which messages belong to this transaction, because one was sent while a dropped query or \
                 nested transaction was still running; await the query, or the nested transaction's `rollback`"
                    .to_owned(),
            ));
            return;
        }
        let number = self.recorded.len();
        self.recorded.push(start..position);
        // The first poll sends the statement. Unless it is that fast, the connection's next user receives its response.
        if let Some(Err(error)) = run(connection, &record_statement(number)).now_or_never() {
            self.error.get_or_insert(error);
        }
    }

    /// Returns an error if a batch could not be recorded.
    pub(crate) fn check(&mut self) -> Result<(), sqlx::Error> {
        self.error.take().map_or(Ok(()), Err)
    }

    /// Returns an expression for the argument of [`Batches::take_rolled_back`].
    pub(crate) fn read_expression(&self) -> String {
        let mut settings = SHARED.to_owned();
        // Rounding up limits the number of statements that a connection has to prepare.
        for number in 0..self.recorded.len().next_power_of_two().min(SEPARATE_BATCHES) {
            settings += &format!(", nullif(current_setting('outpost.batch_{number}', true), '')");
        }
        format!("array_to_string(ARRAY[{settings}], ' ')")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.recorded.is_empty()
    }

    /// Forgets all batches, and returns the positions of the messages that are not left according to `setting`.
    pub(crate) fn take_rolled_back(&mut self, setting: &str) -> Result<Vec<Range<usize>>, sqlx::Error> {
        let mut recorded = std::mem::take(&mut self.recorded);
        let bounds: Option<Vec<usize>> = setting.split(' ').map(|bound| bound.parse().ok()).collect();
        if bounds.is_none() && !recorded.is_empty() {
            return Err(sqlx::Error::InvalidArgument(
                "cannot tell which messages belong to this transaction, because a statement such as `COMMIT` or \
                 `RESET ALL` has discarded its settings; remove that statement"
                    .to_owned(),
            ));
        }
        for &[start, end] in bounds.unwrap_or_default().as_chunks().0 {
            recorded.get_mut(start..end).unwrap_or_default().fill(0..0);
        }
        recorded.retain(|positions| !positions.is_empty());
        Ok(recorded)
    }
}

/// Returns the statement that adds a batch to the settings.
fn record_statement(number: usize) -> String {
    let bounds = format!("{number} {}", number + 1);
    if number < SEPARATE_BATCHES {
        return format!("SET LOCAL outpost.batch_{number} = '{bounds}'");
    }
    let check = if number == SEPARATE_BATCHES { CHECK_SNAPSHOT } else { "" };
    let shared = format!("replace({SHARED} || ' {bounds}', ' {number} {number} ', ' ')");
    format!("{check} SELECT set_config('outpost.batches', {shared}, true) IS NULL")
}

/// Waits for a statement that nobody awaits, such as the rollback of a dropped nested transaction. Returns `false` if that
/// is still running.
///
/// sqlx sends nothing before then, and ours must precede the application's next one. Since that reaches the connection
/// through `DerefMut`, this rare wait cannot be asynchronous.
fn finish_statements(connection: &mut PgConnection) -> bool {
    if finish(connection).now_or_never().is_some() {
        return true;
    }
    match Handle::try_current() {
        Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => {
            block_in_place(|| runtime.block_on(timeout(FINISH_TIMEOUT, finish(connection)))).is_ok()
        }
        _ => false,
    }
}

async fn finish(connection: &mut PgConnection) {
    // A statement's error has failed the transaction, and the next statement reports that, as it does a broken connection.
    while connection.flush().await.is_err_and(|error| error.as_database_error().is_some()) {}
}
