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

CREATE TABLE IF NOT EXISTS outpost_checkpoints (
    folder text COLLATE "C" NOT NULL,
    name text COLLATE "C" NOT NULL,
    part bigint NOT NULL,
    parts bigint NOT NULL,
    written_ms bigint NOT NULL,
    bytes bytea NOT NULL,
    PRIMARY KEY (folder, name, part)
);

-- Functions keep their plans, also behind a pooler, where a client can't keep a prepared statement. A plan may have been
-- made while a table was empty, so the settings ask for the indexes.

-- Commits a batch. Returns the places of the shards whose fences let it pass, or NULL if the batch is out of its order.
CREATE OR REPLACE FUNCTION outpost_commit(
    _writer text, _least_generation bigint, _least_batch bigint, _generation bigint, _batch bigint, _now_ms bigint,
    -- One element for each shard.
    _shards text[], _tokens text[],
    -- One element for each change. A change without a state deletes its entity.
    _places bigint[], _modules text[], _hashes bigint[], _keys bytea[], _versions bigint[], _states text[],
    _reminders bytea[], _reminder_counts bigint[], _dues_ms bigint[], _calls bytea[], _responses bytea[]
) RETURNS bigint[] LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
SET jit = off SET lock_timeout = '500ms'
AS $$
DECLARE
    _held bigint[];
BEGIN
    UPDATE outpost_writers SET generation = _generation, batch = _batch
    WHERE writer = _writer
        AND (generation, batch) >= (_least_generation, _least_batch)
        AND (generation, batch) < (_generation, _batch);
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;

    _held := ARRAY(
        SELECT asked.place
        FROM unnest(_shards, _tokens) WITH ORDINALITY AS asked(shard, token, place)
        JOIN outpost_fence AS fence ON fence.shard = asked.shard
        WHERE fence.owner || ' ' || fence.epoch || ' ' || fence.holder = asked.token
        ORDER BY fence.shard
        FOR UPDATE OF fence
    );

    -- The node's other changes wait behind this batch. So it gives up at once, and the node sends the locked row alone.
    PERFORM set_config('lock_timeout', '5ms', true);

    INSERT INTO outpost_entities (module, hash, key, version, state, changed_ms, reminders, reminder_count, due_ms)
    SELECT module, hash, key, version, state, _now_ms, reminders, reminder_count, due_ms
    FROM unnest(_places, _modules, _hashes, _keys, _versions, _states, _reminders, _reminder_counts, _dues_ms)
        AS change(place, module, hash, key, version, state, reminders, reminder_count, due_ms)
    WHERE place = ANY (_held) AND state IS NOT NULL
    ON CONFLICT (module, hash, key) DO UPDATE SET
        version = excluded.version, state = excluded.state, changed_ms = excluded.changed_ms,
        reminders = excluded.reminders, reminder_count = excluded.reminder_count, due_ms = excluded.due_ms;

    IF array_position(_states, NULL) IS NOT NULL THEN
        DELETE FROM outpost_entities AS entity
        USING unnest(_places, _modules, _hashes, _keys, _states) AS change(place, module, hash, key, state)
        WHERE change.place = ANY (_held) AND change.state IS NULL
            AND entity.module = change.module AND entity.hash = change.hash AND entity.key = change.key;
    END IF;

    IF cardinality(array_remove(_calls, NULL)) > 0 THEN
        INSERT INTO outpost_answers (module, key, call, at_ms, response)
        SELECT module, key, call, _now_ms, response
        FROM unnest(_places, _modules, _keys, _calls, _responses) AS change(place, module, key, call, response)
        WHERE place = ANY (_held) AND call IS NOT NULL
        ON CONFLICT DO NOTHING;
    END IF;

    RETURN _held;
END
$$;

-- Returns a row for each key: its entity, or the answer of a call if one is named. Each row has the writer's last batch.
-- A policy that would hide a row raises an error instead.
CREATE OR REPLACE FUNCTION outpost_load(_writer text, _modules text[], _hashes bigint[], _keys bytea[], _calls bytea[])
RETURNS TABLE (generation bigint, batch bigint, version bigint, state text, reminders bytea, at_ms bigint, response bytea)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
SET jit = off SET lock_timeout = '5s' SET row_security = off
AS $$
BEGIN
    RETURN QUERY
    SELECT own.generation, own.batch, entity.version, entity.state, entity.reminders, answer.at_ms, answer.response
    FROM unnest(_modules, _hashes, _keys, _calls) WITH ORDINALITY AS asked(module, hash, key, call, place)
    LEFT JOIN outpost_writers AS own ON own.writer = _writer
    LEFT JOIN LATERAL (
        SELECT * FROM outpost_entities AS it
        WHERE asked.call IS NULL AND it.module = asked.module AND it.hash = asked.hash AND it.key = asked.key LIMIT 1
    ) AS entity ON true
    LEFT JOIN LATERAL (
        SELECT * FROM outpost_answers AS it
        WHERE it.module = asked.module AND it.key = asked.key AND it.call = asked.call LIMIT 1
    ) AS answer ON true
    ORDER BY asked.place;
END
$$;
