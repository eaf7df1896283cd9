-- The built-in store on PostgreSQL. docs/store.md explains the tables.

CREATE TABLE IF NOT EXISTS outpost_store (
    id text NOT NULL,
    format bigint NOT NULL
);

CREATE TABLE IF NOT EXISTS outpost_writers (
    writer text PRIMARY KEY,
    generation bigint NOT NULL,
    batch bigint NOT NULL
);

-- A state is JSON as text: `jsonb` would refuse some strings, and change some numbers. With room left in a page, an update
-- changes no index.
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

-- Most rows last for milliseconds, so the table needs a vacuum far more often than its size would say.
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
-- Numbers the events of modules with tables of their own.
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
