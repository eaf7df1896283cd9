-- Initial SQLite schema for the built-in store. See docs/store.md for a description of the tables.

CREATE TABLE IF NOT EXISTS outpost_store (
    id TEXT NOT NULL,
    format INTEGER NOT NULL
) STRICT;

CREATE TABLE IF NOT EXISTS outpost_writers (
    writer TEXT PRIMARY KEY,
    generation INTEGER NOT NULL,
    batch INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS outpost_entities (
    module TEXT NOT NULL,
    hash INTEGER NOT NULL,
    key BLOB NOT NULL,
    version INTEGER NOT NULL,
    state TEXT NOT NULL,
    changed_ms INTEGER NOT NULL,
    reminders BLOB NOT NULL,
    reminder_count INTEGER NOT NULL,
    due_ms INTEGER,
    PRIMARY KEY (module, hash, key)
) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS outpost_entities_due ON outpost_entities (module, due_ms, hash, key) WHERE due_ms IS NOT NULL;

CREATE TABLE IF NOT EXISTS outpost_answers (
    module TEXT NOT NULL,
    key BLOB NOT NULL,
    call BLOB NOT NULL,
    at_ms INTEGER NOT NULL,
    response BLOB,
    PRIMARY KEY (module, key, call)
) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS outpost_answers_age ON outpost_answers (at_ms);

CREATE TABLE IF NOT EXISTS outpost_outbox (
    module TEXT NOT NULL,
    hash INTEGER NOT NULL,
    method TEXT NOT NULL,
    key BLOB NOT NULL,
    number INTEGER NOT NULL,
    nonce INTEGER NOT NULL,
    at_ms INTEGER NOT NULL,
    request BLOB NOT NULL,
    trace TEXT NOT NULL,
    attempts BLOB NOT NULL,
    due_ms INTEGER NOT NULL,
    PRIMARY KEY (module, hash, method, key, number)
) STRICT, WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS outpost_outbox_failed ON outpost_outbox (module, hash) WHERE due_ms <> 0;

CREATE TABLE IF NOT EXISTS outpost_checkpoints (
    folder TEXT NOT NULL,
    name TEXT NOT NULL,
    part INTEGER NOT NULL,
    parts INTEGER NOT NULL,
    written_ms INTEGER NOT NULL,
    bytes BLOB NOT NULL,
    PRIMARY KEY (folder, name, part)
) STRICT;
