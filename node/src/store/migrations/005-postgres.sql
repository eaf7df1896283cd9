-- Extends `outpost_commit_4` with replies. A call becomes its reply in a single update, after which later attempts of
-- the call no longer find it.
CREATE FUNCTION outpost_commit_5(
    _instance text, _writer text, _min_generation bigint, _min_batch bigint, _generation bigint, _batch bigint,
    _now_ms bigint,
    -- One element per shard.
    _shards text[], _tokens text[],
    -- One element per change. `_places` holds the index of its shard. A NULL version deletes the entity, and a NULL
    -- state with a version leaves it unchanged.
    _places bigint[], _modules text[], _hashes bigint[], _keys bytea[], _versions bigint[], _states text[],
    _reminders bytea[], _reminder_counts bigint[], _dues_ms bigint[], _calls bytea[], _responses bytea[],
    -- One element per new outbox entry.
    _sent_changes bigint[], _sent_modules text[], _sent_hashes bigint[], _sent_receivers text[], _sent_streams bytea[],
    _sent_numbers bigint[], _sent_nonces bigint[], _sent_ats_ms bigint[], _sent_requests bytea[], _sent_traces text[],
    _sent_methods text[], _sent_keys bytea[],
    -- One element per outbox entry that is consumed by a change or updated by a report. For reports, the change is
    -- NULL. With a reply, the entry becomes that reply. Otherwise, it is deleted if attempts is NULL.
    _edit_places bigint[], _edit_changes bigint[], _edit_modules text[], _edit_hashes bigint[], _edit_receivers text[],
    _edit_streams bytea[], _edit_numbers bigint[], _edit_nonces bigint[], _edit_attempts bytea[], _edit_dues_ms bigint[],
    _edit_reply_methods text[], _edit_replies bytea[],
    -- One element per index entry. The action is 0 to remove the entry, 1 to add it, and 2 to claim a unique value.
    _index_changes bigint[], _index_modules text[], _index_hashes bigint[], _index_keys bytea[], _index_names text[],
    _index_entries bytea[], _index_actions bigint[],
    -- One element per entity whose collections are replaced. The new ID is NULL if the entity has none left.
    _owner_changes bigint[], _owner_modules text[], _owner_keys bytea[], _owner_ids bytea[],
    -- One element per collection row. A NULL version deletes the row.
    _row_changes bigint[], _row_ids bytea[], _row_names text[], _row_entries bytea[], _row_versions bigint[],
    _row_values text[],
    OUT _held bigint[], OUT _duplicates bigint[], OUT _rejected bigint[], OUT _rejections text[]
) LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '500ms'
AS $$
DECLARE
    _row record;
    _edit integer;
    _rejection text;
BEGIN
    _duplicates := '{}';
    _rejected := '{}';
    _rejections := '{}';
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

    IF 2 = ANY (_index_actions) THEN
        FOR _row IN
            SELECT change, module, hash, key, array_agg(name) AS names, array_agg(entry) AS entries
            FROM unnest(
                _index_changes, _index_modules, _index_hashes, _index_keys, _index_names, _index_entries, _index_actions
            ) AS claim(change, module, hash, key, name, entry, action)
            WHERE action = 2 AND _places[change] = ANY (_held)
            GROUP BY change, module, hash, key ORDER BY change
        LOOP
            -- A duplicate delivery must not claim anything.
            _edit := array_position(_edit_changes, _row.change);
            IF _edit IS NOT NULL THEN
                PERFORM FROM outpost_outbox
                WHERE module = _edit_modules[_edit] AND hash = _edit_hashes[_edit] AND receiver = _edit_receivers[_edit]
                    AND stream = _edit_streams[_edit] AND number = _edit_numbers[_edit] AND nonce = _edit_nonces[_edit]
                FOR UPDATE;
                CONTINUE WHEN NOT FOUND;
            END IF;
            _rejection := outpost_claim_4(_row.module, _row.hash, _row.key, _row.names, _row.entries);
            IF _rejection IS NOT NULL THEN
                _rejected := _rejected || _row.change;
                _rejections := _rejections || _rejection;
                -- Shard indices start at 1, so setting this to 0 makes the statements below skip the change.
                _places[_row.change] := 0;
            END IF;
        END LOOP;
    END IF;

    IF cardinality(_edit_places) > 0 THEN
        FOR _row IN
            SELECT * FROM unnest(
                _edit_places, _edit_changes, _edit_modules, _edit_hashes, _edit_receivers, _edit_streams, _edit_numbers,
                _edit_nonces, _edit_attempts, _edit_dues_ms, _edit_reply_methods, _edit_replies
            ) AS edit(place, change, module, hash, receiver, stream, number, nonce, attempts, due_ms, method, reply)
            WHERE place = ANY (_held) AND (change IS NULL OR change <> ALL (_rejected))
                AND num_nonnulls(change, attempts, reply) > 0
        LOOP
            IF _row.reply IS NOT NULL THEN
                UPDATE outpost_outbox SET
                    receiver = '~replies', nonce = ~nonce, method = _row.method, request = request || _row.reply,
                    at_ms = _now_ms, attempts = '', due_ms = 0
                WHERE module = _row.module AND hash = _row.hash AND receiver = _row.receiver
                    AND stream = _row.stream AND number = _row.number AND nonce = _row.nonce;
            ELSIF _row.attempts IS NULL THEN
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
                _places[_row.change] := 0;
            END IF;
        END LOOP;
    END IF;

    -- Reports of successful deliveries are the most common edit, and no change depends on them, so they share one
    -- statement. It misses a row that an operator's command updates concurrently, which is then delivered again.
    IF array_position(_edit_changes, NULL) IS NOT NULL THEN
        DELETE FROM outpost_outbox WHERE ctid = ANY (ARRAY(
            SELECT entry.ctid FROM unnest(
                _edit_places, _edit_changes, _edit_modules, _edit_hashes, _edit_receivers, _edit_streams, _edit_numbers,
                _edit_nonces, _edit_attempts, _edit_replies
            ) AS edit(place, change, module, hash, receiver, stream, number, nonce, attempts, reply),
            LATERAL (
                SELECT ctid FROM outpost_outbox
                WHERE module = edit.module AND hash = edit.hash AND receiver = edit.receiver
                    AND stream = edit.stream AND number = edit.number AND nonce = edit.nonce
                LIMIT 1
            ) AS entry
            WHERE place = ANY (_held) AND num_nonnulls(change, attempts, reply) = 0
        ));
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

    IF cardinality(_index_changes) > 0 THEN
        FOR _row IN
            SELECT * FROM unnest(_index_changes, _index_modules, _index_keys, _index_names, _index_entries, _index_actions)
                AS edit(change, module, key, name, entry, action)
            WHERE action = 0 AND _places[change] = ANY (_held)
        LOOP
            -- If this batch is a retry, another entity may have claimed the value since we first removed it.
            DELETE FROM outpost_index_entries
            WHERE module = _row.module AND name = _row.name AND entry = _row.entry AND key = _row.key;
        END LOOP;
        INSERT INTO outpost_index_entries (module, name, entry, hash, key)
        SELECT module, name, entry, hash, key
        FROM unnest(
            _index_changes, _index_modules, _index_hashes, _index_keys, _index_names, _index_entries, _index_actions
        ) AS edit(change, module, hash, key, name, entry, action)
        WHERE action = 1 AND _places[change] = ANY (_held)
        ON CONFLICT DO NOTHING;
    END IF;

    IF cardinality(_owner_changes) > 0 THEN
        FOR _row IN
            SELECT * FROM unnest(_owner_changes, _owner_modules, _owner_keys, _owner_ids) AS owner(change, module, key, id)
            WHERE _places[change] = ANY (_held)
        LOOP
            UPDATE outpost_collections SET key = NULL
            WHERE module = _row.module AND key = _row.key AND id IS DISTINCT FROM _row.id;
            IF _row.id IS NOT NULL THEN
                INSERT INTO outpost_collections (id, module, key) VALUES (_row.id, _row.module, _row.key)
                ON CONFLICT DO NOTHING;
            END IF;
        END LOOP;
    END IF;

    IF cardinality(_row_changes) > 0 THEN
        INSERT INTO outpost_collection_rows (id, name, entry, version, value)
        SELECT id, name, entry, version, value
        FROM unnest(_row_changes, _row_ids, _row_names, _row_entries, _row_versions, _row_values)
            AS edit(change, id, name, entry, version, value)
        WHERE version IS NOT NULL AND _places[change] = ANY (_held)
        ON CONFLICT (id, name, entry) DO UPDATE SET version = excluded.version, value = excluded.value;
    END IF;

    IF array_position(_row_versions, NULL) IS NOT NULL THEN
        FOR _row IN
            SELECT * FROM unnest(_row_changes, _row_ids, _row_names, _row_entries, _row_versions)
                AS edit(change, id, name, entry, version)
            WHERE version IS NULL AND _places[change] = ANY (_held)
        LOOP
            DELETE FROM outpost_collection_rows WHERE id = _row.id AND name = _row.name AND entry = _row.entry;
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
