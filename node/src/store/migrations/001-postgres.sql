-- Initial PostgreSQL schema for the built-in store. See docs/store.md for a description of the tables.

CREATE TABLE IF NOT EXISTS outpost_store (
    id text NOT NULL,
    format bigint NOT NULL
);

CREATE TABLE IF NOT EXISTS outpost_writers (
    writer text PRIMARY KEY,
    generation bigint NOT NULL,
    batch bigint NOT NULL
);

-- State is stored as `text` because `jsonb` rejects some strings and normalizes some numbers. The reduced fill factor
-- leaves free space in each page, so that updates don't have to touch the indexes.
CREATE TABLE IF NOT EXISTS outpost_entities (
    module text COLLATE "C" NOT NULL,
    hash bigint NOT NULL,
    key bytea NOT NULL,
    version bigint NOT NULL,
    state text NOT NULL,
    changed_ms bigint NOT NULL,
    reminders bytea NOT NULL,
    reminder_count bigint NOT NULL,
    due_ms bigint,
    PRIMARY KEY (module, hash, key)
) WITH (fillfactor = 80);
CREATE INDEX IF NOT EXISTS outpost_entities_due ON outpost_entities (module, due_ms, hash, key) WHERE due_ms IS NOT NULL;

CREATE TABLE IF NOT EXISTS outpost_answers (
    module text COLLATE "C" NOT NULL,
    key bytea NOT NULL,
    call bytea NOT NULL,
    at_ms bigint NOT NULL,
    response bytea,
    PRIMARY KEY (module, key, call)
);
CREATE INDEX IF NOT EXISTS outpost_answers_age ON outpost_answers (at_ms);

-- Most rows only live for milliseconds, so this table must be vacuumed far more often than its size suggests.
CREATE TABLE IF NOT EXISTS outpost_outbox (
    module text COLLATE "C" NOT NULL,
    hash bigint NOT NULL,
    method text COLLATE "C" NOT NULL,
    key bytea NOT NULL,
    number bigint NOT NULL,
    nonce bigint NOT NULL,
    at_ms bigint NOT NULL,
    request bytea NOT NULL,
    trace text NOT NULL,
    attempts bytea NOT NULL,
    due_ms bigint NOT NULL,
    PRIMARY KEY (module, hash, method, key, number)
) WITH (autovacuum_vacuum_scale_factor = 0.01);
CREATE INDEX IF NOT EXISTS outpost_outbox_failed ON outpost_outbox (module, hash) WHERE due_ms <> 0;
-- Sequence numbers for events published by modules that manage their own tables.
CREATE SEQUENCE IF NOT EXISTS outpost_outbox_numbers;

CREATE TABLE IF NOT EXISTS outpost_checkpoints (
    folder text COLLATE "C" NOT NULL,
    name text COLLATE "C" NOT NULL,
    part bigint NOT NULL,
    parts bigint NOT NULL,
    written_ms bigint NOT NULL,
    bytes bytea NOT NULL,
    PRIMARY KEY (folder, name, part)
);
