//! Reads the entries of the outbox, and changes them for operators.

use outpost_proto::shard::{AsKey as _, HashRange, Key};

use super::{
    database::Database,
    engine::{Columns, StoreError, Value},
    entry::{Entry, EntryId},
};

/// The most entries of a page.
const PAGE: i64 = 32;
/// The bytes of requests at which a page ends.
const PAGE_BYTES: i64 = 64 << 10;
/// The most rows of a survey that one query returns, and the most entries that one statement deletes.
const CHUNK: i64 = 2000;

/// The entries for one method whose keys have one hash.
#[derive(Debug, Clone)]
pub(crate) struct BucketSummary {
    pub(crate) hash: u16,
    pub(crate) method: String,
    pub(crate) entries: u64,
    pub(crate) oldest_ms: u64,
    pub(crate) last_number: i64,
    pub(crate) parked: u64,
}

/// The next entries of a bucket, by key and then by number.
#[derive(Debug)]
pub(crate) struct EntryPage {
    pub(crate) entries: Vec<Entry>,
    /// Whether more entries may follow, of the last key or of later ones.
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
        "method, key, number, nonce, at_ms, request, trace, attempts, due_ms"
    };
}

fn read_entry(module: &str, mut row: Columns) -> Entry {
    let module = module.to_owned();
    Entry {
        id: EntryId { module, method: row.text(), key: row.bytes(), number: row.number(), nonce: row.number() },
        at_ms: row.number(),
        request: row.bytes().into(),
        trace: row.text(),
        attempts: row.bytes(),
        due_ms: row.number(),
    }
}

impl Database {
    /// Returns each bucket of a range that has entries.
    pub(crate) async fn survey(&self, module: &str, range: HashRange) -> Result<Vec<BucketSummary>, StoreError> {
        const READ: &str = "SELECT hash, method, count(*), min(at_ms), max(number), count(CASE WHEN due_ms < 0 THEN 1 END) \
                            FROM outpost_outbox WHERE module = $1 AND (hash, method) > ($2, $3) AND hash <= $4 \
                            GROUP BY hash, method ORDER BY hash, method LIMIT $5";
        let read = |mut row: Columns| BucketSummary {
            hash: row.number() as u16,
            method: row.text(),
            entries: row.number().cast_unsigned(),
            oldest_ms: row.number().cast_unsigned(),
            last_number: row.number(),
            parked: row.number().cast_unsigned(),
        };
        let mut buckets: Vec<BucketSummary> = Vec::new();
        loop {
            let hash = i64::from(buckets.last().map_or(range.first(), |last| last.hash));
            let method = buckets.last().map_or("", |last| &last.method);
            let values = vec![module.into(), hash.into(), method.into(), i64::from(range.last()).into(), CHUNK.into()];
            let rows = self.query(READ, values).await?;
            let is_last = rows.len() < CHUNK as usize;
            buckets.extend(rows.into_iter().map(read));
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

    /// Returns the first entries of a bucket whose keys come after `after`.
    pub(crate) async fn entries(
        &self,
        module: &str,
        method: &str,
        hash: u16,
        after: &[u8],
    ) -> Result<EntryPage, StoreError> {
        const READ: &str = concat!(
            "SELECT ",
            columns!(),
            " FROM (SELECT *, sum(length(request)) OVER (ORDER BY key, number) AS through FROM ( \
                 SELECT * FROM outpost_outbox WHERE module = $1 AND hash = $2 AND method = $3 AND key > $4 \
                 ORDER BY key, number LIMIT $5 \
             ) AS page) AS sized WHERE through - length(request) < $6 ORDER BY key, number"
        );
        let values =
            vec![module.into(), i64::from(hash).into(), method.into(), after.into(), PAGE.into(), PAGE_BYTES.into()];
        let rows = self.query(READ, values).await?;
        let entries: Vec<Entry> = rows.into_iter().map(|row| read_entry(module, row)).collect();
        let bytes: usize = entries.iter().map(|entry| entry.request.len()).sum();
        Ok(EntryPage { is_cut: entries.len() as i64 >= PAGE || bytes as i64 >= PAGE_BYTES, entries })
    }

    /// Returns the entries that have failed, without their requests, and the number of all. Parked ones come first.
    pub(crate) async fn failed_entries(
        &self,
        filter: &EntryFilter<'_>,
        only_parked: bool,
        limit: usize,
    ) -> Result<(Vec<Entry>, u64), StoreError> {
        const READ: &str = concat!(
            "SELECT count(*) OVER (), method, key, number, nonce, at_ms, substr(request, 1, 0), trace, attempts, due_ms \
             FROM outpost_outbox WHERE due_ms <> 0 AND due_ms < $6 AND ",
            selected!(),
            " ORDER BY due_ms, at_ms LIMIT $7"
        );
        let mut values = filter.values();
        values.push(if only_parked { 0 } else { i64::MAX }.into());
        values.push((limit as i64).into());
        let mut total = 0;
        let read = |mut row: Columns| {
            total = row.number().cast_unsigned();
            read_entry(filter.module, row)
        };
        let entries = self.query(READ, values).await?.into_iter().map(read).collect();
        Ok((entries, total))
    }

    /// Gives parked entries all their attempts anew. Returns their number.
    pub(crate) async fn retry_entries(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const RETRY: &str = concat!(
            "UPDATE outpost_outbox SET attempts = substr(attempts, 1, 0), due_ms = 0 WHERE due_ms <> 0 AND due_ms < 0 AND ",
            selected!()
        );
        self.update(RETRY, filter.values()).await
    }

    /// Deletes parked entries. Returns their number.
    pub(crate) async fn skip_entries(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const SKIP: &str = concat!("DELETE FROM outpost_outbox WHERE due_ms <> 0 AND due_ms < 0 AND ", selected!());
        self.update(SKIP, filter.values()).await
    }

    /// Deletes entries, parked or not. Returns their number.
    pub(crate) async fn discard_entries(&self, filter: &EntryFilter<'_>) -> Result<u64, StoreError> {
        const DISCARD: &str = concat!(
            "DELETE FROM outpost_outbox WHERE (module, hash, method, key, number) IN \
             (SELECT module, hash, method, key, number FROM outpost_outbox WHERE ",
            selected!(),
            " LIMIT $6)"
        );
        let mut total = 0;
        loop {
            let deleted = self.update(DISCARD, [filter.values(), vec![CHUNK.into()]].concat()).await?;
            total += deleted;
            if deleted < CHUNK as u64 {
                return Ok(total);
            }
        }
    }
}
