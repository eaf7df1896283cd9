WITH twin AS MATERIALIZED (
    SELECT job.* FROM unnest($1) AS batch (_stream), LATERAL (
        SELECT id, number, stream, due_ms, deadline_ms FROM outpost_jobs
        WHERE stream = _stream AND length(stream) > 0 AND expires_ms = 0
            AND claim = 0 AND mark = 0 AND state <> 'dead-letter'
        ORDER BY number FOR UPDATE SKIP LOCKED
    ) AS job
    LIMIT 10000
), verdict AS MATERIALIZED (
    SELECT id AS _id, min(due_ms) OVER (PARTITION BY stream ORDER BY number DESC) AS _due_ms,
        number > min(number) FILTER (WHERE deadline_ms = 0) OVER (PARTITION BY stream) AS _is_redundant
    FROM twin
), deleted AS (
    DELETE FROM outpost_jobs WHERE id = ANY (ARRAY(SELECT _id FROM verdict WHERE _is_redundant))
)
UPDATE outpost_jobs SET due_ms = _due_ms, since_ms = _due_ms
FROM verdict
WHERE id = ANY (ARRAY(SELECT _id FROM verdict WHERE _is_redundant IS NOT TRUE)) AND id = _id AND due_ms > _due_ms
RETURNING queue
