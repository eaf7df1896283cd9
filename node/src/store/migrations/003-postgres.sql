-- The last batch of each node. This replaces `outpost_writers`, whose rows were updated in place: while an old snapshot
-- prevented vacuuming, every commit had to step over all earlier versions of its row. Here the position is part of the
-- key, so a lookup starts at the last confirmed version.
CREATE TABLE outpost_positions (
    writer text COLLATE "C" NOT NULL,
    generation bigint NOT NULL,
    batch bigint NOT NULL,
    PRIMARY KEY (writer, generation, batch)
);
INSERT INTO outpost_positions SELECT * FROM outpost_writers;

-- Every activation takes a new block of outbox sequence numbers, so it doesn't have to search for the highest in use.
CREATE TABLE outpost_activations (last_block bigint NOT NULL);
INSERT INTO outpost_activations VALUES (0);

-- These tables turn over much faster than their size suggests. Truncation is disabled where a table is often empty,
-- because it takes an exclusive lock that would stall commits.
ALTER TABLE outpost_positions SET (
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0,
    vacuum_index_cleanup = on, vacuum_truncate = off
);
ALTER TABLE outpost_outbox SET (
    autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_limit = 2000,
    vacuum_index_cleanup = on, vacuum_truncate = off
);
ALTER TABLE outpost_answers SET (
    autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_limit = 1000, vacuum_truncate = off
);
ALTER TABLE outpost_entities SET (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_limit = 1000);

-- Functions cache their query plans even behind a connection pooler, where clients cannot use prepared statements. A
-- plan must therefore be good for any table size, whatever the statistics said when it was made. To that end, the
-- functions below disable sequential scans and never join tables: the planner will happily scan the entire index of a
-- table that it believes to be empty.

-- Identifies this copy of the store. Copies and standbys share the store's ID, but differ in server, database or table.
CREATE FUNCTION outpost_instance_3() RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN to_hex((extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint)
        || '-' || to_hex(hashtext(current_database()))
        || '-' || to_hex('outpost_store'::regclass::oid::bigint);
END
$$;

-- Raises an error unless this is the expected instance and the writer's last confirmed batch is visible.
CREATE FUNCTION outpost_check_3(_instance text, _writer text, _generation bigint, _batch bigint) RETURNS void
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
BEGIN
    IF outpost_instance_3() <> _instance OR NOT EXISTS (
        SELECT FROM outpost_positions WHERE writer = _writer AND (generation, batch) >= (_generation, _batch)
    ) THEN
        RAISE 'the last commit of Outpost node % was not made in this database', _writer USING ERRCODE = 'OP001';
    END IF;
END
$$;

-- Returns the store's identity and the writer's last batch. This always writes, so it only returns on a server that is
-- able to commit. In particular, it hangs on a former primary that has lost its synchronous standby.
CREATE FUNCTION outpost_register_3(_writer text, OUT _id text, OUT _instance text, OUT _generation bigint, OUT _batch bigint)
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off SET lock_timeout = '500ms'
AS $$
BEGIN
    -- The node may have abandoned a session in the middle of a batch. The server might never notice, and that session
    -- would keep its locks. A row's `xmax` is the ID of the transaction that is updating it.
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = session_user AND backend_xid = (
        SELECT xmax FROM outpost_positions WHERE writer = _writer ORDER BY generation DESC, batch DESC LIMIT 1
    );
    -- The primary key doesn't prevent two rows for one writer, so serialize the check and the insert.
    PERFORM pg_advisory_xact_lock(hashtextextended(_writer, 0));
    SELECT generation, batch INTO _generation, _batch FROM outpost_positions
    WHERE writer = _writer ORDER BY generation DESC, batch DESC LIMIT 1;
    IF FOUND THEN
        UPDATE outpost_positions SET batch = batch
        WHERE writer = _writer AND (generation, batch) >= (_generation, _batch)
        RETURNING generation, batch INTO STRICT _generation, _batch;
    ELSE
        INSERT INTO outpost_positions VALUES (_writer, 0, 0) RETURNING generation, batch INTO _generation, _batch;
    END IF;
    SELECT id INTO STRICT _id FROM outpost_store;
    _instance := outpost_instance_3();
END
$$;

-- Commits a batch, or raises an error if it is out of order or meant for another instance. Returns the indices of the
-- shards that passed the fence check, and of the changes that were skipped because their outbox entries had already
-- been deleted.
CREATE FUNCTION outpost_commit_3(
    _instance text, _writer text, _min_generation bigint, _min_batch bigint, _generation bigint, _batch bigint,
    _now_ms bigint,
    -- One element per shard.
    _shards text[], _tokens text[],
    -- One element per change. `_places` holds the index of its shard. A NULL state deletes the entity.
    _places bigint[], _modules text[], _hashes bigint[], _keys bytea[], _versions bigint[], _states text[],
    _reminders bytea[], _reminder_counts bigint[], _dues_ms bigint[], _calls bytea[], _responses bytea[],
    -- One element per new outbox entry.
    _sent_changes bigint[], _sent_modules text[], _sent_hashes bigint[], _sent_receivers text[], _sent_streams bytea[],
    _sent_numbers bigint[], _sent_nonces bigint[], _sent_ats_ms bigint[], _sent_requests bytea[], _sent_traces text[],
    _sent_methods text[], _sent_keys bytea[],
    -- One element per outbox entry that is consumed by a change or updated by a report. For reports, the change is
    -- NULL. If attempts is NULL, the entry is deleted.
    _edit_places bigint[], _edit_changes bigint[], _edit_modules text[], _edit_hashes bigint[], _edit_receivers text[],
    _edit_streams bytea[], _edit_numbers bigint[], _edit_nonces bigint[], _edit_attempts bytea[], _edit_dues_ms bigint[],
    OUT _held bigint[], OUT _duplicates bigint[]
) LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '500ms'
AS $$
DECLARE
    _row record;
BEGIN
    _duplicates := '{}';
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

    IF cardinality(_edit_places) > 0 THEN
        FOR _row IN
            SELECT * FROM unnest(
                _edit_places, _edit_changes, _edit_modules, _edit_hashes, _edit_receivers, _edit_streams, _edit_numbers,
                _edit_nonces, _edit_attempts, _edit_dues_ms
            ) AS edit(place, change, module, hash, receiver, stream, number, nonce, attempts, due_ms)
            WHERE place = ANY (_held)
        LOOP
            IF _row.attempts IS NULL THEN
                DELETE FROM outpost_outbox
                WHERE module = _row.module AND hash = _row.hash AND receiver = _row.receiver
                    AND stream = _row.stream AND number = _row.number AND nonce = _row.nonce;
            ELSE
                UPDATE outpost_outbox SET attempts = _row.attempts, due_ms = _row.due_ms
                WHERE module = _row.module AND hash = _row.hash AND receiver = _row.receiver
                    AND stream = _row.stream AND number = _row.number AND nonce = _row.nonce;
            END IF;
            IF NOT FOUND AND _row.change IS NOT NULL THEN
                _duplicates := _duplicates || _row.change;
                -- Shard indices start at 1, so setting this to 0 makes the statements below skip the change.
                _places[_row.change] := 0;
            END IF;
        END LOOP;
    END IF;

    IF cardinality(_sent_changes) > 0 THEN
        INSERT INTO outpost_outbox (
            module, hash, receiver, stream, number, nonce, at_ms, request, trace, attempts, due_ms, method, key
        )
        SELECT module, hash, receiver, stream, number, nonce, at_ms, request, trace, '', 0, method, key
        FROM unnest(
            _sent_changes, _sent_modules, _sent_hashes, _sent_receivers, _sent_streams, _sent_numbers, _sent_nonces,
            _sent_ats_ms, _sent_requests, _sent_traces, _sent_methods, _sent_keys
        ) AS sent(change, module, hash, receiver, stream, number, nonce, at_ms, request, trace, method, key)
        WHERE _places[change] = ANY (_held)
        ON CONFLICT DO NOTHING;
    END IF;

    INSERT INTO outpost_entities (module, hash, key, version, state, changed_ms, reminders, reminder_count, due_ms)
    SELECT module, hash, key, version, state, _now_ms, reminders, reminder_count, due_ms
    FROM unnest(_places, _modules, _hashes, _keys, _versions, _states, _reminders, _reminder_counts, _dues_ms)
        AS change(place, module, hash, key, version, state, reminders, reminder_count, due_ms)
    WHERE place = ANY (_held) AND state IS NOT NULL
    ON CONFLICT (module, hash, key) DO UPDATE SET
        version = excluded.version, state = excluded.state, changed_ms = excluded.changed_ms,
        reminders = excluded.reminders, reminder_count = excluded.reminder_count, due_ms = excluded.due_ms;

    IF array_position(_versions, NULL) IS NOT NULL THEN
        FOR _row IN
            SELECT * FROM unnest(_places, _modules, _hashes, _keys, _versions) AS change(place, module, hash, key, version)
            WHERE place = ANY (_held) AND version IS NULL
        LOOP
            DELETE FROM outpost_entities WHERE module = _row.module AND hash = _row.hash AND key = _row.key;
        END LOOP;
    END IF;

    IF cardinality(array_remove(_calls, NULL)) > 0 THEN
        INSERT INTO outpost_answers (module, key, call, at_ms, response)
        SELECT module, key, call, _now_ms, response
        FROM unnest(_places, _modules, _keys, _calls, _responses) AS change(place, module, key, call, response)
        WHERE place = ANY (_held) AND call IS NOT NULL
        ON CONFLICT DO NOTHING;
    END IF;
END
$$;

-- Returns one row per key, containing either the entity or, if a call is given, its cached response. Row-level security
-- policies raise an error instead of silently hiding rows.
CREATE FUNCTION outpost_load_3(
    _instance text, _writer text, _generation bigint, _batch bigint,
    _modules text[], _hashes bigint[], _keys bytea[], _calls bytea[]
) RETURNS TABLE (version bigint, state text, reminders bytea, at_ms bigint, response bytea)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '5s' SET row_security = off
AS $$
BEGIN
    PERFORM outpost_check_3(_instance, _writer, _generation, _batch);
    -- `LIMIT` keeps the planner from turning the subqueries into joins.
    RETURN QUERY
    SELECT entity.version, entity.state, entity.reminders, answer.at_ms, answer.response
    FROM unnest(_modules, _hashes, _keys, _calls) WITH ORDINALITY AS asked(module, hash, key, call, place)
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
