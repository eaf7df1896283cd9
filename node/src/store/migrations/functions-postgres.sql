-- Functions for the current schema, reinstalled after every migration. If the parameters of a function change, it must
-- be given a new name.

-- Functions cache their query plans even behind a connection pooler, where clients cannot use prepared statements.
-- A plan may have been created while a table was still empty, so the planner settings below force index scans.

-- Commits a batch. Returns the indices of the shards that passed the fence check, or NULL if the batch is out of order.
-- Also returns the indices of changes that were skipped because their outbox entries had already been deleted.
CREATE OR REPLACE FUNCTION outpost_commit_2(
    _writer text, _least_generation bigint, _least_batch bigint, _generation bigint, _batch bigint, _now_ms bigint,
    -- One element per shard.
    _shards text[], _tokens text[],
    -- One element per change. A NULL state deletes the entity.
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
    OUT _held bigint[], OUT _repeats bigint[]
) LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
SET jit = off SET lock_timeout = '500ms'
AS $$
DECLARE
    _repeat bigint;
BEGIN
    _repeats := '{}';
    UPDATE outpost_writers SET generation = _generation, batch = _batch
    WHERE writer = _writer
        AND (generation, batch) >= (_least_generation, _least_batch)
        AND (generation, batch) < (_generation, _batch);
    IF NOT FOUND THEN
        RETURN;
    END IF;

    _held := ARRAY(
        SELECT asked.place
        FROM unnest(_shards, _tokens) WITH ORDINALITY AS asked(shard, token, place)
        JOIN outpost_fence AS fence ON fence.shard = asked.shard
        WHERE fence.owner || ' ' || fence.epoch || ' ' || fence.holder = asked.token
        ORDER BY fence.shard
        FOR UPDATE OF fence
    );

    -- This batch blocks the node's other writes, so fail fast on a locked row. The node will retry that row separately.
    PERFORM set_config('lock_timeout', '5ms', true);

    IF array_remove(_edit_changes, NULL) <> '{}' THEN
        WITH taker AS (
            SELECT * FROM unnest(
                _edit_places, _edit_changes, _edit_modules, _edit_hashes, _edit_receivers, _edit_streams, _edit_numbers, _edit_nonces
            ) AS edit(place, change, module, hash, receiver, stream, number, nonce)
            WHERE change IS NOT NULL AND place = ANY (_held)
        ), taken AS (
            DELETE FROM outpost_outbox AS entry USING taker
            WHERE (entry.module, entry.hash, entry.receiver, entry.stream, entry.number, entry.nonce)
                = (taker.module, taker.hash, taker.receiver, taker.stream, taker.number, taker.nonce)
            RETURNING taker.change
        )
        SELECT ARRAY(SELECT change FROM taker EXCEPT SELECT change FROM taken) INTO _repeats;
        -- Shard indices start at 1, so setting this to 0 makes the statements below skip the change.
        FOREACH _repeat IN ARRAY _repeats LOOP
            _places[_repeat] := 0;
        END LOOP;
    END IF;

    IF array_position(_edit_changes, NULL) IS NOT NULL THEN
        WITH report AS (
            SELECT * FROM unnest(
                _edit_places, _edit_changes, _edit_modules, _edit_hashes, _edit_receivers, _edit_streams, _edit_numbers, _edit_nonces,
                _edit_attempts, _edit_dues_ms
            ) AS edit(place, change, module, hash, receiver, stream, number, nonce, attempts, due_ms)
            WHERE change IS NULL AND place = ANY (_held)
        ), delivered AS (
            DELETE FROM outpost_outbox AS entry USING report
            WHERE report.attempts IS NULL AND (entry.module, entry.hash, entry.receiver, entry.stream, entry.number, entry.nonce)
                = (report.module, report.hash, report.receiver, report.stream, report.number, report.nonce)
        )
        UPDATE outpost_outbox AS entry SET attempts = report.attempts, due_ms = report.due_ms FROM report
        WHERE report.attempts IS NOT NULL AND (entry.module, entry.hash, entry.receiver, entry.stream, entry.number, entry.nonce)
            = (report.module, report.hash, report.receiver, report.stream, report.number, report.nonce);
    END IF;

    IF cardinality(_sent_changes) > 0 THEN
        INSERT INTO outpost_outbox
        SELECT module, hash, receiver, stream, number, nonce, at_ms, request, trace, '', 0, method, key
        FROM unnest(
            _sent_changes, _sent_modules, _sent_hashes, _sent_receivers, _sent_streams, _sent_numbers, _sent_nonces, _sent_ats_ms,
            _sent_requests, _sent_traces, _sent_methods, _sent_keys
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
END
$$;

-- Returns one row per key, containing either the entity or, if a call is given, its cached response. Every row also
-- includes the writer's last batch. Row-level security policies raise an error instead of silently hiding rows.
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
