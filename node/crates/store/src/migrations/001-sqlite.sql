-- The SQLite schema of the built-in store. The PostgreSQL script describes the tables.

CREATE TABLE outpost_store (
    id TEXT NOT NULL,
    schema_version INTEGER NOT NULL
) STRICT;

CREATE TABLE outpost_cluster (
    singleton INTEGER PRIMARY KEY,
    name TEXT NOT NULL,
    secret_id TEXT NOT NULL,
    position INTEGER NOT NULL,
    entry_id INTEGER NOT NULL,
    snapshot_position INTEGER NOT NULL,
    snapshot TEXT NOT NULL
) STRICT;

CREATE TABLE outpost_log (
    position INTEGER PRIMARY KEY,
    id INTEGER NOT NULL,
    entry TEXT NOT NULL
) STRICT;

CREATE TABLE outpost_leases (
    node TEXT NOT NULL,
    generation INTEGER NOT NULL,
    sequence INTEGER NOT NULL,
    is_leased INTEGER NOT NULL,
    lease_ms INTEGER NOT NULL,
    applied INTEGER NOT NULL,
    is_serving INTEGER NOT NULL,
    is_outnumbered INTEGER NOT NULL,
    is_idle INTEGER NOT NULL,
    claim INTEGER NOT NULL,
    address TEXT NOT NULL,
    PRIMARY KEY (node, generation)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_positions (
    writer TEXT PRIMARY KEY,
    generation INTEGER NOT NULL,
    batch INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_entities (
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
CREATE INDEX outpost_entities_due ON outpost_entities (module, due_ms, hash, key) WHERE due_ms IS NOT NULL;

CREATE TABLE outpost_answers (
    module TEXT NOT NULL,
    key BLOB NOT NULL,
    call BLOB NOT NULL,
    at_ms INTEGER NOT NULL,
    response BLOB,
    PRIMARY KEY (module, key, call)
) STRICT, WITHOUT ROWID;
CREATE INDEX outpost_answers_age ON outpost_answers (at_ms);

CREATE TABLE outpost_outbox (
    module TEXT NOT NULL,
    hash INTEGER NOT NULL,
    receiver TEXT NOT NULL,
    stream BLOB NOT NULL,
    number INTEGER NOT NULL,
    nonce INTEGER NOT NULL,
    at_ms INTEGER NOT NULL,
    request BLOB NOT NULL,
    trace TEXT NOT NULL,
    attempts BLOB NOT NULL,
    due_ms INTEGER NOT NULL,
    method TEXT NOT NULL,
    key BLOB NOT NULL,
    PRIMARY KEY (module, hash, receiver, stream, number)
) STRICT, WITHOUT ROWID;
CREATE INDEX outpost_outbox_failed ON outpost_outbox (module, hash) WHERE due_ms <> 0;

CREATE TABLE outpost_jobs (
    id TEXT NOT NULL UNIQUE,
    number INTEGER PRIMARY KEY,
    nonce INTEGER NOT NULL,
    priority INTEGER NOT NULL,
    created_ms INTEGER NOT NULL,
    due_ms INTEGER NOT NULL,
    since_ms INTEGER NOT NULL,
    deadline_ms INTEGER NOT NULL,
    expires_ms INTEGER NOT NULL DEFAULT 0,
    claim INTEGER NOT NULL DEFAULT 0,
    generation INTEGER NOT NULL DEFAULT 0,
    mark INTEGER NOT NULL DEFAULT 0,
    holds_key INTEGER NOT NULL DEFAULT 0,
    state TEXT NOT NULL,
    queue TEXT NOT NULL,
    key BLOB NOT NULL,
    node TEXT NOT NULL DEFAULT '',
    sender TEXT NOT NULL,
    sender_key BLOB NOT NULL,
    receiver_key BLOB NOT NULL,
    reply_to TEXT NOT NULL,
    error TEXT NOT NULL DEFAULT '',
    history BLOB NOT NULL DEFAULT x'',
    attempts BLOB NOT NULL DEFAULT x'',
    outcome BLOB NOT NULL DEFAULT x'',
    stream BLOB NOT NULL DEFAULT x'',
    payload BLOB NOT NULL
) STRICT;
CREATE INDEX outpost_jobs_ready ON outpost_jobs (queue, key, priority DESC, number) WHERE state = 'ready';
CREATE INDEX outpost_jobs_waiting ON outpost_jobs (state, queue, due_ms)
    WHERE state = 'scheduled' OR state = 'running' OR state = 'dead-letter' OR state = 'blocked';
CREATE INDEX outpost_jobs_finished ON outpost_jobs (expires_ms) WHERE expires_ms > 0;
CREATE INDEX outpost_jobs_deadlines ON outpost_jobs (deadline_ms) WHERE deadline_ms > 0;
CREATE INDEX outpost_jobs_holds ON outpost_jobs (queue, key) WHERE holds_key = 1;
CREATE INDEX outpost_jobs_senders ON outpost_jobs (sender, sender_key) WHERE length(sender_key) > 0 AND expires_ms = 0;

CREATE TABLE outpost_queues (
    name TEXT PRIMARY KEY,
    version INTEGER NOT NULL,
    next_us INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_queue_keys (
    name TEXT NOT NULL,
    key BLOB NOT NULL,
    next_us INTEGER NOT NULL,
    limits TEXT NOT NULL,
    PRIMARY KEY (name, key)
) STRICT, WITHOUT ROWID;

CREATE TABLE outpost_activations (last_block INTEGER NOT NULL) STRICT;
INSERT INTO outpost_activations VALUES (0);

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
