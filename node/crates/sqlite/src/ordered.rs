//! Reads and writes index entries and collection rows in SQLite.

use outpost_proto::shard::{AsKey as _, Key};
use outpost_store::{
    batch::{CollectionEdits, EntityChange, IndexAction, IndexEdit, RowEdit, RowValue},
    range_read::{MAX_PAGE_BYTES, RangePage, RangeRead, RangeRow, RangeSource},
};
use rusqlite::{Connection, OptionalExtension as _, params};

/// Returns the name of a unique index in which another entity holds a value that `change` claims.
pub(crate) fn find_conflict(sql: &Connection, module: &str, change: &EntityChange) -> rusqlite::Result<Option<String>> {
    const HELD: &str =
        "SELECT 1 FROM outpost_index_entries WHERE module = ?1 AND name = ?2 AND entry = ?3 AND key <> ?4";
    for IndexEdit { name, entry, action, .. } in &change.index_edits {
        if *action == IndexAction::Claim
            && sql.prepare_cached(HELD)?.exists(params![module, name, entry, change.key.as_bytes()])?
        {
            return Ok(Some(name.clone()));
        }
    }
    Ok(None)
}

pub(crate) fn write(sql: &Connection, module: &str, change: &EntityChange) -> rusqlite::Result<()> {
    const ADD: &str = "INSERT INTO outpost_index_entries (module, name, entry, key, hash) VALUES (?1, ?2, ?3, ?4, ?5) \
                       ON CONFLICT DO NOTHING";
    const REMOVE: &str =
        "DELETE FROM outpost_index_entries WHERE module = ?1 AND name = ?2 AND entry = ?3 AND key = ?4";
    for edit in change.all_index_edits() {
        let IndexEdit { name, entry, action, .. } = edit;
        let key = edit.target(&change.key);
        match action {
            IndexAction::Remove => sql.prepare_cached(REMOVE)?.execute(params![module, name, entry, key])?,
            IndexAction::Add | IndexAction::Claim => {
                sql.prepare_cached(ADD)?.execute(params![module, name, entry, key, change.key.key_hash()])?
            }
        };
    }
    write_rows(sql, module, change.key.as_bytes(), &change.collections)
}

fn write_rows(sql: &Connection, module: &str, key: &[u8], edits: &CollectionEdits) -> rusqlite::Result<()> {
    const DETACH: &str = "UPDATE outpost_collections SET key = NULL WHERE module = ?1 AND key = ?2 AND id IS NOT ?3";
    const ATTACH: &str = "INSERT INTO outpost_collections (module, key, id) VALUES (?1, ?2, ?3) ON CONFLICT DO NOTHING";
    const PUT: &str = "INSERT INTO outpost_collection_rows (id, name, entry, version, value) \
         VALUES (?1, ?2, ?3, ?4, CAST(?5 AS TEXT)) ON CONFLICT DO UPDATE SET version = ?4, value = excluded.value";
    const REMOVE: &str = "DELETE FROM outpost_collection_rows WHERE id = ?1 AND name = ?2 AND entry = ?3";
    let CollectionEdits { id, is_new_id, rows, .. } = edits;
    if *is_new_id {
        sql.prepare_cached(DETACH)?.execute(params![module, key, id])?;
        if id.is_some() {
            sql.prepare_cached(ATTACH)?.execute(params![module, key, id])?;
        }
    }
    for RowEdit { name, entry, value } in rows {
        match value {
            Some(RowValue { version, json }) => {
                sql.prepare_cached(PUT)?.execute(params![id, name, entry, version, &json[..]])?
            }
            None => sql.prepare_cached(REMOVE)?.execute(params![id, name, entry])?,
        };
    }
    Ok(())
}

macro_rules! index_page {
    ($direction:literal) => {
        concat!(
            "SELECT it.entry, it.key, entity.version, entity.state FROM outpost_index_entries AS it ",
            "LEFT JOIN outpost_entities AS entity ON (entity.module, entity.hash, entity.key) = (it.module, it.hash, it.key) ",
            "WHERE it.module = ?1 AND it.name = ?2 AND it.entry >= ?3 AND it.entry < ?4 ORDER BY it.entry ",
            $direction
        )
    };
}

/// See `outpost_read_rows`, which does the same on PostgreSQL.
macro_rules! row_index_page {
    ($direction:literal) => {
        concat!(
            "SELECT it.entry, coalesce(owner.key, x''), indexed_row.version, indexed_row.value ",
            "FROM outpost_index_entries AS it ",
            "LEFT JOIN outpost_collections AS owner ON owner.id = substr(it.key, 1, 16) AND owner.key IS NOT NULL ",
            "LEFT JOIN outpost_collection_rows AS indexed_row ",
            "ON (indexed_row.id, indexed_row.name, indexed_row.entry) = (owner.id, ?5, substr(it.key, 17)) ",
            "WHERE it.module = ?1 AND it.name = ?2 AND it.entry >= ?3 AND it.entry < ?4 ORDER BY it.entry ",
            $direction
        )
    };
}

macro_rules! collection_page {
    ($direction:literal) => {
        concat!(
            "SELECT entry, x'', version, value FROM outpost_collection_rows ",
            "WHERE id = ?1 AND name = ?2 AND entry >= ?3 AND entry < ?4 ORDER BY entry ",
            $direction
        )
    };
}

pub(crate) fn read(sql: &Connection, read: &RangeRead) -> rusqlite::Result<RangePage> {
    let RangeRead { module, name, source, from, to, is_descending, limit, is_count } = read;
    let Some(id) = source_id(sql, read)? else { return Ok(RangePage::default()) };
    if *is_count {
        return Ok(RangePage { count: count(sql, read, &id)?, id: Some(id), rows: Vec::new() });
    }
    let mut statement = sql.prepare_cached(match (source, is_descending) {
        (RangeSource::Index { collection: None, .. }, false) => index_page!("ASC"),
        (RangeSource::Index { collection: None, .. }, true) => index_page!("DESC"),
        (RangeSource::Index { collection: Some(_), .. }, false) => row_index_page!("ASC"),
        (RangeSource::Index { collection: Some(_), .. }, true) => row_index_page!("DESC"),
        (RangeSource::Collection { .. }, false) => collection_page!("ASC"),
        (RangeSource::Collection { .. }, true) => collection_page!("DESC"),
    })?;
    let mut found = match source {
        RangeSource::Index { collection: None, .. } => statement.query(params![&**module, name, from, to])?,
        RangeSource::Index { collection, .. } => statement.query(params![&**module, name, from, to, collection])?,
        RangeSource::Collection { .. } => statement.query(params![id, name, from, to])?,
    };
    let mut rows = Vec::new();
    let mut bytes = 0;
    while rows.len() < *limit
        && bytes <= MAX_PAGE_BYTES
        && let Some(row) = found.next()?
    {
        let row = range_row(row)?;
        bytes += row.size();
        rows.push(row);
    }
    Ok(RangePage { id: Some(id), rows, count: 0 })
}

fn count(sql: &Connection, read: &RangeRead, id: &[u8]) -> rusqlite::Result<u32> {
    const ENTRIES: &str = "SELECT count(*) FROM (SELECT 1 FROM outpost_index_entries \
         WHERE module = ?1 AND name = ?2 AND entry >= ?3 AND entry < ?4 LIMIT ?5)";
    const ROWS: &str = "SELECT count(*) FROM (SELECT 1 FROM outpost_collection_rows \
         WHERE id = ?1 AND name = ?2 AND entry >= ?3 AND entry < ?4 LIMIT ?5)";
    let RangeRead { module, name, source, from, to, .. } = read;
    let limit = read.limit as i64;
    match source {
        RangeSource::Index { .. } => {
            sql.prepare_cached(ENTRIES)?.query_one(params![&**module, name, from, to, limit], |row| row.get(0))
        }
        RangeSource::Collection { .. } => {
            sql.prepare_cached(ROWS)?.query_one(params![id, name, from, to, limit], |row| row.get(0))
        }
    }
}

fn source_id(
    sql: &Connection,
    RangeRead { module, name, source, .. }: &RangeRead,
) -> rusqlite::Result<Option<Vec<u8>>> {
    const BUILD: &str = "SELECT build FROM outpost_indexes WHERE module = ?1 AND name = ?2 AND definition = ?3";
    const COLLECTIONS: &str = "SELECT id FROM outpost_collections WHERE module = ?1 AND key = ?2";
    let id = match source {
        RangeSource::Index { definition, .. } => {
            sql.prepare_cached(BUILD)?.query_one(params![&**module, name, &**definition], |row| row.get(0))
        }
        RangeSource::Collection { key } => {
            sql.prepare_cached(COLLECTIONS)?.query_one(params![&**module, key.as_bytes()], |row| row.get(0))
        }
    };
    id.optional()
}

fn range_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<RangeRow> {
    let mut value = None;
    if let Some(version) = row.get(2)? {
        value = Some(RowValue { version, json: row.get::<_, String>(3)?.into() });
    }
    Ok(RangeRow { entry: row.get(0)?, key: Key::new(&row.get::<_, Vec<u8>>(1)?), value })
}
