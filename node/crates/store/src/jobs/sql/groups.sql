WITH RECURSIVE waiting AS NOT MATERIALIZED (
    SELECT state, queue, due_ms FROM outpost_jobs
    WHERE state = 'scheduled' OR state = 'running' OR state = 'dead-letter' OR state = 'blocked'
), states (_state) AS (
    VALUES ('scheduled'), ('running'), ('dead-letter'), ('blocked')
), waiting_groups (_state, _queue) AS (
    SELECT _state, (SELECT queue FROM waiting WHERE state = _state ORDER BY queue LIMIT 1) FROM states
    UNION ALL
    SELECT _state, (SELECT queue FROM waiting WHERE state = _state AND queue > _queue ORDER BY queue LIMIT 1)
    FROM waiting_groups WHERE _queue IS NOT NULL
), ready_groups (_queue) AS (
    SELECT (SELECT queue FROM outpost_jobs WHERE state = 'ready' ORDER BY queue LIMIT 1)
    UNION ALL
    SELECT (SELECT queue FROM outpost_jobs WHERE state = 'ready' AND queue > _queue ORDER BY queue LIMIT 1)
    FROM ready_groups WHERE _queue IS NOT NULL
)
SELECT _queue, _state, (SELECT due_ms FROM waiting WHERE state = _state AND queue = _queue ORDER BY due_ms LIMIT 1)
FROM waiting_groups WHERE _queue IS NOT NULL
UNION ALL
SELECT _queue, 'ready', 0 FROM ready_groups WHERE _queue IS NOT NULL
