-- Indexes, collections and deletion by prefix. The PostgreSQL script describes the tables.

CREATE TABLE outpost_index_entries (
    module TEXT NOT NULL,
    name TEXT NOT NULL,
    entry BLOB NOT NULL,
    hash INTEGER NOT NULL,
    key BLOB NOT NULL,
    PRIMARY KEY (module, name, entry)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_index_ranges (
    module TEXT NOT NULL,
    first_hash INTEGER NOT NULL,
    last_hash INTEGER NOT NULL,
    name TEXT NOT NULL,
    definition TEXT NOT NULL,
    is_complete INTEGER NOT NULL,
    verified_by TEXT NOT NULL,
    replaced TEXT NOT NULL,
    swept_by TEXT NOT NULL,
    next_hash INTEGER NOT NULL,
    serial INTEGER NOT NULL,
    PRIMARY KEY (module, first_hash, name)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_indexes (
    module TEXT NOT NULL,
    name TEXT NOT NULL,
    definition TEXT NOT NULL,
    build BLOB NOT NULL,
    PRIMARY KEY (module, name)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_collections (
    id BLOB PRIMARY KEY,
    module TEXT NOT NULL,
    key BLOB
) STRICT, WITHOUT ROWID;
CREATE UNIQUE INDEX outpost_collections_owner ON outpost_collections (module, key) WHERE key IS NOT NULL;
CREATE INDEX outpost_collections_deleted ON outpost_collections (module, id) WHERE key IS NULL;

CREATE TABLE outpost_collection_rows (
    id BLOB NOT NULL,
    name TEXT NOT NULL,
    entry BLOB NOT NULL,
    version INTEGER NOT NULL,
    value TEXT NOT NULL,
    PRIMARY KEY (id, name, entry)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_deletions (
    module TEXT NOT NULL,
    prefix BLOB NOT NULL,
    id INTEGER NOT NULL,
    state TEXT NOT NULL,
    requested_ms INTEGER NOT NULL,
    revision INTEGER NOT NULL UNIQUE,
    PRIMARY KEY (module, prefix)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_deletion_ranges (
    id INTEGER NOT NULL,
    first_hash INTEGER NOT NULL,
    last_hash INTEGER NOT NULL,
    PRIMARY KEY (id, first_hash, last_hash)
) STRICT, WITHOUT ROWID;
