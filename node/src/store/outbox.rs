//! Queries on the outbox table, used for delivery and by operator commands.

use outpost_proto::{
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};

use super::{
    database::{LimitedDelete, StoreDatabase, limited_delete},
    engine::{Columns, StoreError, StoreValue},
    entry::{DEAD_LETTER, EntryId, OutboxEntry},
};

/// Maximum number of entries in a page.
const PAGE: i64 = 32;
/// Total request size in bytes at which a page is considered full.
const PAGE_BYTES: i64 = 64 << 10;
/// Maximum number of entries deleted by one statement.
const CHUNK: i64 = 2000;
/// Maximum number of entries summarized by one query.
const SUMMARY_CHUNK: u64 = 5000;

/// Statistics for a bucket, which is the set of entries with the same receiving module and sender key hash.
#[derive(Debug, Clone)]
pub(crate) struct BucketSummary {
    pub(crate) hash: u16,
    pub(crate) receiver: String,
    pub(crate) entries: u64,
    pub(crate) oldest: Timestamp,
    pub(crate) dead_letters: u64,
}

/// A page of entries from a bucket, ordered by stream and sequence number.
#[derive(Debug)]
pub(crate) struct EntryPage {
    pub(crate) entries: Vec<OutboxEntry>,
    /// Whether the page was truncated. More entries may follow in the last stream or in later ones.
    pub(crate) is_truncated: bool,
}

/// Selects the outbox entries that an operator command applies to.
#[derive(Debug)]
pub(crate) struct EntryFilter<'a> {
    pub(crate) module: &'a str,
    pub(crate) range: HashRange,
    pub(crate) key: Option<&'a Key>,
    pub(crate) method: Option<&'a str>,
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
/// PostgreSQL ignores them.
macro_rules! selected_and_failed {
    () => {
        "due_ms <> 0 AND CAST(module AS TEXT) = $1 AND CAST(hash AS BIGINT) BETWEEN $2 AND $3 \
         AND (length($4) = 0 OR key = $4) AND ($5 = '' OR method = $5)"
    };
}

macro_rules! columns {
    () => {
        "hash, receiver, stream, number, nonce, method, key, at_ms, request, trace, attempts, due_ms"
    };
}

fn read_bucket(row: &mut Columns) -> BucketSummary {
    BucketSummary {
        hash: row.number() as u16,
        receiver: row.text(),
        entries: row.number().cast_unsigned(),
        oldest: row.time(),
        dead_letters: row.number().cast_unsigned(),
    }
}

/// Appends a summary to the list, or merges it into the last one if the bucket was split between two queries.
fn append(buckets: &mut Vec<BucketSummary>, bucket: BucketSummary) {
    match buckets.last_mut() {
        Some(last) if last.hash == bucket.hash && last.receiver == bucket.receiver => {
            last.entries += bucket.entries;
            last.oldest = last.oldest.min(bucket.oldest);
            last.dead_letters += bucket.dead_letters;
        }
        _ => buckets.push(bucket),
    }
}

fn read_entry(module: &str, mut row: Columns) -> OutboxEntry {
    let module = module.to_owned();
    OutboxEntry {
        id: EntryId {
            module,
            hash: row.number() as u32,
            receiver: row.text(),
            stream: row.bytes(),
            number: row.number(),
            nonce: row.number(),
            method: row.text(),
        },
        key: row.bytes(),
        sent_at: row.time(),
        request: row.bytes().into(),
        trace: row.text(),
        attempts: row.bytes(),
        is_dead_letter: row.number() == DEAD_LETTER,
    }
}

impl StoreDatabase {
    /// Returns a summary of every non-empty bucket in the given hash range.
    ///
    /// The total time depends on the size of the backlog, but each query reads a limited number of entries.
    pub(crate) async fn scan_buckets(&self, module: &str, range: HashRange) -> Result<Vec<BucketSummary>, StoreError> {
        // Each row ends with the stream and number of the last entry in the chunk, where the next query resumes.
        const READ: &str = "WITH chunk AS MATERIALIZED ( \
                 SELECT hash, receiver, stream, number, at_ms, due_ms FROM outpost_outbox \
                 WHERE module = $1 AND (hash, receiver, stream, number) > ($2, $3, $4, $5) AND hash <= $6 \
                 ORDER BY hash, receiver, stream, number LIMIT $7 \
             ), final AS MATERIALIZED ( \
                 SELECT stream, number FROM chunk ORDER BY hash DESC, receiver DESC, stream DESC, number DESC LIMIT 1 \
             ) \
             SELECT hash, receiver, count(*), min(at_ms), count(CASE WHEN due_ms < 0 THEN 1 END), \
                 (SELECT stream FROM final), (SELECT number FROM final) \
             FROM chunk GROUP BY hash, receiver ORDER BY hash, receiver";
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
            ];
            let mut entries = 0;
            for mut row in self.query(READ, values).await? {
                let bucket = read_bucket(&mut row);
                stream = row.bytes();
                number = row.number();
                entries += bucket.entries;
                append(&mut buckets, bucket);
            }
            if entries < SUMMARY_CHUNK {
                return Ok(buckets);
            }
        }
    }

    /// Counts the entries in the outbox, returning a `(method, sending module, count)` tuple for each combination.
    pub(crate) async fn pending_methods(&self) -> Result<Vec<(String, String, u64)>, StoreError> {
        const READ: &str =
            "SELECT method, module, count(*) FROM outpost_outbox GROUP BY method, module ORDER BY method, module";
        let rows = self.query(READ, Vec::new()).await?;
        Ok(rows.into_iter().map(|mut row| (row.text(), row.text(), row.number().cast_unsigned())).collect())
    }

    pub(crate) async fn count_entries(&self, module: &str) -> Result<u64, StoreError> {
        self.count("SELECT count(*) FROM outpost_outbox WHERE module = $1", module).await
    }

    /// Returns a page of entries from a bucket, starting with the first stream after `after`.
    pub(crate) async fn entries(
        &self,
        module: &str,
        receiver: &str,
        hash: u16,
        after: &[u8],
    ) -> Result<EntryPage, StoreError> {
        const READ: &str = concat!(
            "SELECT ",
            columns!(),
            " FROM (SELECT *, sum(length(request)) OVER (ORDER BY stream, number) AS through FROM ( \
                 SELECT * FROM outpost_outbox WHERE module = $1 AND hash = $2 AND receiver = $3 AND stream > $4 \
                 ORDER BY stream, number LIMIT $5 \
             ) AS page) AS sized WHERE through - length(request) < $6 ORDER BY stream, number"
        );
        let values =
            vec![module.into(), i64::from(hash).into(), receiver.into(), after.into(), PAGE.into(), PAGE_BYTES.into()];
        let rows = self.query(READ, values).await?;
        let entries: Vec<OutboxEntry> = rows.into_iter().map(|row| read_entry(module, row)).collect();
        let bytes: usize = entries.iter().map(|entry| entry.request.len()).sum();
        Ok(EntryPage { is_truncated: entries.len() as i64 >= PAGE || bytes as i64 >= PAGE_BYTES, entries })
    }

    /// Returns up to `limit` failed entries and the total number that match the filter.
    ///
    /// Dead letters are listed first. Request payloads are not included.
    pub(crate) async fn failed_entries(
        &self,
        filter: &EntryFilter<'_>,
        only_dead_letters: bool,
        limit: usize,
    ) -> Result<(Vec<OutboxEntry>, u64), StoreError> {
        const READ: &str = concat!(
            "SELECT count(*) OVER (), hash, receiver, stream, number, nonce, method, key, at_ms, \
             substr(request, 1, 0), trace, attempts, due_ms \
             FROM outpost_outbox WHERE due_ms < $6 AND ",
            selected_and_failed!(),
            " ORDER BY due_ms, at_ms LIMIT $7"
        );
        let mut values = filter.values();
        values.push(if only_dead_letters { 0 } else { i64::MAX }.into());
        values.push((limit as i64).into());
        let mut total = 0;
        let mut entries = Vec::new();
        for mut row in self.query(READ, values).await? {
            total = row.number().cast_unsigned();
            entries.push(read_entry(filter.module, row));
        }
        Ok((entries, total))
    }

    /// Resets the delivery history of matching dead letters so that they are retried. Returns the number of affected
    /// entries.
    pub(crate) async fn retry_dead_letters(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const RETRY: &str = concat!(
            "UPDATE outpost_outbox SET attempts = substr(attempts, 1, 0), due_ms = 0 WHERE due_ms < 0 AND ",
            selected_and_failed!()
        );
        self.update(RETRY, filter.values()).await
    }

    /// Deletes matching dead letters and returns the number of deleted entries.
    pub(crate) async fn discard_dead_letters(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const DISCARD: &str = concat!("DELETE FROM outpost_outbox WHERE due_ms < 0 AND ", selected_and_failed!());
        self.update(DISCARD, filter.values()).await
    }

    /// Deletes matching entries sent at or before `until`, including dead letters. Returns the number of deleted
    /// entries.
    pub(crate) async fn discard_entries(&self, filter: &EntryFilter<'_>, until: Timestamp) -> Result<u64, StoreError> {
        const DISCARD: LimitedDelete = limited_delete!(
            "outpost_outbox",
            "module, hash, receiver, stream, number",
            selected!(),
            " AND at_ms <= $6 LIMIT $7"
        );
        let mut total = 0;
        loop {
            let deleted = self.delete(DISCARD, [filter.values(), vec![until.into(), CHUNK.into()]].concat()).await?;
            total += deleted;
            // Concurrent deliveries can delete some of the selected rows, so a short chunk doesn't mean we're done.
            if deleted == 0 {
                return Ok(total);
            }
        }
    }
}
