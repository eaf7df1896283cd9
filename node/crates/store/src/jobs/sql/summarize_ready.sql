SELECT CAST(coalesce(sum(_jobs), 0) AS bigint),
    coalesce(min(CASE
        WHEN (SELECT 1 FROM outpost_jobs WHERE holds_key = 1 AND queue = $1 AND key = _key LIMIT 1) IS NULL THEN _since_ms
    END), 9223372036854775807),
    coalesce(max(_error), '')
FROM (
    SELECT key AS _key, count(*) AS _jobs, min(since_ms) AS _since_ms, max(error) AS _error FROM (
        SELECT key, since_ms, error FROM outpost_jobs WHERE state = 'ready' AND queue = $1
        ORDER BY key, priority DESC, number LIMIT $2
    ) AS sample GROUP BY key
) AS keys
