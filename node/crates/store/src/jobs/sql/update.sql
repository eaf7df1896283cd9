WITH batch (
    _id, _claim, _from, _mark, _state, _due_ms, _since_ms, _deadline_ms, _expires_ms, _holds_key, _error, _history, _attempts
) AS (
    SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)
)
UPDATE outpost_jobs SET state = _state, due_ms = _due_ms, since_ms = _since_ms, deadline_ms = _deadline_ms,
    expires_ms = _expires_ms, holds_key = _holds_key, error = _error, history = _history, attempts = _attempts, mark = 0
FROM batch
WHERE outpost_jobs.ctid = (SELECT job.ctid FROM outpost_jobs AS job WHERE job.id = _id)
    AND claim = _claim AND state = _from AND mark = _mark
RETURNING id
