WITH batch (
    _id, _nonce, _priority, _created_ms, _due_ms, _deadline_ms, _state, _queue, _key, _sender, _sender_key,
    _receiver_key, _reply_to, _payload, _since_ms, _job, _claim, _from, _mark
) AS (
    SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19)
)
INSERT INTO outpost_jobs (
    id, nonce, priority, created_ms, due_ms, deadline_ms, state, queue, key, sender, sender_key,
    receiver_key, reply_to, payload, since_ms
)
SELECT _id, _nonce, _priority, _created_ms, _due_ms, _deadline_ms, _state, _queue, _key, _sender, _sender_key,
    _receiver_key, _reply_to, _payload, _since_ms
FROM batch
WHERE (SELECT 1 FROM outpost_jobs WHERE id = _job AND claim = _claim AND state = _from AND mark = _mark FOR UPDATE) = 1
ON CONFLICT DO NOTHING
