WITH RECURSIVE page (_key, _position) AS (
    SELECT (SELECT key FROM outpost_jobs WHERE state = 'ready' AND queue = $1 AND key >= $2 ORDER BY key LIMIT 1), 1
    UNION ALL
    SELECT (SELECT key FROM outpost_jobs WHERE state = 'ready' AND queue = $1 AND key > _key ORDER BY key LIMIT 1),
        _position + 1
    FROM page WHERE _key IS NOT NULL AND _position < $3
)
SELECT _key,
    (SELECT count(*) FROM (
        SELECT 1 FROM outpost_jobs WHERE state = 'ready' AND queue = $1 AND key = _key LIMIT $4
    ) AS ready),
    coalesce((SELECT holds_key FROM outpost_jobs WHERE holds_key = 1 AND queue = $1 AND key = _key LIMIT 1), 0),
    coalesce((SELECT next_us FROM outpost_queue_keys WHERE name = $5 AND key = _key), 0),
    coalesce((SELECT limits FROM outpost_queue_keys WHERE name = $5 AND key = _key), '')
FROM page WHERE _key IS NOT NULL
