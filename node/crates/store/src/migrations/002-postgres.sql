-- Replaces `outpost_commit_jobs`, and also stores the stream of each job. An entity is the only writer of its streams, so
-- its jobs are numbered in commit order without a lock.
CREATE FUNCTION outpost_commit_jobs_2(
    _held bigint[], _skipped bigint[],
    -- One element per new job.
    _places bigint[], _changes bigint[], _ids text[], _nonces bigint[], _priorities bigint[], _createds_ms bigint[],
    _dues_ms bigint[], _deadlines_ms bigint[], _states text[], _queues text[], _keys bytea[], _senders text[],
    _sender_keys bytea[], _receiver_keys bytea[], _reply_methods text[], _payloads bytea[], _streams bytea[],
    -- One element per cancelled job.
    _cancel_places bigint[], _cancel_changes bigint[], _cancel_ids text[], _cancel_senders text[]
) RETURNS void LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '5ms'
AS $$
DECLARE
    _row record;
BEGIN
    INSERT INTO outpost_jobs (
        id, nonce, priority, created_ms, due_ms, since_ms, deadline_ms, state, queue, key, sender, sender_key,
        receiver_key, reply_to, payload, stream
    )
    SELECT id, nonce, priority, created_ms, due_ms, due_ms, deadline_ms, state, queue, key, sender, sender_key,
        receiver_key, reply_to, payload, stream
    FROM unnest(
        _places, _changes, _ids, _nonces, _priorities, _createds_ms, _dues_ms, _deadlines_ms, _states, _queues, _keys,
        _senders, _sender_keys, _receiver_keys, _reply_methods, _payloads, _streams
    ) AS job(
        place, change, id, nonce, priority, created_ms, due_ms, deadline_ms, state, queue, key, sender, sender_key,
        receiver_key, reply_to, payload, stream
    )
    WHERE place = 0 OR (place = ANY (_held) AND change <> ALL (_skipped))
    ON CONFLICT DO NOTHING;

    IF cardinality(_cancel_ids) > 0 THEN
        FOR _row IN
            SELECT * FROM unnest(_cancel_places, _cancel_changes, _cancel_ids, _cancel_senders)
                AS job(place, change, id, sender)
            WHERE place = ANY (_held) AND change <> ALL (_skipped)
        LOOP
            UPDATE outpost_jobs SET mark = 1, deadline_ms = 1
            WHERE id = _row.id AND sender = _row.sender AND mark = 0 AND expires_ms = 0;
        END LOOP;
    END IF;
END
$$;
