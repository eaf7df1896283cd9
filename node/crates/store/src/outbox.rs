//! Queries on the outbox table, used for delivery and by operator commands.

use outpost_proto::{
    delivery::Attempts,
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};
use prost::Message as _;

use crate::{
    database::{LimitedDelete, StoreDatabase, limited_delete},
    delivery::DeliveryId,
    engine::{Columns, StoreError, StoreValue},
    entry::{DEAD_LETTER, DEADLINE_STREAM_LEN, OutboxEntry, REPLY_LANE, RETRY_NOW},
    envelope::REPLY_TO_KEY,
};

/// Maximum number of calls that are read at once in order to end them.
const ENDING_PAGE: i64 = 128;
/// Maximum number of entries deleted by one statement.
const CHUNK: i64 = 2000;
/// Maximum number of entries summarized by one query.
const SUMMARY_CHUNK: u64 = 5000;

/// Statistics for the entries with the same lane, sender key hash and method.
#[derive(Debug, Clone)]
pub struct BucketSummary {
    pub hash: u16,
    pub receiver: String,
    pub method: String,
    pub entries: u64,
    pub oldest: Timestamp,
    pub dead_letters: u64,
}

/// Selects the outbox entries that an operator command applies to.
#[derive(Debug)]
pub struct EntryFilter<'a> {
    pub module: &'a str,
    pub range: HashRange,
    pub key: Option<&'a Key>,
    pub method: Option<&'a str>,
}

impl EntryFilter<'_> {
    fn values(&self) -> Vec<StoreValue> {
        let range = self.key.map_or(self.range, |key| HashRange::of(key.key_hash()));
        vec![
            self.module.into(),
            i64::from(range.first().max(self.range.first())).into(),
            i64::from(range.last().min(self.range.last())).into(),
            self.key.map_or(&[][..], Key::as_bytes).into(),
            self.method.unwrap_or_default().into(),
        ]
    }
}

/// The SQL `WHERE` condition for an [`EntryFilter`].
macro_rules! selected {
    () => {
        "module = $1 AND hash BETWEEN $2 AND $3 AND (length($4) = 0 OR key = $4) AND ($5 = '' OR method = $5)"
    };
}

/// The SQL `WHERE` condition for the entries that match an [`EntryFilter`] and have failed at least once.
///
/// Without the casts, SQLite would prefer the primary key to the index of failed entries, and scan the entire backlog.
/// PostgreSQL ignores them. That index also contains the [claimed](crate::entry::CLAIMED) entries.
macro_rules! selected_and_failed {
    () => {
        "due_ms <> 0 AND due_ms <> 2 AND CAST(module AS TEXT) = $1 AND CAST(hash AS BIGINT) BETWEEN $2 AND $3 \
         AND (length($4) = 0 OR key = $4) AND ($5 = '' OR method = $5)"
    };
}

/// The columns that [`read_entry`] expects, with the given expression for the request, or else an empty one.
macro_rules! columns {
    () => {
        // In SQLite, a substring of an empty blob is NULL.
        columns!("coalesce(substr(request, 1, 0), request) AS request")
    };
    ($request:literal) => {
        concat!("hash, receiver, stream, number, nonce, method, key, at_ms, trace, attempts, due_ms, ", $request)
    };
}
pub(crate) use columns;

/// The SQL condition for entries that an operator's command may delete. The parameters that follow those of the
/// [`EntryFilter`] must be [`reply_values`].
///
/// A saga is stranded without its reply, so calls that have one are excluded, and replies must be selected by method.
macro_rules! deletable {
    () => {
        " AND (substr(request, 1, 3) <> $6 OR (receiver = $7 AND $5 <> ''))"
    };
}

fn reply_values() -> Vec<StoreValue> {
    vec![REPLY_TO_KEY[..].into(), REPLY_LANE.into()]
}

fn read_bucket(row: &mut Columns) -> Result<BucketSummary, StoreError> {
    Ok(BucketSummary {
        hash: row.number()? as u16,
        receiver: row.text()?,
        method: row.text()?,
        entries: row.number()?.cast_unsigned(),
        oldest: row.time()?,
        dead_letters: row.number()?.cast_unsigned(),
    })
}

pub fn read_entry(module: &str, mut row: Columns) -> Result<OutboxEntry, StoreError> {
    let mut entry = OutboxEntry {
        id: DeliveryId {
            module: module.to_owned(),
            hash: row.number()? as u32,
            receiver: row.text()?,
            stream: row.bytes()?,
            number: row.number()?,
            nonce: row.number()?,
            method: row.text()?,
            ..DeliveryId::default()
        },
        key: row.bytes()?,
        sent_at: row.time()?,
        trace: row.text()?,
        attempts: row.bytes()?,
        ..OutboxEntry::default()
    };
    match row.number()? {
        DEAD_LETTER => entry.is_dead_letter = true,
        RETRY_NOW => entry.attempts = Attempts { delay_ms: 0, retry_ms: 0, ..entry.attempts() }.encode_to_vec(),
        _ => {}
    }
    Ok(entry.with_request_column(row.bytes()?.into()))
}

impl StoreDatabase {
    /// Summarizes the entries in the given hash range whose sequence numbers are less than `below`. A bucket can have
    /// several summaries, which add up.
    ///
    /// The total time depends on the size of the backlog, but each query reads a limited number of entries.
    pub async fn scan_buckets(
        &self,
        module: &str,
        range: HashRange,
        below: i64,
    ) -> Result<Vec<BucketSummary>, StoreError> {
        // Each row ends with the stream and number of the last entry in the chunk, where the next query resumes.
        const READ: &str = "WITH chunk AS MATERIALIZED ( \
                 SELECT hash, receiver, stream, number, method, at_ms, due_ms FROM outpost_outbox \
                 WHERE module = $1 AND (hash, receiver, stream, number) > ($2, $3, $4, $5) AND hash <= $6 \
                     AND number < $8 \
                 ORDER BY hash, receiver, stream, number LIMIT $7 \
             ), final AS MATERIALIZED ( \
                 SELECT stream, number FROM chunk ORDER BY hash DESC, receiver DESC, stream DESC, number DESC LIMIT 1 \
             ) \
             SELECT hash, receiver, method, count(*), min(at_ms), count(CASE WHEN due_ms < 0 THEN 1 END), \
                 (SELECT stream FROM final), (SELECT number FROM final) \
             FROM chunk GROUP BY hash, receiver, method ORDER BY hash, receiver";
        let mut buckets: Vec<BucketSummary> = Vec::new();
        let mut stream = Vec::new();
        let mut number = 0;
        loop {
            let values = vec![
                module.into(),
                i64::from(buckets.last().map_or(range.first(), |last| last.hash)).into(),
                buckets.last().map_or("", |last| &last.receiver).into(),
                stream[..].into(),
                number.into(),
                i64::from(range.last()).into(),
                SUMMARY_CHUNK.cast_signed().into(),
                below.into(),
            ];
            let mut entries = 0;
            for mut row in self.query(READ, values).await? {
                let bucket = read_bucket(&mut row)?;
                stream = row.bytes()?;
                number = row.number()?;
                entries += bucket.entries;
                buckets.push(bucket);
            }
            if entries < SUMMARY_CHUNK {
                return Ok(buckets);
            }
        }
    }

    /// Counts the outbox entries and the unfinished jobs, returning a `(method, sending module, count)` tuple for each
    /// combination.
    pub async fn pending_methods(&self) -> Result<Vec<(String, String, u64)>, StoreError> {
        const READ: &str = "SELECT method, module, count(*) FROM ( \
                 SELECT method, module FROM outpost_outbox \
                 UNION ALL SELECT queue, sender FROM outpost_jobs WHERE state = 'ready' \
                 UNION ALL SELECT queue, sender FROM outpost_jobs \
                 WHERE state = 'scheduled' OR state = 'running' OR state = 'dead-letter' \
             ) AS pending GROUP BY method, module ORDER BY method, module";
        let rows = self.query(READ, Vec::new()).await?;
        rows.into_iter().map(|mut row| Ok((row.text()?, row.text()?, row.number()?.cast_unsigned()))).collect()
    }

    /// Returns the `limit` oldest and the `limit` newest entries that `module` has for `method`, other than dead letters.
    ///
    /// This reads the module's entire backlog.
    pub async fn sample_entries(&self, module: &str, method: &str, limit: i64) -> Result<Vec<OutboxEntry>, StoreError> {
        macro_rules! read {
            ($order:literal) => {
                concat!(
                    "SELECT ",
                    columns!("request"),
                    " FROM outpost_outbox WHERE module = $1 AND method = $2 AND due_ms <> $3 ORDER BY at_ms ",
                    $order,
                    " LIMIT $4"
                )
            };
        }
        let mut entries = Vec::new();
        for read in [read!("ASC"), read!("DESC")] {
            let values = vec![module.into(), method.into(), DEAD_LETTER.into(), limit.into()];
            for row in self.query(read, values).await? {
                entries.push(read_entry(module, row)?);
            }
        }
        Ok(entries)
    }

    pub async fn count_entries(&self, module: &str) -> Result<u64, StoreError> {
        self.count("SELECT count(*) FROM outpost_outbox WHERE module = $1", module).await
    }

    /// Returns the calls in the hash range that have the earliest deadlines, in that order.
    ///
    /// This reads the shard's entire backlog.
    pub async fn earliest_deadlines(&self, module: &str, range: HashRange) -> Result<Vec<OutboxEntry>, StoreError> {
        const READ: &str = concat!(
            "SELECT ",
            columns!("request"),
            " FROM outpost_outbox WHERE module = $1 AND hash BETWEEN $2 AND $3 AND length(stream) = $4 \
             AND receiver <> $5 ORDER BY stream LIMIT $6"
        );
        let values = vec![
            module.into(),
            i64::from(range.first()).into(),
            i64::from(range.last()).into(),
            (DEADLINE_STREAM_LEN as i64).into(),
            REPLY_LANE.into(),
            ENDING_PAGE.into(),
        ];
        self.query(READ, values).await?.into_iter().map(|row| read_entry(module, row)).collect()
    }

    /// Returns up to `limit` failed entries and the total number that match the filter.
    ///
    /// Dead letters are listed first. Request payloads are not included.
    pub async fn failed_entries(
        &self,
        filter: &EntryFilter<'_>,
        only_dead_letters: bool,
        limit: usize,
    ) -> Result<(Vec<OutboxEntry>, u64), StoreError> {
        const READ: &str = concat!(
            "SELECT count(*) OVER (), ",
            columns!(),
            " FROM outpost_outbox WHERE due_ms < $6 AND ",
            selected_and_failed!(),
            " ORDER BY due_ms, at_ms LIMIT $7"
        );
        let mut values = filter.values();
        values.push(if only_dead_letters { 0 } else { i64::MAX }.into());
        values.push((limit as i64).into());
        let mut total = 0;
        let mut entries = Vec::new();
        for mut row in self.query(READ, values).await? {
            total = row.number()?.cast_unsigned();
            entries.push(read_entry(filter.module, row)?);
        }
        Ok((entries, total))
    }

    /// Resets the delivery history of matching dead letters so that they are retried. Returns the number of affected
    /// entries.
    pub async fn retry_dead_letters(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const RETRY: &str = concat!(
            "UPDATE outpost_outbox SET attempts = substr(attempts, 1, 0), due_ms = 0 WHERE due_ms < 0 AND ",
            selected_and_failed!()
        );
        self.update(RETRY, filter.values()).await
    }

    /// Retries the matching dead letters, and makes the entries that are waiting for a retry due immediately. Returns
    /// the number of affected entries.
    ///
    /// Waiting entries keep their history, which determines whether a reply can rule out that the call took effect.
    pub async fn retry_failed_entries(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const RETRY: &str =
            concat!("UPDATE outpost_outbox SET due_ms = $6 WHERE due_ms > 0 AND ", selected_and_failed!());
        let waiting = self.update(RETRY, [filter.values(), vec![RETRY_NOW.into()]].concat()).await?;
        Ok(waiting + self.retry_dead_letters(filter).await?)
    }

    /// Deletes matching dead letters and returns the number of deleted entries.
    pub async fn discard_dead_letters(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const DISCARD: &str =
            concat!("DELETE FROM outpost_outbox WHERE due_ms < 0 AND ", selected_and_failed!(), deletable!());
        self.update(DISCARD, [filter.values(), reply_values()].concat()).await
    }

    /// Deletes matching entries sent at or before `until`, including dead letters. Returns the number of deleted
    /// entries.
    pub async fn discard_entries(&self, filter: &EntryFilter<'_>, until: Timestamp) -> Result<u64, StoreError> {
        const DISCARD: LimitedDelete = limited_delete!(
            "outpost_outbox",
            "module, hash, receiver, stream, number",
            selected!(),
            deletable!(),
            " AND at_ms <= $8 LIMIT $9"
        );
        let values = [filter.values(), reply_values(), vec![until.into(), CHUNK.into()]].concat();
        let mut total = 0;
        loop {
            let deleted = self.delete(DISCARD, values.clone()).await?;
            total += deleted;
            // Concurrent deliveries can delete some of the selected rows, so a short chunk doesn't mean we're done.
            if deleted == 0 {
                return Ok(total);
            }
        }
    }

    /// Returns some of the matching calls that have a reply method and were sent at or before `until`.
    pub async fn calls_with_replies(
        &self,
        filter: &EntryFilter<'_>,
        until: Timestamp,
    ) -> Result<Vec<OutboxEntry>, StoreError> {
        const READ: &str = concat!(
            "SELECT ",
            columns!("request"),
            " FROM outpost_outbox WHERE ",
            selected!(),
            " AND substr(request, 1, 3) = $6 AND receiver <> $7 AND at_ms <= $8 LIMIT $9"
        );
        let values = [filter.values(), reply_values(), vec![until.into(), ENDING_PAGE.into()]].concat();
        self.query(READ, values).await?.into_iter().map(|row| read_entry(filter.module, row)).collect()
    }
}
