//! Reads the entries of the outbox, and changes them for operators.

use outpost_proto::{
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};

use super::{
    database::Database,
    engine::{Columns, StoreError, Value},
    entry::{DEAD_LETTER, Entry, EntryId},
};

/// The most entries of a page.
const PAGE: i64 = 32;
/// The bytes of requests at which a page ends.
const PAGE_BYTES: i64 = 64 << 10;
/// The most rows of a survey that one query returns, and the most entries that one statement deletes.
const CHUNK: i64 = 2000;

/// The entries for one module whose sending keys have one hash.
#[derive(Debug, Clone)]
pub(crate) struct BucketSummary {
    pub(crate) hash: u16,
    pub(crate) receiver: String,
    pub(crate) entries: u64,
    pub(crate) oldest: Timestamp,
    pub(crate) last_number: i64,
    pub(crate) dead_letters: u64,
}

/// The next entries of a bucket, by stream and then by number.
#[derive(Debug)]
pub(crate) struct EntryPage {
    pub(crate) entries: Vec<Entry>,
    /// Whether more entries may follow, of the last stream or of later ones.
    pub(crate) is_cut: bool,
}

/// The entries that an operator means.
#[derive(Debug)]
pub(crate) struct EntryFilter<'a> {
    pub(crate) module: &'a str,
    pub(crate) range: HashRange,
    pub(crate) key: Option<&'a Key>,
    pub(crate) method: Option<&'a str>,
}

impl EntryFilter<'_> {
    fn values(&self) -> Vec<Value> {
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

/// The condition of an [`EntryFilter`].
macro_rules! selected {
    () => {
        "module = $1 AND hash BETWEEN $2 AND $3 AND (length($4) = 0 OR key = $4) AND ($5 = '' OR method = $5)"
    };
}

macro_rules! columns {
    () => {
        "hash, receiver, stream, number, nonce, method, key, at_ms, request, trace, attempts, due_ms"
    };
}

fn read_bucket(mut row: Columns) -> BucketSummary {
    BucketSummary {
        hash: row.number() as u16,
        receiver: row.text(),
        entries: row.number().cast_unsigned(),
        oldest: row.time(),
        last_number: row.number(),
        dead_letters: row.number().cast_unsigned(),
    }
}

fn read_entry(module: &str, mut row: Columns) -> Entry {
    let module = module.to_owned();
    Entry {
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

impl Database {
    /// Returns each bucket of a range that has entries.
    pub(crate) async fn survey(&self, module: &str, range: HashRange) -> Result<Vec<BucketSummary>, StoreError> {
        const READ: &str = "SELECT hash, receiver, count(*), min(at_ms), max(number), count(CASE WHEN due_ms < 0 THEN 1 END) \
                            FROM outpost_outbox WHERE module = $1 AND (hash, receiver) > ($2, $3) AND hash <= $4 \
                            GROUP BY hash, receiver ORDER BY hash, receiver LIMIT $5";
        let mut buckets: Vec<BucketSummary> = Vec::new();
        loop {
            let hash = i64::from(buckets.last().map_or(range.first(), |last| last.hash));
            let receiver = buckets.last().map_or("", |last| &last.receiver);
            let values =
                vec![module.into(), hash.into(), receiver.into(), i64::from(range.last()).into(), CHUNK.into()];
            let rows = self.query(READ, values).await?;
            let is_last = rows.len() < CHUNK as usize;
            buckets.extend(rows.into_iter().map(read_bucket));
            if is_last {
                return Ok(buckets);
            }
        }
    }

    /// Returns each method that saved calls wait for, with a module that has sent some, and their number.
    pub(crate) async fn awaited_methods(&self) -> Result<Vec<(String, String, u64)>, StoreError> {
        const READ: &str =
            "SELECT method, module, count(*) FROM outpost_outbox GROUP BY method, module ORDER BY method, module";
        let rows = self.query(READ, Vec::new()).await?;
        Ok(rows.into_iter().map(|mut row| (row.text(), row.text(), row.number().cast_unsigned())).collect())
    }

    pub(crate) async fn count_entries(&self, module: &str) -> Result<u64, StoreError> {
        self.count("SELECT count(*) FROM outpost_outbox WHERE module = $1", module).await
    }

    /// Returns the first entries of a bucket whose streams come after `after`.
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
        let entries: Vec<Entry> = rows.into_iter().map(|row| read_entry(module, row)).collect();
        let bytes: usize = entries.iter().map(|entry| entry.request.len()).sum();
        Ok(EntryPage { is_cut: entries.len() as i64 >= PAGE || bytes as i64 >= PAGE_BYTES, entries })
    }

    /// Returns the entries that have failed, without their requests, and the number of all. Dead letters come first.
    pub(crate) async fn failed_entries(
        &self,
        filter: &EntryFilter<'_>,
        only_dead_letters: bool,
        limit: usize,
    ) -> Result<(Vec<Entry>, u64), StoreError> {
        const READ: &str = concat!(
            "SELECT count(*) OVER (), hash, receiver, stream, number, nonce, method, key, at_ms, \
             substr(request, 1, 0), trace, attempts, due_ms \
             FROM outpost_outbox WHERE due_ms <> 0 AND due_ms < $6 AND ",
            selected!(),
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

    /// Gives dead letters all their attempts again. Returns their number.
    pub(crate) async fn retry_dead_letters(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const RETRY: &str = concat!(
            "UPDATE outpost_outbox SET attempts = substr(attempts, 1, 0), due_ms = 0 WHERE due_ms <> 0 AND due_ms < 0 AND ",
            selected!()
        );
        self.update(RETRY, filter.values()).await
    }

    /// Deletes dead letters. Returns their number.
    pub(crate) async fn discard_dead_letters(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const SKIP: &str = concat!("DELETE FROM outpost_outbox WHERE due_ms <> 0 AND due_ms < 0 AND ", selected!());
        self.update(SKIP, filter.values()).await
    }

    /// Deletes the entries sent at or before `until`, whether or not they are dead letters. Returns their number.
    pub(crate) async fn discard_entries(&self, filter: &EntryFilter<'_>, until: Timestamp) -> Result<u64, StoreError> {
        const DISCARD: &str = concat!(
            "DELETE FROM outpost_outbox WHERE (module, hash, receiver, stream, number) IN \
             (SELECT module, hash, receiver, stream, number FROM outpost_outbox WHERE ",
            selected!(),
            " AND at_ms <= $6 LIMIT $7)"
        );
        let mut total = 0;
        loop {
            let deleted = self.update(DISCARD, [filter.values(), vec![until.into(), CHUNK.into()]].concat()).await?;
            total += deleted;
            // A short chunk is not the last one if deliveries have deleted some of its entries meanwhile.
            if deleted == 0 {
                return Ok(total);
            }
        }
    }
}
