-- The part of `outpost_commit_5` that is needed for a batch that only writes entity rows. For a small batch, about a
-- third of that function's time goes into parsing, planning and binding its many parameters.
CREATE FUNCTION outpost_commit_rows_7(
    _instance text, _writer text, _min_generation bigint, _min_batch bigint, _generation bigint, _batch bigint,
    _now_ms bigint,
    -- One element per shard.
    _shards text[], _tokens text[],
    -- One element per change. `_places` holds the index of its shard.
    _places bigint[], _modules text[], _hashes bigint[], _keys bytea[], _versions bigint[], _states text[],
    _reminders bytea[], _reminder_counts bigint[], _dues_ms bigint[],
    OUT _held bigint[]
) LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '500ms'
AS $$
BEGIN
    UPDATE outpost_positions SET generation = _generation, batch = _batch
    WHERE writer = _writer
        AND (generation, batch) >= (_min_generation, _min_batch)
        AND (generation, batch) < (_generation, _batch);
    IF NOT FOUND OR outpost_instance_3() <> _instance THEN
        RAISE 'batch from Outpost node % does not follow its last commit in this database', _writer USING ERRCODE = 'OP001';
    END IF;

    -- The locking clause keeps the planner from turning the subquery into a join. Sorting prevents deadlocks.
    _held := ARRAY(
        SELECT asked.place
        FROM (SELECT * FROM unnest(_shards, _tokens) WITH ORDINALITY AS it(shard, token, place) ORDER BY shard) AS asked,
        LATERAL (
            SELECT FROM outpost_fence
            WHERE shard = asked.shard AND owner || ' ' || epoch || ' ' || holder = asked.token FOR UPDATE
        ) AS fence
    );

    -- This batch blocks the node's other writes, so fail fast on a locked row. The node will retry that row separately.
    PERFORM set_config('lock_timeout', '5ms', true);

    INSERT INTO outpost_entities (module, hash, key, version, state, changed_ms, reminders, reminder_count, due_ms)
    SELECT module, hash, key, version, state, _now_ms, reminders, reminder_count, due_ms
    FROM unnest(_places, _modules, _hashes, _keys, _versions, _states, _reminders, _reminder_counts, _dues_ms)
        AS change(place, module, hash, key, version, state, reminders, reminder_count, due_ms)
    WHERE place = ANY (_held)
    ON CONFLICT (module, hash, key) DO UPDATE SET
        version = excluded.version, state = excluded.state, changed_ms = excluded.changed_ms,
        reminders = excluded.reminders, reminder_count = excluded.reminder_count, due_ms = excluded.due_ms;
END
$$;

-- With its default compression method, PostgreSQL spends most of a large commit on compressing the state. Changing the
-- method of the columns would lock their tables, so change it for the functions that write them.
IF EXISTS (SELECT FROM pg_settings WHERE name = 'default_toast_compression' AND 'lz4' = ANY (enumvals)) THEN
    ALTER FUNCTION outpost_commit_5 SET default_toast_compression = lz4;
    ALTER FUNCTION outpost_commit_rows_7 SET default_toast_compression = lz4;
END IF;
