SELECT queue, state, count(*), min(due_ms),
    min(CASE
        WHEN (queue, key) IN (SELECT queue, key FROM outpost_jobs WHERE holds_key = 1) THEN 9223372036854775807
        ELSE since_ms
    END),
    max(error)
FROM outpost_jobs WHERE state = 'ready'
GROUP BY queue, state
UNION ALL
SELECT queue, state, count(*), min(due_ms), min(since_ms), max(error)
FROM outpost_jobs WHERE state = 'scheduled' OR state = 'running' OR state = 'dead-letter' OR state = 'blocked'
GROUP BY state, queue
