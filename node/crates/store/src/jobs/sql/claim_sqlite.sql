UPDATE outpost_jobs SET state = 'running', claim = $5, node = $6, generation = $7,
    due_ms = CASE WHEN due_ms > $8 THEN due_ms ELSE $8 END
WHERE number IN (
    SELECT number FROM outpost_jobs WHERE state = 'ready' AND queue = $4 AND key BETWEEN $1 AND $2
    ORDER BY key, priority DESC, number LIMIT $3
) AND ($9 = '' OR (SELECT version FROM outpost_queues WHERE name = $9) = $5)
